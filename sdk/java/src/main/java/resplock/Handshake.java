package resplock;

import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.nio.channels.SocketChannel;
import java.util.List;
import java.util.concurrent.CancellationException;
import javax.net.ssl.SSLContext;

/**
 * Connects to a node and logs in. It runs on a worker, because DNS and the application's callbacks
 * can block. It has no timeout: it reports its progress, and is interrupted when its connection is
 * closed.
 */
final class Handshake {

  private final Settings settings;
  private final Connection connection;
  private final Node node;
  private Transport transport;

  Handshake(Settings settings, Connection connection) {
    this.settings = settings;
    this.connection = connection;
    node = connection.node;
  }

  /** Passes a ready transport or a failure to the connection. */
  void run() {
    try {
      open();
      EventLoop.execute(() -> connection.onConnected(transport));
    } catch (Failures.ErrorReply | Failures.OldServer e) {
      fail(e);
    } catch (Exception | Error e) { // including whatever a trust or key manager throws
      fail(connection.describe(e));
    }
  }

  private void fail(Exception failure) {
    if (transport != null) {
      Transport.closeQuietly(transport.channel);
    }
    EventLoop.execute(() -> connection.close(failure));
  }

  private void open() throws Exception {
    List<InetAddress> addresses = addresses();
    connection.recordProgress();
    connection.awaitsCredentials = true;
    List<String> hello = hello();
    connection.address = addresses.getFirst(); // the one to avoid if a caller loses patience first
    connection.awaitsCredentials = false;
    for (boolean isRetry = false; ; isRetry = true) {
      connect(addresses);
      try {
        logIn(hello);
        return;
      } catch (Failures.ErrorReply e) {
        if (!(transport instanceof TlsTransport tls
            && Failures.hasCode(e, "NOAUTH", "WRONGPASS"))) {
          throw e;
        }
        // A resumed session keeps its client certificate, even if the application now has another.
        tls.forgetSession();
        if (isRetry || !Failures.hasCode(e, "NOAUTH")) {
          throw e;
        }
        transport.channel.close();
      }
    }
  }

  private List<InetAddress> addresses() throws IOException, InterruptedException {
    List<InetAddress> all = node.resolve();
    if (connection.alreadyProbed == null) {
      return all;
    }
    for (InetAddress address : all) {
      if (!connection.alreadyProbed.contains(new InetSocketAddress(address, node.url.port()))) {
        return List.of(address);
      }
    }
    throw new IOException("no address is left to probe");
  }

  /** Returns the first command. Unlike CLIENT SETNAME, it needs no permission. */
  private List<String> hello() throws IOException, InterruptedException {
    Credentials login =
        settings.credentials() == null ? node.url.login() : settings.credentials().call();
    String name = settings.clientName();
    return login == null
        ? List.of("HELLO", "3", "SETNAME", name)
        : List.of("HELLO", "3", "AUTH", login.user(), login.password(), "SETNAME", name);
  }

  private void connect(List<InetAddress> addresses) throws Exception {
    SSLContext context = node.url.isTls() ? settings.tls().context() : null;
    recordProgress();
    SocketChannel channel = Dialer.connect(addresses, node.url.port());
    transport = new Transport(channel);
    connection.address = channel.socket().getInetAddress();
    addresses.stream().takeWhile(each -> !each.equals(connection.address)).forEach(node::avoid);
    if (context != null) {
      var tls = new TlsTransport(channel, context, node.url);
      tls.handshake(this::recordProgress);
      transport = tls;
    }
  }

  private void recordProgress() {
    if (!connection.isOpen()) { // a callback may have swallowed the interrupt
      throw new CancellationException();
    }
    connection.recordProgress();
  }

  /** Sends the commands in one round trip, and checks every reply before the connection is used. */
  private void logIn(List<String> hello)
      throws IOException, Failures.ErrorReply, Failures.OldServer {
    boolean selects = node.url.database() != 0;
    transport.enqueue(hello);
    if (selects) {
      transport.enqueue(List.of("SELECT", Integer.toString(node.url.database())));
    }
    transport.enqueue(List.of("HELLO", "3", "ASYNCWAIT"));
    expectLogin(firstReply());
    if (selects) {
      expectSuccess(transport.take());
    }
    expectAsyncWait(transport.take());
  }

  private Object firstReply() throws IOException {
    try {
      long sentAt = Time.now();
      transport.flush();
      Object reply = transport.take();
      connection.recordReply(sentAt);
      return reply;
    } catch (IOException e) {
      throw node.url.isTls()
          ? e
          : new IOException(e.getMessage() + "; if that is a TLS port, use rediss://", e);
    }
  }

  private void expectLogin(Object reply) throws Failures.ErrorReply {
    if (reply instanceof Failures.ErrorReply error
        && settings.credentials() == null
        && node.url.hasOnlyUser()
        && Failures.isFinal(error)
        && (error.code.equals("WRONGPASS")
            || error.getMessage().contains(node.url.login().user()))) {
      // This omits the server's text, which can quote the name.
      throw new Failures.ErrorReply(
          error.code
              + " the login failed, and the URL has a user name but no password; if that name is"
              + " the password, add the missing colon: redis://:PASSWORD@host");
    }
    expectSuccess(reply);
  }

  private void expectAsyncWait(Object reply) throws Failures.ErrorReply, Failures.OldServer {
    if (reply instanceof Failures.ErrorReply error && error.code.equals("ERR")) {
      throw new Failures.OldServer(node.url, "rejected HELLO 3 ASYNCWAIT: " + error.getMessage());
    }
    // 0.12.0 added the field db.
    if (reply instanceof Resp.Fields hello
        && hello.get("server") != null
        && hello.get("db") == null) {
      throw new Failures.OldServer(node.url, "is older");
    }
    expectSuccess(reply);
  }

  private static void expectSuccess(Object reply) throws Failures.ErrorReply {
    if (reply instanceof Failures.ErrorReply error) {
      throw error;
    }
  }
}
