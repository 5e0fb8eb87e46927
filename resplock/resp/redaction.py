"""Remove secrets from commands before they appear in MONITOR, SLOWLOG or the server log. Pure."""

from typing import Final

from resplock.resp.command import Command

REDACTED: Final = b"(redacted)"


def redact(command: Command, argv: list[bytes]) -> list[bytes]:
    """Return a copy of `argv` with passwords, and the user names of AUTH and HELLO, redacted."""
    shown = list(argv)
    match command.name:
        case "AUTH":
            shown[1:] = [REDACTED] * (len(argv) - 1)
        case "HELLO":
            for at, word in enumerate(argv):
                if word.upper() == b"AUTH":
                    shown[at + 1 : at + 3] = [REDACTED] * len(shown[at + 1 : at + 3])
        case "ACL SETUSER":
            # These rules add or remove a password (`>`, `<`) or its hash (`#`, `!`).
            shown[3:] = [REDACTED if word[:1] in b"><#!" and word else word for word in argv[3:]]
        case "CONFIG SET":
            for at in range(2, len(argv) - 1, 2):
                if b"pass" in argv[at].lower():
                    shown[at + 1] = REDACTED
    return shown
