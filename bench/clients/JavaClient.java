// Apache Kafka's own clients. Its admin client also serves the loads of librdkafka.

import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.Collectors;
import java.util.stream.IntStream;

import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaFuture;
import org.apache.kafka.common.Node;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

final class JavaClient implements Client {
    private static final Duration POLL = Duration.ofMillis(POLL_MS);
    private static final Duration REPLICAS_PAUSE = Duration.ofMillis(20);
    private static final ByteArrayDeserializer BYTES = new ByteArrayDeserializer();

    private final Settings settings;
    private final String topic;
    private final Set<TopicPartition> partitions;

    JavaClient(Settings settings) {
        this.settings = settings;
        topic = settings.text("topic");
        partitions = IntStream.range(0, settings.number("partitions"))
            .mapToObj(number -> new TopicPartition(topic, number)).collect(Collectors.toSet());
    }

    @Override
    public Producer producer(Map<String, String> config) {
        var producer = new KafkaProducer<>(with(config), new ByteArraySerializer(), new ByteArraySerializer());
        return new Producer() {
            public void send(int partition, byte[] key, byte[] value) {
                Integer chosen = partition == ANY_PARTITION ? null : partition;
                producer.send(new ProducerRecord<>(topic, chosen, key, value), (_, error) -> {
                    if (error != null) {
                        Main.fail(error);
                    }
                });
            }

            public void flush() {
                producer.flush();
            }

            public void close() {
                producer.close();
            }
        };
    }

    @Override
    public Consumer consumer(Map<String, String> config) {
        var consumer = new KafkaConsumer<>(with(config), BYTES, BYTES);
        return new Consumer() {
            public void subscribe() {
                consumer.subscribe(List.of(topic));
            }

            public void assign() {
                consumer.assign(partitions);
                consumer.seekToBeginning(partitions);
            }

            public void poll(Receiver receiver) {
                deliver(consumer.poll(POLL), receiver);
            }

            public void commit(long offset) {
                var position = new OffsetAndMetadata(offset);
                consumer.commitSync(partitions.stream().collect(Collectors.toMap(one -> one, _ -> position)));
            }

            public boolean hasCommitted(long offset) {
                var found = consumer.committed(partitions);
                return partitions.stream().map(found::get).allMatch(one -> one != null && one.offset() == offset);
            }

            public void close() {
                consumer.close();
            }
        };
    }

    @Override
    public Worker worker(Map<String, String> config) {
        var consumer = new KafkaShareConsumer<>(with(config), BYTES, BYTES);
        consumer.subscribe(List.of(topic));
        return new Worker() {
            public void poll(Receiver receiver) {
                deliver(consumer.poll(POLL), receiver);
            }

            public void accept() {
                consumer.commitSync().values().forEach(error -> error.ifPresent(Main::fail));
            }

            public void close() {
                consumer.close();
            }
        };
    }

    /** By default, a share group would skip the backlog. */
    void startAtBeginning(String shareGroup) {
        var entry = new ConfigEntry("share.auto.offset.reset", "earliest");
        var change = new AlterConfigOp(entry, AlterConfigOp.OpType.SET);
        try (var admin = admin()) {
            var group = new ConfigResource(ConfigResource.Type.GROUP, shareGroup);
            await(admin.incrementalAlterConfigs(Map.of(group, List.of(change))).all());
        }
    }

    Admin admin() {
        return Admin.create(with(Map.of()));
    }

    /** Returns when all replicas of each partition have the same size. */
    void awaitReplicas(Admin admin) {
        var brokers = await(admin.describeCluster().nodes()).stream().map(Node::id).toList();
        while (!areReplicasEqual(admin, brokers)) {
            LockSupport.parkNanos(REPLICAS_PAUSE.toNanos());
        }
    }

    private boolean areReplicasEqual(Admin admin, List<Integer> brokers) {
        var sizes = await(admin.describeLogDirs(brokers).allDescriptions()).values().stream()
            .flatMap(folders -> folders.values().stream())
            .flatMap(folder -> folder.replicaInfos().entrySet().stream())
            .collect(Collectors.groupingBy(
                Map.Entry::getKey, Collectors.mapping(replica -> replica.getValue().size(), Collectors.toList())));
        return partitions.stream().map(partition -> sizes.getOrDefault(partition, List.of()))
            .allMatch(found -> found.size() == settings.number("replicas") && Set.copyOf(found).size() == 1);
    }

    private Map<String, Object> with(Map<String, String> config) {
        var all = new HashMap<String, Object>(config);
        all.put("bootstrap.servers", settings.text("brokers"));
        all.put("security.protocol", settings.protocol());
        settings.optional("ca_file").ifPresent(file -> {
            all.put("ssl.truststore.type", "PEM");
            all.put("ssl.truststore.location", file);
        });
        settings.optional("user").ifPresent(user -> {
            all.put("sasl.mechanism", "SCRAM-SHA-512");
            all.put("sasl.jaas.config", "org.apache.kafka.common.security.scram.ScramLoginModule required username="
                + quoted(user) + " password=" + quoted(settings.password()) + ";");
        });
        return all;
    }

    private static String quoted(String text) {
        return '"' + text.replace("\\", "\\\\").replace("\"", "\\\"") + '"';
    }

    private static void deliver(ConsumerRecords<byte[], byte[]> records, Receiver receiver) {
        for (var record : records) {
            receiver.receive(record.partition(), record.value());
        }
    }

    private static <T> T await(KafkaFuture<T> future) {
        return future.toCompletionStage().toCompletableFuture().join();
    }
}
