import java.time.Duration;
import java.util.concurrent.TimeUnit;
import org.redisson.Redisson;
import org.redisson.api.RedissonClient;
import org.redisson.config.Config;

/**
 * Redisson's RLock, for clients.py. Usage: java RedissonHistory HOST:PORT CLIENT_NAME
 *
 * <p>A lock's name is KEY,NUMBER,WAIT_MS. The number is the thread ID, and so part of the owner.
 */
record RedissonHistory(RedissonClient redisson) implements Locks {
    public static void main(String[] words) throws Exception {
        Config config = new Config().setNettyThreads(2).setThreads(2);
        // A silent retry would acquire the lock twice, because it is reentrant.
        config.useSingleServer().setAddress("redis://" + words[0]).setClientName(words[1])
            .setRetryAttempts(0).setConnectionMinimumIdleSize(1);
        RedissonClient redisson = Redisson.create(config);
        Serving.serve("{\"prefix\": \"" + redisson.getId() + ":\"}", () -> new RedissonHistory(redisson));
    }

    @Override
    public boolean take(String name, Duration ttl) throws Exception {
        String[] parts = name.split(",");
        long waitMs = Long.parseLong(parts[2]);
        return redisson.getLock(parts[0])
            .tryLockAsync(waitMs, ttl.toMillis(), TimeUnit.MILLISECONDS, Long.parseLong(parts[1]))
            .get(waitMs + 5_000, TimeUnit.MILLISECONDS);
    }

    @Override
    public boolean extend(String name, Duration ttl) {
        throw new UnsupportedOperationException();
    }

    @Override
    public void release(String name) throws Exception {
        String[] parts = name.split(",");
        redisson.getLock(parts[0]).unlockAsync(Long.parseLong(parts[1])).get(5, TimeUnit.SECONDS);
    }
}
