package org.redisson;

import java.net.URI;
import java.util.function.Consumer;
import org.junit.jupiter.api.Assumptions;
import org.junit.jupiter.api.BeforeEach;
import org.redisson.api.RedissonClient;
import org.redisson.client.RedisClient;
import org.redisson.client.RedisClientConfig;
import org.redisson.client.protocol.RedisCommands;
import org.redisson.config.Config;
import org.testcontainers.containers.GenericContainer;

/**
 * What Redisson's own tests derive from. It leads them to a server that runs already, instead of to new
 * containers.
 *
 * <p>The property {@code server} is its address; {@code nodes} has those of a cluster, separated by commas.
 */
public class RedisDockerTest {
    public static final URI SERVER = URI.create(System.getProperty("server"));

    protected static final String NOTIFY_KEYSPACE_EVENTS = "--notify-keyspace-events";

    protected static final RedissonClient redisson = createInstance();

    private static RedissonClient cluster;

    protected static GenericContainer<?> createContainer(String... parameters) {
        return new GenericContainer<>();
    }

    protected static Config createConfig() {
        return config(SERVER.getPort());
    }

    protected static Config createConfig(GenericContainer<?> container) {
        return config(container.getFirstMappedPort());
    }

    public static RedissonClient createInstance() {
        return Redisson.create(createConfig());
    }

    /** Stop it and start it again. A Redis in a container has lost all keys then. */
    protected void restart(GenericContainer<?> container) {
        container.stop();
        redisson.getKeys().flushall();
        container.start();
    }

    /** parameters: those of redis-server, whose names are settings with two dashes before them. */
    protected void testWithParams(Consumer<RedissonClient> test, String... parameters) {
        RedisClientConfig config = new RedisClientConfig();
        config.setAddress(SERVER.toString());
        RedisClient client = RedisClient.create(config);
        for (int i = 0; i < parameters.length; i += 2) {
            client.connect().sync(RedisCommands.CONFIG_SET, parameters[i].substring(2), parameters[i + 1]);
        }
        client.shutdown();
        test.accept(redisson);
    }

    protected static void testInCluster(Consumer<RedissonClient> test) {
        String nodes = System.getProperty("nodes");
        Assumptions.assumeFalse(nodes.isEmpty(), "this server is no cluster");
        if (cluster == null) {
            Config config = new Config();
            config.useClusterServers().addNodeAddress(nodes.split(","));
            cluster = Redisson.create(config);
        }
        test.accept(cluster);
    }

    @BeforeEach
    public void beforeEach() {
        redisson.getKeys().flushall();
    }

    private static Config config(int port) {
        Config config = new Config();
        config.useSingleServer().setAddress("redis://" + SERVER.getHost() + ":" + port);
        return config;
    }
}
