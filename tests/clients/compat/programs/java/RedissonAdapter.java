import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.time.Duration;
import org.redisson.Redisson;
import org.redisson.api.RLock;
import org.redisson.api.RedissonClient;
import org.redisson.config.Config;

/** Redisson on the production setup. The last part of a lock's name selects its type. */
final class RedissonAdapter implements Locks {
    /** The default of 24 for each node would make recovery times depend on the CPU time of TLS handshakes. */
    private static final int IDLE_CONNECTIONS = 2;

    private final RedissonClient redisson;

    private RedissonAdapter(Serving.Server server) {
        String[] nodes = server.addresses().stream().map(node -> "rediss://" + node).toArray(String[]::new);
        Config config = new Config().setUsername(Serving.USER).setPassword(Serving.PASSWORD);
        switch (server.way()) {
            // Cluster mode has the settings of docs/lock-libraries.md. Sentinel mode keeps the default WAIT.
            case "cluster" -> config.setSlavesSyncTimeout(10)
                .setCheckLockSyncedSlaves(false)
                .useClusterServers()
                .setScanInterval(1000)
                .setMasterConnectionMinimumIdleSize(IDLE_CONNECTIONS)
                .addNodeAddress(nodes);
            case "sentinel" -> config.useSentinelServers()
                .setMasterName("resplock")
                .setSentinelUsername(Serving.USER)
                .setSentinelPassword(Serving.PASSWORD)
                .setDatabase(Serving.DATABASE)
                .setMasterConnectionMinimumIdleSize(IDLE_CONNECTIONS)
                .setSlaveConnectionMinimumIdleSize(IDLE_CONNECTIONS)
                .addSentinelAddress(nodes);
            default -> config.useSingleServer().setDatabase(Serving.DATABASE).setAddress(nodes[0]);
        }
        redisson = Redisson.create(config);
    }

    public static void main(String[] words) throws Exception {
        String about = """
            {"waits": true, "extends": false, "types": ["plain", "fair", "read", "write"]}""";
        Serving.serve(about, () -> new RedissonAdapter(Serving.Server.from(words)));
    }

    private RLock lock(String name) {
        return switch (name.substring(name.lastIndexOf(':') + 1)) {
            case "plain" -> redisson.getLock(name);
            case "fair" -> redisson.getFairLock(name);
            case "read" -> redisson.getReadWriteLock(name).readLock();
            case "write" -> redisson.getReadWriteLock(name).writeLock();
            default -> redisson.getFencedLock(name);
        };
    }

    @Override
    public boolean take(String name, Duration ttl) throws InterruptedException {
        return lock(name).tryLock(0, ttl.toMillis(), MILLISECONDS);
    }

    @Override
    public boolean await(String name, Duration ttl) throws InterruptedException {
        return lock(name).tryLock(Serving.PATIENCE.toMillis(), ttl.toMillis(), MILLISECONDS);
    }

    @Override
    public boolean extend(String name, Duration ttl) {
        throw new UnsupportedOperationException();
    }

    @Override
    public void release(String name) {
        lock(name).unlock();
    }
}
