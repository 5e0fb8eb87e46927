/**
 * Distributed locks with fencing tokens, automatic renewal, loss notification, a fair queue and
 * failover. The Maven artifact is {@code resplock:resplock}. It needs Java 25, and a resplock
 * server of version 0.12.0 or later.
 *
 * <pre>{@code
 * try (LockClient client = LockClient.create("redis://127.0.0.1:7379");
 *     HeldLock lock = client.acquire("orders/42")) {
 *   storage.write(order, lock.fencingToken());
 * }
 * }</pre>
 *
 * <p>A distributed lock can be <em>lost</em> while its holder is still running, for example in a
 * network partition or a long GC pause. {@link resplock.HeldLock} explains how to notice that, and
 * how to keep a former holder from doing harm.
 *
 * <p>All classes except builders are thread-safe, and no argument may be null. Failures are
 * unchecked subclasses of {@link resplock.LockException}.
 */
package resplock;
