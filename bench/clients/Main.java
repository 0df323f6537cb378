// Puts load on a cluster with Java's or librdkafka's client, measures it, and checks that every record arrives.
//
// Each line of the input is a load: its name and its NAME=VALUE settings, separated by tabs. The output is that of
// bench/load: the events "begin" and "end", and then the figures. One process runs all loads, so that its JVM stays
// warm. It ends with its input, and at the first error.

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.TimeoutException;
import java.util.stream.Collectors;

final class Main {
    /** A load may write, wait for the replicas and read back, and each step has the time limit. */
    private static final int STEPS_MAX = 3;

    public static void main(String[] arguments) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((_, error) -> fail(error));
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line; (line = input.readLine()) != null;) {
            var settings = Settings.parse(line);
            var load = Thread.ofPlatform().start(() -> print(run(settings)));
            Duration limit = settings.timeout().multipliedBy(STEPS_MAX);
            if (!load.join(limit)) {
                throw new TimeoutException(settings.load() + " has not ended after " + limit.toSeconds() + " s");
            }
        }
        System.exit(0);
    }

    /** The caller reads the cluster's CPU time when it sees the line. */
    static void announce(String event) {
        System.out.println("{\"event\":\"" + event + "\"}");
    }

    static void fail(Throwable error) {
        error.printStackTrace();
        Runtime.getRuntime().halt(1);
    }

    private static void print(Map<String, Number> figures) {
        var fields = figures.entrySet().stream().map(figure -> "\"" + figure.getKey() + "\":" + figure.getValue());
        System.out.println(fields.collect(Collectors.joining(",", "{", "}")));
    }

    private static Map<String, Number> run(Settings settings) {
        var loads = new Loads(settings);
        return switch (settings.load()) {
            case "write" -> loads.write();
            case "steady" -> loads.steady();
            case "backlog" -> loads.backlog();
            case "share" -> loads.share();
            case "commits" -> loads.commits();
            default -> throw new IllegalArgumentException("no load " + settings.load());
        };
    }
}
