import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.net.Socket;
import java.net.URI;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.locks.Lock;
import org.redisson.Redisson;
import org.redisson.api.RCountDownLatch;
import org.redisson.api.RFencedLock;
import org.redisson.api.RLock;
import org.redisson.api.RPermitExpirableSemaphore;
import org.redisson.api.RRateLimiter;
import org.redisson.api.RReadWriteLock;
import org.redisson.api.RSemaphore;
import org.redisson.api.RateType;
import org.redisson.api.RedissonClient;
import org.redisson.config.Config;

/**
 * What programs do with Redisson's lock objects: java RedissonLocks.java SERVER WAY ADDRESS...
 *
 * <p>SERVER is redis, node or cluster; WAY is standalone, cluster or sentinel. Each case is told as
 * in telling.py.
 */
public class RedissonLocks {
    static final int PATIENCE_S = 20;

    static String server;
    static String way;
    static List<String> addresses;
    static RedissonClient redisson;

    public static void main(String[] words) {
        try {
            run(words);
            System.out.println("{\"end\": true}");
        } catch (Exception error) {
            error.printStackTrace();
        }
        // Threads of cases that failed may still wait.
        System.exit(0);
    }

    static void run(String[] words) throws Exception {
        server = words[0];
        way = words[1];
        addresses = List.of(words).subList(2, words.length);
        redisson = connect(30_000);
        judge("RLock: taken twice, refused to another thread, released", RedissonLocks::lock);
        judge("RLock: the release wakes who waits", RedissonLocks::waiter);
        judge("RLock: the watchdog renews it, a lease ends", RedissonLocks::watchdog);
        judge("RLock: forceUnlock", RedissonLocks::force);
        judge("RLock: eight threads count to 200", RedissonLocks::counter);
        judge("RFairLock: five get it in their order", () -> fair(5));
        judge("RReadWriteLock: several readers or one writer", RedissonLocks::readWrite);
        judge("RFencedLock: tokens rise", RedissonLocks::fenced);
        judge("RSpinLock", () -> exclusive(redisson.getSpinLock("spin")));
        judge("RMultiLock of three locks", RedissonLocks::multi);
        judge("RMultiLock of a group", RedissonLocks::group);
        judge("RSemaphore", RedissonLocks::semaphore);
        judge("RPermitExpirableSemaphore: a permit ends", RedissonLocks::permits);
        judge("RCountDownLatch", RedissonLocks::latch);
        judge("RRateLimiter", RedissonLocks::rate);
        if (!server.equals("redis")) {
            judge("LOCK.GET tells the holder, and a higher version each time", RedissonLocks::version);
            String killed = server.equals("node") ? "the node is killed and comes back" : "the leader is killed";
            judge(killed + ": a held lock survives with its fencing token", RedissonLocks::survive);
            judge(killed + ": no two threads hold the lock", RedissonLocks::work);
        }
        // Last, because a node that was killed runs the scripts of the log again, and theirs take long. The
        // pause is for the client, which leaves the connections of the former leader.
        Thread.sleep(5000);
        judge("RFairLock: 300 wait", () -> fair(300));
        judge("RReadWriteLock: 200 readers", RedissonLocks::readers);
        redisson.shutdown(0, 2, TimeUnit.SECONDS);
    }

    static RedissonClient connect(long watchdogMs) {
        Config config = new Config();
        config.setLockWatchdogTimeout(watchdogMs);
        // Each thread that waits for a fair lock has a channel, and 250 are the default.
        switch (way) {
            case "cluster":
                config.useClusterServers().setSubscriptionsPerConnection(50).setNodeAddresses(addresses);
                break;
            case "sentinel":
                config.useSentinelServers().setSubscriptionsPerConnection(50).setMasterName("resplock")
                    .setSentinelAddresses(addresses);
                break;
            default:
                config.useSingleServer().setSubscriptionsPerConnection(50).setAddress(addresses.get(0));
        }
        return Redisson.create(config);
    }

