// A resplock client for Java, built on Jedis. Copy this class without its main method.
//
//     java -cp 'jedis.jar:...' Lock.java 1 redis://127.0.0.1:7379
//
// It waits in the server's queue, renews the lock, and reports a lost lock. See docs/other-languages.md.

import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.net.URI;
import java.net.URLDecoder;
import java.nio.channels.SocketChannel;
import java.nio.charset.StandardCharsets;
import java.security.cert.CertificateException;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.function.Predicate;
import java.util.regex.Pattern;
import javax.net.ssl.SSLParameters;
import javax.net.ssl.SSLSocket;
import javax.net.ssl.SSLSocketFactory;
import redis.clients.jedis.Connection;
import redis.clients.jedis.commands.ProtocolCommand;
import redis.clients.jedis.exceptions.JedisConnectionException;
import redis.clients.jedis.exceptions.JedisDataException;
import redis.clients.jedis.exceptions.JedisException;

/**
 * A lock that is held, and renewed, until it is closed. Use it in a try-with-resources statement.
 *
 * <p>The work should send the fencing token with its writes. If the lock is lost, the thread that created it is
 * interrupted, and should stop its work. Any other interruption of that thread leaves the lock held.
 */
public final class Lock implements AutoCloseable {
    /** The lock was lost while the work was running. */
    public static final class LostException extends JedisException {
        LostException(String name, Throwable cause) {
            super("lost the lock " + name + ": " + cause.getMessage(), cause);
        }
    }

    private static final Pattern LOCK_LOST = Pattern.compile("(NOTHELD|NOTOWNER|STALE)\\b");
    private static final Pattern RETRYABLE = Pattern.compile(
            "(CLUSTERDOWN|LOADING|BUSY|NOQUORUM|TRYAGAIN|INDOUBT|MOVED|ERR max number of clients)\\b");
    private static final int DEFAULT_PORT = 7379;
    private static final int WAIT_MS = 600_000;
    /** After this long, a wait moves to the next node, before a hung one costs it its queue position. */
    private static final int WAIT_REPLY_TIMEOUT_MS = 8_000;
    private static final int REPLY_TIMEOUT_MS = 1_000;
    private static final int RETRY_DELAY_MS = 50;
    private static final int RELEASE_TIMEOUT_MS = 10_000;
    /** How long to try to clean up after a canceled wait or a lost lock, which expire anyway. */
    private static final int CLEANUP_TIMEOUT_MS = 3_000;
    private static final long NEVER = Long.MAX_VALUE;
    private static final long ORIGIN_NS = System.nanoTime();

    /** The fencing token. */
    public final long token;

    private final String name;
    private final String owner = UUID.randomUUID().toString();
    private final int ttlMs;
    private final Thread holder = Thread.currentThread();
    /** Does all I/O, so that interrupting the holder cannot abort a renewal or the release. */
    private final Thread worker = new Thread(this::run, "resplock");
    private final CompletableFuture<Long> granted = new CompletableFuture<>();
    /** Completes when the worker exits, with the exception for {@link #close} to throw, or null. */
    private final CompletableFuture<RuntimeException> finished = new CompletableFuture<>();
    /** The lock is guaranteed to be held until this value of {@link #nowMs}. */
    private volatile long deadline;
    private boolean isClosed;

    // Only the worker uses these fields.
    private final List<URI> nodes;
    private final SSLSocketFactory tls;
    /** The TCP socket, also with TLS, because closing a TLS socket can block. */
    private Socket socket;
    private Connection connection;
    /** The ID of the current attempt to acquire the lock. */
    private UUID request;
    /** When the last attempt of the current command was sent. */
    private long sentAt;
    /** How often the current command was sent. */
    private int attempts;

    /** Waits for the lock. TLS connections use the JVM's default trust store and key store. */
    public Lock(List<URI> nodes, String name, int ttlMs) throws InterruptedException {
        this(nodes, null, name, ttlMs);
    }

    /**
     * Waits for the lock, and for a node to become available.
     *
     * @param nodes URLs of the form {@code redis://[[user]:password@]host[:port]}, or {@code rediss://...} for TLS
     * @param tls the source of TLS sockets, with the trusted CAs and any client certificate, or null for the default
     * @param ttlMs how long the lock outlives this process if it crashes
     * @throws InterruptedException if the thread is interrupted, which cancels the wait
     * @throws JedisException if the server rejects the login or the command, or its certificate is not trusted
     */
    public Lock(List<URI> nodes, SSLSocketFactory tls, String name, int ttlMs) throws InterruptedException {
        if (nodes.isEmpty() || !nodes.stream().allMatch(Lock::isRedisUrl)) {
            throw new IllegalArgumentException("nodes must be one or more redis:// or rediss:// URLs");
        }
        this.nodes = new ArrayList<>(nodes);
        this.tls = tls;
        this.name = name;
        this.ttlMs = ttlMs;
        worker.setDaemon(true);
        worker.start();
        try {
            token = granted.get();
        } catch (InterruptedException canceled) {
            stopWorker();
            throw canceled;
        } catch (ExecutionException failed) {
            throw finished.join();
        }
    }

