package resplock;

import static java.util.Objects.requireNonNull;

import java.lang.ref.WeakReference;
import java.net.InetAddress;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.ExecutionException;
import java.util.function.Function;
import javax.net.ssl.SSLContext;

/**
 * A client of one resplock cluster. Create one for the whole application.
 *
 * <table class="striped">
 * <caption>Ways to hold a lock</caption>
 * <tr><th>Method<th>Use
 * <tr><td>{@link #withLock}, {@link #runWithLock}<td>Work that is interrupted if the lock is lost
 * <tr><td>{@link #acquire}<td>A try-with-resources block
 * <tr><td>{@link #tryAcquire}<td>Work that is skipped if the lock is taken
 * <tr><td>{@link #withLockAsync}, {@link #acquireAsync}<td>Waiting without a thread
 * <tr><td>{@link #reentrantLock}<td>Code that expects a {@link java.util.concurrent.locks.Lock}
 * </table>
 *
 * <p>A lock's name is 1 to 1,024 bytes of UTF-8, or the call throws {@link
 * IllegalArgumentException}. It refers to the same lock in the Python, Go and TypeScript clients.
 * Each acquisition has its own owner, so threads exclude each other as processes do. Only {@link
 * #reentrantLock} is reentrant: with the other methods, a thread that acquires a lock twice
 * deadlocks, unless it limits the wait.
 *
 * <p>The client connects on first use. It normally has two connections, however many locks and
 * waiters there are. Its threads are daemon threads, and exit when no client needs them.
 *
 * <p>All clients share {@code resplock-io} for sockets and renewals, {@code resplock-async} for the
 * stages of futures, and {@code resplock-worker} for lookups, handshakes and callbacks. In a {@code
 * ForkJoinPool}, a blocking call lets the pool start a spare thread, and never runs another task.
 *
 * <p>A client without locks or waiters disconnects after five minutes, or if it is garbage
 * collected. Spring cannot proxy this final class for a {@code Lazy} injection point, so inject it
 * directly, or through an {@code ObjectProvider}.
 */
public final class LockClient implements AutoCloseable {
  private static final int MAX_NAME_BYTES = 1024;

  private final Engine engine;

  /** The current thread's reentrant locks, by name. */
  final ThreadLocal<Map<String, ReentrantDistributedLock.Entry>> reentrantHolds =
      ThreadLocal.withInitial(HashMap::new);

  LockClient(Settings settings) {
    engine = new Engine(settings, new WeakReference<>(this));
  }

  /** Returns a client with the default settings. See {@link Builder#urls(String...)}. */
  public static LockClient create(String... urls) {
    return builder().urls(urls).build();
  }

  /** Returns a builder, which requires only the URLs. */
  public static Builder builder() {
    return new Builder();
  }

  /**
   * Waits without a time limit for an exclusive lock. See {@link #acquire(String, LockOptions)}.
   */
  public HeldLock acquire(String name) throws InterruptedException {
    return acquire(name, LockOptions.defaults());
  }

  /**
   * Waits for a lock in the server's queue. The caller must close the result.
   *
   * @throws InterruptedException if the thread is interrupted. The request is withdrawn, even if it
   *     was just granted.
   * @throws LockHeldException if {@link LockOptions.Builder#maxWait} has passed
   * @throws ClusterUnavailableException if no node gave a usable reply in time
   * @throws CommandRejectedException if the server rejects the login or the request
   * @throws UnsupportedServerException if the server is too old, or is not resplock
   * @throws ClientClosedException if the client is closed before the grant
   */
  public HeldLock acquire(String name, LockOptions options) throws InterruptedException {
    return await(name, options, options.maxWaitNanos());
  }

  /**
   * Acquires an exclusive lock if it is free. See {@link #tryAcquire(String, Duration,
   * LockOptions)}.
   */
  public Optional<HeldLock> tryAcquire(String name) throws InterruptedException {
    return tryAcquire(name, Duration.ZERO);
  }

