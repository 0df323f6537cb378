// Uses a cluster as a queue, with Apache Kafka's own share consumer. It reads one command on each line, and prints one
// line for each, which begins with "done". The items of a result are separated by ";".
//
// Usage: Queue BOOTSTRAP
//
//   topic NAME PARTITIONS REPLICAS [CONFIG=VALUE...]   creates a topic
//   set GROUP|TOPIC|BROKER NAME [CONFIG=VALUE...]      changes configs; the broker "-" is the default of all
//   write TOPIC PARTITIONS FROM TO                     writes these numbers, in turn to each partition
//   work GROUP TOPIC                                   starts a member; see `verdict`
//   stop                                               lets the members leave
//   events                                             what the members have seen since the last call
//   letters TOPIC                                      all records of a topic: partition, key, value and headers

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.atomic.AtomicReference;

import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public final class Queue {
    private static final Duration POLL = Duration.ofMillis(200);
    private static final StringDeserializer TEXT = new StringDeserializer();

    private final Map<String, Object> settings;
    private final Admin admin;
    private final LinkedBlockingQueue<String> events = new LinkedBlockingQueue<>();
    /** By value: the time just before its last successful release. */
    private final Map<String, Long> releasedAt = new ConcurrentHashMap<>();
    private final List<Thread> members = new ArrayList<>();
    private volatile boolean isStopped;

    private Queue(String bootstrap) {
        settings = Map.of("bootstrap.servers", bootstrap);
        admin = Admin.create(settings);
    }

    public static void main(String[] arguments) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            System.exit(1);
        });
        Queue queue = new Queue(arguments[0]);
        var commands = new BufferedReader(new InputStreamReader(System.in, UTF_8));
        for (String line; (line = commands.readLine()) != null;) {
            System.out.println("done " + String.join(";", queue.run(line.split(" "))));
        }
        System.exit(0);
    }

    private List<String> run(String[] words) throws Exception {
        List<String> result = new ArrayList<>();
        switch (words[0]) {
            case "topic" -> {
                var topic = new NewTopic(words[1], Integer.parseInt(words[2]), Short.parseShort(words[3]));
                admin.createTopics(List.of(topic.configs(configs(words, 4)))).all().get();
            }
            case "set" -> set(ConfigResource.Type.valueOf(words[1]), words[2], configs(words, 3));
            case "write" -> write(words[1], Integer.parseInt(words[2]), Integer.parseInt(words[3]),
                Integer.parseInt(words[4]));
            case "work" -> {
                Thread member = new Thread(() -> work(words[1], words[2]));
                members.add(member);
                member.start();
            }
            case "stop" -> {
                isStopped = true;
                for (Thread member : members) {
                    member.join();
                }
            }
            case "events" -> events.drainTo(result);
            case "letters" -> read(words[1], result);
            default -> throw new IllegalArgumentException(words[0]);
        }
        return result;
    }

    private static Map<String, String> configs(String[] words, int from) {
        Map<String, String> configs = new HashMap<>();
        Arrays.stream(words).skip(from).map(word -> word.split("=", 2)).forEach(pair -> configs.put(pair[0], pair[1]));
        return configs;
    }

    private void set(ConfigResource.Type type, String name, Map<String, String> configs) throws Exception {
        List<AlterConfigOp> changes = new ArrayList<>();
        configs.forEach((key, value) -> changes.add(
            new AlterConfigOp(new ConfigEntry(key, value), AlterConfigOp.OpType.SET)));
        var resource = new ConfigResource(type, name.equals("-") ? "" : name);
        admin.incrementalAlterConfigs(Map.of(resource, changes)).all().get();
    }

    private void write(String topic, int partitions, int from, int to) throws Exception {
        var failure = new AtomicReference<Exception>();
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            for (int number = from; number < to; number++) {
                var record = new ProducerRecord<>(topic, number % partitions, "key-" + number, "" + number);
                record.headers().add("own", "header".getBytes(UTF_8));
                producer.send(record, (stored, error) -> failure.compareAndSet(null, error));
            }
        }
        if (failure.get() != null) {
            throw failure.get();
        }
    }

    /** Of five numbers, one is rejected, one is always released, one is released once, and two are accepted. */
    private static AcknowledgeType verdict(ConsumerRecord<String, String> record) {
        return switch (Integer.parseInt(record.value()) % 5) {
            case 0 -> AcknowledgeType.REJECT;
            case 1 -> AcknowledgeType.RELEASE;
            case 2 -> record.deliveryCount().orElseThrow() == 1 ? AcknowledgeType.RELEASE : AcknowledgeType.ACCEPT;
            default -> AcknowledgeType.ACCEPT;
        };
    }

    /** Each delivery is an event: value, delivery count, verdict, age, and the time since its release or -1. */
    private void work(String group, String topic) {
        Map<String, Object> own = new HashMap<>(settings);
        own.put("group.id", group);
        own.put("share.acknowledgement.mode", "explicit");
        try (var consumer = new KafkaShareConsumer<>(own, TEXT, TEXT)) {
            consumer.subscribe(List.of(topic));
            while (!isStopped) {
                var records = consumer.poll(POLL);
                long now = System.currentTimeMillis();
                for (var record : records) {
                    long pause = now - releasedAt.getOrDefault(record.value(), now + 1);
                    events.add(record.value() + " " + record.deliveryCount().orElseThrow() + " "
                        + verdict(record).name() + " " + (now - record.timestamp()) + " " + pause);
                    releasedAt.remove(record.value());
                    consumer.acknowledge(record, verdict(record));
                }
                if (consumer.commitSync().values().stream().allMatch(Optional::isEmpty)) {
                    records.forEach(record -> releasedAt.put(record.value(), now));
                }
            }
        }
    }

    private void read(String topic, List<String> letters) {
        try (var consumer = new KafkaConsumer<>(settings, TEXT, TEXT)) {
            var partitions = consumer.partitionsFor(topic).stream()
                .map(one -> new TopicPartition(topic, one.partition())).toList();
            consumer.assign(partitions);
            consumer.seekToBeginning(partitions);
            var ends = consumer.endOffsets(partitions);
            while (partitions.stream().anyMatch(one -> consumer.position(one) < ends.get(one))) {
                for (var record : consumer.poll(POLL)) {
                    var letter = new StringBuilder(record.partition() + "|" + record.key() + "|" + record.value());
                    for (var header : record.headers()) {
                        letter.append("|" + header.key() + "=" + new String(header.value(), UTF_8));
                    }
                    letters.add(letter.toString());
                }
            }
        }
    }
}
