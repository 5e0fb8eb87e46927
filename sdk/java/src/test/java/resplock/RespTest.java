package resplock;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.net.ProtocolException;
import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.List;
import org.junit.jupiter.api.Test;

class RespTest {
  @Test
  void partialValueConsumesNothing() throws Exception {
    byte[] bytes = ">3\r\n$4\r\né\r\n\r\n_\r\n%1\r\n+a\r\n*2\r\n:-1\r\n,0.5\r\n".getBytes(UTF_8);
    for (int size = 0; size < bytes.length; size++) {
      ByteBuffer part = ByteBuffer.wrap(bytes, 0, size);
      assertSame(Resp.INCOMPLETE, Resp.decode(part));
      assertEquals(0, part.position());
    }
    var map = new Resp.Fields(List.of("a", List.of(-1L, 0.5)));
    assertEquals(
        new Resp.Push(Arrays.asList("é\r\n", null, map)), Resp.decode(ByteBuffer.wrap(bytes)));
  }

  @Test
  void invalidOrOversizedValueIsRejected() {
    for (String text :
        List.of(
            "HTTP/1.1 400\r\n",
            ":x\r\n",
            "$-1\r\n",
            "$9999999\r\n",
            "*9999\r\n",
            "*1\r\n".repeat(20),
            "+".repeat(2 << 20))) {
      assertThrows(ProtocolException.class, () -> Resp.decode(UTF_8.encode(text)));
    }
  }
}
