package resplock;

import java.io.FileInputStream;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.concurrent.TimeUnit;

/**
 * The monotonic clock. Inside this package, every {@code long} time or duration is in nanoseconds.
 *
 * <p>On Linux, it includes suspends of the machine, during which the server's clock keeps running.
 * A suspend also moves the wall clock, which is cheap to read. Only the uptime tells it from a
 * step.
 */
final class Time {
  static final long MILLISECOND = 1_000_000;
  static final long SECOND = 1000 * MILLISECOND;
  static final long MINUTE = 60 * SECOND;

  /** A time or duration without a limit: 73 years, so that sums do not overflow. */
  static final long NEVER = Long.MAX_VALUE / 4;

  private static final long ORIGIN = System.nanoTime() - 1;

  /**
   * Exceeds the uptime's resolution, so that a step of the wall clock never looks like a suspend.
   */
  private static final long MIN_SUSPEND = SECOND;

  private static volatile long suspended;

  // How far each clock was ahead of the monotonic one at the last check.
  static volatile long wallLead = -NEVER;
  static double uptimeLead = Double.NaN;

  private Time() {}

  /** Returns a positive time, so that times can be compared, and 0 can mean "not yet". */
  static long now() {
    long monotonic = System.nanoTime() - ORIGIN;
    long lead = System.currentTimeMillis() * MILLISECOND - monotonic;
    if (Math.abs(lead - wallLead) > MIN_SUSPEND) {
      checkUptime(lead);
    }
    return monotonic + suspended;
  }

  private static synchronized void checkUptime(long lead) {
    long before = System.nanoTime() - ORIGIN;
    double uptime = readUptime();
    // With a monotonic reading on each side, a pause of this thread cannot widen the gap.
    double gap = uptime - (double) (System.nanoTime() - ORIGIN) - uptimeLead;
    if (gap > MIN_SUSPEND) {
      suspended += (long) gap;
    }
    uptimeLead = uptime - (double) before;
    wallLead = lead; // last, because it lets other threads skip this method
  }

  private static double readUptime() {
    try (var file = new FileInputStream("/proc/uptime")) {
      String text = new String(file.readNBytes(64), StandardCharsets.US_ASCII);
      return Double.parseDouble(text.split(" ", 2)[0]) * SECOND;
    } catch (IOException | NumberFormatException | SecurityException _) {
      return Double.NaN;
    }
  }

  static long since(long time) {
    return now() - time;
  }

  static long until(long time) {
    return time - now();
  }

  static long clampedNanos(Duration duration) {
    return Math.clamp(TimeUnit.NANOSECONDS.convert(duration), 0, NEVER);
  }

  /**
   * Formats a duration for a command. It rounds up, so the server never uses a shorter time than
   * the client.
   */
  static String millis(long nanos) {
    return Long.toString((nanos + MILLISECOND - 1) / MILLISECOND);
  }
}
