package resplock;

import java.time.Duration;
import java.util.concurrent.TimeUnit;

/**
 * The monotonic clock. Inside this package, every {@code long} time or duration is in nanoseconds.
 */
final class Time {
  static final long MILLISECOND = 1_000_000;
  static final long SECOND = 1000 * MILLISECOND;
  static final long MINUTE = 60 * SECOND;

  /** A time or duration without a limit: 73 years, so that sums do not overflow. */
  static final long NEVER = Long.MAX_VALUE / 4;

  private static final long ORIGIN = System.nanoTime() - 1;

  private Time() {}

  /** Returns a positive time, so that times can be compared, and 0 can mean "not yet". */
  static long now() {
    return System.nanoTime() - ORIGIN;
  }

  static long since(long time) {
    return now() - time;
  }

  static long until(long time) {
    return time - now();
  }

  static long clampedNanos(Duration duration) {
    return Math.max(0, Math.min(TimeUnit.NANOSECONDS.convert(duration), NEVER));
  }

  /**
   * Formats a duration for a command. It rounds up, so the server never uses a shorter time than
   * the client.
   */
  static String millis(long nanos) {
    return Long.toString((nanos + MILLISECOND - 1) / MILLISECOND);
  }
}
