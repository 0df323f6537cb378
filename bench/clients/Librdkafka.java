// librdkafka, called through Java's foreign function interface, so that both clients share their loads and checks. The
// library does all work on the network in its own threads. The system property `librdkafka` is its path.

import static java.lang.foreign.MemorySegment.NULL;
import static java.lang.foreign.ValueLayout.ADDRESS;
import static java.lang.foreign.ValueLayout.JAVA_BYTE;
import static java.lang.foreign.ValueLayout.JAVA_INT;
import static java.lang.foreign.ValueLayout.JAVA_LONG;

import java.lang.foreign.Arena;
import java.lang.foreign.FunctionDescriptor;
import java.lang.foreign.Linker;
import java.lang.foreign.MemoryLayout;
import java.lang.foreign.MemorySegment;
import java.lang.foreign.SymbolLookup;
import java.lang.invoke.MethodHandle;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.stream.IntStream;

@SuppressWarnings("restricted")
final class Librdkafka implements Client {
    // These values are from rdkafka.h, and the positions of fields are those on 64-bit machines.
    private static final int PRODUCER = 0, CONSUMER = 1, COPY_AND_BLOCK = 0x2 | 0x4;
    private static final long BEGINNING = -2, NO_OFFSET = -1001;
    private static final long MESSAGE_BYTES = 40, MESSAGE_PARTITION = 16, MESSAGE_VALUE = 24, MESSAGE_LENGTH = 32;
    private static final long LIST_BYTES = 16, LIST_ELEMENTS = 8;
    private static final long ELEMENT_BYTES = 64, ELEMENT_OFFSET = 16, ELEMENT_ERROR = 48;
    private static final long TEXT_BYTES = 512;

    private static final SymbolLookup LIBRARY =
        SymbolLookup.libraryLookup(Path.of(System.getProperty("librdkafka")), Arena.global());
    private static final Map<String, MethodHandle> FUNCTIONS = new ConcurrentHashMap<>();
    // The functions that run for each record are constants, which the JVM compiles to plain calls.
    private static final MethodHandle PRODUCE =
        link("produce", JAVA_INT, ADDRESS, JAVA_INT, JAVA_INT, ADDRESS, JAVA_LONG, ADDRESS, JAVA_LONG, ADDRESS);
    private static final MethodHandle POLL = link("consumer_poll", ADDRESS, ADDRESS, JAVA_INT);
    private static final MethodHandle GET = link("messages_get", ADDRESS, ADDRESS, JAVA_LONG);
    private static final MethodHandle DESTROY = link("message_destroy", null, ADDRESS);

    private final Settings settings;
    private final Arena arena = Arena.ofAuto();
    private final MemorySegment topic;
    private final int timeoutMs;

    Librdkafka(Settings settings) {
        this.settings = settings;
        topic = arena.allocateFrom(settings.text("topic"));
        timeoutMs = (int) settings.timeout().toMillis();
    }

    /** It gets no delivery reports, so a record that it fails to write shows as lost. */
    @Override
    public Producer producer(Map<String, String> config) {
        var producer = create(config, "new", PRODUCER);
        var destination = pointer("topic_new", producer, topic, NULL);
        MemorySegment keys = arena.allocate(TEXT_BYTES), values = arena.allocate(settings.number("size"));
        return new Producer() {
            public void send(int partition, byte[] key, byte[] value) {
                try {
                    int result = (int) PRODUCE.invokeExact(destination, partition, COPY_AND_BLOCK,
                        copy(value, values), length(value), copy(key, keys), length(key), NULL);
                    if (result != 0) {
                        check(integer("last_error"));
                    }
                } catch (Throwable error) {
                    Main.fail(error);
                }
            }

            public void flush() {
                check(integer("flush", producer, timeoutMs));
            }

            public void close() {
                call(null, "topic_destroy", destination);
                call(null, "destroy", producer);
            }
        };
    }

