package resplock;

import java.util.ArrayDeque;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Queue;
import java.util.Set;
import java.util.function.Consumer;
import java.util.function.LongPredicate;

/**
 * Provides the command connection, which carries every command that does not wait.
 *
 * <p>A silent node may be hung or only slow. Its connection therefore stays open as a
 * <em>suspect</em> while the next node is dialed, and the connection that replies first is used
 * from then on. After a move to the leader, the old connection is a suspect too, until its commands
 * have finished.
 */
final class CommandRoute implements Connection.Listener {
  private static final int MAX_SUSPECTS = 3;

  interface Follower {
    /** Called after the command connection has failed or has been replaced. */
    void onRouteChange();

    /** Called after a move to the leader. The old connection still delivers its replies. */
    default void onMove() {}
  }

  final Set<Follower> followers = new LinkedHashSet<>();
  final LeaderSearch leaderSearch;

  private final Settings settings;
  private final Consumer<List<Object>> onPush;
  private final LongPredicate canAfford;
  private final Warning failovers;
  private final Queue<Connection> suspects = new ArrayDeque<>();
  private Connection current;
  private long nextDialAt;

  CommandRoute(Settings settings, Consumer<List<Object>> onPush, LongPredicate canAfford) {
    this.canAfford = canAfford;
    this.settings = settings;
    this.onPush = onPush;
    failovers = new Warning(settings.logger());
    leaderSearch = new LeaderSearch(settings, this);
  }

  /** Returns the command connection, which is open, but may not be ready. */
  Connection connection() {
    if (current == null) {
      dial(settings.nodes().getFirst());
    } else if (!current.isOpen()) {
      dial(failOver(current, current.failure()));
    }
    return current;
  }

  /** Returns the latest command connection, without dialing. */
  Connection latest() {
    return current;
  }

  /** Records the failure of a command or wait connection, and returns the node to dial next. */
  Node failOver(Connection failed, Exception failure) {
    if (failure instanceof Failures.Retired) {
      return failed.node;
    }
    failed.node.avoid(failed.address);
    failovers.log(
        "connection failed, failing over",
        failure instanceof Failures.ErrorReply ? failed.describe(failure) : failure);
    return settings.nodeAfter(failed.node);
  }

  /** Dials the next node because a connection is silent, unless another call has done so. */
  void suspect(Connection silent) {
    if (silent != current || !silent.isOpen()) {
      return;
    }
    if (suspects.size() == MAX_SUSPECTS) {
      Connection oldest = suspects.element();
      if (oldest.awaitsCredentials || oldest.overdue() < Connection.REPLY_TIMEOUT) {
        return; // or impatient calls could abort every handshake on a slow link
      }
      suspects.remove().close(oldest.noReply());
    }
    suspects.add(silent);
    dial(failOver(silent, silent.noReply()));
  }

  /** Returns whether the command connection works, and there is room for another one. */
  boolean canMove() {
    return current.isReady() && suspects.size() < MAX_SUSPECTS;
  }

  /** Makes a probe the command connection. This is not a failover, so no command is repeated. */
  void moveTo(Connection leader) {
    assert canMove() && leader.isReady();
    if (current.isDrained()) {
      current.retire();
    } else {
      suspects.add(current);
    }
    current = leader;
    leader.node.prefer(leader.address);
    List.copyOf(followers).forEach(Follower::onMove);
  }

  void closeStalledSuspects() {
    for (Connection suspect : suspects) {
      if (suspect.silence() > Connection.STALL_TIMEOUT) {
        suspect.close(suspect.noReply());
      }
    }
  }

  /** Closes all connections. The next command reconnects. */
  void disconnect() {
    leaderSearch.reset();
    suspects.forEach(Connection::retire);
    if (current != null) {
      current.retire();
    }
  }

  /** Returns to a suspect that has replied first, and closes one that is no longer needed. */
  @Override
  public void onReply(Connection connection) {
    if (connection == current || !suspects.contains(connection)) { // a probe is neither
      return;
    }
    if (!current.isReady()) {
      current.retire();
      suspects.remove(connection);
      leaderSearch.reset();
      current = connection;
      notifyFollowers();
    } else if (connection.isDrained()) {
      connection.retire();
    }
  }

  @Override
  public void onPush(Connection connection, List<Object> message) {
    onPush.accept(message);
  }

  @Override
  public void onClose(Connection connection) {
    suspects.remove(connection);
    if (connection == current) {
      notifyFollowers();
    }
  }

  @Override
  public boolean canAfford(long delay) {
    return canAfford.test(delay);
  }

  private void dial(Node node) {
    leaderSearch.reset();
    long dialAt = Math.max(Time.now(), nextDialAt);
    nextDialAt = dialAt + Connection.MIN_DIAL_INTERVAL;
    current = new Connection(settings, node, false, null, dialAt, this);
    notifyFollowers();
  }

  private void notifyFollowers() {
    EventLoop.defer(() -> List.copyOf(followers).forEach(Follower::onRouteChange));
  }
}
