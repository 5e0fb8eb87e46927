import java.time.Duration;
import java.util.Arrays;
import org.springframework.data.redis.connection.RedisConnectionFactory;
import org.springframework.integration.redis.util.RedisLockRegistry;
import org.springframework.integration.redis.util.RedisLockRegistry.RedisLockType;

/** The first word is one of RedisLockType: SPIN_LOCK or PUB_SUB_LOCK. */
final class SpringIntegrationLocks implements Locks {
    private final RedisLockRegistry registry;

    private SpringIntegrationLocks(RedisConnectionFactory factory, RedisLockType type) {
        registry = new RedisLockRegistry(factory, "app");
        registry.setRedisLockType(type);
    }

    public static void main(String[] words) throws Exception {
        RedisLockType type = RedisLockType.valueOf(words[0]);
        RedisConnectionFactory factory =
            SpringConnecting.connect(Serving.Server.from(Arrays.copyOfRange(words, 1, words.length)));
        Serving.serve("{\"key\": \"app:*\", \"waits\": true}", () -> new SpringIntegrationLocks(factory, type));
    }

    @Override
    public boolean take(String name, Duration ttl) throws Exception {
        return registry.obtain(name).tryLock(Duration.ZERO, ttl);
    }

    @Override
    public boolean await(String name, Duration ttl) throws Exception {
        return registry.obtain(name).tryLock(Serving.PATIENCE, ttl);
    }

    @Override
    public boolean extend(String name, Duration ttl) {
        registry.renewLock(name, ttl);
        return true;
    }

    @Override
    public void release(String name) {
        registry.obtain(name).unlock();
    }
}
