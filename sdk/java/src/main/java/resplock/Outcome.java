package resplock;

/**
 * How one copy of a command has ended.
 *
 * @param sentAt 0 if the copy was never sent
 * @param value the reply, or an exception for an error reply or a connection failure
 */
record Outcome(Connection connection, long sentAt, Object value) {
  /** Returns null after a success. */
  Exception failure() {
    return value instanceof Exception failure ? failure : null;
  }

  boolean wasSent() {
    return sentAt != 0;
  }
}
