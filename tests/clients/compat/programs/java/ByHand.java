import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.UUID;

/** Locks of a client that has none of its own: SET NX PX and scripts, as its users write them. */
final class ByHand implements Locks {
    /** What this needs of a client. */
    interface Commands {
        boolean setNxPx(String key, String value, long ms);

        long eval(String script, String key, String... arguments);
    }

    private static final String RELEASE =
        "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) else return 0 end";
    private static final String EXTEND =
        "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('pexpire', KEYS[1], ARGV[2]) else return 0 end";

    private final Commands commands;
    private final Map<String, String> tokens = new HashMap<>();

    ByHand(Commands commands) {
        this.commands = commands;
    }

    @Override
    public boolean take(String name, Duration ttl) {
        String token = UUID.randomUUID().toString();
        if (!commands.setNxPx(name, token, ttl.toMillis())) {
            return false;
        }
        tokens.put(name, token);
        return true;
    }

    @Override
    public boolean extend(String name, Duration ttl) {
        return commands.eval(EXTEND, name, tokens.get(name), String.valueOf(ttl.toMillis())) == 1;
    }

    @Override
    public void release(String name) {
        commands.eval(RELEASE, name, tokens.get(name));
    }
}
