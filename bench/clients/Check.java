// Follows the events that one group gets, so that a system cannot win by losing, repeating, reordering or changing any.
// Of n producers, each writes every n-th number, in ascending order.

import java.util.BitSet;
import java.util.Map;

final class Check {
    private final Events events;
    private final boolean isOrdered;
    /** The highest number so far, by partition and producer. */
    private final int[][] highest;
    private final BitSet seen = new BitSet();
    private int expected = Integer.MAX_VALUE;
    private int arrived, duplicated, reordered, corrupt;

    Check(Settings settings, boolean isOrdered) {
        events = Events.ofSize(settings.number("size"));
        highest = new int[settings.number("partitions")][settings.number("producers")];
        this.isOrdered = isOrdered;
    }

    /** Returns the number of an event that is intact and new, or else -1. A primer has no value, and does not count. */
    synchronized int see(int partition, byte[] value) {
        if (value == null) {
            return -1;
        }
        int number = events.numberOf(value);
        if (number < 0) {
            corrupt++;
            return -1;
        }
        if (seen.get(number)) {
            duplicated++;
            return -1;
        }
        int producer = number % highest[partition].length;
        if (isOrdered && number < highest[partition][producer]) {
            reordered++;
        }
        highest[partition][producer] = number;
        seen.set(number);
        arrived++;
        return number;
    }

    synchronized void expect(int count) {
        expected = count;
    }

    synchronized boolean isComplete() {
        return arrived + corrupt >= expected;
    }

    synchronized void addFaultsTo(Map<String, Number> figures) {
        int lost = Math.abs(expected - arrived);
        Map.of("lost", lost, "duplicated", duplicated, "reordered", reordered, "corrupt", corrupt)
            .forEach((name, count) -> figures.merge(name, count, (before, _) -> before.intValue() + count));
    }
}
