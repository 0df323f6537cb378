// What the loads need from a client library. Each of these objects works on one topic, and belongs to one thread at a
// time. The names in a `config` are the same in both libraries, and all other settings keep their defaults.

import java.util.Map;

interface Client {
    /** Lets the client's partitioner choose. */
    int ANY_PARTITION = -1;
    int POLL_MS = 50;

    Producer producer(Map<String, String> config);

    Consumer consumer(Map<String, String> config);

    /** A member of a share group. Each poll accepts the records of the one before. */
    Worker worker(Map<String, String> config);

    interface Producer extends AutoCloseable {
        /** Copies the key and the value, which may be null. Waits while the client's buffer is full. */
        void send(int partition, byte[] key, byte[] value);

        void flush();

        @Override
        void close();
    }

    interface Receiver {
        void receive(int partition, byte[] value);
    }

    interface Reader extends AutoCloseable {
        /** Waits for records for up to POLL_MS. */
        void poll(Receiver receiver);

        @Override
        void close();
    }

    interface Consumer extends Reader {
        void subscribe();

        /** Reads all partitions from their beginning, without joining the group. */
        void assign();

        /** Commits this offset for every partition, and waits for the response. */
        void commit(long offset);

        /** Whether the coordinator has this offset for every partition. */
        boolean hasCommitted(long offset);
    }

    interface Worker extends Reader {
        /** Accepts the records of the last poll, and waits for the response. */
        void accept();
    }
}
