package resplock;

import static resplock.Time.MILLISECOND;
import static resplock.Time.SECOND;

import java.io.IOException;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/**
 * Provides the wait connection, which all waits of a client share, and closes it if its node hangs.
 */
final class WaitRoute implements Connection.Listener {
  private static final long CHECK_INTERVAL = 250 * MILLISECOND;
  private static final long IDLE_TIMEOUT = 30 * SECOND;
  private static final int MAX_TIMEOUT_DOUBLINGS = 2;

  private final Settings settings;
  private final CommandRoute commands;
  private final Map<String, Wait> waitsByRequest = new LinkedHashMap<>();
  private final EventLoop.Timer monitor = new EventLoop.Timer();
  private Connection current;

  /** The command connection when the wait connection was last found unused. */
  private Connection followed;

  private Node nextNode;
  private long nextDialAt;
  private int consecutiveTimeouts;

  WaitRoute(Settings settings, CommandRoute commands) {
    this.settings = settings;
    this.commands = commands;
  }

  /** Directs the next dial to the node of the command connection, which has just replied. */
  void followCommands() {
    Connection command = commands.latest();
    nextNode = command.node;
    if (waitsByRequest.isEmpty()) {
      // An unused connection has no heartbeat, so whatever ended the last command connection may
      // have hit it too.
      if (current != null && (followed != command || !current.isOpen() || isElsewhere(command))) {
        disconnect();
      }
      followed = command;
    }
    if (current == null || !current.isOpen()) {
      nextNode.prefer(command.address);
    }
  }

  /** Registers a wait, and returns its connection, which is open, but may not be ready. */
  Connection join(String request, Wait wait) {
    if (current == null || !current.isOpen()) {
      dial();
    }
    waitsByRequest.put(request, wait);
    return current;
  }

  void leave(String request) {
    waitsByRequest.remove(request);
  }

  /**
   * Frees a connection on a node that has rejected the command connection for a connection limit.
   */
  void makeRoom(Node node) {
    nextDialAt = Time.now() + Connection.REPLY_TIMEOUT;
    if (current != null && current.node == node) {
      current.close(new IOException("the wait connection was closed to make room for a renewal"));
    }
  }

  void disconnect() {
    assert waitsByRequest.isEmpty();
    if (current != null) {
      current.retire();
      current = null;
      monitor.cancel();
    }
  }

  /** Handles the end of a wait: "wait", owner, request and reply. */
  @Override
  public void onPush(Connection connection, List<Object> message) {
    if (message.size() >= 4 && "wait".equals(message.get(0))) {
      Wait wait = waitsByRequest.get(String.valueOf(message.get(2)));
      // Any other message is for a canceled wait, or repeats a grant that is already in use.
      if (wait != null) {
        wait.onResult(connection, message.get(3));
      }
    }
  }

  @Override
  public void onClose(Connection connection) {
    List.copyOf(waitsByRequest.values())
        .forEach(wait -> wait.onResult(connection, connection.failure()));
  }

  private boolean isElsewhere(Connection command) {
    return current.node != command.node
        || (current.address != null && !current.address.equals(command.address));
  }

  private void dial() {
    commands.leaderSearch.abortProbe();
    if (current != null) {
      Node successor = commands.failOver(current, current.failure());
      nextNode = nextNode == current.node ? successor : nextNode;
    }
    long dialAt = Math.max(Time.now(), nextDialAt);
    nextDialAt = dialAt + Connection.MIN_DIAL_INTERVAL;
    current = new Connection(settings, nextNode, true, null, dialAt, this);
    monitor.set(CHECK_INTERVAL, this::check);
  }

  private void check() {
    if (!current.isOpen()) {
      return;
    }
    monitor.set(CHECK_INTERVAL, this::check);
    if (current.overdue() > timeout()) {
      consecutiveTimeouts = Math.min(consecutiveTimeouts + 1, MAX_TIMEOUT_DOUBLINGS);
      current.close(current.noReply());
    } else if (waitsByRequest.isEmpty()) {
      if (current.silence() > IDLE_TIMEOUT) {
        disconnect();
      }
    } else if (current.isDrained() && current.silence() > Connection.REPLY_TIMEOUT) {
      consecutiveTimeouts = 0;
      current.sendAndForget("HELLO", "3"); // unlike PING, this heartbeat needs no permission
    }
  }

  /**
   * Returns how long the next sign of life may take. It adapts to slow links and overloaded nodes.
   */
  private long timeout() {
    if (current.address == null) {
      return Connection.STALL_TIMEOUT; // slow DNS says nothing about the node
    }
    return Math.max(
        Connection.REPLY_TIMEOUT << consecutiveTimeouts, 4 * commands.latest().shortestRoundTrip());
  }
}