    @Override
    public Consumer consumer(Map<String, String> config) {
        var consumer = create(config, "new", CONSUMER);
        check(integer("poll_set_consumer", consumer));
        return new Consumer() {
            public void subscribe() {
                var topics = topicList();
                check(integer("subscribe", consumer, topics));
                release(topics);
            }

            public void assign() {
                var partitions = partitionsAt(BEGINNING);
                check(integer("assign", consumer, partitions));
                release(partitions);
            }

            public void poll(Receiver receiver) {
                try {
                    var message = (MemorySegment) POLL.invokeExact(consumer, POLL_MS);
                    if (message.address() != 0) {
                        deliver(message, receiver);
                        DESTROY.invokeExact(message);
                    }
                } catch (Throwable error) {
                    Main.fail(error);
                }
            }

            public void commit(long offset) {
                var partitions = partitionsAt(offset);
                check(integer("commit", consumer, partitions, 0));
                release(partitions);
            }

            public boolean hasCommitted(long offset) {
                var partitions = partitionsAt(NO_OFFSET);
                check(integer("committed", consumer, partitions, timeoutMs));
                boolean isRight =
                    Arrays.stream(elements(partitions)).allMatch(one -> one.get(JAVA_LONG, ELEMENT_OFFSET) == offset);
                release(partitions);
                return isRight;
            }

            public void close() {
                check(integer("consumer_close", consumer));
                call(null, "destroy", consumer);
            }
        };
    }

    @Override
    public Worker worker(Map<String, String> config) {
        MemorySegment consumer = create(config, "share_consumer_new"), topics = topicList();
        check(integer("share_subscribe", consumer, topics));
        release(topics);
        var result = arena.allocate(ADDRESS);
        return new Worker() {
            public void poll(Receiver receiver) {
                result.set(ADDRESS, 0, NULL);
                check(pointer("share_poll", consumer, POLL_MS, result));
                var messages = result.get(ADDRESS, 0);
                if (messages.address() == 0) {
                    return;
                }
                try {
                    for (long at = 0, count = (long) call(JAVA_LONG, "messages_count", messages); at < count; at++) {
                        deliver((MemorySegment) GET.invokeExact(messages, at), receiver);
                    }
                } catch (Throwable error) {
                    Main.fail(error);
                }
                call(null, "messages_destroy", messages);
            }

            public void accept() {
                result.set(ADDRESS, 0, NULL);
                check(pointer("share_commit_sync", consumer, timeoutMs, result));
                if (result.get(ADDRESS, 0).address() != 0) {
                    release(result.get(ADDRESS, 0));
                }
            }

            public void close() {
                check(pointer("share_consumer_close", consumer));
                check(pointer("share_destroy", consumer));
            }
        };
    }

    /** Calls a constructor, which takes a configuration and room for an error message after the `first` arguments. */
    private MemorySegment create(Map<String, String> config, String constructor, Object... first) {
        var all = new HashMap<>(config);
        all.put("bootstrap.servers", settings.text("brokers"));
        all.put("security.protocol", settings.protocol());
        settings.optional("ca_file").ifPresent(file -> all.put("ssl.ca.location", file));
        settings.optional("user").ifPresent(user -> all.putAll(
            Map.of("sasl.mechanism", "SCRAM-SHA-512", "sasl.username", user, "sasl.password", settings.password())));
        MemorySegment conf = pointer("conf_new"), why = arena.allocate(TEXT_BYTES);
        all.forEach((name, value) -> {
            if (integer("conf_set", conf, arena.allocateFrom(name), arena.allocateFrom(value), why, TEXT_BYTES) != 0) {
                throw new IllegalArgumentException(why.getString(0));
            }
        });
        Object[] arguments = Arrays.copyOf(first, first.length + 3);
        System.arraycopy(new Object[] {conf, why, TEXT_BYTES}, 0, arguments, first.length, 3);
        var created = pointer(constructor, arguments);
        if (created.address() == 0) {
            throw new IllegalStateException(why.getString(0));
        }
        return created;
    }

