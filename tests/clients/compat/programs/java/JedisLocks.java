import java.util.Arrays;
import java.util.List;
import java.util.Set;
import java.util.stream.Collectors;
import redis.clients.jedis.HostAndPort;
import redis.clients.jedis.RedisClient;
import redis.clients.jedis.RedisClusterClient;
import redis.clients.jedis.RedisSentinelClient;
import redis.clients.jedis.UnifiedJedis;
import redis.clients.jedis.params.SetParams;

final class JedisLocks {
    public static void main(String[] words) throws Exception {
        UnifiedJedis client = connect(Serving.Server.from(words));
        Serving.serve("{}", () -> new ByHand(new ByHand.Commands() {
            @Override
            public boolean setNxPx(String key, String value, long ms) {
                return "OK".equals(client.set(key, value, SetParams.setParams().nx().px(ms)));
            }

            @Override
            public long eval(String script, String key, String... arguments) {
                return (Long) client.eval(script, List.of(key), Arrays.asList(arguments));
            }
        }));
    }

    /** A client with a pool of connections, shared by all users. */
    private static UnifiedJedis connect(Serving.Server server) {
        Set<HostAndPort> nodes = server.addresses().stream().map(HostAndPort::from).collect(Collectors.toSet());
        return switch (server.way()) {
            case "cluster" -> RedisClusterClient.builder().nodes(nodes).build();
            case "sentinel" -> RedisSentinelClient.builder().masterName("resplock").sentinels(nodes).build();
            default -> RedisClient.create(HostAndPort.from(server.addresses().get(0)));
        };
    }
}
