package resplock;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.Objects.requireNonNull;
import static resplock.Time.NEVER;
import static resplock.Time.SECOND;

import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.TreeMap;

/**
 * The immutable options of an acquisition. The default is an exclusive lock with a TTL of 30
 * seconds, and no limit on the wait.
 *
 * <pre>{@code
 * LockOptions options = LockOptions.builder().semaphore(4).maxWait(Duration.ofSeconds(5)).build();
 * }</pre>
 */
public final class LockOptions {
  private static final Duration MAX_DURATION = Duration.ofHours(24);
  private static final int MAX_PRIORITY = 1000;
  private static final int MAX_PERMITS = 1_000_000;
  private static final int MAX_SLOTS = 4096;
  private static final int MAX_METADATA_FIELDS = 32;
  private static final LockOptions DEFAULTS = builder().build();

  private final Builder values;
  private final List<String> arguments;

  private LockOptions(Builder builder) {
    values = new Builder(builder);
    arguments = values.arguments();
  }

  /** Returns the default options. */
  public static LockOptions defaults() {
    return DEFAULTS;
  }

  /** Returns a builder with the default options. */
  public static Builder builder() {
    return new Builder();
  }

  /** Returns a builder with these options. */
  public Builder toBuilder() {
    return new Builder(values);
  }

  /** Returns the options of LOCK.ACQUIRE, except WAIT. */
  List<String> arguments() {
    return arguments;
  }

  long ttlNanos() {
    return values.ttlNanos;
  }

  long maxWaitNanos() {
    long byDefault = values.minHoldNanos == 0 ? NEVER : 0;
    return values.maxWaitNanos < 0 ? byDefault : values.maxWaitNanos;
  }

  long maxHoldNanos() {
    return values.maxHoldNanos;
  }

  boolean hasSlot() {
    return values.hasSlot;
  }

  /** Returns whether a lock with these options excludes every holder that {@code other} would. */
  boolean covers(LockOptions other) {
    return values.limit == other.values.limit
        && values.permits >= other.values.permits
        && values.hasSlot == other.values.hasSlot
        && (!values.isShared || other.values.isShared);
  }

  @Override
  public boolean equals(Object other) {
    return other instanceof LockOptions that
        && arguments.equals(that.arguments)
        && maxWaitNanos() == that.maxWaitNanos()
        && maxHoldNanos() == that.maxHoldNanos();
  }

  @Override
  public int hashCode() {
    return Objects.hash(arguments, maxWaitNanos(), maxHoldNanos());
  }

  @Override
  public String toString() {
    String wait = maxWaitNanos() == NEVER ? "" : " WAIT " + Time.millis(maxWaitNanos());
    String hold = maxHoldNanos() == NEVER ? "" : ", maxHold " + Time.millis(maxHoldNanos()) + " ms";
    return "LockOptions[" + String.join(" ", arguments) + wait + hold + "]";
  }

  static void checkBytes(String what, String text, int min, int max) {
    int size = requireNonNull(text, what).getBytes(UTF_8).length;
    require(min <= size && size <= max, "%s must be %s to %s bytes, got %s", what, min, max, size);
  }

  static Duration requirePositive(String what, Duration value) {
    require(!value.isNegative() && !value.isZero(), "%s must be positive, got %s", what, value);
    return value;
  }

  private static int inRange(String what, int value, int min, int max) {
    require(min <= value && value <= max, "%s must be %s to %s, got %s", what, min, max, value);
    return value;
  }

  private static long nanosInRange(String what, Duration value, int minMillis) {
    boolean isValid =
        value.compareTo(Duration.ofMillis(minMillis)) >= 0 && value.compareTo(MAX_DURATION) <= 0;
    require(isValid, "%s must be %s ms to 24 hours, got %s", what, minMillis, value);
    return value.toNanos();
  }

  @SuppressWarnings("AnnotateFormatMethod") // the annotation would be a dependency
  private static void require(boolean condition, String format, Object... values) {
    if (!condition) {
      throw new IllegalArgumentException(String.format(format, values));
    }
  }

  /**
   * A builder for {@link LockOptions}. A value outside its range throws {@link
   * IllegalArgumentException}.
   */
  public static final class Builder {
    private long ttlNanos = 30 * SECOND;
    private long maxWaitNanos = -1; // the default, which depends on minHoldNanos
    private int priority;
    private boolean isShared;
    private int limit;
    private int permits = 1;
    private boolean hasSlot;
    private long lockDelayNanos = -1; // the server's default, which depends on hasSlot
    private long minHoldNanos;
    private long maxHoldNanos = NEVER;
    private final Map<String, String> metadata = new TreeMap<>();

    private Builder() {}

    private Builder(Builder other) {
      ttlNanos = other.ttlNanos;
      maxWaitNanos = other.maxWaitNanos;
      priority = other.priority;
      isShared = other.isShared;
      limit = other.limit;
      permits = other.permits;
      hasSlot = other.hasSlot;
      lockDelayNanos = other.lockDelayNanos;
      minHoldNanos = other.minHoldNanos;
      maxHoldNanos = other.maxHoldNanos;
      metadata.putAll(other.metadata);
    }

    /**
     * Sets how long the lock outlives its last renewal: 100 ms to 24 hours, and 30 seconds by
     * default.
     *
     * <p>This does not limit the work, because the client renews the lock after each third of the
     * TTL. A shorter TTL frees the lock sooner after a crash, and a longer one survives longer
     * pauses. To limit the work, use {@link #maxHold}.
     */
    public Builder ttl(Duration ttl) {
      ttlNanos = nanosInRange("ttl", ttl, 100);
      return this;
    }

