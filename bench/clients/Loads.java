// The loads. Each measures between its events "begin" and "end", and returns its figures and the faults that it found.

import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.BitSet;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;
import java.util.function.IntFunction;
import java.util.stream.DoubleStream;
import java.util.stream.IntStream;

final class Loads {
    private static final byte[] PRIMER_KEY = "primer".getBytes(StandardCharsets.US_ASCII);
    private static final Duration PRIMING_PAUSE = Duration.ofMillis(250);
    /** Latencies leave out the first of so many parts of the records. */
    private static final int LEAD_IN_SHARE = 10;

    private final Settings settings;
    private final JavaClient java;
    private final Client client;
    private final Map<String, Number> figures = new HashMap<>();
    /** The time of the event "begin", or 0 before it. */
    private final AtomicLong began = new AtomicLong();

    Loads(Settings settings) {
        this.settings = settings;
        java = new JavaClient(settings);
        client = switch (settings.text("client")) {
            case "java" -> java;
            case "librdkafka" -> new Librdkafka(settings);
            default -> throw new IllegalArgumentException("no client " + settings.text("client"));
        };
    }

    /** Producers write at full speed to an empty topic. A consumer then reads everything back. */
    Map<String, Number> write() {
        var producers = several("producers", _ -> producer());
        producers.forEach(this::prime);
        int count = produce(producers);
        Main.announce("end");
        producers.forEach(Client.Producer::close);
        if (settings.flag("read")) {
            try (var consumer = consumer()) {
                consumer.assign();
                readAll(consumer, expecting(count, true)).addFaultsTo(figures);
            }
        }
        return figures;
    }

    /** Producers write at a fixed rate, and each group reads everything. A delay counts from when a record was due. */
    Map<String, Number> steady() {
        var producers = several("producers", _ -> producer());
        var consumers = several("consumers", _ -> consumer());
        var checks = several("consumers", _ -> new Check(settings, true));
        join(consumers, producers);
        int rate = settings.number("rate"), leadIn = settings.number("records") / LEAD_IN_SHARE;
        var readers = start(consumers.size(), at -> {
            var delaysMs = DoubleStream.builder();
            var check = checks.get(at);
            read(consumers.get(at), check, (partition, value) -> {
                int number = check.see(partition, value);
                if (number >= leadIn) {
                    delaysMs.add((System.nanoTime() - due(number, rate)) / 1e6);
                }
            });
            return delaysMs.build();
        });
        int count = produce(producers);
        checks.forEach(check -> check.expect(count));
        var delays = results(readers);
        Main.announce("end");
        double[] sorted = delays.stream().flatMapToDouble(one -> one).sorted().toArray();
        Map.of("tail_p50_ms", 0.5, "tail_p99_ms", 0.99, "tail_p999_ms", 0.999).forEach((name, share) ->
            figures.put(name, sorted.length == 0 ? 0 : sorted[(int) (share * (sorted.length - 1))]));
        checks.forEach(check -> check.addFaultsTo(figures));
        producers.forEach(Client.Producer::close);
        closeAll(consumers);
        return figures;
    }

    /** Each consumer reads all that `write` has left. The time includes their connecting. */
    Map<String, Number> backlog() {
        int count = settings.number("records");
        var consumers = several("consumers", _ -> consumer());
        var checks = several("consumers", _ -> expecting(count, true));
        begin();
        consumers.forEach(Client.Consumer::assign);
        results(start(consumers.size(), at -> readAll(consumers.get(at), checks.get(at))));
        stopClock((long) count * consumers.size());
        Main.announce("end");
        checks.forEach(check -> check.addFaultsTo(figures));
        closeAll(consumers);
        return figures;
    }

    /** The workers of one share group accept all that `write` has left. Joining takes seconds, which do not count. */
    Map<String, Number> share() {
        String group = newGroup();
        java.startAtBeginning(group);
        var check = expecting(settings.number("records"), false);
        var workers = several("consumers", _ -> client.worker(Map.of("group.id", group)));
        results(start(workers.size(), at -> {
            read(workers.get(at), check, (partition, value) -> {
                begin();
                check.see(partition, value);
            });
            workers.get(at).accept();
            return check;
        }));
        stopClock(settings.number("records"));
        Main.announce("end");
        check.addFaultsTo(figures);
        closeAll(workers);
        return figures;
    }

    /** The only member of each group commits the offsets of all partitions, one commit after the other. */
    Map<String, Number> commits() {
        var consumers = several("consumers",
            _ -> client.consumer(Map.of("group.id", newGroup(), "enable.auto.commit", "false")));
        try (var producer = producer()) {
            join(consumers, List.of(producer));
        }
        begin();
        long end = began.get() + settings.duration("seconds").toNanos();
        var counts = results(start(consumers.size(), at -> {
            long count = 0;
            do {
                consumers.get(at).commit(++count);
            } while (System.nanoTime() < end);
            return count;
        }));
        stopClock(counts.stream().mapToLong(count -> count).sum());
        Main.announce("end");
        var groups = IntStream.range(0, consumers.size());
        figures.put("lost", groups.filter(at -> !consumers.get(at).hasCommitted(counts.get(at))).count());
        closeAll(consumers);
        return figures;
    }

