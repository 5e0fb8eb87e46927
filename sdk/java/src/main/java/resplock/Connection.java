package resplock;

import static resplock.Time.MILLISECOND;
import static resplock.Time.SECOND;

import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.ProtocolException;
import java.net.SocketTimeoutException;
import java.nio.channels.SelectionKey;
import java.util.ArrayDeque;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Queue;
import java.util.Set;
import java.util.concurrent.FutureTask;

/**
 * A pipelined RESP3 connection. It connects in the background, and never reconnects, resends or
 * times out.
 *
 * <p>Each command that is submitted and not withdrawn gets exactly one outcome, and never during a
 * call of {@link #submit} or {@link #close}. The volatile fields are shared with the {@link
 * Handshake}.
 */
final class Connection {
  /** How long a node may be silent before it is presumed to be hung. */
  static final long REPLY_TIMEOUT = 2 * SECOND;

  /** How long a connection that may only be slow is kept without any progress. */
  static final long STALL_TIMEOUT = 10 * SECOND;

  static final long MIN_DIAL_INTERVAL = 20 * MILLISECOND;

  /** The most ordinary commands in flight, and so the most that precede a renewal. */
  static final int MAX_PIPELINED = 256;

  interface Listener {
    void onPush(Connection connection, List<Object> message);

    /** Called after the handshake, and after each reply. */
    default void onReply(Connection connection) {}

    void onClose(Connection connection);

    /** Returns whether a delay is negligible for every lock that this connection renews. */
    default boolean canAfford(long delay) {
      return true;
    }
  }

  enum Priority {
    /** Exempt from {@link #MAX_PIPELINED}. */
    URGENT,
    ORDINARY,
    /** See {@link OptionalCommands}. The command has one argument. */
    OPTIONAL
  }

  /** One copy of a command. */
  abstract static class Command {
    private final Priority priority;

    private long sentAt;

    Command(Priority priority) {
      this.priority = priority;
    }

    /** Returns the words to send now. */
    abstract List<String> onSend(long now);

    abstract void onOutcome(Outcome outcome);
  }

  final Node node;
  final boolean isForWaits;

  /** Null, unless this began as a probe, which dials only the first address that is not listed. */
  final Set<InetSocketAddress> alreadyProbed;

  /** Null while the handshake waits for DNS or the credentials. */
  volatile InetAddress address;

  volatile boolean awaitsCredentials;

  private volatile Exception failure;
  private volatile long heardAt;
  private volatile long shortestRoundTrip;

  private final Listener listener;
  private final EventLoop.Timer dialTimer = new EventLoop.Timer();
  private final Set<Command> queued = new LinkedHashSet<>();
  private final Set<Command> postponed = new LinkedHashSet<>();
  private final Queue<Command> unanswered = new ArrayDeque<>();
  private int pipelined;
  private boolean isFlushDue;
  private FutureTask<Void> handshake;
  private Transport transport;
  private SelectionKey key;

  Connection(
      Settings settings,
      Node node,
      boolean isForWaits,
      Set<InetSocketAddress> alreadyProbed,
      long dialAt,
      Listener listener) {
    this.node = node;
    this.isForWaits = isForWaits;
    this.alreadyProbed = alreadyProbed;
    this.listener = listener;
    heardAt = dialAt;
    dialTimer.set(
        Time.until(dialAt),
        () -> {
          handshake = new FutureTask<>(new Handshake(settings, this)::run, null);
          Threads.runOnWorker(handshake);
        });
  }

  /** Sends a command as soon as the connection is ready and has room. */
  void submit(Command command) {
    assert EventLoop.isCurrentThread() && isOpen();
    if (command.priority == Priority.OPTIONAL) {
      postponed.add(command);
      if (isDrained()) {
        sendPostponed();
      }
    } else if (isReady() && (command.priority == Priority.URGENT || pipelined < MAX_PIPELINED)) {
      send(command);
    } else {
      queued.add(command);
    }
  }

  /** Removes a command that has not been sent, and returns whether there was one. */
  boolean withdraw(Command command) {
    return queued.remove(command) || postponed.remove(command);
  }

  /** Submits an optional command whose outcome does not matter, if the connection is ready. */
  void sendAndForget(String... words) {
    if (isReady()) {
      submit(
          new Command(Priority.OPTIONAL) {
            @Override
            List<String> onSend(long now) {
              return List.of(words);
            }

            @Override
            void onOutcome(Outcome outcome) {}
          });
    }
  }

  void close(Exception cause) {
    if (!isOpen()) {
      return;
    }
    failure = cause;
    dialTimer.cancel();
    EventLoop.defer(this::reportFailure);
    if (transport != null) {
      Transport.closeQuietly(transport.channel);
    } else if (handshake != null) {
      // An interrupt can block, because it closes the channel that a callback is reading.
      Threads.runOnWorker(() -> handshake.cancel(true));
    }
  }

  void retire() {
    close(new Failures.Retired());
  }

  boolean isOpen() {
    return failure == null;
  }

  boolean isReady() {
    return isOpen() && transport != null;
  }

  boolean isDrained() {
    return isReady() && unanswered.isEmpty();
  }

  Exception failure() {
    return failure;
  }

  /** Returns the time since the last sign of life, or else since the dial. */
  long silence() {
    return Time.since(heardAt);
  }

