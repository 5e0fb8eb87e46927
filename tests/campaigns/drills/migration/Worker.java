import java.util.HashMap;
import java.util.Map;
import java.util.Scanner;
import java.util.concurrent.TimeUnit;
import java.util.function.LongConsumer;
import org.redisson.Redisson;
import org.redisson.RedissonObject;
import org.redisson.api.RAtomicLong;
import org.redisson.api.RFencedLock;
import org.redisson.api.RLock;
import org.redisson.api.RedissonClient;
import org.redisson.config.Config;

/** A Redisson worker with default settings, and the same arguments as worker.py. */
public class Worker {
    static final int PROXY = 0, REDIS = 1, RESPLOCK = 2, PASSWORD = 3;
    static final Scanner INPUT = new Scanner(System.in);
    static final Map<Integer, RedissonClient> CLIENTS = new HashMap<>();
    static String[] arguments;

    // The drill inserts withBothLocks here.

    public static void main(String[] given) {
        arguments = given;
        while (INPUT.hasNext()) {
            try {
                System.out.println(run(INPUT.next(), INPUT.next()));
            } catch (RuntimeException error) {
                System.out.println("failed " + error.toString().replace('\n', ' '));
            }
        }
        System.exit(0);
    }

    static String run(String route, String name) {
        if (route.equals("1") || route.equals("2")) {
            withBothLocks(client(REDIS), client(RESPLOCK), name, Integer.parseInt(route), Worker::hold);
            return "ok";
        }
        int server = route.equals("proxy") ? PROXY : route.equals("0") ? REDIS : RESPLOCK;
        RFencedLock lock = client(server).getFencedLock(name);
        Long token = lock.tryLockAndGetToken(300, TimeUnit.MILLISECONDS);
        if (token == null) {
            return "busy";
        }
        hold(token);
        lock.unlock();
        return "ok";
    }

    static void hold(long token) {
        System.out.println("granted " + token);
        while (INPUT.next().equals("renew")) {
            System.out.println("ok");
        }
    }

    static RedissonClient client(int server) {
        return CLIENTS.computeIfAbsent(server, index -> {
            Config config = new Config().setUsername("shipping").setPassword(arguments[PASSWORD]);
            config.useSingleServer().setAddress("redis://127.0.0.1:" + arguments[index]);
            return Redisson.create(config);
        });
    }
}
