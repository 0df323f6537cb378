// The settings of one load. bench/default_clients.py says what each is for.

import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.stream.Collectors;

record Settings(String load, Map<String, String> values) {
    static Settings parse(String line) {
        String[] words = line.split("\t");
        var pairs = Arrays.stream(words).skip(1).map(word -> word.split("=", 2));
        return new Settings(words[0], pairs.collect(Collectors.toMap(pair -> pair[0], pair -> pair[1])));
    }

    Optional<String> optional(String name) {
        return Optional.ofNullable(values.get(name));
    }

    String text(String name) {
        return Objects.requireNonNull(values.get(name), name);
    }

    int number(String name) {
        return Integer.parseInt(text(name));
    }

    boolean flag(String name) {
        return Boolean.parseBoolean(text(name));
    }

    Duration duration(String name) {
        return Duration.ofNanos(Math.round(1e9 * Double.parseDouble(text(name))));
    }

    Duration timeout() {
        return duration("timeout_seconds");
    }

    /** The value of `security.protocol`, which both clients spell alike. */
    String protocol() {
        return (values.containsKey("user") ? "SASL_" : "") + (values.containsKey("ca_file") ? "SSL" : "PLAINTEXT");
    }

    String password() {
        try {
            return Files.readString(Path.of(text("password_file"))).replaceFirst("[\r\n]+\\z", "");
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }
}
