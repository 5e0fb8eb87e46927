package resplock;

/**
 * The lock timed out or was force-released while it was in use, so another holder may have
 * overlapped the work. The message says why.
 */
public final class LockLostException extends LockException {
  private static final long serialVersionUID = 1;

  LockLostException(String name, Exception reason) {
    super(name, "was lost: " + reason.getMessage(), reason);
  }
}
