import java.time.Duration;
import java.time.Instant;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.provider.redis.spring.RedisLockProvider;

/** Extends a lost lock, and ends a short job with lockAtLeastFor. Usage: java ShedLockIncidents standalone HOST:PORT */
final class ShedLockIncidents {
    private static final Duration MINUTE = Duration.ofMinutes(1);

    public static void main(String[] words) throws Exception {
        LockProvider former = new RedisLockProvider(SpringConnecting.connect(Serving.Server.from(words)));
        LockProvider later = new RedisLockProvider(SpringConnecting.connect(Serving.Server.from(words)));
        former.lock(job("warm-up", Duration.ZERO)).orElseThrow().unlock();
        former.lock(job("short", Duration.ofSeconds(3))).orElseThrow().unlock();

        // ShedLock does not extend a lock that has expired by its own clock, so this one is deleted instead.
        SimpleLock lost = former.lock(job("late", Duration.ZERO)).orElseThrow();
        System.out.println("locked");
        while (later.lock(job("late", Duration.ZERO)).isEmpty()) {
            Thread.sleep(20);
        }
        lost.extend(MINUTE, Duration.ZERO);
        System.exit(0);
    }

    private static LockConfiguration job(String name, Duration atLeast) {
        return new LockConfiguration(Instant.now(), name, MINUTE, atLeast);
    }
}