    /** Starts the clock, writes, and stops the clock when all replicas have every record. Returns their count. */
    private int produce(List<Client.Producer> producers) {
        var events = Events.ofSize(settings.number("size"));
        try (var admin = java.admin()) {
            java.awaitReplicas(admin);
            begin();
            var counts = results(start(producers.size(), at -> send(producers.get(at), events, at)));
            long acknowledged = System.nanoTime();
            java.awaitReplicas(admin);
            figures.put("catch_up_ms", (System.nanoTime() - acknowledged) / 1e6);
            int count = counts.stream().mapToInt(one -> one).sum();
            stopClock(count);
            return count;
        }
    }

    /** Sends a producer's share of the records, or as many as the time allows. A rate of 0 is full speed. */
    private int send(Client.Producer producer, Events events, int first) {
        int records = settings.number("records"), step = settings.number("producers"), rate = settings.number("rate");
        long end = began.get() + settings.duration("seconds").toNanos();
        boolean isKeyed = settings.flag("keyed");
        byte[] event = new byte[settings.number("size")];
        int count = 0;
        for (int number = first; number < records && (count == 0 || System.nanoTime() < end); number += step) {
            for (long wait; rate > 0 && (wait = due(number, rate) - System.nanoTime()) > 0;) {
                LockSupport.parkNanos(wait);
            }
            events.write(number, event);
            producer.send(Client.ANY_PARTITION, isKeyed ? Events.key(number) : null, event);
            count++;
        }
        producer.flush();
        return count;
    }

    /** The records of one millisecond are due together, so that a producer does not sleep before each of them. */
    private long due(int number, int rate) {
        return began.get() + 1_000L * number / rate * 1_000_000;
    }

    /** Opens the producer's connections, and keeps the cost of each partition's first record out of the load. */
    private void prime(Client.Producer producer) {
        for (int partition = 0; partition < settings.number("partitions"); partition++) {
            producer.send(partition, PRIMER_KEY, null);
        }
        producer.flush();
    }

    /** A new group starts at the end of each partition, so primers are written until it has had one from each. */
    private void join(List<Client.Consumer> consumers, List<Client.Producer> producers) {
        int partitions = settings.number("partitions");
        var joining = new CountDownLatch(consumers.size());
        var members = start(consumers.size(), at -> {
            var primed = new BitSet();
            consumers.get(at).subscribe();
            while (primed.cardinality() < partitions) {
                consumers.get(at).poll((partition, _) -> primed.set(partition));
            }
            joining.countDown();
            return primed;
        });
        do {
            producers.forEach(this::prime);
            LockSupport.parkNanos(PRIMING_PAUSE.toNanos());
        } while (joining.getCount() > 0);
        results(members);
    }

    private Check readAll(Client.Reader reader, Check check) {
        read(reader, check, check::see);
        return check;
    }

    /** What has not arrived within the time limit is lost. */
    private void read(Client.Reader reader, Check check, Client.Receiver receiver) {
        long end = System.nanoTime() + settings.timeout().toNanos();
        while (!check.isComplete() && System.nanoTime() < end) {
            reader.poll(receiver);
        }
    }

    private void begin() {
        if (began.get() == 0 && began.compareAndSet(0, System.nanoTime())) {
            Main.announce("begin");
        }
    }

    /** `count` is that of the records or of the commits. */
    private void stopClock(long count) {
        figures.put("seconds", (System.nanoTime() - began.get()) / 1e9);
        figures.put("count", count);
    }

    private Client.Producer producer() {
        return client.producer(Map.of("compression.type", settings.text("compression")));
    }

    private Client.Consumer consumer() {
        return client.consumer(Map.of("group.id", newGroup()));
    }

    private String newGroup() {
        return settings.text("topic") + "-" + UUID.randomUUID();
    }

    private Check expecting(int count, boolean isOrdered) {
        var check = new Check(settings, isOrdered);
        check.expect(count);
        return check;
    }

    private <T> List<T> several(String countSetting, IntFunction<T> create) {
        return IntStream.range(0, settings.number(countSetting)).mapToObj(create).toList();
    }

    /** Closing waits for a pending fetch, so all close at once. */
    private static void closeAll(List<? extends Client.Reader> readers) {
        results(start(readers.size(), at -> {
            readers.get(at).close();
            return at;
        }));
    }

    /** Runs each task in a thread of its own. An error in one ends the process. */
    private static <T> List<CompletableFuture<T>> start(int count, IntFunction<T> task) {
        return IntStream.range(0, count).mapToObj(at -> {
            var result = new CompletableFuture<T>();
            Thread.ofPlatform().start(() -> result.complete(task.apply(at)));
            return result;
        }).toList();
    }

    private static <T> List<T> results(List<CompletableFuture<T>> tasks) {
        return tasks.stream().map(CompletableFuture::join).toList();
    }
}
