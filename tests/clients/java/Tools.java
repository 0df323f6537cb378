// Runs main classes of Apache Kafka's own tools in one JVM, one after the other, since its start takes longer than most
// tools do.
//
// Commands are lines of JSON on standard input, answers are lines of JSON on standard output:
//
//	{"class": "org.apache.kafka.tools.TopicCommand", "arguments": ["--version"], "stdin": ""}
//	{"exit": 0, "stdout": "4.4.0\n", "stderr": ""}

import java.io.BufferedReader;
import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.InputStreamReader;
import java.io.OutputStream;
import java.io.PrintStream;
import java.lang.reflect.Method;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.locks.LockSupport;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import org.apache.kafka.common.utils.internals.Exit;

public final class Tools {
    public static void main(String[] none) throws Exception {
        OutputStream answers = System.out;
        BufferedReader commands = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        ByteArrayOutputStream stdout = new ByteArrayOutputStream();
        ByteArrayOutputStream stderr = new Copied(System.err);
        // Only once, because Scala keeps the first streams that it sees.
        System.setOut(new PrintStream(stdout, true, StandardCharsets.UTF_8));
        System.setErr(new PrintStream(stderr, true, StandardCharsets.UTF_8));
        ObjectMapper json = new ObjectMapper();
        String line;
        while ((line = commands.readLine()) != null) {
            JsonNode command = json.readTree(line);
            stdout.reset();
            stderr.reset();
            System.setIn(new ByteArrayInputStream(command.get("stdin").asText().getBytes(StandardCharsets.UTF_8)));
            String[] arguments = json.convertValue(command.get("arguments"), String[].class);
            int exit = run(command.get("class").asText(), arguments);
            Map<String, Object> answer = Map.of(
                "exit", exit,
                "stdout", stdout.toString(StandardCharsets.UTF_8),
                "stderr", stderr.toString(StandardCharsets.UTF_8));
            answers.write(json.writeValueAsBytes(answer));
            answers.write('\n');
            answers.flush();
        }
        // Some tools leave threads behind.
        Runtime.getRuntime().halt(0);
    }

    /** Runs a tool to its end as a JVM of its own would, and returns the exit code. */
    private static int run(String name, String[] arguments) throws Exception {
        CompletableFuture<Integer> exit = new CompletableFuture<>();
        List<Runnable> shutdownHooks = new CopyOnWriteArrayList<>();
        Exit.setShutdownHookAdder((hook, work) -> shutdownHooks.add(work));
        // Like System.exit, this never returns.
        Exit.setExitProcedure((code, message) -> {
            exit.complete(code);
            while (true) {
                LockSupport.park();
            }
        });
        Thread thread = new Thread(() -> {
            try {
                Method tool = Class.forName(name).getMethod("main", String[].class);
                tool.invoke(null, (Object) arguments);
                exit.complete(0);
            } catch (Throwable failed) {
                failed.printStackTrace();
                exit.complete(1);
            }
        });
        thread.setDaemon(true);
        thread.start();
        int code = exit.get();
        for (Runnable hook : shutdownHooks) {
            try {
                hook.run();
            } catch (RuntimeException failed) {
                failed.printStackTrace();
            }
        }
        return code;
    }

    /** Keeps what a tool writes, and also passes it on at once: if the tool hangs, this may say why. */
    private static final class Copied extends ByteArrayOutputStream {
        private final PrintStream next;

        Copied(PrintStream next) {
            this.next = next;
        }

        @Override
        public synchronized void write(int one) {
            super.write(one);
            next.write(one);
        }

        @Override
        public synchronized void write(byte[] bytes, int start, int count) {
            super.write(bytes, start, count);
            next.write(bytes, start, count);
        }
    }
}