  /**
   * Acquires a lock if it is free, and ignores the options' {@code maxWait}. See {@link
   * #tryAcquire(String, Duration, LockOptions)}.
   */
  public Optional<HeldLock> tryAcquire(String name, LockOptions options)
      throws InterruptedException {
    return tryAcquire(name, Duration.ZERO, options);
  }

  /**
   * Waits a limited time for an exclusive lock. See {@link #tryAcquire(String, Duration,
   * LockOptions)}.
   */
  public Optional<HeldLock> tryAcquire(String name, Duration maxWait) throws InterruptedException {
    return tryAcquire(name, maxWait, LockOptions.defaults());
  }

  /**
   * Waits a limited time for a lock. The caller must close a lock that is returned.
   *
   * <pre>{@code
   * Optional<HeldLock> acquired = client.tryAcquire("report", Duration.ofSeconds(2));
   * if (acquired.isPresent()) {
   *   try (HeldLock lock = acquired.get()) {
   *     writeReport(lock.fencingToken());
   *   }
   * }
   * }</pre>
   *
   * @param maxWait replaces {@link LockOptions.Builder#maxWait}; zero or less means no waiting
   * @return empty if the server reports that the lock is taken. Any other failure throws, as in
   *     {@link #acquire(String, LockOptions)}.
   */
  public Optional<HeldLock> tryAcquire(String name, Duration maxWait, LockOptions options)
      throws InterruptedException {
    try {
      return Optional.of(await(name, options, Time.clampedNanos(maxWait)));
    } catch (LockHeldException _) {
      return Optional.empty();
    }
  }

  /** Requests an exclusive lock. See {@link #acquireAsync(String, LockOptions)}. */
  public CompletableFuture<HeldLock> acquireAsync(String name) {
    return acquireAsync(name, LockOptions.defaults());
  }

  /**
   * Requests a lock without blocking. The future fails with the {@link LockException}s of {@link
   * #acquire(String, LockOptions)}.
   *
   * <p>Until the future completes, {@code cancel} or {@code orTimeout} on it, or on a stage created
   * by its methods, withdraws the request, even if it was just granted, before any dependent stage
   * runs. A timeout of {@code get} does not, so the lock would leak.
   *
   * <p><b>Prefer {@link #withLockAsync(String, LockOptions, Function)}.</b> Once this future has
   * completed, the lock is renewed until you close it. It therefore leaks if the stage that would
   * close it never runs, because it has timed out or its executor has rejected it.
   */
  public CompletableFuture<HeldLock> acquireAsync(String name, LockOptions options) {
    return AcquireFuture.of(start(name, options, options.maxWaitNanos()));
  }

  /**
   * Calls {@code work} under an exclusive lock. See {@link #withLock(String, LockOptions, Work)}.
   */
  public <T, E extends Exception> T withLock(String name, Work<T, E> work)
      throws E, InterruptedException {
    return withLock(name, LockOptions.defaults(), work);
  }

  /**
   * {@linkplain #acquire(String, LockOptions) Acquires} a lock, calls {@code work} on this thread,
   * releases the lock, and returns the work's result.
   *
   * <p>If the lock is lost, this thread is interrupted. When the work has ended, that interrupt is
   * cleared, and {@link LockLostException} is thrown. Work that does not respond to interrupts,
   * such as a computation or most JDBC calls, should call {@link HeldLock#ensureHeld} between
   * steps. An interrupt from elsewhere does not end the lock, which is renewed until the work
   * returns.
   *
   * <p>Call this method outside a database transaction, so that the commit precedes the release.
   *
   * @throws IllegalStateException if the work returns an unfinished future, a running thread or
   *     process, a stream or a publisher. The lock is released, and that result is not stopped.
   *     Wait for it inside the work, or use {@link #withLockAsync}.
   * @throws E if the work throws it, and the lock was not lost
   * @throws LockLostException if the lock was lost. An exception thrown by {@code work} is attached
   *     as suppressed.
   * @throws ReleaseFailedException if the work succeeded, but the release was not confirmed
   * @throws LockException of any other type if the lock was not {@linkplain #acquire(String,
   *     LockOptions) acquired}
   * @throws InterruptedException if the application interrupts the wait or the work
   */
  public <T, E extends Exception> T withLock(String name, LockOptions options, Work<T, E> work)
      throws E, InterruptedException {
    requireNonNull(work, "work");
    return LockScope.run(acquire(name, options), work);
  }

