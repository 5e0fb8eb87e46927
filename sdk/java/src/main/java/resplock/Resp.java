package resplock;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.net.ProtocolException;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;

/**
 * The RESP3 codec. A value is null, a String, Long, Double, List, Fields, Push or ErrorReply. Pure.
 */
final class Resp {
  /** The result of {@link #decode} if more bytes are needed. */
  static final Object INCOMPLETE = new Object();

  // Replies to lock commands are far below these limits, which protect against other servers.
  private static final int MAX_REPLY_BYTES = 1 << 20;
  private static final int MAX_ITEMS = 1024;
  private static final int MAX_DEPTH = 8;
  private static final int MAX_FRAMING_BYTES = 16;
  private static final short CRLF = 0x0d0a;

  private Resp() {}

  record Push(List<Object> items) {}

  /**
   * A map, as alternating names and values. A field that is missing or has another type is empty or
   * zero.
   */
  record Fields(List<Object> items) {
    Object get(String name) {
      for (int i = 0; i < items.size(); i += 2) {
        if (name.equals(items.get(i))) {
          return items.get(i + 1);
        }
      }
      return null;
    }

    String text(String name) {
      return get(name) instanceof String value ? value : "";
    }

    long integer(String name) {
      return get(name) instanceof Long value ? value : 0;
    }

    double decimal(String name) {
      return get(name) instanceof Double value ? value : 0;
    }
  }

  /** Appends a command, and returns the buffer or a larger copy. */
  static ByteBuffer encode(List<String> command, ByteBuffer buffer) {
    ByteBuffer out = putHeader(withRoom(buffer, MAX_FRAMING_BYTES), '*', command.size());
    for (String word : command) {
      byte[] bytes = word.getBytes(UTF_8);
      out = withRoom(out, bytes.length + MAX_FRAMING_BYTES);
      putHeader(out, '$', bytes.length).put(bytes).putShort(CRLF);
    }
    return out;
  }

  /** Returns a buffer that is being filled, or a larger copy if it has less room than this. */
  static ByteBuffer withRoom(ByteBuffer buffer, int bytes) {
    return buffer.remaining() >= bytes
        ? buffer
        : ByteBuffer.allocate(2 * buffer.capacity() + bytes).put(buffer.flip());
  }

  private static ByteBuffer putHeader(ByteBuffer out, char kind, int size) {
    return out.put((byte) kind).put(Integer.toString(size).getBytes(UTF_8)).putShort(CRLF);
  }

  /** Consumes and returns one value, or consumes nothing and returns {@link #INCOMPLETE}. */
  static Object decode(ByteBuffer in) throws ProtocolException {
    int start = in.position();
    Object value = value(in, 0);
    if (value == INCOMPLETE && in.position(start).remaining() > MAX_REPLY_BYTES) {
      throw unexpected("of more than 1 MiB");
    }
    return value;
  }

  private static Object value(ByteBuffer in, int depth) throws ProtocolException {
    int end = in.position() + 1;
    while (end + 1 < in.limit() && in.getShort(end) != CRLF) {
      end++;
    }
    if (end + 1 >= in.limit()) {
      return INCOMPLETE;
    }
    char kind = (char) in.get();
    String line = text(in, end - in.position());
    try {
      return switch (kind) {
        case '_' -> null;
        case '+' -> line;
        case '-' -> new Failures.ErrorReply(line);
        case ':' -> Long.valueOf(line);
        case ',' -> Double.valueOf(line);
        case '$', '=' -> {
          int size = size(line, MAX_REPLY_BYTES);
          yield in.remaining() < size + 2 ? INCOMPLETE : text(in, size);
        }
        case '*', '>', '%' -> aggregate(in, kind, size(line, MAX_ITEMS), depth + 1);
        default -> throw unexpected(Failures.quote(kind + line));
      };
    } catch (NumberFormatException _) {
      throw unexpected(Failures.quote(kind + line));
    }
  }

  private static Object aggregate(ByteBuffer in, char kind, int size, int depth)
      throws ProtocolException {
    if (depth > MAX_DEPTH) {
      throw unexpected("with too many levels");
    }
    int count = kind == '%' ? 2 * size : size;
    var items = new ArrayList<Object>(count);
    while (items.size() < count) {
      Object item = value(in, depth);
      if (item == INCOMPLETE) {
        return INCOMPLETE;
      }
      items.add(item);
    }
    return switch (kind) {
      case '%' -> new Fields(items);
      case '>' -> new Push(items);
      default -> items;
    };
  }

  private static int size(String line, int max) throws ProtocolException {
    int size = Integer.parseInt(line);
    if (size < 0 || size > max) {
      throw unexpected("of size " + size);
    }
    return size;
  }

  private static String text(ByteBuffer in, int size) {
    var text = new String(in.array(), in.arrayOffset() + in.position(), size, UTF_8);
    in.position(in.position() + size + 2);
    return text;
  }

  private static ProtocolException unexpected(String what) {
    return new ProtocolException(
        "unexpected reply %.60s; is this a resplock server?".formatted(what));
  }
}
