package resplock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.FutureTask;
import java.util.concurrent.SubmissionPublisher;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** A leaked lock is logged, and work that outlives its call keeps its lock or is rejected. */
class MisuseTest extends Fixture {
  private static final LockOptions OPTIONS = ttl(3000);

  private String awaitWarning(String text) {
    eventually(text, () -> warnings.stream().anyMatch(each -> each.contains(text)));
    return warnings.stream().filter(each -> each.contains(text)).findAny().orElseThrow();
  }

  @ParameterizedTest
  @ValueSource(strings = {"future", "listener", "thread"})
  void collectedHandleIsReportedAndStillRenewed(String leak) throws Exception {
    FakeNode node = node();
    LockClient client = client(node);
    try (HeldLock kept = client.acquire("kept", OPTIONS)) {
      var leaker =
          new Task<>(
              () -> {
                switch (leak) {
                  case "future" -> client.acquireAsync("leaked", OPTIONS).get();
                  case "listener" -> client.acquire("leaked", OPTIONS).onLost(loss -> {});
                  default -> client.reentrantLock("leaked", OPTIONS).lock();
                }
                return null;
              });
      leaker.thread.join();
      eventually(
          "a warning",
          () -> {
            System.gc();
            letPass(200);
            return warnings.toString().contains("garbage collected");
          });
      assertTrue(awaitWarning("garbage collected").contains("\"leaked\""), warnings.toString());
      node.await("RENEW", node.received("RENEW").size() + 2);
      assertEquals(List.of(), node.received("RELEASE"));
    }
    node.on("RENEW", "-NOTHELD x\r\n");
    awaitWarning("lost the lock");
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
                .withLockAsync(
                    "job", OPTIONS, lock -> CompletableFuture.completedFuture(unfinished))
                .get()
            : client.withLock("job", OPTIONS, lock -> unfinished));
    assertEquals(List.of(), node.received("RELEASE"));
    node.await("RENEW", 1);
    assertEquals(List.of(), node.received("RELEASE"));
    gate.completeExceptionally(new IllegalStateException("the job failed"));
    node.await("RELEASE", 1);
  }

  @ParameterizedTest
  @ValueSource(strings = {"acquire", "close"})
  void releasePrecedesCallFromDependentStage(String call) throws Exception {
    FakeNode node = node();
    LockClient client = client(node);
    var work = new CompletableFuture<Integer>();
    CompletableFuture<Integer> releases =
        client
            .withLock("job", lock -> work)
            .thenApply(
                value -> {
                  if (call.equals("acquire")) {
                    client.acquireAsync("job").join();
                  } else {
                    client.close();
                  }
                  return node.received("RELEASE").size();
                });
    work.complete(0);
    assertEquals(1, releases.get());
  }

  @Test
  void finishedResultIsReleasedBeforeReturn() throws Exception {
    FakeNode node = node();
    client(node).withLock("job", lock -> CompletableFuture.completedStage(1));
    assertEquals(1, node.received("RELEASE").size());
  }

  @Test
  void lazyResultIsRejected() throws Exception {
    FakeNode node = node();
    LockClient client = client(node);
    for (Object lazy : List.of(Stream.of(1), new SubmissionPublisher<>())) {
      assertContains(
          "without the lock",
          assertThrows(IllegalStateException.class, () -> client.withLock("job", lock -> lazy)));
      assertContains(
          "without the lock",
          failureOf(client.withLockAsync("job", lock -> CompletableFuture.completedFuture(lazy))));
    }
    assertEquals(4, node.received("RELEASE").size());
  }
}
