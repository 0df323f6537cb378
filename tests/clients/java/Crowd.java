// Many consumers with default settings in one classic group. Once all that are left have the same generation, it prints
// their number, and the error of each other one.
//
// Usage: Crowd BOOTSTRAP GROUP CONSUMERS TOPIC...

import java.time.Duration;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Queue;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.CyclicBarrier;

import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

public final class Crowd {
    /** The generation in which each living consumer last got its assignment. */
    private static final Map<Integer, Integer> GENERATIONS = new ConcurrentHashMap<>();
    private static final Queue<Exception> ERRORS = new ConcurrentLinkedQueue<>();

    public static void main(String[] arguments) throws Exception {
        Map<String, Object> settings = Map.of("bootstrap.servers", arguments[0], "group.id", arguments[1]);
        int count = Integer.parseInt(arguments[2]);
        List<String> topics = List.of(arguments).subList(3, arguments.length);
        CyclicBarrier created = new CyclicBarrier(count);
        for (int number = 0; number < count; number++) {
            int own = number;
            var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
            new Thread(() -> consume(own, consumer, topics, created)).start();
        }
        while (GENERATIONS.size() + ERRORS.size() < count || Set.copyOf(GENERATIONS.values()).size() > 1) {
            Thread.sleep(100);
        }
        System.out.println(GENERATIONS.size() + " members");
        ERRORS.forEach(error -> System.out.println(error.getClass().getSimpleName()));
        System.exit(0);
    }

    private static void consume(
            int number, KafkaConsumer<String, String> consumer, List<String> topics, CyclicBarrier created) {
        try (consumer) {
            consumer.subscribe(topics, new ConsumerRebalanceListener() {
                @Override
                public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
                    GENERATIONS.put(number, consumer.groupMetadata().generationId());
                }

                @Override
                public void onPartitionsRevoked(Collection<TopicPartition> partitions) {}
            });
            created.await();
            while (true) {
                consumer.poll(Duration.ofSeconds(1));
            }
        } catch (Exception error) {
            GENERATIONS.remove(number);
            ERRORS.add(error);
        }
    }
}
