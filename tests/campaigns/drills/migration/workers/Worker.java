import java.io.InputStream;
import java.io.OutputStream;
import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.KeyStore;
import java.security.cert.Certificate;
import java.security.cert.CertificateFactory;
import java.util.HashMap;
import java.util.Map;
import java.util.Scanner;
import java.util.concurrent.TimeUnit;
import java.util.function.BooleanSupplier;
import java.util.function.ObjLongConsumer;
import org.redisson.Redisson;
import org.redisson.RedissonObject;
import org.redisson.api.RAtomicLong;
import org.redisson.api.RFencedLock;
import org.redisson.api.RLock;
import org.redisson.api.RedissonClient;
import org.redisson.config.Config;
import resplock.HeldLock;
import resplock.LockClient;

/** A Redisson worker with default settings. */
public class Worker {
    static final Scanner INPUT = new Scanner(System.in);
    static final Map<String, RedissonClient> CLIENTS = new HashMap<>();
    static LockClient official;

    // The drill inserts the example here.

    public static void main(String[] arguments) throws Exception {
        trust(Path.of(System.getenv("SSL_CERT_FILE")));
        official = LockClient.create(System.getenv("RESPLOCK_URL"));
        while (INPUT.hasNext()) {
            try {
                System.out.println(run(INPUT.next(), INPUT.next()));
            } catch (RuntimeException error) {
                System.out.println("failed " + error.toString().replace('\n', ' '));
            }
        }
        System.exit(0);
    }

    static String run(String route, String name) throws InterruptedException {
        if (route.matches("[123]")) {
            withBothLocks(client("REDIS_URL"), official, name, Integer.parseInt(route),
                    (outer, token) -> hold(token, outer::isHeld));
            return "ok";
        }
        String server = route.equals("proxy") ? "PROXY_URL" : route.equals("0") ? "REDIS_URL" : "RESPLOCK_URL";
        RFencedLock lock = client(server).getFencedLock(name);
        Long token = lock.tryLockAndGetToken(300, TimeUnit.MILLISECONDS);
        if (token == null) {
            return "busy";
        }
        hold(token, () -> true);
        lock.unlock();
        return "ok";
    }

    static void hold(long token, BooleanSupplier isHeld) {
        System.out.println("granted " + token);
        while (INPUT.next().equals("renew")) {
            System.out.println(isHeld.getAsBoolean() ? "ok" : "failed lost");
        }
    }

    static RedissonClient client(String variable) {
        return CLIENTS.computeIfAbsent(variable, key -> {
            Config config = new Config().setUsername("shipping").setPassword(System.getenv("PASSWORD"));
            config.useSingleServer().setAddress("rediss://127.0.0.1:" + URI.create(System.getenv(key)).getPort());
            return Redisson.create(config);
        });
    }

    /** Makes the CAs in a PEM file the JVM's trust store. */
    static void trust(Path authorities) throws Exception {
        KeyStore store = KeyStore.getInstance("JKS");
        store.load(null);
        Path file = Files.createTempFile(Path.of("."), "trust", ".jks");
        try (InputStream in = Files.newInputStream(authorities); OutputStream out = Files.newOutputStream(file)) {
            for (Certificate each : CertificateFactory.getInstance("X.509").generateCertificates(in)) {
                store.setCertificateEntry("ca" + store.size(), each);
            }
            store.store(out, new char[0]);
        }
        System.setProperty("javax.net.ssl.trustStore", file.toString());
    }
}
