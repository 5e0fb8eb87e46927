package resplock;

import java.time.Duration;
import java.util.Optional;
import java.util.OptionalLong;

/**
 * The lock was still taken at the end of the wait, or an operator ended the wait with {@code CLIENT
 * UNBLOCK}.
 */
public final class LockHeldException extends LockException {
  private static final long serialVersionUID = 1;

  private final String holder;
  private final long holderToken;
  private final int waiters;
  private final Duration retryAfter;

  LockHeldException(String name, Resp.Fields reply) {
    super(name, describe(reply.text("owner"), reply.integer("version")), null);
    holder = reply.text("owner");
    holderToken = reply.integer("version");
    waiters = (int) reply.integer("waiters");
    retryAfter = Duration.ofMillis(reply.integer("retry_after_ms"));
  }

  private static String describe(String holder, long token) {
    if (holder.isEmpty()) {
      return "is in its lock-delay or minimum hold time";
    }
    return (token == 0 ? "is reserved for the waiter " : "is held by ") + Failures.quote(holder);
  }

  /**
   * Returns the owner that holds the lock or, if there is none, the first waiter. It is empty
   * during a lock-delay or a minimum hold time.
   */
  public Optional<String> holder() {
    return holder.isEmpty() ? Optional.empty() : Optional.of(holder);
  }

  /** Returns the holder's fencing token, if there is a holder. */
  public OptionalLong holderToken() {
    return holderToken == 0 ? OptionalLong.empty() : OptionalLong.of(holderToken);
  }

  /** Returns the length of the lock's queue. */
  public int waiters() {
    return waiters;
  }

  /** Returns how long the server advises waiting before another attempt. */
  public Duration retryAfter() {
    return retryAfter;
  }
}
