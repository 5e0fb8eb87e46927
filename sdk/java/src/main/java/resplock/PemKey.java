package resplock;

import java.io.ByteArrayOutputStream;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyFactory;
import java.security.PrivateKey;
import java.security.PublicKey;
import java.security.spec.InvalidKeySpecException;
import java.security.spec.PKCS8EncodedKeySpec;
import java.util.Arrays;
import java.util.Base64;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** Parses an unencrypted private key in the format PKCS #8, PKCS #1 (RSA) or SEC 1 (EC). */
final class PemKey {
  /** An encrypted key does not match: it has another label, or headers with hyphens. */
  private static final Pattern BLOCK =
      Pattern.compile("-----BEGIN (RSA |EC )?PRIVATE KEY-----([^-]+)-----END");

  // DER tags.
  private static final int INTEGER = 0x02;
  private static final int OCTET_STRING = 0x04;
  private static final int SEQUENCE = 0x30;

  private PemKey() {}

  static PrivateKey parse(String text, Path file, PublicKey publicKey)
      throws GeneralSecurityException {
    Matcher block = BLOCK.matcher(text);
    if (!block.find()) {
      throw new InvalidKeySpecException(
          file + " has no unencrypted PEM private key; convert it with `openssl pkey`");
    }
    byte[] key = Base64.getMimeDecoder().decode(block.group(2));
    if (block.group(1) != null) {
      // The JDK reads only PKCS #8, which adds a version and the algorithm (RFC 5208, section 5).
      byte[] algorithm = firstElement(publicKey.getEncoded());
      key = encode(SEQUENCE, encode(INTEGER, new byte[1]), algorithm, encode(OCTET_STRING, key));
    }
    return KeyFactory.getInstance(publicKey.getAlgorithm())
        .generatePrivate(new PKCS8EncodedKeySpec(key));
  }

  /** Returns the AlgorithmIdentifier of a SubjectPublicKeyInfo, which has less than 128 bytes. */
  private static byte[] firstElement(byte[] sequence) {
    int start = 2 + (sequence[1] < 0 ? sequence[1] & 0x7f : 0);
    return Arrays.copyOfRange(sequence, start, start + 2 + (sequence[start + 1] & 0x7f));
  }

  /** Encodes a DER element of less than 64 KiB. */
  private static byte[] encode(int tag, byte[]... parts) {
    int length = Arrays.stream(parts).mapToInt(part -> part.length).sum();
    var element = new ByteArrayOutputStream();
    element.write(tag);
    if (length > 0xff) {
      element.write(0x82);
      element.write(length >> 8);
    } else if (length > 0x7f) {
      element.write(0x81);
    }
    element.write(length);
    Arrays.stream(parts).forEach(element::writeBytes);
    return element.toByteArray();
  }
}
