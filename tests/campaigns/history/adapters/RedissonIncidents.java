import java.util.concurrent.TimeUnit;
import org.redisson.Redisson;
import org.redisson.api.RLock;
import org.redisson.config.Config;

/** Checks a lock that has expired and has a new holder. Usage: java RedissonIncidents HOST:PORT */
final class RedissonIncidents {
    public static void main(String[] words) throws Exception {
        RLock former = connect(words[0], "former");
        RLock later = connect(words[0], "later");
        former.lock(500, TimeUnit.MILLISECONDS);
        later.lock(1, TimeUnit.MINUTES);
        System.exit(former.isHeldByCurrentThread() ? 1 : 0);
    }

    private static RLock connect(String address, String name) {
        Config config = new Config().setNettyThreads(2).setThreads(2);
        config.useSingleServer().setAddress("redis://" + address).setClientName(name).setConnectionMinimumIdleSize(1);
        return Redisson.create(config).getLock("late");
    }
}
