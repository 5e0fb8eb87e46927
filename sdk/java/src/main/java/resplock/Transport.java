package resplock;

import java.io.Closeable;
import java.io.EOFException;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.SocketChannel;
import java.util.List;

/**
 * A socket with its buffers. A worker uses it in blocking mode for the handshake, and then passes
 * it to the event loop, which uses it in non-blocking mode.
 */
class Transport {
  static final int BUFFER_BYTES = 8192;

  final SocketChannel channel;
  private ByteBuffer received = ByteBuffer.allocate(2 * BUFFER_BYTES).flip();
  private ByteBuffer unsent = ByteBuffer.allocate(BUFFER_BYTES);

  Transport(SocketChannel channel) {
    this.channel = channel;
  }

  final void enqueue(List<String> command) {
    unsent = Resp.encode(command, unsent);
  }

  /** Writes what the socket accepts, and returns whether that was everything. */
  final boolean flush() throws IOException {
    boolean isDone = write(unsent.flip());
    // A burst of waiters must not leave a large buffer behind.
    unsent =
        isDone && unsent.capacity() > 16 * BUFFER_BYTES
            ? ByteBuffer.allocate(BUFFER_BYTES)
            : unsent.compact();
    return isDone;
  }

  /** Reads from the socket once. */
  final void receive() throws IOException {
    received = read(Resp.withRoom(received.compact(), BUFFER_BYTES)).flip();
  }

  /** Returns the next value that has been received, or {@link Resp#INCOMPLETE}. */
  final Object poll() throws IOException {
    return Resp.decode(received);
  }

  /** Waits for the next value. The socket must be in blocking mode. */
  @SuppressWarnings("ReferenceEquality") // INCOMPLETE is a sentinel
  final Object take() throws IOException {
    Object value;
    while ((value = poll()) == Resp.INCOMPLETE) {
      receive();
    }
    return value;
  }

  /**
   * Throws if the server has announced the end of its data, even though the socket is still open.
   */
  void checkNotEnded() throws EOFException {}

  boolean write(ByteBuffer bytes) throws IOException {
    if (bytes.hasRemaining()) {
      channel.write(bytes);
    }
    return !bytes.hasRemaining();
  }

  /** Appends to the buffer, and returns it or a larger copy. */
  ByteBuffer read(ByteBuffer buffer) throws IOException {
    if (channel.read(buffer) < 0) {
      throw new EOFException("the server closed the connection");
    }
    return buffer;
  }

  static void closeQuietly(Closeable resource) {
    try {
      resource.close();
    } catch (IOException _) {
      // The descriptor is released anyway, and no data depends on it.
    }
  }
}
