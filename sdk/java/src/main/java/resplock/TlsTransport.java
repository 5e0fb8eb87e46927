package resplock;

import java.io.EOFException;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.SocketChannel;
import java.security.GeneralSecurityException;
import java.security.cert.CertificateParsingException;
import java.security.cert.X509Certificate;
import java.util.Collection;
import java.util.List;
import java.util.Locale;
import java.util.concurrent.atomic.AtomicBoolean;
import javax.crypto.Cipher;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLEngine;
import javax.net.ssl.SSLEngineResult;
import javax.net.ssl.SSLEngineResult.HandshakeStatus;
import javax.net.ssl.SSLEngineResult.Status;
import javax.net.ssl.SSLException;
import javax.net.ssl.SSLParameters;
import javax.net.ssl.SSLPeerUnverifiedException;

/**
 * A transport that encrypts. Trust and key managers run only in {@link #handshake}, on a worker.
 */
final class TlsTransport extends Transport {
  private static final AtomicBoolean isWarm = new AtomicBoolean();

  /** The type of a subject alternative name. */
  private static final Integer DNS_NAME = 2;

  private final SSLEngine engine;
  private ByteBuffer incoming = ByteBuffer.allocate(2 * BUFFER_BYTES).flip();
  private ByteBuffer outgoing = ByteBuffer.allocate(0);

  TlsTransport(SocketChannel channel, SSLContext context, NodeUrl url) {
    super(channel);
    // Certificates do not have the final dot of an absolute name.
    engine = context.createSSLEngine(url.host().replaceFirst("\\.$", ""), url.port());
    engine.setUseClientMode(true);
    if (!hasUnderscore()) {
      SSLParameters parameters = engine.getSSLParameters();
      parameters.setEndpointIdentificationAlgorithm("HTTPS"); // verifies the host name
      engine.setSSLParameters(parameters);
    }
  }

  /**
   * Loads the JVM's TLS code by preparing one handshake message. In a new JVM, that costs so much
   * CPU time that the first connection would otherwise look hung.
   */
  static void warmUp(Settings.TlsSource source) {
    if (isWarm.compareAndSet(false, true)) {
      try {
        SSLEngine engine = source.context().createSSLEngine();
        engine.setUseClientMode(true);
        engine.beginHandshake();
        Cipher.getInstance("AES/GCM/NoPadding");
      } catch (IOException | GeneralSecurityException _) {
        // If it matters, the first connection reports it.
      }
    }
  }

  /** Completes the TLS handshake. The socket must be in blocking mode. */
  void handshake(Runnable onProgress) throws IOException {
    engine.beginHandshake();
    while (!needs(HandshakeStatus.NOT_HANDSHAKING)) {
      if (needs(HandshakeStatus.NEED_WRAP)) {
        flush();
      } else {
        receive();
      }
      onProgress.run();
    }
    if (hasUnderscore()) {
      verifyHostName();
    }
  }

  /** The JDK's verification rejects every such host name, although containers often have one. */
  private boolean hasUnderscore() {
    return engine.getPeerHost().contains("_");
  }

  /** Requires a DNS name that equals the host, or has a wildcard as its first label (RFC 9525). */
  private void verifyHostName() throws IOException {
    String host = engine.getPeerHost().toLowerCase(Locale.ROOT);
    // As in OpenSSL, at least two labels must follow a wildcard.
    String wildcard = host.replaceFirst("^[^.]+(?=\\.[^.]+\\.)", "*");
    var certificate = (X509Certificate) engine.getSession().getPeerCertificates()[0];
    try {
      Collection<List<?>> names = certificate.getSubjectAlternativeNames();
      for (List<?> name : names == null ? List.<List<?>>of() : names) {
        if (name.get(0).equals(DNS_NAME)
            && List.of(host, wildcard).contains(name.get(1).toString().toLowerCase(Locale.ROOT))) {
          return;
        }
      }
    } catch (CertificateParsingException e) {
      throw new SSLException("the server's certificate has invalid names", e);
    }
    throw new SSLPeerUnverifiedException("the server's certificate has no name matching " + host);
  }

  /** Keeps later connections from resuming this session. */
  void forgetSession() {
    engine.getSession().invalidate();
  }

  @Override
  boolean write(ByteBuffer bytes) throws IOException {
    while (super.write(outgoing)) {
      if (!bytes.hasRemaining() && !needs(HandshakeStatus.NEED_WRAP)) {
        return true;
      }
      outgoing = Resp.withRoom(outgoing.clear(), engine.getSession().getPacketBufferSize());
      SSLEngineResult result = engine.wrap(bytes, outgoing);
      outgoing.flip();
      runTasks();
      if (result.getStatus() != Status.OK || (bytes.hasRemaining() && !outgoing.hasRemaining())) {
        throw new SSLException("the TLS session has ended");
      }
    }
    return false;
  }

  @Override
  ByteBuffer read(ByteBuffer buffer) throws IOException {
    checkNotEnded();
    incoming = super.read(Resp.withRoom(incoming.compact(), BUFFER_BYTES)).flip();
    ByteBuffer plain = buffer;
    // Decrypt every complete record, because the selector will not report these bytes again.
    while (incoming.hasRemaining()) {
      Status status = engine.unwrap(incoming, plain).getStatus();
      if (status == Status.BUFFER_OVERFLOW) {
        plain = Resp.withRoom(plain, plain.remaining() + BUFFER_BYTES);
      } else if (status != Status.OK) {
        break;
      }
      runTasks();
      if (needs(HandshakeStatus.NEED_WRAP) && !flush()) {
        throw new SSLException("the server is not reading the replies to its TLS messages");
      }
    }
    return plain;
  }

  @Override
  void checkNotEnded() throws EOFException {
    if (engine.isInboundDone()) {
      throw new EOFException("the server closed the connection");
    }
  }

  private void runTasks() throws SSLException {
    while (needs(HandshakeStatus.NEED_TASK)) {
      if (!channel.isBlocking()) { // it would run application code on the event loop
        throw new SSLException("TLS renegotiation is not supported");
      }
      engine.getDelegatedTask().run();
    }
  }

  private boolean needs(HandshakeStatus status) {
    return engine.getHandshakeStatus() == status;
  }
}
