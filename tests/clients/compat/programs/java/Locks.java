import java.time.Duration;

/** The locks of one user of a library, with at most one lock of each name. */
interface Locks {
    boolean take(String name, Duration ttl) throws Exception;

    /** Only called when the library waits by itself. */
    default boolean await(String name, Duration ttl) throws Exception {
        throw new UnsupportedOperationException();
    }

    boolean extend(String name, Duration ttl) throws Exception;

    void release(String name) throws Exception;
}
