import java.util.Arrays;
import java.util.concurrent.TimeUnit;
import org.redisson.Redisson;
import org.redisson.api.RFencedLock;
import org.redisson.api.RLock;
import org.redisson.api.RSemaphore;
import org.redisson.api.RedissonClient;
import org.redisson.config.Config;

/** Cycles with Redisson's lock objects. See ../../cycles.py. */
public class RedissonCycles {
    public static void main(String[] args) throws InterruptedException {
        Config config = new Config();
        config.useSingleServer().setAddress("redis://127.0.0.1:" + args[1]);
        RedissonClient client = Redisson.create(config);
        try {
            for (String key : Arrays.copyOfRange(args, 2, args.length)) {
                cycle(client, args[0], key);
            }
        } finally {
            client.shutdown();
        }
    }

    static void cycle(RedissonClient client, String kind, String key) throws InterruptedException {
        if (kind.equals("semaphore")) {
            RSemaphore semaphore = client.getSemaphore(key);
            semaphore.trySetPermits(1000);
            semaphore.acquire();
            semaphore.release();
            return;
        }
        RLock lock = switch (kind) {
            case "plain" -> client.getLock(key);
            case "fair" -> client.getFairLock(key);
            case "fenced" -> client.getFencedLock(key);
            case "read" -> client.getReadWriteLock(key).readLock();
            case "write" -> client.getReadWriteLock(key).writeLock();
            default -> throw new IllegalArgumentException(kind);
        };
        if (lock instanceof RFencedLock fenced) {
            fenced.lockAndGetToken(1, TimeUnit.HOURS);
        } else {
            lock.lock(1, TimeUnit.HOURS);
        }
        lock.unlock();
    }
}
