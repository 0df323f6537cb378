// The steady program of Apache Kafka's own client. tests/clients/README.md describes it.
//
// Usage: Steady BOOTSTRAP TOPIC PAUSE-MS

import java.time.Duration;
import java.util.List;
import java.util.Properties;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;

import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public final class Steady {
    private static final int PARTITIONS = 3;

    public static void main(String[] arguments) throws Exception {
        Properties settings = new Properties();
        settings.put("bootstrap.servers", arguments[0]);
        String caFile = System.getenv("CHRONIK_TEST_CA_FILE");
        if (caFile != null) {
            settings.put("security.protocol", "SSL");
            settings.put("ssl.truststore.type", "PEM");
            settings.put("ssl.truststore.location", caFile);
        }
        CountDownLatch stop = new CountDownLatch(1);
        Thread writer = new Thread(() -> write(settings, arguments[1], Long.parseLong(arguments[2]), stop));
        writer.setUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            System.exit(1);
        });
        writer.start();
        System.in.read();
        stop.countDown();
        writer.join();
        System.out.println("flushed");
        read(settings, arguments[1]);
    }

    private static void write(Properties settings, String topic, long pauseMs, CountDownLatch stop) {
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            for (int number = 0; !stop.await(pauseMs, TimeUnit.MILLISECONDS); number++) {
                for (int partition = 0; partition < PARTITIONS; partition++) {
                    String name = partition + " " + number;
                    System.out.println("sent " + name);
                    producer.send(new ProducerRecord<>(topic, partition, null, "" + number), (stored, error) -> {
                        if (error == null) {
                            System.out.println("acked " + name);
                        } else {
                            System.err.println(name + ": " + error);
                        }
                    });
                }
            }
        } catch (InterruptedException error) {
            throw new IllegalStateException(error);
        }
    }

    private static void read(Properties settings, String topic) {
        settings.put("group.id", topic);
        settings.put("auto.offset.reset", "earliest");
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            while (true) {
                for (var record : consumer.poll(Duration.ofSeconds(1))) {
                    System.out.println("read " + record.partition() + " " + record.value());
                }
            }
        }
    }
}
