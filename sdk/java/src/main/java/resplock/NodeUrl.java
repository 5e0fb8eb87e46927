package resplock;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.net.URLDecoder;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * A parsed URL. {@code login} may be null. Errors never quote a URL, because it may contain a
 * password.
 */
record NodeUrl(boolean isTls, Credentials login, String host, int port, int database) {
  // java.net.URI rejects the underscores that container names often have.
  private static final Pattern SYNTAX =
      Pattern.compile(
          "redis(?<tls>s)?://(?:(?<user>[^:/?#]*)(?::(?<password>[^/?#]*))?@)?"
              + "(?:(?<name>[\\w.-]+)|\\[(?<ipv6>[\\p{XDigit}:.]+)])"
              + "(?::(?<port>\\d{1,9}))?(?:/(?<database>\\d{1,9})?)?");

  /**
   * A second URL, or a comma among the hosts. It only explains an error, because a password may
   * look the same.
   */
  private static final Pattern LIST = Pattern.compile("(?i)[,\\s]rediss?://|,[^@]*$");

  static List<NodeUrl> parseAll(List<String> texts) {
    var urls = new ArrayList<NodeUrl>();
    for (String text : texts) {
      String where = "urls[" + urls.size() + "]: ";
      NodeUrl url = parse(text.strip(), where);
      urls.add(url);
      if (url.database != urls.getFirst().database) {
        throw new IllegalArgumentException(where + "all URLs must have the same database");
      }
    }
    return urls;
  }

  private static NodeUrl parse(String text, String where) {
    Matcher parts = SYNTAX.matcher(text);
    if (!parts.matches()) {
      if (LIST.matcher(text).find()) {
        throw new IllegalArgumentException(
            where + "the URL seems to be a list of several; pass each node's URL separately");
      }
      throw new IllegalArgumentException(
          where
              + "expected redis[s]://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE],"
              + " with the user and password percent-encoded");
    }
    int port = Integer.parseInt(group(parts, "port", "6379"));
    if (port < 1 || port > 65535) {
      throw new IllegalArgumentException(where + "the port must be 1 to 65535");
    }
    int database = Integer.parseInt(group(parts, "database", "0"));
    if (database > 15) {
      throw new IllegalArgumentException(where + "the database must be 0 to 15");
    }
    String user = parts.group("user");
    String password = decode(group(parts, "password", ""), where);
    Credentials login = user == null ? null : new Credentials(decode(user, where), password);
    String host = group(parts, "name", parts.group("ipv6"));
    return new NodeUrl(parts.group("tls") != null, login, host, port, database);
  }

  private static String group(Matcher parts, String name, String fallback) {
    return Objects.requireNonNullElse(parts.group(name), fallback);
  }

  private static String decode(String text, String where) {
    try {
      return URLDecoder.decode(text.replace("+", "%2B"), UTF_8); // only forms use + for a space
    } catch (IllegalArgumentException _) {
      throw new IllegalArgumentException(
          where + "invalid percent-encoding; write a % in the user or password as %25");
    }
  }

  /** Returns whether the user name may be a password, as redis-cli reads {@code NAME@HOST}. */
  boolean hasOnlyUser() {
    return login != null && login.password().isEmpty() && !login.user().equals("default");
  }

  @Override
  public String toString() {
    return (host.contains(":") ? "[" + host + "]" : host) + ":" + port;
  }
}
