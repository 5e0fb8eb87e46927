package resplock;

import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static resplock.Time.MINUTE;

import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.condition.EnabledOnOs;
import org.junit.jupiter.api.condition.OS;
import org.junit.jupiter.api.parallel.Isolated;

/** These tests move the clock of the whole JVM. */
@Isolated
@EnabledOnOs(OS.LINUX)
class SuspendTest extends Fixture {
  /** Makes the wall clock and the uptime appear to have gained on the monotonic clock. */
  @SuppressWarnings("LockOnNonEnclosingClassLiteral") // it guards these fields
  private static void advance(long wall, long uptime) {
    synchronized (Time.class) {
      Time.uptimeLead -= (double) uptime;
      Time.wallLead -= wall;
    }
  }

  @Test
  void suspendPastTtlLosesLock() throws Exception {
    HeldLock lock = client(node()).acquire("job", LONG_TTL);
    advance(MINUTE, MINUTE);
    assertTrue(lock.isHeld());
    advance(20 * MINUTE, 20 * MINUTE);
    assertThrows(LockLostException.class, lock::ensureHeld);
    client(node()).runWithLock("later", HeldLock::ensureHeld);
  }

  @Test
  void wallClockStepKeepsLock() throws Exception {
    try (HeldLock lock = client(node()).acquire("job", LONG_TTL)) {
      for (long step : new long[] {600 * MINUTE, -1200 * MINUTE}) {
        advance(step, 0);
        assertTrue(lock.isHeld());
      }
    }
  }
}
