import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.function.Supplier;

/**
 * What the adapters for Java have in common; adapters.py tells what an adapter is. Usage: java
 * ADAPTER standalone|cluster|sentinel HOST:PORT...
 */
final class Serving {
    static final Duration PATIENCE = Duration.ofSeconds(20);
    static final String USER = System.getenv("COMPAT_USER");
    static final String PASSWORD = System.getenv("COMPAT_PASSWORD");
    static final int DATABASE = Integer.parseInt(System.getenv().getOrDefault("COMPAT_DB", "0"));

    /** Whether to log in and use TLS. The JVM's default trust store then contains the CA. */
    static final boolean IS_PRODUCTION = USER != null;

    /** Where to connect to. */
    record Server(String way, List<String> addresses) {
        static Server from(String[] words) {
            return new Server(words[0], List.of(words).subList(1, words.length));
        }

        static String host(String address) {
            return address.split(":")[0];
        }

        static int port(String address) {
            return Integer.parseInt(address.split(":")[1]);
        }
    }

    /** Carry out what standard input asks for. Each user has a thread of its own: some locks belong to one. */
    static void serve(String about, Supplier<Locks> connect) throws Exception {
        System.out.println(about);
        Map<String, ExecutorService> threads = new HashMap<>();
        ThreadLocal<Locks> user = ThreadLocal.withInitial(connect);
        BufferedReader lines = new BufferedReader(new InputStreamReader(System.in));
        for (String line = lines.readLine(); line != null; line = lines.readLine()) {
            String[] words = line.split(" ");
            threads.computeIfAbsent(words[0], name -> Executors.newSingleThreadExecutor())
                .execute(() -> System.out.println(words[0] + " " + answer(user, words)));
        }
        System.exit(0);
    }

    private static String answer(ThreadLocal<Locks> connected, String[] words) {
        String name = words[2];
        Duration ttl = Duration.ofMillis(Long.parseLong(words[3]));
        try {
            Locks user = connected.get();
            boolean done = true;
            switch (words[1]) {
                case "take" -> done = user.take(name, ttl);
                case "wait" -> done = user.await(name, ttl);
                case "extend" -> done = user.extend(name, ttl);
                case "release" -> user.release(name);
                default -> throw new UnsupportedOperationException(words[1]);
            }
            return done ? "yes" : "no";
        } catch (Exception error) {
            return "error " + error.toString().replace("\n", " ");
        }
    }
}