    /** Returns whether the lock was lost. Any thread may call this. */
    public boolean isLost() {
        return nowMs() >= deadline;
    }

    /** Releases the lock, even if the thread is interrupted. Throws {@link LostException} if the lock was lost. */
    @Override
    public void close() {
        RuntimeException error = isClosed ? null : stopWorker();
        isClosed = true;
        if (error != null) {
            throw error;
        }
    }

    private RuntimeException stopWorker() {
        worker.interrupt();
        return finished.join(); // not interruptible
    }

    private void run() {
        RuntimeException failure = null;
        try {
            long grantedToken = acquire();
            granted.complete(grantedToken);
            keepRenewing(grantedToken);
            release(grantedToken);
        } catch (InterruptedException canceled) {
            abandon();
        } catch (RuntimeException error) {
            failure = error;
            granted.completeExceptionally(error);
            abandon();
        } finally {
            disconnect();
            granted.cancel(false); // unblocks the constructor after an Error
            finished.complete(failure);
        }
    }

    private long acquire() throws InterruptedException {
        while (true) {
            request = UUID.randomUUID();
            Object reply = send(WAIT_REPLY_TIMEOUT_MS, NEVER, Lock::isAcquireReply, "LOCK.ACQUIRE",
                    "TTL", ttlMs, "WAIT", WAIT_MS, "REQUEST", request);
            Object status = field(reply, "status");
            if (status.equals("timeout")) { // each attempt restarts WAIT, so it never elapses
                throw new JedisDataException("UNBLOCKED the wait for " + name + " was ended by CLIENT UNBLOCK");
            }
            if (status.equals("granted")) {
                long grantedToken = (Long) field(reply, "version");
                try {
                    renew(grantedToken, NEVER); // the grant may be old, so it gives no deadline
                    return grantedToken;
                } catch (JedisDataException error) {
                    if (!hasCode(error, LOCK_LOST)) {
                        throw error;
                    }
                }
            }
        }
    }

    /**
     * Undoes the acquire, which may be queued, granted, or still on its way. The last two commands are for a server
     * that is too old for the first, or has forgotten the request.
     */
    private void abandon() {
        long until = nowMs() + CLEANUP_TIMEOUT_MS;
        trySend(until, "LOCK.CANCEL", "REQUEST", request);
        trySend(until, "LOCK.CANCEL");
        trySend(until, "LOCK.RELEASE");
    }

    private void trySend(long until, String command, Object... options) {
        try {
            send(REPLY_TIMEOUT_MS, until, reply -> true, command, options);
        } catch (RuntimeException | InterruptedException ignored) {
            // there was nothing to undo, or the queue position or the lock expires instead
        }
    }

    /** Renews the lock, and returns when it is closed. Throws LostException at that point if it was lost. */
    private void keepRenewing(long token) {
        LostException loss = null;
        try {
            while (true) {
                Thread.sleep(loss == null ? ttlMs / 3 : NEVER);
                try {
                    renew(token, deadline);
                } catch (RuntimeException error) { // of any kind, or the lock would be released under the work
                    loss = new LostException(name, error);
                    deadline = 0;
                    holder.interrupt();
                }
            }
        } catch (InterruptedException closed) {
            if (loss != null) {
                throw loss;
            }
        }
    }

    private void renew(long token, long until) throws InterruptedException {
        Predicate<Object> hasToken = reply -> field(reply, "version").equals(token);
        send(ttlMs / 6, until, hasToken, "LOCK.RENEW", "VERSION", token, "TTL", ttlMs);
        deadline = sentAt + ttlMs * 98L / 100; // the server started the TTL later; 2% allows for clock drift
    }

    private void release(long token) throws InterruptedException {
        try {
            send(REPLY_TIMEOUT_MS, nowMs() + RELEASE_TIMEOUT_MS, reply -> true, "LOCK.RELEASE", "VERSION", token);
        } catch (JedisDataException error) {
            if (!hasCode(error, LOCK_LOST)) {
                throw error;
            }
            // After a retry, this error can mean that an earlier attempt succeeded and its reply was lost.
            if (attempts == 1) {
                throw new LostException(name, error);
            }
        }
    }

    /** Sends an idempotent command for this lock and owner to each node in turn, until one gives a well-formed reply. */
    private Object send(int timeoutMs, long until, Predicate<Object> isWellFormed, String command, Object... options)
            throws InterruptedException {
        List<String> args = new ArrayList<>(List.of(name, owner));
        Arrays.stream(options).forEach(option -> args.add(option.toString()));
        attempts = 0;
        while (nowMs() < until) {
            try {
                if (connection == null) {
                    connect(until);
                }
                sentAt = nowMs();
                attempts++;
                Object reply = call(limit(timeoutMs, until), command, args.toArray(String[]::new));
                if (!isWellFormed.test(reply)) {
                    throw new IOException("malformed reply to " + command);
                }
                return reply;
            } catch (JedisException | IOException error) {
                if (error instanceof JedisDataException rejection && !hasCode(rejection, RETRYABLE)) {
                    throw rejection;
                }
                if (until == NEVER && error.getCause() instanceof CertificateException) {
                    throw new JedisConnectionException(error); // or the caller would wait forever
                }
                disconnect();
                nodes.add(nodes.remove(0));
                Thread.sleep(limit(RETRY_DELAY_MS, until)); // throws if an interruption caused the error
            }
        }
        throw new JedisConnectionException(command + " timed out");
    }

