import java.time.Duration;
import java.time.Instant;
import java.util.HashMap;
import java.util.Map;
import java.util.Optional;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.provider.redis.spring.RedisLockProvider;
import org.springframework.data.redis.connection.RedisConnectionFactory;

final class ShedLocks implements Locks {
    private final LockProvider provider;
    private final Map<String, SimpleLock> held = new HashMap<>();

    private ShedLocks(LockProvider provider) {
        this.provider = provider;
    }

    public static void main(String[] words) throws Exception {
        Serving.Server server = Serving.Server.from(words);
        if (Serving.IS_PRODUCTION) {
            // As docs/lock-libraries.md recommends, and with a connection for each user.
            Serving.serve("{\"key\": \"job-lock:default:*\"}", () -> new ShedLocks(
                new RedisLockProvider.Builder(SpringConnecting.connect(server)).safeUpdate(true).build()));
            return;
        }
        RedisConnectionFactory factory = SpringConnecting.connect(server);
        // By default who unlocks late deletes the key, whoever has it.
        String about = "{\"key\": \"job-lock:default:*\", \"knows_owner\": false}";
        Serving.serve(about, () -> new ShedLocks(new RedisLockProvider(factory)));
    }

    @Override
    public boolean take(String name, Duration ttl) {
        return keep(name, provider.lock(new LockConfiguration(Instant.now(), name, ttl, Duration.ZERO)));
    }

    @Override
    public boolean extend(String name, Duration ttl) {
        return keep(name, held.get(name).extend(ttl, Duration.ZERO));
    }

    private boolean keep(String name, Optional<SimpleLock> lock) {
        lock.ifPresent(taken -> held.put(name, taken));
        return lock.isPresent();
    }

    @Override
    public void release(String name) {
        held.get(name).unlock();
    }
}