    /**
     * Limits the wait, after which the acquire fails with {@link LockHeldException}. Zero means no
     * waiting. The default is no limit, or zero with {@link #minHold}.
     *
     * <p>If nodes are slow or hung, an acquire can take 3 seconds longer than a positive limit.
     * With zero, only the {@linkplain LockClient.Builder#retryTimeout retry timeout} applies.
     */
    public Builder maxWait(Duration maxWait) {
      require(!maxWait.isNegative(), "maxWait must be zero or positive, got %s", maxWait);
      maxWaitNanos = Time.clampedNanos(maxWait);
      return this;
    }

    /**
     * Sets the priority in the queue: -1000 to 1000, and 0 by default. The highest is served first,
     * and equal ones in order of arrival.
     */
    public Builder priority(int priority) {
      this.priority = inRange("priority", priority, -MAX_PRIORITY, MAX_PRIORITY);
      return this;
    }

    /**
     * Requests a read lock, which admits other shared holders. The write lock is the exclusive lock
     * of the same name.
     */
    public Builder shared() {
      isShared = true;
      return this;
    }

    /**
     * Makes the lock a semaphore with 1 to 1,000,000 permits in total. The first holder sets the
     * limit. With {@link #assignSlot}, each request's own limit applies instead, so a larger one
     * admits more holders.
     */
    public Builder semaphore(int limit) {
      this.limit = inRange("a semaphore's limit", limit, 1, MAX_PERMITS);
      return this;
    }

    /**
     * Sets how many of the {@linkplain #semaphore semaphore's} permits to take: 1 (the default) to
     * its limit.
     */
    public Builder permits(int permits) {
      this.permits = inRange("permits", permits, 1, MAX_PERMITS);
      return this;
    }

    /**
     * Requests a {@linkplain HeldLock#slot slot} that no other holder of the {@linkplain #semaphore
     * semaphore} has, such as a shard number. A slot is one permit, and the limit must be at most
     * 4,096.
     */
    public Builder assignSlot() {
      hasSlot = true;
      return this;
    }

    /**
     * Sets how long the lock stays unavailable if it ends without a release, so that its holder has
     * time to stop: 0 to 24 hours. The default is 0, or the TTL with {@link #assignSlot}.
     */
    public Builder lockDelay(Duration lockDelay) {
      lockDelayNanos = nanosInRange("lockDelay", lockDelay, 0);
      return this;
    }

    /**
     * Sets the minimum hold time: 0 (the default) to 24 hours. The lock is not granted again until
     * this long after the grant, although an earlier release returns immediately. This keeps a
     * short scheduled job from running twice on hosts with clock skew, even if it failed. Choose a
     * value greater than the skew, and less than the job's interval. A waiter would run the job
     * again, so {@link #maxWait} then defaults to zero.
     */
    public Builder minHold(Duration minHold) {
      minHoldNanos = nanosInRange("minHold", minHold, 0);
      return this;
    }

    /**
     * Sets the maximum hold time, so that hung work cannot keep the lock forever. It must be
     * positive, and counts from the grant. The default is no limit.
     *
     * <p>When it passes, the lock is {@linkplain HeldLock lost} and no longer renewed, so it
     * expires within one more TTL. The work has that long to stop. Closing the lock frees it
     * sooner, and throws {@link LockLostException}.
     */
    public Builder maxHold(Duration maxHold) {
      maxHoldNanos = Time.clampedNanos(requirePositive("maxHold", maxHold));
      return this;
    }

    /**
     * Adds one of up to 32 fields that the web console and {@code LOCK.GET} show. A name has 1 to
     * 64 bytes, and a value up to 256.
     */
    public Builder metadata(String name, String value) {
      checkBytes("a metadata name", name, 1, 64);
      checkBytes("a metadata value", value, 0, 256);
      if (!metadata.containsKey(name)) {
        inRange("the number of metadata fields", metadata.size() + 1, 0, MAX_METADATA_FIELDS);
      }
      metadata.put(name, value);
      return this;
    }

    /**
     * Returns the options.
     *
     * @throws IllegalArgumentException if {@code shared} is combined with {@code semaphore}, or if
     *     {@code permits} or {@code assignSlot} lack a semaphore or do not fit it
     */
    public LockOptions build() {
      if (limit == 0) {
        require(permits == 1 && !hasSlot, "permits and assignSlot require semaphore(limit)");
      } else {
        require(!isShared, "shared cannot be combined with semaphore");
        inRange("permits", permits, 1, limit);
      }
      if (hasSlot) {
        require(permits == 1, "with assignSlot, permits must be 1, got %s", permits);
        inRange("with assignSlot, a semaphore's limit", limit, 1, MAX_SLOTS);
      }
      return new LockOptions(this);
    }

    private List<String> arguments() {
      var words = new ArrayList<>(List.of("TTL", Time.millis(ttlNanos)));
      addIf(priority != 0, words, "PRIORITY", Integer.toString(priority));
      addIf(isShared, words, "SHARED");
      addIf(limit != 0, words, "LIMIT", Integer.toString(limit));
      addIf(permits != 1, words, "PERMITS", Integer.toString(permits));
      addIf(hasSlot, words, "SLOT");
      addIf(lockDelayNanos >= 0, words, "DELAY", Time.millis(lockDelayNanos));
      addIf(minHoldNanos != 0, words, "ATLEAST", Time.millis(minHoldNanos));
      addIf(!metadata.isEmpty(), words, "META", Integer.toString(metadata.size()));
      metadata.forEach((name, value) -> Collections.addAll(words, name, value));
      return List.copyOf(words);
    }

    private static void addIf(boolean isSet, List<String> words, String... option) {
      if (isSet) {
        Collections.addAll(words, option);
      }
    }
  }
}