    private void connect(long until) throws IOException {
        URI node = nodes.get(0);
        int port = node.getPort() < 0 ? DEFAULT_PORT : node.getPort();
        socket = SocketChannel.open().socket(); // unlike a plain Socket, it can be interrupted while it blocks
        socket.connect(new InetSocketAddress(node.getHost(), port), limit(REPLY_TIMEOUT_MS, until));
        socket.setSoTimeout(limit(REPLY_TIMEOUT_MS, until));
        Socket stream = node.getScheme().equals("rediss") ? startTls(node.getHost(), port) : socket;
        connection = new Connection(() -> stream);
        connection.connect();
        if (node.getRawUserInfo() != null) {
            call(limit(REPLY_TIMEOUT_MS, until), "AUTH", credentials(node.getRawUserInfo()));
        }
        call(limit(REPLY_TIMEOUT_MS, until), "PING"); // do not start a long wait on a hung node
    }

    private Socket startTls(String host, int port) throws IOException {
        SSLSocketFactory factory = tls == null ? (SSLSocketFactory) SSLSocketFactory.getDefault() : tls;
        SSLSocket secure = (SSLSocket) factory.createSocket(socket, host, port, true);
        SSLParameters parameters = secure.getSSLParameters();
        parameters.setEndpointIdentificationAlgorithm("HTTPS"); // by default, Java does not verify the host name
        secure.setSSLParameters(parameters);
        secure.startHandshake();
        return secure;
    }

    /** Returns the arguments of AUTH for a URL's {@code [user]:password}. */
    private static String[] credentials(String userInfo) {
        return Arrays.stream(userInfo.replaceFirst("^:", "default:").split(":", 2))
                .map(part -> URLDecoder.decode(part.replace("+", "%2B"), StandardCharsets.UTF_8))
                .toArray(String[]::new);
    }

    private static boolean isRedisUrl(URI url) {
        return url.getHost() != null && ("redis".equals(url.getScheme()) || "rediss".equals(url.getScheme()));
    }

    private Object call(int timeoutMs, String command, String... args) {
        connection.setSoTimeout(timeoutMs);
        connection.sendCommand((ProtocolCommand) command::getBytes, args);
        return connection.getOne();
    }

    private void disconnect() {
        try (Socket closing = socket) {
            connection = null;
        } catch (IOException ignored) {
            // the socket is no longer used
        }
    }

    private static boolean isAcquireReply(Object reply) {
        return List.of("granted", "timeout", "lost").contains(field(reply, "status"))
                && field(reply, "version") instanceof Long;
    }

    /** Returns a field of a RESP2 reply, with bytes as a string, or "" if there is no such field. */
    private static Object field(Object reply, String name) {
        List<?> items = reply instanceof List<?> list ? list : List.of();
        for (int i = 0; i + 1 < items.size(); i += 2) {
            if (items.get(i) instanceof byte[] key && name.equals(new String(key)) && items.get(i + 1) != null) {
                return items.get(i + 1) instanceof byte[] text ? new String(text) : items.get(i + 1);
            }
        }
        return "";
    }

    private static boolean hasCode(JedisDataException error, Pattern codes) {
        return codes.matcher(error.getMessage()).lookingAt();
    }

    /** Shortens a timeout so that it ends by the given time. Never returns 0, which means no timeout. */
    private static int limit(int timeoutMs, long until) {
        return (int) Math.max(1, Math.min(timeoutMs, until - nowMs()));
    }

    private static long nowMs() {
        return (System.nanoTime() - ORIGIN_NS) / 1_000_000;
    }

    /** A demo: holds the lock five times, for the given number of seconds each. */
    public static void main(String[] args) throws InterruptedException {
        List<URI> nodes = Arrays.stream(args).skip(1)
                .map(node -> URI.create(node.contains("://") ? node : "redis://" + node))
                .toList();
        for (int round = 0; round < 5; round++) {
            try (Lock lock = new Lock(nodes, "example", 10_000)) {
                System.out.println("started " + lock.token);
                try {
                    Thread.sleep(Integer.parseInt(args[0]) * 1_000L);
                    System.out.println("finished " + lock.token);
                } catch (InterruptedException interrupted) {
                    System.out.println("lost " + lock.token);
                }
            } catch (JedisException error) {
                Thread.interrupted(); // a loss just after the work leaves the thread interrupted
                System.err.println(error.getMessage());
            }
        }
    }
}
