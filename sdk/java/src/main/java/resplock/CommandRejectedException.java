package resplock;

/** The server rejected a login or an acquire, and an immediate retry would not help. */
public final class CommandRejectedException extends LockException {
  private static final long serialVersionUID = 1;

  private final String code;

  CommandRejectedException(String name, Failures.ErrorReply reply) {
    super(name, "was not acquired: " + reply.getMessage(), null);
    code = reply.code;
  }

  /**
   * Returns the error code, such as {@code WRONGPASS}, {@code NOPERM}, {@code WRONGTYPE} or {@code
   * OOM}.
   */
  public String code() {
    return code;
  }
}
