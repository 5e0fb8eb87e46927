package resplock;

import static java.util.concurrent.CompletableFuture.completedFuture;
import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.lang.ref.WeakReference;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executors;
import java.util.concurrent.Semaphore;
import java.util.concurrent.SubmissionPublisher;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** A leaked lock is renewed, and a result that would outlive its lock is rejected. */
class MisuseTest extends Fixture {
  private static final LockOptions OPTIONS = ttl(3000);

  @Test
  void collectedHandleIsStillRenewed() throws Exception {
    FakeNode node = node();
    var handle = new WeakReference<>(client(node).acquire("leaked", OPTIONS));
    eventually(
        "the collection",
        () -> {
          System.gc();
          return handle.refersTo(null);
        });
    node.await("RENEW", node.received("RENEW").size() + 2);
    assertEquals(List.of(), node.received("RELEASE"));
    node.on("RENEW", "-NOTHELD x\r\n");
    eventually("a warning", () -> warnings.toString().contains("lost the lock"));
  }

  /** Expects each scoped method to reject the result, and to have released the lock by then. */
  private void assertRejected(Object result) throws Exception {
    FakeNode node = node();
    LockClient client = client(node);
    assertContains(
        "withLockAsync",
        assertThrows(IllegalStateException.class, () -> client.withLock("job", _ -> result)));
    assertEquals(1, node.received("RELEASE").size());
    assertInstanceOf(
        IllegalStateException.class,
        failureOf(client.withLockAsync("job", _ -> completedFuture(result))));
    assertEquals(2, node.received("RELEASE").size());
  }

  private void assertAccepted(Object result) throws Exception {
    FakeNode node = node();
    LockClient client = client(node);
    assertSame(result, client.withLock("job", _ -> result));
    assertSame(result, client.withLockAsync("job", _ -> completedFuture(result)).get());
    assertEquals(2, node.received("RELEASE").size());
  }

  @ParameterizedTest
  @ValueSource(strings = {"future", "stage", "task", "thread"})
  void runningResultIsRejectedAndKeepsRunning(String kind) throws Exception {
    var gate = new CompletableFuture<Integer>();
    var task = new Task<>(gate::get);
    Object result =
        switch (kind) {
          case "stage" -> gate.minimalCompletionStage();
          case "task" -> task;
          case "thread" -> task.thread;
          default -> gate;
        };
    assertRejected(result);
    gate.complete(7);
    assertEquals(7, task.get());
    task.thread.join();
    assertAccepted(result);
  }

  @Test
  void pollerIsRejectedAndKeepsRunning() throws Exception {
    var polls = new Semaphore(0);
    var scheduler = closing(Executors.newSingleThreadScheduledExecutor());
    assertRejected(scheduler.scheduleWithFixedDelay(polls::release, 0, 10, MILLISECONDS));
    polls.drainPermits();
    assertTrue(polls.tryAcquire(2, 30, SECONDS));
  }

  @Test
  void runningProcessIsRejectedAndKeepsRunning() throws Exception {
    Process child = new ProcessBuilder("cat").start();
    closing(child::destroy);
    assertRejected(child);
    child.getOutputStream().close();
    assertEquals(0, child.waitFor());
    assertAccepted(child);
  }

  @Test
  void lazyResultIsRejectedAndStaysUsable() throws Exception {
    var stream = Stream.of(1);
    assertRejected(stream);
    assertEquals(List.of(1), stream.toList());
    var publisher = new SubmissionPublisher<>();
    assertRejected(publisher);
    assertFalse(publisher.isClosed());
  }

  @Test
  void workMayReturnItsOwnThread() throws Exception {
    assertSame(Thread.currentThread(), client(node()).withLock("job", _ -> Thread.currentThread()));
  }

  @Test
  void workThatHasReleasedItsLockMayReturnAnything() throws Exception {
    var running = new CompletableFuture<Void>();
    LockClient.Work<Object, RuntimeException> work =
        lock -> {
          lock.close();
          return running;
        };
    assertSame(running, client(node()).withLock("job", work));
  }
}