  /** Returns the part of the silence during which the node has owed a reply. */
  long overdue() {
    if (unanswered.isEmpty()) {
      return isReady() ? 0 : silence();
    }
    return Math.min(silence(), Time.since(unanswered.element().sentAt));
  }

  long shortestRoundTrip() {
    return shortestRoundTrip;
  }

  Exception noReply() {
    String source = awaitsCredentials ? " from the credentials callback" : " from DNS";
    return new SocketTimeoutException(this + ": no reply" + (address == null ? source : ""));
  }

  /** Returns a failure that names this connection, and that does not count as an error reply. */
  IOException describe(Throwable cause) {
    String text = cause instanceof Exception known ? Failures.redact(known) : null;
    return new IOException(this + ": " + (text == null ? cause : text), cause);
  }

  void recordProgress() {
    heardAt = Time.now();
  }

  void recordReply(long sentAt) {
    recordProgress();
    long roundTrip = heardAt - sentAt;
    if (shortestRoundTrip == 0 || roundTrip < shortestRoundTrip) {
      shortestRoundTrip = roundTrip;
    }
  }

  void onConnected(Transport connected) {
    if (!isOpen()) {
      Transport.closeQuietly(connected.channel);
      return;
    }
    transport = connected;
    try {
      key = EventLoop.register(transport.channel, this::onSelected);
    } catch (IOException e) {
      close(describe(e));
      return;
    }
    sendPostponed(); // ahead of the first write
    List<Command> early = List.copyOf(queued);
    queued.clear();
    early.forEach(this::submit);
    listener.onReply(this);
  }

  private void sendPostponed() {
    OptionalCommands.merge(postponed).forEach(this::send);
    postponed.clear();
  }

  private void send(Command command) {
    command.sentAt = Time.now();
    try {
      unanswered.add(command);
      transport.enqueue(command.onSend(command.sentAt));
    } catch (RuntimeException | Error e) {
      close(describe(e)); // or later replies would be matched to the wrong commands
    }
    pipelined += command.priority == Priority.ORDINARY ? 1 : 0;
    if (!isFlushDue) {
      isFlushDue = true;
      EventLoop.defer(this::flush); // one system call for all commands of this turn
    }
  }

  private void flush() {
    try {
      if (isOpen()) {
        isFlushDue = !transport.flush();
        key.interestOps(SelectionKey.OP_READ | (isFlushDue ? SelectionKey.OP_WRITE : 0));
      }
    } catch (IOException e) {
      close(describe(e));
    } catch (RuntimeException | Error e) {
      close(describe(e));
      throw e;
    }
  }

  private void onSelected() {
    try {
      if (isOpen() && key.isReadable()) {
        read();
      }
    } catch (IOException e) {
      close(describe(e));
    } catch (RuntimeException | Error e) {
      close(describe(e)); // a reply may have been consumed without its command
      throw e;
    }
    if (isOpen() && key.isWritable()) {
      flush();
    }
  }

  @SuppressWarnings("ReferenceEquality") // INCOMPLETE is a sentinel
  private void read() throws IOException {
    transport.receive();
    Object value;
    while (isOpen() && (value = transport.poll()) != Resp.INCOMPLETE) {
      if (value instanceof Resp.Push push) {
        if (isForWaits) { // elsewhere, a push does not show that commands make progress
          recordProgress();
        }
        listener.onPush(this, push.items());
      } else {
        onReply(value);
      }
    }
    transport.checkNotEnded();
  }

  private void onReply(Object reply) throws ProtocolException {
    Command command = unanswered.poll();
    if (command == null) {
      throw new ProtocolException("received a reply without a command");
    }
    recordReply(command.sentAt);
    pipelined -= command.priority == Priority.ORDINARY ? 1 : 0;
    var outcome = new Outcome(this, command.sentAt, reply);
    if (!postponed.isEmpty() && (unanswered.isEmpty() || isFastCommit(command, outcome))) {
      sendPostponed();
    }
    if (pipelined < MAX_PIPELINED && !queued.isEmpty()) {
      send(takeFirst(queued));
    }
    listener.onReply(this); // first, so that the caller's next command uses the node that replied
    command.onOutcome(outcome);
  }

  /** Errors and the replies to optional commands do not count: they are fast on slow disks too. */
  private boolean isFastCommit(Command command, Outcome outcome) {
    return command.priority != Priority.OPTIONAL
        && outcome.failure() == null
        && listener.canAfford(Time.since(command.sentAt));
  }

  private static Command takeFirst(Set<Command> commands) {
    Command first = commands.iterator().next();
    commands.remove(first);
    return first;
  }

  private void reportFailure() {
    while (!unanswered.isEmpty() || !queued.isEmpty()) {
      Command command = unanswered.isEmpty() ? takeFirst(queued) : unanswered.remove();
      command.onOutcome(new Outcome(this, command.sentAt, failure));
    }
    while (!postponed.isEmpty()) {
      takeFirst(postponed).onOutcome(new Outcome(this, 0, failure));
    }
    listener.onClose(this);
  }

  @Override
  public String toString() {
    String ip = address == null ? node.url.host() : address.getHostAddress();
    return node.url + (ip.equals(node.url.host()) ? "" : " (" + ip + ")");
  }
}
