import io.lettuce.core.cluster.ClusterClientOptions;
import io.lettuce.core.cluster.ClusterTopologyRefreshOptions;
import java.time.Duration;
import org.springframework.data.redis.connection.RedisClusterConfiguration;
import org.springframework.data.redis.connection.RedisConfiguration;
import org.springframework.data.redis.connection.RedisConnectionFactory;
import org.springframework.data.redis.connection.RedisSentinelConfiguration;
import org.springframework.data.redis.connection.RedisStandaloneConfiguration;
import org.springframework.data.redis.connection.lettuce.LettuceClientConfiguration;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;

/** Spring Data's connections, by Lettuce as in Spring Boot. */
final class SpringConnecting {
    static RedisConnectionFactory connect(Serving.Server server) {
        // spring.data.redis.timeout: in a cluster, a command to a node that is down waits for it as long.
        var client = LettuceClientConfiguration.builder().commandTimeout(Duration.ofSeconds(3));
        if (server.way().equals("cluster")) {
            // spring.data.redis.lettuce.cluster.refresh.period, to leave an isolated leader.
            var refresh = ClusterTopologyRefreshOptions.builder().enablePeriodicRefresh(Duration.ofSeconds(3));
            client.clientOptions(ClusterClientOptions.builder().topologyRefreshOptions(refresh.build()).build());
        }
        RedisConfiguration configuration = configuration(server);
        if (Serving.IS_PRODUCTION) {
            client.useSsl();
            logIn(configuration);
        }
        LettuceConnectionFactory factory = new LettuceConnectionFactory(configuration, client.build());
        factory.afterPropertiesSet();
        factory.start();
        return factory;
    }

    private static void logIn(RedisConfiguration configuration) {
        var login = (RedisConfiguration.WithAuthentication) configuration;
        login.setUsername(Serving.USER);
        login.setPassword(Serving.PASSWORD);
        if (configuration instanceof RedisConfiguration.WithDatabaseIndex indexed) {
            indexed.setDatabase(Serving.DATABASE);
        }
        if (configuration instanceof RedisSentinelConfiguration sentinels) {
            sentinels.setSentinelUsername(Serving.USER);
            sentinels.setSentinelPassword(Serving.PASSWORD);
        }
    }

    private static RedisConfiguration configuration(Serving.Server server) {
        switch (server.way()) {
            case "cluster":
                return new RedisClusterConfiguration(server.addresses());
            case "sentinel":
                RedisSentinelConfiguration sentinels = new RedisSentinelConfiguration().master("resplock");
                server.addresses().forEach(node ->
                    sentinels.sentinel(Serving.Server.host(node), Serving.Server.port(node)));
                return sentinels;
            default:
                String node = server.addresses().get(0);
                return new RedisStandaloneConfiguration(Serving.Server.host(node), Serving.Server.port(node));
        }
    }
}
