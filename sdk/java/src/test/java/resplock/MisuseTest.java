package resplock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.lang.ref.WeakReference;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.FutureTask;
import java.util.concurrent.SubmissionPublisher;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

/** A leaked lock is renewed, and work that outlives its call keeps its lock or is rejected. */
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

  @ParameterizedTest
  @ValueSource(strings = {"future", "stage", "task", "thread", "nested"})
  void lockIsHeldUntilUnfinishedResultEnds(String kind) throws Exception {
    FakeNode node = node();
    LockClient client = client(node);
    var gate = new CompletableFuture<Integer>();
    var task = new FutureTask<>(gate::join);
    var thread = new Thread(task);
    thread.setDaemon(true);
    thread.start();
    Object unfinished =
        switch (kind) {
          case "stage" -> gate.minimalCompletionStage();
          case "task" -> task;
          case "thread" -> thread;
          default -> gate;
        };
    assertSame(
        unfinished,
        kind.equals("nested")
            ? client
                .withLockAsync("job", OPTIONS, _ -> CompletableFuture.completedFuture(unfinished))
                .get()
            : client.withLock("job", OPTIONS, _ -> unfinished));
    assertEquals(List.of(), node.received("RELEASE"));
    node.await("RENEW", 1);
    assertEquals(List.of(), node.received("RELEASE"));
    gate.completeExceptionally(new IllegalStateException("the job failed"));
    node.await("RELEASE", 1);
  }

  @ParameterizedTest
  @CsvSource({"acquire, false", "acquire, true", "close, false", "close, true"})
  void releasePrecedesCallFromDependentStage(String call, boolean isMinimal) throws Exception {
    FakeNode node = node();
    LockClient client = client(node);
    var work = new CompletableFuture<Integer>();
    CompletionStage<Integer> releases =
        client
            .withLock("job", _ -> isMinimal ? work.minimalCompletionStage() : work)
            .thenApply(_ -> {
              if (call.equals("acquire")) {
                client.acquireAsync("job").join();
              } else {
                client.close();
              }
              return node.received("RELEASE").size();
            });
    work.complete(0);
    assertEquals(1, releases.toCompletableFuture().get());
  }

  @Test
  void acquireDoesNotInspectWorkOfOtherLocks() throws Exception {
    LockClient client = client(node());
    var inspections = new AtomicInteger();
    var work =
        new CompletableFuture<Integer>() {
          @Override
          public boolean isDone() {
            inspections.incrementAndGet();
            return super.isDone();
          }
        };
    assertSame(work, client.withLock("job", _ -> work));
    inspections.set(0);
    client.acquire("other").close();
    assertEquals(0, inspections.get());
    work.complete(0);
  }

  @Test
  void lockIsHeldUntilReturnedProcessExits() throws Exception {
    FakeNode node = node();
    LockClient client = client(node);
    Process child = client.withLock("job", _ -> new ProcessBuilder("cat").start());
    assertEquals(List.of(), node.received("RELEASE"));
    child.getOutputStream().close();
    node.await("RELEASE", 1);
    assertSame(child, client.withLock("job", _ -> child));
    assertEquals(2, node.received("RELEASE").size());
  }

  @Test
  void finishedResultIsReleasedBeforeReturn() throws Exception {
    FakeNode node = node();
    client(node).withLock("job", _ -> CompletableFuture.completedStage(1));
    assertEquals(1, node.received("RELEASE").size());
  }

  @Test
  void lazyResultIsRejected() throws Exception {
    FakeNode node = node();
    LockClient client = client(node);
    for (Object lazy : List.of(Stream.of(1), new SubmissionPublisher<>())) {
      assertContains(
          "without the lock",
          assertThrows(IllegalStateException.class, () -> client.withLock("job", _ -> lazy)));
      assertContains(
          "without the lock",
          failureOf(client.withLockAsync("job", _ -> CompletableFuture.completedFuture(lazy))));
    }
    assertEquals(4, node.received("RELEASE").size());
  }
}
