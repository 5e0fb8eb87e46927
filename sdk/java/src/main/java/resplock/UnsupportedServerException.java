package resplock;

/** The server is too old for this client, or is not resplock. */
public final class UnsupportedServerException extends LockException {
  private static final long serialVersionUID = 1;

  UnsupportedServerException(String name, Failures.OldServer failure) {
    super(name, "was not acquired: " + failure.getMessage(), null);
  }
}
