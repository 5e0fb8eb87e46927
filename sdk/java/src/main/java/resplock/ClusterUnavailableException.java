package resplock;

/**
 * An acquire got no usable reply within its wait limit or the {@linkplain
 * LockClient.Builder#retryTimeout retry timeout}. The cause is the last failure, such as a refused
 * connection, a TLS error, a cluster without a leader or a user's quota. A later attempt may
 * succeed.
 */
public final class ClusterUnavailableException extends LockException {
  private static final long serialVersionUID = 1;

  ClusterUnavailableException(String name, Exception cause) {
    super(
        name, "was not acquired, because the cluster is unavailable: " + cause.getMessage(), cause);
  }
}
