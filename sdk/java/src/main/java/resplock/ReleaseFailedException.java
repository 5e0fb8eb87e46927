package resplock;

/**
 * The server did not confirm a release. No loss was detected before it, so the work need not be
 * repeated. The lock is no longer renewed, and expires within its TTL. If the cluster was
 * unavailable, the client retries the release in the background until then, or until it is closed.
 */
public final class ReleaseFailedException extends LockException {
  private static final long serialVersionUID = 1;

  ReleaseFailedException(String name, Exception cause) {
    super(name, "may not have been released, and will expire: " + cause.getMessage(), cause);
  }
}
