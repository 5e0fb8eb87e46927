package resplock;

/** {@link LockClient#close} was called before the lock was granted. */
public final class ClientClosedException extends LockException {
  private static final long serialVersionUID = 1;

  ClientClosedException(String name) {
    super(name, "was not acquired, because the client is closed", null);
  }
}
