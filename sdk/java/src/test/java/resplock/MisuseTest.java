package resplock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.FutureTask;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** Mistakes that leak a lock or release it too early are logged, and have no other effect. */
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
  @ValueSource(strings = {"future", "stage", "task"})
  void unfinishedResultOfWithLockIsReported(String kind) throws Exception {
    LockClient client = client(node());
    client.withLock("finished", lock -> CompletableFuture.completedStage(1));
    Object unfinished =
        switch (kind) {
          case "future" -> new CompletableFuture<>();
          case "stage" -> new CompletableFuture<>().minimalCompletionStage();
          default -> new FutureTask<>(() -> 1);
        };
    assertEquals(unfinished, client.withLock("job", lock -> unfinished));
    assertTrue(awaitWarning("withLockAsync").contains("\"job\""), warnings.toString());
  }
}
