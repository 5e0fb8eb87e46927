import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisURI;
import io.lettuce.core.ScriptOutputType;
import io.lettuce.core.SetArgs;
import io.lettuce.core.cluster.RedisClusterClient;
import io.lettuce.core.cluster.api.sync.RedisClusterCommands;
import java.util.List;

final class LettuceLocks {
    public static void main(String[] words) throws Exception {
        RedisClusterCommands<String, String> client = connect(Serving.Server.from(words));
        Serving.serve("{}", () -> new ByHand(new ByHand.Commands() {
            @Override
            public boolean setNxPx(String key, String value, long ms) {
                return "OK".equals(client.set(key, value, SetArgs.Builder.nx().px(ms)));
            }

            @Override
            public long eval(String script, String key, String... arguments) {
                return client.<Long>eval(script, ScriptOutputType.INTEGER, new String[] {key}, arguments);
            }
        }));
    }

    /** One connection, shared by all users. */
    private static RedisClusterCommands<String, String> connect(Serving.Server server) {
        // In a cluster, a command to a node that is down waits for it as long as the timeout.
        List<RedisURI> nodes = server.addresses().stream()
            .map(node -> RedisURI.create("redis://" + node + "?timeout=3s")).toList();
        switch (server.way()) {
            case "cluster":
                return RedisClusterClient.create(nodes).connect().sync();
            case "sentinel":
                RedisURI.Builder sentinels = RedisURI.builder().withSentinelMasterId("resplock");
                nodes.forEach(node -> sentinels.withSentinel(node.getHost(), node.getPort()));
                return RedisClient.create(sentinels.build()).connect().sync();
            default:
                return RedisClient.create(nodes.get(0)).connect().sync();
        }
    }
}
