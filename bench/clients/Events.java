// JSON events and their keys. An event's bytes follow from its number, so a reader can check every one of them. They
// are prepared once, since a load must spend its time in the client and not here.

import static java.nio.charset.StandardCharsets.US_ASCII;

import java.util.Arrays;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.ConcurrentHashMap;
import java.util.stream.IntStream;

final class Events {
    /** An id is a 1 and then the event's number in so many digits. */
    private static final int DIGITS = 9;
    private static final String START = "{\"id\":1", END = "],\"note\":\"", LAST = "\"}";
    private static final int BODY_AT = START.length() + DIGITS;
    /** The prepared events are larger than any batch, so that none repeats within one. */
    private static final int PREPARED_BYTES = 4 << 20;
    private static final String[] ACTIONS = {"view", "click", "search", "add_to_cart", "checkout", "review"};
    private static final String[] COUNTRIES = {"BR", "DE", "FR", "IN", "JP", "NG", "US"};
    private static final byte[][] KEYS = IntStream.range(0, 100_000)
        .mapToObj(user -> ("user-" + user).getBytes(US_ASCII)).toArray(byte[][]::new);
    private static final Map<Integer, Events> BY_SIZE = new ConcurrentHashMap<>();

    private final byte[][] prepared;

    private Events(int size) {
        var random = new Random(1);
        prepared = new byte[PREPARED_BYTES / size + 1][];
        Arrays.setAll(prepared, _ -> prepare(random, size));
    }

    static Events ofSize(int size) {
        return BY_SIZE.computeIfAbsent(size, Events::new);
    }

    static byte[] key(int number) {
        return KEYS[number % KEYS.length];
    }

    void write(int number, byte[] event) {
        System.arraycopy(prepared[number % prepared.length], 0, event, 0, event.length);
        for (int at = BODY_AT - 1; number > 0; at--, number /= 10) {
            event[at] = (byte) ('0' + number % 10);
        }
    }

    /** Returns -1 unless `write` makes exactly these bytes. */
    int numberOf(byte[] event) {
        if (event.length != prepared[0].length) {
            return -1;
        }
        int number = 0;
        for (int at = START.length(); at < BODY_AT; at++) {
            if (event[at] < '0' || event[at] > '9') {
                return -1;
            }
            number = 10 * number + event[at] - '0';
        }
        byte[] right = prepared[number % prepared.length];
        boolean isIntact = Arrays.equals(event, 0, START.length(), right, 0, START.length())
            && Arrays.equals(event, BODY_AT, event.length, right, BODY_AT, event.length);
        return isIntact ? number : -1;
    }

    /** A visit with as many actions as fit. Letters fill the rest. */
    private static byte[] prepare(Random random, int size) {
        var text = new StringBuilder(START + "0".repeat(DIGITS) + ",\"actions\":[");
        for (String separator = "";; separator = ",") {
            String action = separator + "{\"type\":\"" + ACTIONS[random.nextInt(ACTIONS.length)]
                + "\",\"page\":\"/items/" + random.nextInt(100_000)
                + "\",\"country\":\"" + COUNTRIES[random.nextInt(COUNTRIES.length)]
                + "\",\"time\":" + (1_800_000_000_000L + random.nextInt(1_000_000_000))
                + ",\"trace\":\"" + Integer.toHexString(random.nextInt()) + "\"}";
            if (text.length() + action.length() + END.length() + LAST.length() > size) {
                break;
            }
            text.append(action);
        }
        text.append(END);
        random.ints(size - text.length() - LAST.length(), 'a', 'z' + 1).forEach(text::appendCodePoint);
        return text.append(LAST).toString().getBytes(US_ASCII);
    }
}
