package resplock;

import static resplock.Time.NEVER;
import static resplock.Time.SECOND;

import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;

/**
 * Has the server report lost locks immediately. Where that fails, the next renewal detects the
 * loss.
 */
final class Watches {
  /** The server's limit for one connection. */
  private static final int MAX_WATCHED = 256;

  /** The longest time between a lock's renewals while its watch is postponed. */
  private static final long POLL_INTERVAL = 5 * SECOND;

  private final Engine engine;
  private final Map<String, Watch> byOwner = new HashMap<>();
  private final Set<Hold> overflow = new LinkedHashSet<>();

  Watches(Engine engine) {
    this.engine = engine;
  }

  void add(Hold hold) {
    if (byOwner.size() == MAX_WATCHED) {
      overflow.add(hold);
    } else {
      var watch = new Watch(hold);
      byOwner.put(hold.owner, watch);
      watch.start();
    }
  }

  void remove(Hold hold) {
    overflow.remove(hold);
    Watch watch = byOwner.remove(hold.owner);
    if (watch != null) {
      watch.stop();
      if (!overflow.isEmpty()) {
        Hold next = overflow.iterator().next();
        overflow.remove(next);
        add(next);
      }
    }
  }

  /** Handles a notification: "lock", event, database, key, owner, token and reason. */
  void onPush(List<Object> message) {
    if (message.size() >= 7 && "lock".equals(message.get(0))) {
      Watch watch = byOwner.get(String.valueOf(message.get(4)));
      if (watch != null) {
        String reason = Objects.toString(message.get(6), "");
        watch.hold.lose(new Exception(message.get(1) + (reason.isEmpty() ? "" : ": " + reason)));
      }
    }
  }

  /** Keeps one owner watched on the current command connection. */
  private final class Watch implements CommandRoute.Follower {
    final Hold hold;
    private final Set<Connection> used = new HashSet<>();
    private final Backoff backoff = new Backoff();
    private final EventLoop.Timer restartTimer = new EventLoop.Timer();
    private final EventLoop.Timer pollTimer = new EventLoop.Timer();
    private long startedAt;
    private Call call;
    private Connection watching;

    Watch(Hold hold) {
      this.hold = hold;
    }

    void start() {
      startedAt = Time.now();
      schedulePoll();
      call = new Call(engine, List.of("LOCK.WATCH", hold.owner));
      call.retryTimeout = NEVER;
      call.priority = Connection.Priority.OPTIONAL;
      call.onSend =
          connection -> {
            used.removeIf(each -> !each.isOpen());
            used.add(connection);
          };
      call.start(this::onWatched);
    }

    void stop() {
      call.stop();
      restartTimer.cancel();
      pollTimer.cancel();
      engine.commands.followers.remove(this);
      used.forEach(connection -> connection.sendAndForget("LOCK.UNWATCH", hold.owner));
      used.clear();
    }

    @Override
    public void onRouteChange() {
      if (!watching.isOpen() || watching != engine.commands.latest()) {
        restart();
      }
    }

    /** Follows immediately, because the old connection would have no renewals to detect a hang. */
    @Override
    public void onMove() {
      stop();
      start();
    }

    private void schedulePoll() {
      if (hold.ttl / 3 > POLL_INTERVAL) {
        pollTimer.set(
            POLL_INTERVAL,
            () -> {
              schedulePoll();
              hold.recheck();
            });
      }
    }

    private void onWatched(Outcome outcome) {
      pollTimer.cancel();
      if (outcome.failure() == null) {
        watching = outcome.connection();
        engine.commands.followers.add(this);
        onRouteChange();
        hold.recheck(); // the lock may have ended before it was watched
      } else if (Failures.hasCode(outcome.failure(), "NOAUTH", "WRONGPASS")) {
        restart(); // the credentials may change
      }
    }

    /**
     * A watch that has worked for a while is repeated immediately, to precede the new connection's
     * renewals.
     */
    private void restart() {
      stop();
      restartTimer.set(Time.since(startedAt) < SECOND ? backoff.next() : 0, this::start);
    }
  }
}
