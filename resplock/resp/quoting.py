"""Quote and escape client-supplied bytes for messages.

Pure. In errors, quoted text is always truncated. It is also escaped, except in Redis-compatible errors.

Which characters are printable depends on Python's Unicode version, so `apply` must never use these texts.
"""

import codecs
from typing import Final

QUOTED_BYTES_MAX: Final = 128
"""The maximum number of bytes of an argument that an error shows, as in Redis."""

_ESCAPES: Final[dict[int, str]] = {
    byte: f"\\x{byte:02x}" for byte in range(256) if not 0x20 <= byte < 0x7F
} | {ord("\\"): "\\\\", ord("'"): "\\'", ord("\n"): "\\n", ord("\r"): "\\r", ord("\t"): "\\t"}

_DOUBLE_QUOTED: Final[dict[int, str]] = {
    **_ESCAPES,
    ord('"'): '\\"',
    ord("'"): "'",
    ord("\a"): "\\a",
    ord("\b"): "\\b",
}


def truncate(raw: bytes, max_bytes: int) -> bytes:
    """Return at most `max_bytes` bytes, without splitting a UTF-8 character."""
    return raw if len(raw) <= max_bytes else whole_characters(raw[:max_bytes])


def whole_characters(prefix: bytes) -> bytes:
    """Return the start of a longer value, without an incomplete UTF-8 character at its end."""
    # With `final` false, the decoder leaves an incomplete last character unconsumed.
    _, consumed = codecs.utf_8_decode(prefix, "ignore", False)
    return prefix[:consumed]


def printable(raw: bytes, max_bytes: int = QUOTED_BYTES_MAX) -> str:
    """Return up to `max_bytes` bytes, with everything but printable UTF-8 escaped as in Redis."""
    return _escape_text(truncate(raw, max_bytes), _ESCAPES)


def escape_text(raw: bytes) -> str:
    """Escape all of `raw` like `escape`, but keep printable UTF-8."""
    return _escape_text(raw, _DOUBLE_QUOTED)


def _escape_text(raw: bytes, escapes: dict[int, str]) -> str:
    if raw.isascii():
        return raw.decode().translate(escapes)
    return "".join(
        each
        if each.isprintable() and not each.isascii()
        else each.encode(errors="surrogateescape").decode("latin-1").translate(escapes)
        for each in raw.decode(errors="surrogateescape")
    )


def verbatim(raw: bytes, max_bytes: int = QUOTED_BYTES_MAX) -> str:
    """Return the first `max_bytes` bytes, unescaped and cut at the first NUL, as Redis errors show them.

    Invalid UTF-8 is decoded to surrogates, which `replies.encode_error_line` converts back to the original
    bytes.
    """
    return raw[:max_bytes].partition(b"\0")[0].decode("utf-8", "surrogateescape")


def escape(raw: bytes) -> str:
    """Escape all of `raw` as Redis does inside double quotes, including all non-ASCII bytes."""
    return raw.decode("latin-1").translate(_DOUBLE_QUOTED)


def quote(raw: bytes, max_bytes: int = QUOTED_BYTES_MAX) -> str:
    """Return `raw` escaped and in single quotes, followed by `...` if it was truncated to
    `max_bytes` bytes.
    """
    return f"'{printable(raw, max_bytes)}'" + ("..." if len(raw) > max_bytes else "")


def readable(value: bytes) -> str:
    """Decode UTF-8 for display, escaping invalid bytes and invisible or text-reordering characters."""
    text = value.decode(errors="backslashreplace")
    if text.isprintable():
        return text
    return "".join(
        each if each.isprintable() else each.encode("unicode_escape").decode() for each in text
    )
