package resplock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.lang.ref.WeakReference;
import java.util.ArrayList;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

class LeakTest extends Fixture {
  static List<Thread> sdkThreads() {
    return Thread.getAllStackTraces().keySet().stream()
        .filter(each -> each.getName().startsWith("resplock-"))
        .toList();
  }

  @ParameterizedTest
  @ValueSource(booleans = {true, false})
  void thousandClientsLeaveNothingBehind(boolean areClosed) throws Exception {
    FakeNode node = node();
    var loggers = new ArrayList<WeakReference<?>>();
    while (loggers.size() < 1000) {
      loggers.add(useClient(node, areClosed));
    }
    assertTrue(sdkThreads().stream().allMatch(Thread::isDaemon));
    System.gc();
    eventually("all connections to close", node.connections::isEmpty);
    eventually("all threads to exit", () -> sdkThreads().isEmpty());
    System.gc();
    assertTrue(loggers.stream().allMatch(each -> each.get() == null));
  }

  @Test
  void droppedClientRenewsItsLastLock() throws Exception {
    FakeNode node = node();
    try (HeldLock lock = builder(node).build().acquire("k", ttl(6000))) {
      System.gc();
      node.await("RENEW", 1);
      assertEquals(1, node.received("HELLO").size());
    }
    eventually("the disconnect", node.connections::isEmpty);
  }

  /** Returns the client's logger, which all of its internal state refers to. */
  private WeakReference<?> useClient(FakeNode node, boolean isClosed) throws InterruptedException {
    var logger = new SinkLogger(warnings::add);
    LockClient client = builder(node).logger(logger).build();
    client.acquire("k").close();
    if (isClosed) {
      client.close();
    }
    return new WeakReference<>(logger);
  }

  @Test
  void releasedLockIsCollectedIfItsListenerRefersToIt() throws Exception {
    awaitCollection(releaseWithListener(client(node())));
  }

  @Test
  void reentrantLockIsUnlockedThroughAnotherInstanceAfterCollection() throws Exception {
    FakeNode node = node();
    LockClient client = client(node);
    awaitCollection(lockReentrantly(client));
    client.reentrantLock("k").unlock();
    node.await("RELEASE", 1);
  }

  private static WeakReference<?> releaseWithListener(LockClient client) throws Exception {
    HeldLock lock = client.acquire("k", LONG_TTL);
    lock.onLost(_ -> lock.close());
    lock.close();
    return new WeakReference<>(lock.hold);
  }

  private static WeakReference<?> lockReentrantly(LockClient client) {
    ReentrantDistributedLock lock = client.reentrantLock("k");
    lock.lock();
    return new WeakReference<>(lock);
  }

  private static void awaitCollection(WeakReference<?> reference) {
    eventually(
        "the collection",
        () -> {
          System.gc();
          return reference.refersTo(null);
        });
  }
}
