package resplock;

import static resplock.Time.MILLISECOND;
import static resplock.Time.NEVER;

import java.util.ArrayList;
import java.util.List;
import java.util.function.Consumer;
import java.util.function.Predicate;

/**
 * An exchange on the command connection. Whenever that connection is replaced, the new one gets a
 * copy, and the first final reply counts. Each connection has at most one copy.
 */
final class Call extends Exchange implements CommandRoute.Follower {
  static final long MIN_PATIENCE = 50 * MILLISECOND;

  // The creator may change these before the start.

  /** How long a node may be silent before the next one is tried as well. */
  long patience = Connection.REPLY_TIMEOUT;

  /** The time within which every node must be tried. */
  long timeLimit = NEVER;

  /** Urgent for a renewal or a release, which no other command may hold up. */
  Connection.Priority priority = Connection.Priority.ORDINARY;

  Predicate<Exception> isFinal = Failures::isFinal;
  Consumer<Connection> onSend = _ -> {};

  private final List<Copy> copies = new ArrayList<>(1);

  /** The connection whose silence is being timed. Null during a backoff, and after the end. */
  private Connection followed;

  Call(Engine engine, List<String> words) {
    super(engine, words);
  }

  private final class Copy extends Connection.Command {
    final Connection connection = followed;

    Copy() {
      super(Call.this.priority);
    }

    @Override
    List<String> onSend(long now) {
      recordSend(now);
      onSend.accept(connection);
      return words;
    }

    @Override
    void onOutcome(Outcome outcome) {
      copies.remove(this);
      if (isRunning()) {
        handle(assess(outcome));
      }
    }
  }

  @Override
  void begin() {
    engine.commands.followers.add(this);
    follow();
    if (!followed.isReady()) {
      // Earlier silence counts, or a series of short calls would never leave a hung handshake.
      timer.set(currentPatience() - followed.overdue(), this::checkSilence);
    }
  }

  @Override
  void abandonCopies() {
    engine.commands.followers.remove(this);
    unfollow();
    if (!copies.isEmpty()) {
      recordDoubt();
    }
  }

  @Override
  public void onRouteChange() {
    // The failure of a connection arrives as the outcome of its copy.
    if (followed == null || !followed.isOpen() || followed == engine.commands.latest()) {
      return;
    }
    // A new dial means that another call has lost patience first. That is a failure of this call
    // too, or a less patient one could postpone its retry timeout forever.
    if (engine.commands.latest().isReady() || recordFailure(followed.noReply(), 0)) {
      follow();
    } else {
      end(new Outcome(followed, 0, lastFailure()));
    }
  }

  /** Makes sure that the command connection has a copy. */
  private void follow() {
    Connection current = engine.commands.connection();
    if (current != followed) {
      unfollow();
      followed = current;
      if (copies.isEmpty() || copies.stream().noneMatch(copy -> copy.connection == current)) {
        var copy = new Copy();
        copies.add(copy);
        current.submit(copy);
      }
    }
    timer.set(currentPatience(), this::checkSilence);
  }

  private void unfollow() {
    followed = null;
    copies.removeIf(copy -> copy.connection.withdraw(copy));
  }

  private void handle(Outcome outcome) {
    Exception failure = outcome.failure();
    unfollow();
    // A rejected login says nothing about the copies on other connections.
    if (isFinal.test(failure) && (outcome.wasSent() || copies.isEmpty())) {
      engine.commands.leaderSearch.onUse();
      end(outcome);
    } else if (failure instanceof Failures.Retired) {
      follow();
    } else {
      if (priority == Connection.Priority.URGENT
          && !outcome.wasSent()
          && Failures.isConnectionLimit(failure)) {
        engine.waits.makeRoom(outcome.connection().node);
      }
      retry(outcome, this::follow);
    }
  }

  private void checkSilence() {
    // A node that still replies to earlier commands is only busy.
    long left = Math.max(currentPatience(), 2 * followed.shortestRoundTrip()) - followed.overdue();
    if (left > 0) {
      timer.set(left, this::checkSilence);
    } else if (recordFailure(followed.noReply(), 0)) {
      engine.commands.suspect(followed);
      follow();
    } else {
      end(new Outcome(followed, 0, lastFailure()));
    }
  }

  /** Gives each known address a share of the time limit. A lookup may find more of them. */
  private long currentPatience() {
    long share = timeLimit / (engine.settings.addressCount() + 1);
    return Math.max(Math.min(patience, share), MIN_PATIENCE);
  }
}
