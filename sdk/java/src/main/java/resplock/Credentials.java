package resplock;

import static java.util.Objects.requireNonNull;

/**
 * A user name and password. See {@link LockClient.Builder#credentials}.
 *
 * @param user an ACL user, or {@code "default"} for a server that has only a password
 * @param password the password, without percent-encoding
 */
public record Credentials(String user, String password) {
  /** Creates a login. An empty user means {@code "default"}. */
  public Credentials {
    user = requireNonNull(user, "user").isEmpty() ? "default" : user;
    requireNonNull(password, "password");
  }

  /** Returns a description without the password. */
  @Override
  public String toString() {
    return "Credentials[user=" + user + "]";
  }
}
