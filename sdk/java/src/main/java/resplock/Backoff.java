package resplock;

import static resplock.Time.MILLISECOND;
import static resplock.Time.SECOND;

import java.util.concurrent.ThreadLocalRandom;

/** An exponential backoff with jitter. */
final class Backoff {
  private final long max;
  private final double multiplier;
  private final double jitter;
  private long delay;

  /** The backoff for failed nodes. An election takes at most about a second. */
  Backoff() {
    this(SECOND);
  }

  Backoff(long max) {
    this.max = max;
    delay = 20 * MILLISECOND;
    multiplier = 2;
    jitter = 0.3;
  }

  /** The backoff that the server advises for a held lock. */
  Backoff(Resp.Fields held) {
    max = held.integer("backoff_max_ms") * MILLISECOND;
    delay = held.integer("backoff_initial_ms") * MILLISECOND;
    multiplier = held.decimal("backoff_multiplier");
    jitter = held.decimal("backoff_jitter");
  }

  long next() {
    double base = (double) Math.min(delay, max);
    delay = (long) (base * multiplier);
    return (long) (base * (1 + jitter * ThreadLocalRandom.current().nextDouble(-1, 1)));
  }
}
