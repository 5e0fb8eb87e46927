"""Decode hand-written text files, which must be UTF-8."""

from pathlib import Path

from resplock.errors import ConfigError

CURLY_QUOTES = "\u2018\u2019\u201a\u201b\u201c\u201d\u201e\u201f\u2032\u2033\u00ab\u00bb\u00b4`"
"""Characters that word processors substitute for ' and ". They are not valid quotes in TOML."""
QUOTES = "'\"" + CURLY_QUOTES


def decode(path: Path, data: bytes) -> str:
    """Return a file's text, without a byte order mark and with LF line endings. Raises ConfigError."""
    try:
        # UTF-16 and UTF-32 without a byte order mark would pass as UTF-8 with NULs, so make NUL invalid.
        text = data.replace(b"\0", b"\xff").decode("utf-8-sig")
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        raise ConfigError(f"{path}, line {line}: the file must be UTF-8 text") from None
    return text.replace("\r\n", "\n").replace("\r", "\n")
