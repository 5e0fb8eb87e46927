package resplock;

import static resplock.Time.MILLISECOND;
import static resplock.Time.MINUTE;

import java.io.IOException;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;

/**
 * An acquire that waits in the server's queue, on the wait connection. The server acknowledges each
 * copy, and later pushes its reply. All copies have the same REQUEST, so each resumes the queue
 * position.
 */
final class Wait extends Exchange {
  /**
   * A wait that may outlast the server's limit is repeated at this interval, which restarts its
   * WAIT.
   */
  static final long REFRESH_INTERVAL = 3 * MINUTE;

  private static final long MAX_WAIT = 10 * MINUTE;
  private static final int MAX_UNANSWERED = 2;

  private final String request;
  private Connection connection;

  /** Null during a backoff, and after the end. */
  private Copy latest;

  private int unanswered;
  private long earliestTimeout;

  Wait(Engine engine, List<String> words, String request) {
    super(engine, words);
    this.request = request;
  }

  private final class Copy extends Connection.Command {
    long startedAt;
    long timesOutAt;
    boolean isAcknowledged;

    Copy() {
      // After a failover, all waiters must be back within the server's grace period.
      super(Connection.Priority.URGENT);
    }

    @Override
    List<String> onSend(long now) {
      long wait = Math.clamp(deadline - now, MILLISECOND, MAX_WAIT);
      startedAt = now;
      timesOutAt = now + wait - wait / 50; // allows for clock drift
      earliestTimeout = earliestTimeout == 0 ? timesOutAt : earliestTimeout;
      unanswered++;
      recordSend(now);
      if (wait == MAX_WAIT) {
        timer.set(engine.settings.waitRefreshInterval(), Wait.this::refresh);
      }
      var all = new ArrayList<>(words);
      Collections.addAll(all, "WAIT", Time.millis(wait));
      return all;
    }

    @Override
    void onOutcome(Outcome outcome) {
      isAcknowledged = "WAITING".equals(outcome.value());
      // The route reports a failed connection, also to waits that have been acknowledged.
      if (latest == this && connection.isOpen() && !isAcknowledged) {
        onResult(connection, outcome.value());
      }
    }
  }

  /** Returns whether a timeout has come too early to be one, which means CLIENT UNBLOCK. */
  boolean wasUnblocked() {
    return Time.now() < earliestTimeout;
  }

  /**
   * Makes the server remove the waiter, as a last resort. The other waiters resume their positions.
   */
  void disconnect() {
    connection.close(new IOException("a wait could not be canceled"));
  }

  @Override
  void begin() {
    engine.waits.followCommands();
    join();
  }

  @Override
  void abandonCopies() {
    if (latest != null) {
      engine.waits.leave(request);
      connection.withdraw(latest);
      if (unanswered > 0) {
        recordDoubt();
      }
      latest = null;
      unanswered = 0;
    }
  }

  /** Handles the reply to a copy, or the failure of a connection. */
  void onResult(Connection source, Object value) {
    if (latest == null || source != connection) {
      return;
    }
    var received = new Outcome(source, latest.startedAt, value);
    unanswered--;
    // A refresh displaces the earlier copy with INDOUBT, or is itself rejected with BUSY.
    if (unanswered > 0 && Failures.hasCode(received.failure(), "BUSY", "INDOUBT")) {
      recordDoubt();
      return;
    }
    recordWaiting();
    abandonCopies();
    Outcome outcome = assess(received);
    if (Failures.isFinal(outcome.failure())) {
      end(outcome);
    } else {
      retry(outcome, this::join);
    }
  }

  private void join() {
    connection = engine.waits.join(request, this);
    sendCopy();
  }

  private void refresh() {
    if (connection.isOpen() && unanswered < MAX_UNANSWERED) {
      recordWaiting();
      sendCopy();
    } else {
      timer.set(engine.settings.waitRefreshInterval(), this::refresh);
    }
  }

  private void sendCopy() {
    latest = new Copy();
    connection.submit(latest);
  }

  /**
   * Credits a copy that was waiting normally. One that ended quickly may have an earlier copy's
   * reply.
   */
  private void recordWaiting() {
    if (latest.isAcknowledged && Time.since(latest.startedAt) > Connection.REPLY_TIMEOUT) {
      forgetFailures();
      earliestTimeout = latest.timesOutAt;
    }
  }
}
