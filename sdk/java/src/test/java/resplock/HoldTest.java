package resplock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static resplock.FakeNode.DEFAULT;
import static resplock.FakeNode.DELAYED;
import static resplock.FakeNode.HANG_UP;
import static resplock.FakeNode.HELD;
import static resplock.FakeNode.SILENCE;

import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

class HoldTest extends Fixture {
  private static final String NOT_HELD = "-NOTHELD x\r\n";

  @ParameterizedTest
  @ValueSource(strings = {NOT_HELD, SILENCE, "-NOPERM x\r\n", "%1\r\n+version\r\n:8\r\n"})
  void failedRenewalsLoseLock(String reply) throws Exception {
    FakeNode node = node();
    HeldLock lock = client(node).acquire("k", ttl(1500));
    node.on("RENEW", reply);
    assertEquals("k", awaitLoss(lock).lockName());
    assertFalse(lock.isHeld());
    assertThrows(
        LockLostException.class,
        () -> {
          try (lock) {
            lock.ensureHeld();
          }
        });
    node.await("RELEASE", 1);
  }

  @Test
  void passedDeadlineIsSeenWithoutEventLoop() throws Exception {
    HeldLock lock = client(node()).acquire("k", ttl(500));
    try (var pause = pauseLoop()) {
      letPass(490);
      assertFalse(lock.isHeld());
      assertContains("TTL", awaitLoss(lock));
    }
  }

  @Test
  void reconnectWatchesAndChecksAgain() throws Exception {
    FakeNode node =
        node().on("RENEW", DEFAULT, NOT_HELD).on("HELLO", DEFAULT, "-WRONGPASS x\r\n", DEFAULT);
    HeldLock lock = client(node).acquire("k", LONG_TTL);
    node.await("RENEW", 1);
    node.disconnect();
    assertContains("NOTHELD", awaitLoss(lock));
  }

  @Test
  void missingLockAtReleaseIsLossUnlessInDoubt() throws Exception {
    assertThrows(
        LockLostException.class, client(node().on("RELEASE", NOT_HELD)).acquire("k")::close);
    client(node().on("RELEASE", HANG_UP, NOT_HELD)).acquire("k").close();
  }

  @Test
  void failedReleaseIsSentOnce() throws Exception {
    FakeNode node = node().on("RELEASE", "-NOPERM x\r\n");
    HeldLock lock = client(node).acquire("k");
    assertThrows(ReleaseFailedException.class, lock::close);
    assertInstanceOf(ReleaseFailedException.class, failureOf(lock.closeAsync()));
    assertThrows(IllegalStateException.class, lock::ensureHeld);
    assertEquals(1, node.received("RELEASE").size());
  }

  @Test
  void closeEndsWaitsAndRenewsHeldLockUntilRelease() throws Exception {
    FakeNode node = node().on("WAIT", DELAYED);
    LockClient client = client(node);
    try (HeldLock lock = client.acquire("k", ttl(4000))) {
      node.on("ACQUIRE", HELD);
      var waiter = client.acquireAsync("k");
      node.await("WAIT", 1);
      client.close();
      assertEquals(1, node.received("CANCEL").size());
      assertInstanceOf(ClientClosedException.class, failureOf(waiter));
      assertThrows(ClientClosedException.class, () -> client.acquire("other"));
      node.await("RENEW", node.received("RENEW").size() + 1);
    }
    eventually("the disconnect", node.connections::isEmpty);
  }

  @Test
  void blockedCallbacksDelayNoRenewalOrLoss() throws Exception {
    var gate = new CompletableFuture<Void>();
    var blocked = new AtomicInteger();
    Runnable block =
        () -> {
          blocked.incrementAndGet();
          gate.join();
        };
    FakeNode node = node().on("ACQUIRE", HANG_UP, DEFAULT);
    LockClient client = closing(builder(node).logger(new SinkLogger(_ -> block.run())).build());
    closing(() -> gate.complete(null));
    try (var pause = pauseLoop()) {
      for (int i = 0; i < 8; i++) {
        client.acquireAsync("k", LONG_TTL).thenAccept(HeldLock::close).thenRun(block);
      }
    }
    eventually("the logger and all futures to block", () -> blocked.get() == 9);
    HeldLock lock = client.acquire("k", ttl(4000));
    lock.onLost(_ -> block.run());
    node.on("RENEW", NOT_HELD);
    assertContains("NOTHELD", awaitLoss(lock));
  }

  @Test
  void failedLoginsEndNoRenewalAndLogNoSecret() throws Exception {
    var calls = new AtomicInteger();
    Callable<Credentials> credentials =
        () -> {
          if (calls.incrementAndGet() == 2) {
            throw new AssertionError("cannot parse secret");
          }
          return new Credentials("app", "secret");
        };
    FakeNode node =
        node()
            .on("WATCH", "-NOPERM x\r\n")
            .on("RENEW", "-ERR secret\r\n", HANG_UP, DEFAULT)
            .on("HELLO", DEFAULT, "-WRONGPASS secret\r\n", DEFAULT);
    try (HeldLock lock =
        closing(builder(node).credentials(credentials).build()).acquire("k", ttl(9000))) {
      node.await("RENEW", 3);
    }
    eventually("one warning of each kind", () -> warnings.size() == 2);
    assertFalse(warnings.toString().contains("secret"), warnings.toString());
  }
}
