package resplock;

import static resplock.Time.MILLISECOND;
import static resplock.Time.SECOND;

import java.net.InetSocketAddress;
import java.util.ArrayDeque;
import java.util.HashSet;
import java.util.List;
import java.util.Queue;
import java.util.Set;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.Consumer;

/**
 * Finds the leader for a client that prefers it, and moves the command connection there.
 *
 * <p>A <em>round</em> checks the role of the command connection's node. If that is a follower, it
 * opens a <em>probe</em> connection to each other address in turn. There is at most one round and
 * one probe, and only a reply to one of the client's commands starts a round. A failed probe
 * affects nothing but the time of the next round.
 */
final class LeaderSearch {
  /** The delay between rounds is random, from half of the interval to all of it. */
  static final long INTERVAL = 4 * SECOND;

  private static final int MAX_BACKOFF_FACTOR = 15;
  private static final int ROUND_TRIP_SAMPLES = 3;

  private final Settings settings;
  private final CommandRoute route;
  private final EventLoop.Timer roundTimer = new EventLoop.Timer();
  private final EventLoop.Timer probeTimer = new EventLoop.Timer();
  private int backoffFactor = 1;
  private long nextRoundAt;
  private Round round;

  LeaderSearch(Settings settings, CommandRoute route) {
    this.settings = settings;
    this.route = route;
  }

  /** Starts a round if one is due, after the current reply has been handled. */
  void onUse() {
    if (settings.prefersLeader()
        && round == null
        && !roundTimer.isSet()
        && Time.until(nextRoundAt) <= 0
        && settings.addressCount() > 1) {
      roundTimer.set(0, this::startRound);
    }
  }

  /** Ends the search until the client is used again, and resets the backoff. */
  void reset() {
    roundTimer.cancel();
    if (round != null || backoffFactor > 1) {
      endRound(1);
    }
  }

  /** Ends the round, whose probe may occupy the last connection that a node allows. */
  void abortProbe() {
    if (round != null) {
      endRound(backoffFactor);
    }
  }

  static boolean isClearlyFarther(long roundTrip, long currentRoundTrip) {
    return roundTrip > 2 * currentRoundTrip + MILLISECOND;
  }

  private void startRound() {
    if (route.canMove()) {
      round = new Round(route.latest());
      round.check();
    }
  }

  private void backOff() {
    endRound(Math.min(2 * backoffFactor, MAX_BACKOFF_FACTOR));
  }

  private void endRound(int nextBackoffFactor) {
    if (round != null) {
      round.closeProbe();
      round.origin.withdraw(round.hello); // it may still be postponed
      round = null;
    }
    backoffFactor = nextBackoffFactor;
    long interval = backoffFactor * settings.leaderCheckInterval();
    nextRoundAt = Time.now() + ThreadLocalRandom.current().nextLong(interval / 2, interval);
  }

  private static boolean isLeader(Outcome hello) {
    return hello.value() instanceof Resp.Fields fields && fields.text("role").equals("master");
  }

  private final class Round {
    private final Connection origin;
    private final Queue<Node> nodes = new ArrayDeque<>(settings.nodes());
    private final Set<InetSocketAddress> tried = new HashSet<>();
    private Connection probe;
    private Connection.Command hello;

    Round(Connection origin) {
      this.origin = origin;
      tried.add(new InetSocketAddress(origin.address, origin.node.url.port()));
    }

    /** Has no timeout, because the client's own commands detect a hung node, and reset this. */
    void check() {
      hello(
          origin,
          outcome -> {
            if (isLeader(outcome)) {
              endRound(1);
            } else if (outcome.failure() != null) {
              backOff();
            } else {
              openProbe();
            }
          });
    }

    private void openProbe() {
      if (nodes.isEmpty() || !route.canMove()) {
        backOff();
        return;
      }
      // The delay lets the previous probe's socket close first.
      long dialAt = Time.now() + Connection.MIN_DIAL_INTERVAL;
      probe = new Connection(settings, nodes.element(), false, Set.copyOf(tried), dialAt, route);
      // This fails the pending HELLO, which continues the round.
      probeTimer.set(Connection.REPLY_TIMEOUT, probe::retire);
      sample(ROUND_TRIP_SAMPLES);
    }

    private void sample(int remaining) {
      hello(
          probe,
          outcome -> {
            if (!isLeader(outcome)) {
              skipAddress();
            } else if (remaining > 1) {
              sample(remaining - 1);
            } else {
              moveIfNear();
            }
          });
    }

    private void skipAddress() {
      closeProbe();
      // Without an address, the URL has no untried one, or its lookup or the credentials failed.
      if (probe.address == null) {
        nodes.remove();
      } else {
        tried.add(new InetSocketAddress(probe.address, probe.node.url.port()));
      }
      openProbe();
    }

    private void moveIfNear() {
      if (!route.canMove()
          || isClearlyFarther(probe.shortestRoundTrip(), origin.shortestRoundTrip())) {
        backOff();
        return;
      }
      assert origin == route.latest() : "a new command connection ends the round";
      Connection leader = probe;
      probe = null;
      endRound(1);
      route.moveTo(leader);
    }

    private void closeProbe() {
      probeTimer.cancel();
      if (probe != null) {
        probe.retire();
      }
    }

    /** Sends HELLO, which needs no permission. The outcome is ignored once the round has ended. */
    private void hello(Connection connection, Consumer<Outcome> callback) {
      hello =
          new Connection.Command(Connection.Priority.OPTIONAL) {
            @Override
            List<String> onSend(long now) {
              return List.of("HELLO", "3");
            }

            @Override
            void onOutcome(Outcome outcome) {
              if (round == Round.this) {
                callback.accept(outcome);
              }
            }
          };
      connection.submit(hello);
    }
  }
}