    // --- the cases ------------------------------------------------------------------------------

    static String lock() throws Exception {
        RLock lock = redisson.getLock("lock");
        lock.lock();
        check(lock.tryLock(), "taken twice");
        check(lock.getHoldCount() == 2, "held twice");
        check(!elsewhere(() -> lock.tryLock()), "refused to another thread");
        lock.unlock();
        check(!elsewhere(() -> lock.tryLock()), "still refused after one release");
        check(elsewhere(() -> refusesToUnlock(lock)), "another thread cannot release it");
        lock.unlock();
        check(!lock.isLocked(), "released");
        check(elsewhere(() -> lock.tryLock() && release(lock)), "free for another thread");
        return "";
    }

    static String waiter() throws Exception {
        RLock lock = redisson.getLock("waiter");
        lock.lock();
        FutureTask<Long> woken = start(() -> {
            check(lock.tryLock(PATIENCE_S, TimeUnit.SECONDS), "got it in the end");
            long now = System.nanoTime();
            lock.unlock();
            return now;
        });
        Thread.sleep(500);
        check(!woken.isDone(), "it waits");
        long before = System.nanoTime();
        lock.unlock();
        long ms = (woken.get() - before) / 1_000_000;
        check(ms < 3000, "woken by the release, not by the end of the lease: " + ms + " ms");
        return "";
    }

    static String watchdog() throws Exception {
        RedissonClient brief = connect(1500);
        try {
            RLock lock = brief.getLock("watchdog");
            lock.lock();
            Thread.sleep(4000);
            check(lock.isHeldByCurrentThread(), "still held after 4 s");
            lock.unlock();
            lock.lock(300, TimeUnit.MILLISECONDS);
            check(elsewhere(() -> lock.tryLock(5, TimeUnit.SECONDS) && release(lock)), "the lease ends");
            check(refusesToUnlock(lock), "who lost it cannot release it");
        } finally {
            brief.shutdown(0, 2, TimeUnit.SECONDS);
        }
        return "";
    }

    static String force() throws Exception {
        RLock lock = redisson.getLock("force");
        lock.lock();
        check(elsewhere(lock::forceUnlock), "there was something to unlock");
        check(!lock.forceUnlock(), "then no more");
        check(elsewhere(() -> lock.tryLock() && release(lock)), "free");
        return "";
    }

    static String counter() throws Exception {
        RLock lock = redisson.getLock("counter");
        int[] count = {0};
        List<FutureTask<Void>> threads = new ArrayList<>();
        for (int thread = 0; thread < 8; thread++) {
            threads.add(start(() -> {
                for (int round = 0; round < 25; round++) {
                    lock.lock();
                    int seen = count[0];
                    Thread.sleep(1);
                    count[0] = seen + 1;
                    lock.unlock();
                }
                return null;
            }));
        }
        for (FutureTask<Void> thread : threads) {
            thread.get();
        }
        check(count[0] == 200, "counted to " + count[0]);
        return "";
    }

    static String fair(int waiters) throws Exception {
        RLock lock = redisson.getFairLock("fair " + waiters);
        lock.lock();
        List<Integer> order = Collections.synchronizedList(new ArrayList<>());
        List<FutureTask<Void>> threads = new ArrayList<>();
        for (int waiter = 0; waiter < waiters; waiter++) {
            int number = waiter;
            threads.add(start(() -> {
                lock.lock();
                order.add(number);
                lock.unlock();
                return null;
            }));
            Thread.sleep(waiters > 5 ? 10 : 200);
        }
        lock.unlock();
        for (FutureTask<Void> thread : threads) {
            thread.get(150, TimeUnit.SECONDS);
        }
        check(order.size() == waiters, "all got it");
        check(waiters > 5 || order.equals(List.of(0, 1, 2, 3, 4)), "in their order, not " + order);
        return "";
    }

