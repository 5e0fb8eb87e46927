package resplock;

/** The server is older than resplock 0.8.0, or is not resplock. */
public final class UnsupportedServerException extends LockException {
  private static final long serialVersionUID = 1;

  UnsupportedServerException(String name, Failures.OldServer failure) {
    super(name, "was not acquired: " + failure.getMessage(), null);
  }
}