  /** Like {@link #withLock(String, Work)}, for work without a result. */
  public <E extends Exception> void runWithLock(String name, VoidWork<E> work)
      throws E, InterruptedException {
    runWithLock(name, LockOptions.defaults(), work);
  }

  /**
   * Like {@link #withLock(String, LockOptions, Work)}, for work without a result. For example, to
   * run an hourly job on only one instance:
   *
   * <pre>{@code
   * var once = LockOptions.builder().minHold(Duration.ofMinutes(5)).build();
   * try {
   *   client.runWithLock("report", once, lock -> writeReport(lock.fencingToken()));
   * } catch (LockHeldException e) {
   *   // Another instance is running the job, or has just run it.
   * }
   * }</pre>
   */
  public <E extends Exception> void runWithLock(String name, LockOptions options, VoidWork<E> work)
      throws E, InterruptedException {
    requireNonNull(work, "work");
    this.<Void, E>withLock(
        name,
        options,
        lock -> {
          work.run(lock);
          return null;
        });
  }

  /**
   * Runs asynchronous work under an exclusive lock. See {@link #withLockAsync(String, LockOptions,
   * Function)}.
   */
  public <T> CompletableFuture<T> withLockAsync(
      String name, Function<? super HeldLock, ? extends CompletionStage<T>> work) {
    return withLockAsync(name, LockOptions.defaults(), work);
  }

  /**
   * Acquires a lock without blocking, calls {@code work}, and releases the lock when the stage that
   * it returns completes. The result completes after the release, and fails as {@link
   * #withLock(String, LockOptions, Work)} does.
   *
   * <pre>{@code
   * CompletableFuture<Receipt> receipt = client.withLockAsync("orders/42", options,
   *     lock -> CompletableFuture.supplyAsync(() -> ship(lock.fencingToken()), executor));
   * }</pre>
   *
   * <p>Canceling the result withdraws a pending request. Work that has been granted the lock keeps
   * it until its stage completes, so call {@code orTimeout} on the result, not on that stage. A
   * loss does not stop the work: use {@link HeldLock#onLost} or {@link HeldLock#ensureHeld}.
   *
   * <p>{@code work} is called on a pool of eight threads, which completes the futures of all
   * clients, so it should not block. A blocked pool delays other futures until it has added
   * threads, but never a renewal or a loss notification.
   */
  public <T> CompletableFuture<T> withLockAsync(
      String name,
      LockOptions options,
      Function<? super HeldLock, ? extends CompletionStage<T>> work) {
    requireNonNull(work, "work");
    return AsyncScope.run(acquireAsync(name, options), work);
  }

  /** Returns a reentrant view of an exclusive lock, without acquiring it. */
  public ReentrantDistributedLock reentrantLock(String name) {
    return reentrantLock(name, LockOptions.defaults());
  }

  /** Returns a reentrant view of a lock, without acquiring it. */
  public ReentrantDistributedLock reentrantLock(String name, LockOptions options) {
    checkName(name);
    return new ReentrantDistributedLock(this, name, requireNonNull(options, "options"));
  }

  /**
   * Ends all waits with {@link ClientClosedException}, and rejects new ones. Blocks for up to 5
   * seconds while cancellations and releases finish. Further calls have no effect.
   *
   * <p>This never takes a lock away from running work: a held lock is renewed until it is closed,
   * and the connections close after the last one. If the JVM exits first, the lock expires after
   * its TTL.
   */
  @Override
  public void close() {
    Blocking.join(engine.close());
  }