    private MemorySegment topicList() {
        var list = pointer("topic_partition_list_new", 1);
        pointer("topic_partition_list_add", list, topic, ANY_PARTITION);
        return list;
    }

    private MemorySegment partitionsAt(long offset) {
        int count = settings.number("partitions");
        var list = pointer("topic_partition_list_new", count);
        call(null, "topic_partition_list_add_range", list, topic, 0, count - 1);
        for (var element : elements(list)) {
            element.set(JAVA_LONG, ELEMENT_OFFSET, offset);
        }
        return list;
    }

    private static MemorySegment[] elements(MemorySegment list) {
        var fields = list.reinterpret(LIST_BYTES);
        int count = fields.get(JAVA_INT, 0);
        var all = fields.get(ADDRESS, LIST_ELEMENTS).reinterpret(count * ELEMENT_BYTES);
        return IntStream.range(0, count).mapToObj(at -> all.asSlice(at * ELEMENT_BYTES)).toArray(MemorySegment[]::new);
    }

    /** Frees a list of partitions, and fails if one of them has an error. */
    private static void release(MemorySegment list) {
        for (var element : elements(list)) {
            check(element.get(JAVA_INT, ELEMENT_ERROR));
        }
        call(null, "topic_partition_list_destroy", list);
    }

    private static void deliver(MemorySegment message, Receiver receiver) {
        var fields = message.reinterpret(MESSAGE_BYTES);
        check(fields.get(JAVA_INT, 0));
        var value = fields.get(ADDRESS, MESSAGE_VALUE).reinterpret(fields.get(JAVA_LONG, MESSAGE_LENGTH));
        byte[] bytes = value.address() == 0 ? null : value.toArray(JAVA_BYTE);
        receiver.receive(fields.get(JAVA_INT, MESSAGE_PARTITION), bytes);
    }

    private static MemorySegment copy(byte[] bytes, MemorySegment room) {
        if (bytes == null) {
            return NULL;
        }
        MemorySegment.copy(bytes, 0, room, JAVA_BYTE, 0, bytes.length);
        return room;
    }

    private static long length(byte[] bytes) {
        return bytes == null ? 0 : bytes.length;
    }

    private static void check(int code) {
        if (code != 0) {
            throw new IllegalStateException(pointer("err2str", code).reinterpret(Long.MAX_VALUE).getString(0));
        }
    }

    private static void check(MemorySegment error) {
        if (error.address() != 0) {
            throw new IllegalStateException(pointer("error_string", error).reinterpret(Long.MAX_VALUE).getString(0));
        }
    }

    private static MemorySegment pointer(String name, Object... arguments) {
        return (MemorySegment) call(ADDRESS, name, arguments);
    }

    private static int integer(String name, Object... arguments) {
        return (int) call(JAVA_INT, name, arguments);
    }

    /** The types of a function's parameters follow from the arguments of its first call. */
    private static Object call(MemoryLayout result, String name, Object... arguments) {
        var function = FUNCTIONS.computeIfAbsent(name, _ -> link(name, result, Arrays.stream(arguments)
            .map(one -> one instanceof Integer ? JAVA_INT : one instanceof Long ? JAVA_LONG : ADDRESS)
            .toArray(MemoryLayout[]::new)));
        try {
            return function.invokeWithArguments(arguments);
        } catch (Throwable error) {
            throw new IllegalStateException("cannot call rd_kafka_" + name, error);
        }
    }

    /** `result` is null for a function that returns nothing. */
    private static MethodHandle link(String name, MemoryLayout result, MemoryLayout... parameters) {
        var type = result == null ? FunctionDescriptor.ofVoid(parameters) : FunctionDescriptor.of(result, parameters);
        return Linker.nativeLinker().downcallHandle(LIBRARY.findOrThrow("rd_kafka_" + name), type);
    }
}