    static String readWrite() throws Exception {
        RReadWriteLock lock = redisson.getReadWriteLock("read-write");
        lock.readLock().lock();
        check(elsewhere(() -> lock.readLock().tryLock() && release(lock.readLock())), "a second reader");
        check(!elsewhere(() -> lock.writeLock().tryLock()), "no writer beside a reader");
        FutureTask<Boolean> writer = start(() ->
            lock.writeLock().tryLock(PATIENCE_S, TimeUnit.SECONDS) && release(lock.writeLock()));
        Thread.sleep(300);
        lock.readLock().unlock();
        check(writer.get(), "the writer is woken");
        lock.writeLock().lock();
        check(!elsewhere(() -> lock.readLock().tryLock()), "no reader beside a writer");
        check(lock.readLock().tryLock(), "the writer may read");
        lock.writeLock().unlock();
        check(elsewhere(() -> lock.readLock().tryLock() && release(lock.readLock())), "then others may");
        lock.readLock().unlock();
        check(elsewhere(() -> lock.writeLock().tryLock() && release(lock.writeLock())), "free");
        return "";
    }

    static String readers() throws Exception {
        RReadWriteLock lock = redisson.getReadWriteLock("readers");
        for (int reader = 0; reader < 200; reader++) {
            check(elsewhere(() -> lock.readLock().tryLock()), "another reader");
        }
        lock.readLock().lock();
        lock.readLock().unlock();
        check(lock.readLock().isLocked(), "200 still read");
        check(!lock.writeLock().tryLock(), "no writer beside them");
        lock.writeLock().forceUnlock();
        return "";
    }

    static String fenced() throws Exception {
        RFencedLock lock = redisson.getFencedLock("fenced");
        long first = lock.lockAndGetToken();
        if (!server.equals("redis")) {
            check(record("fenced").get("version").equals(String.valueOf(first)), "the token is the version");
        }
        check(!elsewhere(() -> lock.tryLock()), "refused to another thread");
        lock.unlock();
        long second = elsewhere(() -> {
            long token = lock.lockAndGetToken();
            lock.unlock();
            return token;
        });
        check(second > first, first + ", then " + second);
        return "";
    }

    static String exclusive(Lock lock) throws Exception {
        lock.lock();
        check(!elsewhere(() -> lock.tryLock()), "refused to another thread");
        FutureTask<Boolean> waiter = start(() -> lock.tryLock(PATIENCE_S, TimeUnit.SECONDS) && release(lock));
        Thread.sleep(100);
        lock.unlock();
        check(waiter.get(), "free for another thread");
        return "";
    }

    static String multi() throws Exception {
        RLock last = redisson.getLock("multi 3");
        exclusive(redisson.getMultiLock(redisson.getLock("multi 1"), redisson.getLock("multi 2"), last));
        last.lock();
        check(!elsewhere(() -> redisson.getMultiLock(redisson.getLock("multi 1"), last).tryLock()), "one is held");
        check(!redisson.getLock("multi 1").isLocked(), "the other was given back");
        last.unlock();
        return "";
    }

    static String group() throws Exception {
        exclusive(redisson.getMultiLock("group", List.of("a", "b")));
        RLock first = redisson.getMultiLock("group", List.of("a", "b"));
        first.lock();
        check(!elsewhere(() -> redisson.getMultiLock("group", List.of("b", "c")).tryLock()), "b is held");
        RLock other = redisson.getMultiLock("group", List.of("c"));
        check(elsewhere(() -> other.tryLock() && release(other)), "c is free");
        first.unlock();
        return "";
    }

    static String semaphore() throws Exception {
        RSemaphore semaphore = redisson.getSemaphore("semaphore");
        check(semaphore.trySetPermits(2), "new");
        semaphore.acquire(2);
        check(!semaphore.tryAcquire(), "no third");
        FutureTask<Boolean> waiter = start(() -> semaphore.tryAcquire(PATIENCE_S, TimeUnit.SECONDS));
        Thread.sleep(300);
        semaphore.release();
        check(waiter.get(), "the release wakes who waits");
        semaphore.release(2);
        check(semaphore.drainPermits() == 2, "two are free");
        return "";
    }