  Acquisition start(String name, LockOptions options, long maxWaitNanos) {
    checkName(name);
    var acquisition =
        new Acquisition(engine, name, requireNonNull(options, "options"), maxWaitNanos);
    EventLoop.execute(acquisition::start);
    return acquisition;
  }

  private HeldLock await(String name, LockOptions options, long maxWaitNanos)
      throws InterruptedException {
    if (Thread.interrupted()) {
      throw new InterruptedException();
    }
    Acquisition acquisition = start(name, options, maxWaitNanos);
    try {
      return Blocking.get(acquisition.result);
    } catch (ExecutionException e) {
      throw Failures.unwrap(e);
    } catch (InterruptedException e) {
      Blocking.join(acquisition.withdraw());
      throw e;
    }
  }

  private static void checkName(String name) {
    LockOptions.checkBytes("a lock's name", name, 1, MAX_NAME_BYTES);
  }

  /**
   * Work that runs under a lock.
   *
   * @param <T> the result
   * @param <E> the checked exception that the work throws, if any
   */
  @FunctionalInterface
  public interface Work<T, E extends Exception> {
    /** Does the work. The client releases the lock afterward. */
    T call(HeldLock lock) throws E, InterruptedException;
  }

  /**
   * Work that runs under a lock, and has no result.
   *
   * @param <E> the checked exception that the work throws, if any
   */
  @FunctionalInterface
  public interface VoidWork<E extends Exception> {
    /** Does the work. The client releases the lock afterward. */
    void run(HeldLock lock) throws E, InterruptedException;
  }

  /** Configures a client. An invalid setting throws {@link IllegalArgumentException}. */
  public static final class Builder {
    private List<NodeUrl> urls = List.of();
    private String clientName = Settings.DEFAULT_CLIENT_NAME;
    private Duration retryTimeout = Duration.ofSeconds(10);
    private Callable<Credentials> credentials;
    private System.Logger logger = System.getLogger("resplock");
    private SSLContext sslContext;
    private Path caFile;
    private Path certificateFile;
    private Path keyFile;
    private boolean prefersLeader;

    // Tests replace these.
    Node.Resolver resolver = InetAddress::getAllByName;
    long waitRefreshNanos = Wait.REFRESH_INTERVAL;
    long leaderCheckNanos = LeaderSearch.INTERVAL;

    private Builder() {}

    /**
     * Sets the nodes of one cluster, as {@code redis://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE]},
     * or with {@code rediss://} for TLS. Percent-encode the user and the password. As in Redis
     * clients, the default port is 6379, not resplock's 7379.
     *
     * <p>The client uses the first node until it fails, unless {@link #preferLeader} is set. Each
     * address of a host name counts as a node.
     */
    public Builder urls(String... urls) {
      return urls(List.of(urls));
    }

    /** Sets the nodes of one cluster. See {@link #urls(String...)}. */
    public Builder urls(List<String> urls) {
      this.urls = NodeUrl.parseAll(urls);
      return this;
    }

    /**
     * Sets whether the client moves its commands to the leader, which saves a round trip between
     * nodes for each of them. The default is false.
     *
     * <p>While it is in use, the client searches among the addresses of its {@link #urls(List)
     * URLs}, in the background and on at most one extra connection. It stays on its node if the
     * leader is unreachable or clearly farther away.
     */
    public Builder preferLeader(boolean preferLeader) {
      prefersLeader = preferLeader;
      return this;
    }

    /**
     * Sets the name that identifies this client in resplock's web console, the lock history and
     * {@link LockHeldException#holder}: 1 to 64 printable ASCII characters, without spaces. The
     * default is {@code PROGRAM@HOST}.
     */
    public Builder clientName(String clientName) {
      if (!clientName.matches("[!-~]{1,64}")) {
        throw new IllegalArgumentException(
            "clientName must be 1 to 64 printable ASCII characters without spaces, got "
                + Failures.quote(clientName));
      }
      this.clientName = clientName;
      return this;
    }

