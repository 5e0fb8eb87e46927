package resplock;

import static resplock.Time.MINUTE;
import static resplock.Time.SECOND;

import java.lang.ref.WeakReference;
import java.util.Comparator;
import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Set;
import java.util.SortedSet;
import java.util.TreeSet;
import java.util.concurrent.CompletableFuture;

/**
 * A client's state on the event loop. It tracks the work in progress, to decide when to disconnect.
 *
 * <p>It refers to its {@link LockClient} only weakly, so that it notices when the application drops
 * it. Disconnecting is never final: the late release of a lost lock, for example, reconnects.
 */
final class Engine {
  static final long CLOSE_TIMEOUT = 5 * SECOND;

  /**
   * Also frees a dropped client that is never collected, because one of its callbacks refers to it.
   */
  private static final long IDLE_TIMEOUT = 5 * MINUTE;

  /** Beyond this, abandoned requests and unreleased locks are left to expire. */
  private static final int MAX_CLEANUPS = 100_000;

  /** The ratio of a lock's TTL to the latency at which its renewal can wait for a commit. */
  private static final int TTL_PER_DELAY = 20;

  final Settings settings;
  final CommandRoute commands;
  final WaitRoute waits;
  final Watches watches = new Watches(this);
  final Warning failedRenewals;
  final Warning losses;

  private final WeakReference<LockClient> client;
  private final Set<Acquisition> acquisitions = new LinkedHashSet<>();
  private final Set<Cleanup> cleanups = new HashSet<>();
  private final SortedSet<Hold> holdsByTtl =
      new TreeSet<>(
          Comparator.<Hold>comparingLong(hold -> hold.ttl).thenComparing(hold -> hold.owner));
  private int releases;

  private final EventLoop.Timer housekeeping = new EventLoop.Timer();
  private final EventLoop.Timer closeTimer = new EventLoop.Timer();
  private final CompletableFuture<Void> closed = new CompletableFuture<>();
  private boolean isClosing;

  Engine(Settings settings, WeakReference<LockClient> client) {
    this.settings = settings;
    this.client = client;
    commands = new CommandRoute(settings, watches::onPush, this::canAfford);
    waits = new WaitRoute(settings, commands);
    failedRenewals = new Warning(settings.logger());
    losses = new Warning(settings.logger());
  }

  /** Ends all acquisitions. The future completes when their cleanup has ended. Thread-safe. */
  CompletableFuture<Void> close() {
    EventLoop.execute(() -> {
      if (!isClosing) {
        isClosing = true;
        closeTimer.set(CLOSE_TIMEOUT, this::finishClosing);
        List.copyOf(acquisitions).forEach(Acquisition::onClientClosed);
        onWorkChanged();
      }
    });
    return closed;
  }

  boolean isClosing() {
    return isClosing;
  }

  boolean admit(Acquisition acquisition) {
    onWorkChanged();
    return !isClosing && acquisitions.add(acquisition);
  }

  boolean admit(Cleanup cleanup) {
    return cleanups.size() < MAX_CLEANUPS && cleanups.add(cleanup);
  }

  void add(Hold hold) {
    holdsByTtl.add(hold);
  }

  void remove(Acquisition acquisition) {
    acquisitions.remove(acquisition);
    onWorkChanged();
  }

  void remove(Cleanup cleanup) {
    cleanups.remove(cleanup);
    onWorkChanged();
  }

  void remove(Hold hold) {
    holdsByTtl.remove(hold);
    onWorkChanged();
  }

  void trackRelease(int change) {
    releases += change;
    onWorkChanged();
  }

  private boolean canAfford(long delay) {
    return holdsByTtl.isEmpty() || delay <= holdsByTtl.first().ttl / TTL_PER_DELAY;
  }

  private void onWorkChanged() {
    // A timer, because the end of one step is often followed by the start of the next.
    if (isClosing || !housekeeping.isSet()) {
      housekeeping.set(isClosing ? 0 : SECOND, this::closeUnusedConnections);
    }
  }

  private void closeUnusedConnections() {
    boolean isSettled = acquisitions.isEmpty() && cleanups.isEmpty() && releases == 0;
    if (isSettled && holdsByTtl.isEmpty() && isAbandoned()) {
      waits.disconnect();
      commands.disconnect();
    } else {
      housekeeping.set(SECOND, this::closeUnusedConnections);
      commands.closeStalledSuspects();
    }
    if (isSettled && isClosing) {
      finishClosing();
    }
  }

  private boolean isAbandoned() {
    return isClosing || client.refersTo(null) || commands.latest().silence() > IDLE_TIMEOUT;
  }

  private void finishClosing() {
    closeTimer.cancel();
    List.copyOf(cleanups).forEach(Cleanup::giveUp);
    waits.disconnect();
    closed.complete(null);
  }
}