    static String permits() throws Exception {
        RPermitExpirableSemaphore semaphore = redisson.getPermitExpirableSemaphore("permits");
        check(semaphore.trySetPermits(2), "new");
        String kept = semaphore.acquire();
        String brief = semaphore.acquire(500, TimeUnit.MILLISECONDS);
        check(semaphore.tryAcquire() == null, "no third");
        String next = semaphore.tryAcquire(PATIENCE_S, TimeUnit.SECONDS);
        check(next != null, "one ends");
        check(!semaphore.tryRelease(brief), "it is gone");
        semaphore.release(kept);
        semaphore.release(next);
        check(semaphore.availablePermits() == 2, "two are free");
        return "";
    }

    static String latch() throws Exception {
        RCountDownLatch latch = redisson.getCountDownLatch("latch");
        check(latch.trySetCount(2), "new");
        FutureTask<Boolean> waiter = start(() -> latch.await(PATIENCE_S, TimeUnit.SECONDS));
        Thread.sleep(300);
        latch.countDown();
        Thread.sleep(300);
        check(!waiter.isDone(), "one is missing");
        latch.countDown();
        check(waiter.get(), "the last one opens it");
        return "";
    }

    static String rate() throws Exception {
        RRateLimiter limiter = redisson.getRateLimiter("rate");
        check(limiter.trySetRate(RateType.OVERALL, 2, Duration.ofSeconds(2)), "new");
        check(limiter.tryAcquire() && limiter.tryAcquire(), "two");
        check(!limiter.tryAcquire(), "no third");
        check(limiter.tryAcquire(Duration.ofSeconds(PATIENCE_S)), "one more in the next interval");
        return "";
    }

    static String version() throws Exception {
        RLock lock = redisson.getLock("version");
        lock.lock();
        Map<String, String> first = record("version");
        String me = redisson.getId() + ":" + Thread.currentThread().getId();
        check(me.equals(first.get("owner")), "the owner is " + first.get("owner"));
        lock.lock();
        check(first.get("version").equals(record("version").get("version")), "it stays");
        check("2".equals(record("version").get("holds")), "taken twice");
        lock.unlock();
        lock.unlock();
        lock.lock();
        long next = Long.parseLong(record("version").get("version"));
        check(next > Long.parseLong(first.get("version")), "it rises");
        lock.unlock();
        return "";
    }

    static String survive() throws Exception {
        RLock lock = redisson.getLock("kept");
        lock.lock();
        String before = record("kept").get("version");
        ask("kill leader");
        check(!elsewhere(() -> insist(() -> lock.tryLock())), "refused to another thread");
        check(insist(() -> record("kept").get("version")).equals(before), "the version is the same");
        insist(() -> release(lock));
        check(elsewhere(() -> insist(() -> lock.tryLock())), "free for another thread");
        ask("restore");
        return "";
    }

    static String work() throws Exception {
        RLock lock = redisson.getLock("work");
        AtomicInteger inside = new AtomicInteger();
        AtomicInteger rounds = new AtomicInteger();
        Map<String, Integer> errors = Collections.synchronizedMap(new HashMap<>());
        boolean[] over = {false};
        List<FutureTask<Void>> threads = new ArrayList<>();
        for (int thread = 0; thread < 8; thread++) {
            threads.add(start(() -> {
                while (!over[0]) {
                    try {
                        // After an error nobody can tell whether it was taken; then the lease ends it.
                        if (!lock.tryLock(10, 2, TimeUnit.SECONDS)) {
                            continue;
                        }
                        check(inside.incrementAndGet() == 1, "two hold the lock");
                        rounds.incrementAndGet();
                        inside.decrementAndGet();
                        lock.unlock();
                    } catch (AssertionError error) {
                        throw error;
                    } catch (Exception error) {
                        errors.merge(error.getClass().getSimpleName(), 1, Integer::sum);
                    }
                }
                return null;
            }));
        }
        for (int waitedMs = 0; rounds.get() < 8 && waitedMs < 1000 * PATIENCE_S; waitedMs += 10) {
            Thread.sleep(10);
        }
        int before = rounds.get();
        ask("kill leader");
        int after = rounds.get();
        Thread.sleep(8000);
        // In cluster mode, Redisson finds the new leader only at one of its periodic scans.
        for (int waitedS = 0; rounds.get() <= after + 8 && waitedS < PATIENCE_S; waitedS++) {
            Thread.sleep(1000);
        }
        over[0] = true;
        for (FutureTask<Void> thread : threads) {
            thread.get(60, TimeUnit.SECONDS);
        }
        ask("restore");
        check(before > 0, "somebody got the lock before");
        check(rounds.get() > after + 8, "and after");
        return rounds.get() + " locks taken; errors that reached the program: " + errors;
    }

