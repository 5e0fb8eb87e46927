import io.netty.channel.MultiThreadIoEventLoopGroup;
import io.netty.channel.nio.NioIoHandler;
import java.io.FileInputStream;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import java.util.ArrayList;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import javax.net.ssl.TrustManagerFactory;
import org.redisson.Redisson;
import org.redisson.api.RLock;
import org.redisson.config.Config;

/** The driver for Redisson's RLock, with a thread for each waiter. drivers.py describes the interface. */
final class RedissonDriver {
    public static void main(String[] words) throws Exception {
        // Redisson's threads would keep the process alive after an error.
        Thread.currentThread().setUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            System.exit(1);
        });
        var threads = Executors.newCachedThreadPool();
        Config config = config(words[0], words[1], words[2], words[3], threads);
        var locks = new ArrayList<RLock>();
        while (locks.size() < Integer.parseInt(words[5])) {
            locks.add(Redisson.create(config).getLock(words[4]));
        }
        double durationUs = Double.parseDouble(words[6]) * 1e6;
        long startNs = System.nanoTime();
        var results = new ArrayList<Future<String>>();
        for (RLock lock : locks) {
            int waiter = results.size();
            results.add(threads.submit(() -> compete(waiter, lock, startNs, durationUs)));
        }
        for (var lines : results) {
            System.out.print(lines.get());
        }
        System.out.flush();
        System.exit(0);
    }

    /** Returns settings with which clients share their threads, and open one idle connection instead of 24. */
    static Config config(String address, String caFile, String user, String password, ExecutorService threads)
            throws Exception {
        Config config = new Config().setExecutor(threads).setUsername(user).setPassword(password);
        config.setEventLoopGroup(new MultiThreadIoEventLoopGroup(NioIoHandler.newFactory()));
        config.setSslTrustManagerFactory(trusting(caFile));
        config.useSingleServer().setAddress("rediss://" + address).setConnectionMinimumIdleSize(1);
        return config;
    }

    private static String compete(int waiter, RLock lock, long startNs, double durationUs) {
        var lines = new StringBuilder();
        for (long requestedUs = usSince(startNs); requestedUs < durationUs; requestedUs = usSince(startNs)) {
            lock.lock();
            lines.append(waiter + " " + requestedUs + " " + usSince(startNs) + "\n");
            lock.unlock();
        }
        return lines.toString();
    }

    private static long usSince(long startNs) {
        return (System.nanoTime() - startNs) / 1000;
    }

    private static TrustManagerFactory trusting(String caFile) throws Exception {
        KeyStore store = KeyStore.getInstance(KeyStore.getDefaultType());
        store.load(null, null);
        try (var file = new FileInputStream(caFile)) {
            store.setCertificateEntry("ca", CertificateFactory.getInstance("X.509").generateCertificate(file));
        }
        var factory = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
        factory.init(store);
        return factory;
    }
}
