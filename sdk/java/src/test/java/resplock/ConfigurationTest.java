package resplock;

import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.function.Supplier;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

class ConfigurationTest extends Fixture {
  @Test
  void urlSelectsLoginDatabaseAndTls() {
    assertEquals(
        List.of(
            new NodeUrl(true, new Credentials("a@b", "p+:é"), "::1", 7379, 3),
            new NodeUrl(false, new Credentials("default", "x"), "locks_1", 6379, 3)),
        NodeUrl.parseAll(List.of("rediss://a%40b:p+:%C3%A9@[::1]:7379/3", "redis://:x@locks_1/3")));
  }

  @Test
  void whitespaceAroundUrlIsIgnored() {
    assertEquals(
        NodeUrl.parseAll(List.of("redis://h:1")), NodeUrl.parseAll(List.of(" redis://h:1 \r\n")));
  }

  @ParameterizedTest
  @ValueSource(
      strings = {
        "http://:secret@h",
        "redis://:secret%@h",
        "redis://:secret#@h",
        "redis://:secret@h:0",
        "redis://:secret@h/16",
        "redis://:secret@h/1",
        "redis://:secret@h?db=1",
        "redis://:secret@h,redis://:secret@i"
      })
  void invalidUrlIsRejectedWithoutQuotingPassword(String url) {
    var error =
        assertThrows(IllegalArgumentException.class, () -> LockClient.create("redis://h", url));
    assertContains("urls[1]", error);
    assertFalse(error.getMessage().contains("secret"));
    assertNull(error.getCause());
  }

  @ParameterizedTest
  @ValueSource(
      strings = {
        "redis://a:1,redis://b:2",
        "rediss://:secret@a:1/0, rediss://:secret@b:2/0",
        "redis://:secret@a:1 redis://:secret@b:2",
        "redis://:secret@a:1,b:2"
      })
  void listInOneUrlIsExplained(String url) {
    var error = assertThrows(IllegalArgumentException.class, () -> LockClient.create(url));
    assertContains("list", error);
    assertFalse(error.getMessage().contains("secret"));
  }

  @Test
  void passwordMayLookLikeList() {
    NodeUrl url = NodeUrl.parseAll(List.of("redis://:a,redis:%2F%2Fb@h")).get(0);
    assertEquals("a,redis://b", url.login().password());
  }

  @Test
  void invalidSettingsAreRejected() {
    assertInvalid("at least one", LockClient::create);
    assertInvalid("positive", () -> builder().retryTimeout(Duration.ZERO));
    assertInvalid("1 to 64", () -> builder().clientName("two words"));
    assertInvalid(
        "rediss://", () -> builder().urls("redis://h").trustedCertificates(Path.of("ca")).build());
    for (String file : List.of("missing.crt", "pom.xml")) {
      assertInvalid(
          file, () -> builder().urls("rediss://h").trustedCertificates(Path.of(file)).build());
    }
  }

  @Test
  void certificateFileMayHaveByteOrderMarksAndOtherBlocks(@TempDir Path directory)
      throws Exception {
    String certificate =
        """
        -----BEGIN CERTIFICATE-----
        MIIBbzCCARWgAwIBAgIUVolKpBEkTSkZnXe8WOHS0iNgdg8wCgYIKoZIzj0EAwIw
        DDEKMAgGA1UEAwwBdDAgFw0yNzAxMDIxOTUxMDFaGA8yMTI2MTIwOTE5NTEwMVow
        DDEKMAgGA1UEAwwBdDBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABF+yDotOvBcK
        wIBfelrF4MTDgcyx2p/2aLuNyPaN/a1cNhtrk1uAWedFRexQfLllHt9I1aKbMySc
        LaE9rF1CNdyjUzBRMB0GA1UdDgQWBBSH3e6Euoq6TFlBPoAI7jTHb/AKsTAfBgNV
        HSMEGDAWgBSH3e6Euoq6TFlBPoAI7jTHb/AKsTAPBgNVHRMBAf8EBTADAQH/MAoG
        CCqGSM49BAMCA0gAMEUCIDbirl9wbi1UZ9lkfAh7TFVhzgBs59NQ4NvkCOD6g+NI
        AiEA/uMhq+z+R2jeMrfuHe5M2qtXeFM7IOmSMwn7Mb9FyZA=
        -----END CERTIFICATE-----
        """;
    String parameters =
        "-----BEGIN EC PARAMETERS-----\nBggqhkjOPQMBBw==\n-----END EC PARAMETERS-----\n";
    String text = ("\uFEFF" + certificate + parameters).repeat(2).replace("\n", "\r\n");
    Path file = Files.writeString(directory.resolve("ca.crt"), text);
    assertDoesNotThrow(() -> new PemFiles(file, null, null));
  }

  @Test
  void invalidOptionsNameTheirRange() {
    Supplier<LockOptions.Builder> options = LockOptions::builder;
    assertInvalid("100 ms to 24 hours", () -> ttl(99));
    assertInvalid("100 ms to 24 hours", () -> ttl(Long.MAX_VALUE));
    assertInvalid("0 ms to 24 hours", () -> options.get().minHold(Duration.ofNanos(-1)));
    assertInvalid("zero or positive", () -> options.get().maxWait(Duration.ofNanos(-1)));
    assertInvalid("must be positive", () -> options.get().maxHold(Duration.ZERO));
    assertInvalid("must be positive", () -> options.get().maxHold(Duration.ofNanos(-1)));
    assertInvalid("-1000 to 1000", () -> options.get().priority(1001));
    assertInvalid("1 to 1000000", () -> options.get().semaphore(0));
    assertInvalid("1 to 2", () -> options.get().semaphore(2).permits(3).build());
    assertInvalid("1 to 4096", () -> options.get().semaphore(4097).assignSlot().build());
    assertInvalid("semaphore", () -> options.get().assignSlot().build());
    assertInvalid("semaphore", () -> options.get().shared().semaphore(2).build());
    assertInvalid("0 to 256 bytes", () -> options.get().metadata("a", "é".repeat(129)));
    assertInvalid("1 to 1024 bytes", () -> client(node()).acquireAsync(""));
  }

  @Test
  void optionsAreImmutableAndRoundedUp() {
    var builder =
        LockOptions.builder()
            .ttl(Duration.ofSeconds(1, 1))
            .semaphore(3)
            .assignSlot()
            .lockDelay(Duration.ZERO)
            .metadata("a", "b");
    LockOptions options = builder.maxWait(Duration.ofSeconds(Long.MAX_VALUE)).build();
    builder.metadata("later", "");
    assertEquals("LockOptions[TTL 1001 LIMIT 3 SLOT DELAY 0 META 1 a b]", options.toString());
    assertEquals(options, options.toBuilder().build());
  }

  private static void assertInvalid(String message, Executable call) {
    assertContains(message, assertThrows(IllegalArgumentException.class, call));
  }
}
