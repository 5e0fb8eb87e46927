package resplock;

import java.util.Arrays;

/**
 * Classifies internal failures. One of them can end many calls, so each caller gets a {@link
 * LockException} of its own instead.
 */
final class Failures {
  private Failures() {}

  /** An error reply. */
  static final class ErrorReply extends Exception {
    private static final long serialVersionUID = 1;

    final String code;

    ErrorReply(String text) {
      super(text, null, false, false);
      code = text.split(" ", 2)[0];
    }
  }

  /** A handshake with a server that this client does not support. */
  static final class OldServer extends Exception {
    private static final long serialVersionUID = 1;

    OldServer(NodeUrl url, String problem) {
      super("the client needs resplock 0.12.0 or later, but " + url + " " + problem);
    }
  }

  /** The client has closed a connection whose node is not at fault. */
  static final class Retired extends Exception {
    private static final long serialVersionUID = 1;

    Retired() {
      super("the connection was no longer needed", null, false, false);
    }
  }

  static boolean hasCode(Exception failure, String... codes) {
    return failure instanceof ErrorReply reply && Arrays.asList(codes).contains(reply.code);
  }

  /** Returns whether a renewal or release referred to a lock that its owner no longer holds. */
  static boolean isGone(Exception failure) {
    return hasCode(failure, "NOTHELD", "NOTOWNER", "STALE", "WRONGTYPE");
  }

  /** Returns whether a handshake failed because the user or the node has too many connections. */
  static boolean isConnectionLimit(Exception failure) {
    return hasCode(failure, "BUSY")
        || (failure instanceof ErrorReply
            && failure.getMessage().startsWith("ERR max number of clients"));
  }

  /** Returns whether this is a success (null), or a rejection that a retry would not change. */
  static boolean isFinal(Exception failure) {
    if (failure instanceof ErrorReply) {
      return !isConnectionLimit(failure)
          && !hasCode(
              failure, "CLUSTERDOWN", "INDOUBT", "LOADING", "MOVED", "NOQUORUM", "TRYAGAIN");
    }
    return failure == null || failure instanceof OldServer;
  }

  /**
   * Describes a failure for the log. A server can quote a login that it rejects, so a reply has
   * only its code.
   */
  static String redact(Exception failure) {
    return failure instanceof ErrorReply reply && !isConnectionLimit(reply)
        ? reply.code
        : failure.getMessage();
  }

  static LockException ofAcquire(String name, Exception failure) {
    if (failure instanceof OldServer old) {
      return new UnsupportedServerException(name, old);
    }
    if (failure instanceof ErrorReply reply && isFinal(reply)) {
      return new CommandRejectedException(name, reply);
    }
    return new ClusterUnavailableException(name, failure);
  }

  /** Returns an acquire's exception, with the caller's stack trace instead of the event loop's. */
  static LockException unwrap(Exception wrapper) {
    return (LockException) wrapper.getCause().fillInStackTrace();
  }

  /**
   * Returns the failure to report, with the other one suppressed. A loss takes precedence, because
   * it has probably made the work fail.
   */
  static Throwable combine(Throwable ofWork, Throwable ofRelease) {
    if (ofRelease instanceof LockLostException && !(ofWork instanceof Error)) {
      ofRelease.addSuppressed(ofWork);
      return ofRelease;
    }
    ofWork.addSuppressed(ofRelease);
    return ofWork;
  }

  static String quote(String text) {
    return '"' + text.replace("\r", "\\r").replace("\n", "\\n") + '"';
  }
}