    /**
     * Sets how long an acquire or a release is retried without a connection or a leader. It must be
     * positive, and is 10 seconds by default. A renewal is retried for as long as its lock is
     * valid.
     */
    public Builder retryTimeout(Duration retryTimeout) {
      this.retryTimeout = LockOptions.requirePositive("retryTimeout", retryTimeout);
      return this;
    }

    /**
     * Sets a callback that supplies the login for each new connection, in place of the URL's.
     *
     * <p>It runs on background threads, possibly concurrently, and is interrupted after 10 seconds,
     * or when its connection is no longer needed. If it throws, the client retries as after a
     * network error.
     */
    public Builder credentials(Callable<Credentials> credentials) {
      this.credentials = requireNonNull(credentials, "credentials");
      return this;
    }

    /**
     * Trusts the CAs in a PEM file instead of the JVM's. The file is read again for each
     * connection. The server's certificate must match the host in its URL.
     */
    public Builder trustedCertificates(Path caFile) {
      this.caFile = requireNonNull(caFile, "caFile");
      return this;
    }

    /**
     * Presents a client certificate. Both PEM files are read again for each connection.
     *
     * @param certificateFile the certificate, followed by any intermediate certificates
     * @param keyFile an unencrypted key, in the format PKCS #8, PKCS #1 (RSA) or SEC 1 (EC)
     */
    public Builder clientCertificate(Path certificateFile, Path keyFile) {
      this.certificateFile = requireNonNull(certificateFile, "certificateFile");
      this.keyFile = requireNonNull(keyFile, "keyFile");
      return this;
    }

    /**
     * Sets the TLS context, as an alternative to PEM files. Host names are still verified. The
     * default is the JVM's context.
     */
    public Builder sslContext(SSLContext sslContext) {
      this.sslContext = requireNonNull(sslContext, "sslContext");
      return this;
    }

    /**
     * Sets the logger for warnings about failovers, failed renewals and lost locks: at most one of
     * each per 10 seconds. The default is the system logger {@code resplock}.
     */
    public Builder logger(System.Logger logger) {
      this.logger = requireNonNull(logger, "logger");
      return this;
    }

    /**
     * Returns a client, without connecting.
     *
     * @throws IllegalArgumentException if there is no URL, the TLS settings conflict with each
     *     other or with a URL, or a PEM file cannot be loaded
     */
    public LockClient build() {
      if (urls.isEmpty()) {
        throw new IllegalArgumentException("urls must list at least one node");
      }
      Settings.TlsSource tls = tls();
      if (urls.stream().anyMatch(NodeUrl::isTls)) {
        TlsTransport.warmUp(tls);
      }
      List<Node> nodes = urls.stream().map(url -> new Node(url, resolver)).toList();
      var callback = credentials == null ? null : new CredentialsCallback(credentials);
      return new LockClient(
          new Settings(
              nodes,
              clientName,
              callback,
              tls,
              logger,
              Time.clampedNanos(retryTimeout),
              waitRefreshNanos,
              prefersLeader,
              leaderCheckNanos));
    }

    private Settings.TlsSource tls() {
      SSLContext given = sslContext;
      boolean hasFiles = caFile != null || keyFile != null;
      if (given == null && !hasFiles) {
        return SSLContext::getDefault;
      }
      if (given != null && hasFiles) {
        throw new IllegalArgumentException(
            "sslContext cannot be combined with trustedCertificates or clientCertificate");
      }
      if (!urls.stream().allMatch(NodeUrl::isTls)) {
        throw new IllegalArgumentException("with TLS settings, all URLs must start with rediss://");
      }
      return hasFiles ? new PemFiles(caFile, certificateFile, keyFile) : () -> given;
    }
  }
}
