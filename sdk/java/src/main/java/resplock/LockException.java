package resplock;

/** The base class of this package's exceptions. Messages may change between releases. */
public abstract class LockException extends RuntimeException {
  private static final long serialVersionUID = 1;

  private final String lockName;

  LockException(String lockName, String problem, Throwable cause) {
    super("lock " + Failures.quote(lockName) + " " + problem, cause);
    this.lockName = lockName;
  }

  /** Returns the name of the lock whose operation failed. */
  public String lockName() {
    return lockName;
  }
}
