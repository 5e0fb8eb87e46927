package resplock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static resplock.FakeNode.HELD;
import static resplock.FakeNode.SLOW;
import static resplock.Time.MILLISECOND;

import java.time.Duration;
import java.util.List;
import java.util.concurrent.CountDownLatch;
import org.junit.jupiter.api.Test;

class MaxHoldTest extends Fixture {
  private static LockOptions limited(LockOptions options, long millis) {
    return options.toBuilder().maxHold(Duration.ofMillis(millis)).build();
  }

  @Test
  void limitStopsRenewalsAndOnlyCloseReleases() throws Exception {
    FakeNode node = node();
    HeldLock lock = client(node).acquire("k", limited(ttl(2400), 1600));
    assertContains("maximum hold time", awaitLoss(lock));
    node.await("UNWATCH", 1); // follows the last renewal on the connection
    int renewals = node.received("RENEW").size();
    letPass(900);
    assertEquals(renewals, node.received("RENEW").size());
    assertEquals(List.of(), node.received("RELEASE"));
    assertContains("maximum hold time", assertThrows(LockLostException.class, lock::close));
    assertEquals(List.of("VERSION", "7"), node.await("RELEASE", 1).get(0).subList(3, 5));
  }

  @Test
  void limitCountsFromGrantAndInterruptsWork() throws Exception {
    LockClient client = client(node().on("ACQUIRE", HELD).on("WAIT", SLOW));
    long start = Time.now();
    assertThrows(
        LockLostException.class,
        () -> client.runWithLock("k", limited(LONG_TTL, 300), _ -> new CountDownLatch(1).await()));
    assertTrue(Time.since(start) >= (700 + 300) * MILLISECOND);
  }

  @Test
  void passedLimitIsSeenWithoutEventLoop() throws Exception {
    HeldLock lock = client(node()).acquire("k", limited(LONG_TTL, 200));
    try (var pause = pauseLoop()) {
      letPass(200);
      assertFalse(lock.isHeld());
    }
  }

  @Test
  void reentryKeepsLimitOfOutermostAcquisition() throws Exception {
    LockClient client = client(node());
    ReentrantDistributedLock outer = client.reentrantLock("k", limited(LONG_TTL, 1000));
    assertTrue(outer.tryLock());
    assertTrue(client.reentrantLock("k", limited(LONG_TTL, 600_000)).tryLock());
    assertContains("1000 ms", awaitLoss(outer.heldLock()));
    outer.unlock();
    assertThrows(LockLostException.class, outer::unlock);
  }

  @Test
  void limitIsPartOfOptionsButIsNotSent() throws Exception {
    LockOptions options = limited(LONG_TTL, Long.MAX_VALUE / 2_000_000_000);
    assertNotEquals(LONG_TTL, options);
    assertEquals(options, options.toBuilder().build());
    assertEquals(LONG_TTL.arguments(), options.arguments());
    client(node()).acquire("k", options).close();
  }
}
