/**
 * The Java client for resplock, a distributed lock server. Start at {@link resplock.LockClient}.
 */
module resplock {
  exports resplock;
  exports resplock.testing;
}
