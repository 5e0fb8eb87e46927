package resplock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static resplock.FakeNode.DEFAULT;
import static resplock.FakeNode.DELAYED;
import static resplock.FakeNode.GRANTED;

import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import org.junit.jupiter.api.Test;

class OptionalCommandsTest extends Fixture {
  /** Long enough for a lock to ask for its watch. */
  private static final long WATCH_DELAY_MS = 600;

  /** Acquires locks in one turn of the event loop. The node leaves the last request unanswered. */
  private static List<CompletableFuture<HeldLock>> acquireTogether(
      LockClient client, int count, long ttlMs) throws Exception {
    var futures = new ArrayList<CompletableFuture<HeldLock>>();
    AutoCloseable pause = pauseLoop();
    for (int i = 0; i < count; i++) {
      futures.add(client.acquireAsync("k" + i, ttl(ttlMs)));
    }
    pause.close();
    futures.get(count - 2).get();
    return futures;
  }

  @Test
  void watchesWaitForSlowWritesAndAreMerged() throws Exception {
    // The reply to each command arrives with the next one, until the second release catches up.
    FakeNode node = node().on("ACQUIRE", DEFAULT, DEFAULT, DEFAULT, DEFAULT, DELAYED);
    node.on("RELEASE", GRANTED, ":1\r\n:1\r\n");
    var locks = acquireTogether(client(node), 5, 9_000);
    letPass(WATCH_DELAY_MS);
    var release = locks.get(0).get().closeAsync();
    node.await("RELEASE", 1);
    letPass(100);
    assertEquals(List.of(), node.received("WATCH"));

    locks.get(1).get().close();
    release.get();
    assertEquals(
        List.of("LOCK.WATCH", locks.get(2).get().owner(), locks.get(3).get().owner()),
        node.await("WATCH", 1).get(0));
    assertEquals(List.of(), node.received("UNWATCH"));
    assertEquals(List.of(), node.received("CHECK"));
    node.on("RELEASE", DEFAULT);
    locks.forEach(lock -> lock.join().close());
  }

  @Test
  void fastWritesDoNotStarveWatch() throws Exception {
    FakeNode node = node().on("ACQUIRE", DEFAULT, DELAYED, DEFAULT);
    LockClient client = client(node);
    var locks = acquireTogether(client, 2, 3_600_000);
    letPass(WATCH_DELAY_MS);
    // Its reply counts as that of the delayed acquire, so the connection stays busy.
    locks.add(client.acquireAsync("next", LONG_TTL));
    assertEquals(locks.get(0).get().owner(), node.await("WATCH", 1).get(0).get(1));
    assertEquals(1, node.received("HELLO").size());
    node.disconnect();
    locks.forEach(lock -> lock.join().close());
  }

  @Test
  void lossIsReportedWhileWatchIsPending() throws Exception {
    FakeNode node = node().on("WATCH", "-BUSY x\r\n").on("RENEW", DEFAULT, "-NOTHELD x\r\n");
    assertContains("NOTHELD", awaitLoss(client(node).acquire("k", ttl(3_600_000))));
  }
}