    // --- what they need -------------------------------------------------------------------------

    /** The texts and numbers of LOCK.GET's answer, from the first node, which is never killed. */
    static Map<String, String> record(String name) throws Exception {
        URI address = URI.create(addresses.get(0));
        try (Socket socket = new Socket(address.getHost(), address.getPort())) {
            socket.getOutputStream().write(("LOCK.GET " + name + "\r\n").getBytes());
            BufferedReader lines = new BufferedReader(new InputStreamReader(socket.getInputStream()));
            String head = lines.readLine();
            check(head.startsWith("*") && !head.equals("*-1"), "there is a record, not " + head);
            Map<String, String> record = new HashMap<>();
            for (int left = Integer.parseInt(head.substring(1)); left > 0; left -= 2) {
                record.put(item(lines), item(lines));
            }
            return record;
        }
    }

    static String item(BufferedReader lines) throws Exception {
        String line = lines.readLine();
        return line.startsWith("$") && !line.equals("$-1") ? lines.readLine() : line.substring(1);
    }

    static boolean release(Lock lock) {
        lock.unlock();
        return true;
    }

    static boolean refusesToUnlock(Lock lock) {
        try {
            lock.unlock();
            return false;
        } catch (IllegalMonitorStateException error) {
            return true;
        }
    }

    /** The result of this in another thread, to which a lock of ours is somebody else's. */
    static <T> T elsewhere(Callable<T> body) throws Exception {
        return start(body).get();
    }

    static <T> FutureTask<T> start(Callable<T> body) {
        FutureTask<T> task = new FutureTask<>(body);
        Thread thread = new Thread(task);
        thread.setDaemon(true);
        thread.start();
        return task;
    }

    /** Try until it is answered, while the nodes elect a leader. */
    static <T> T insist(Callable<T> body) throws Exception {
        long until = System.nanoTime() + PATIENCE_S * 1_000_000_000L;
        while (true) {
            try {
                return body.call();
            } catch (Exception error) {
                if (System.nanoTime() > until) {
                    throw error;
                }
                Thread.sleep(50);
            }
        }
    }

    static void check(boolean holds, String what) {
        if (!holds) {
            throw new AssertionError("not so: " + what);
        }
    }

    static void judge(String name, Callable<String> body) throws Exception {
        String outcome = "passed";
        String reason;
        try {
            FutureTask<String> task = start(body);
            reason = task.get(180, TimeUnit.SECONDS);
        } catch (Exception error) {
            outcome = "failed";
            Throwable cause = error;
            while (cause.getCause() != null) {
                cause = cause.getCause();
            }
            reason = cause.toString();
        }
        System.out.println("{\"case\": " + quoted(name) + ", \"outcome\": " + quoted(outcome)
            + ", \"reason\": " + quoted(reason) + "}");
    }

    static void ask(String what) throws Exception {
        System.out.println("{\"ask\": " + quoted(what) + "}");
        while (System.in.read() != '\n') {
            // The answer is one line.
        }
    }

    static String quoted(String text) {
        return '"' + text.replace("\\", "\\\\").replace("\"", "\\\"").replaceAll("\\s+", " ") + '"';
    }
}
