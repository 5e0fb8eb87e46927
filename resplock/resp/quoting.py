"""Quote and escape client-supplied bytes for messages.

Pure. In errors, quoted text is always truncated. It is also escaped, except in Redis-compatible errors.
"""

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


def printable(raw: bytes, max_bytes: int = QUOTED_BYTES_MAX) -> str:
    """Return the first `max_bytes` bytes, with everything but printable ASCII escaped as in Redis."""
    return raw[:max_bytes].decode("latin-1").translate(_ESCAPES)


def verbatim(raw: bytes, max_bytes: int = QUOTED_BYTES_MAX) -> str:
    """Return the first `max_bytes` bytes, unescaped and cut at the first NUL, as Redis errors show them.

    Invalid UTF-8 is decoded to surrogates, which `replies.encode_error_line` converts back to the original
    bytes.
    """
    return raw[:max_bytes].partition(b"\0")[0].decode("utf-8", "surrogateescape")


def escape(raw: bytes) -> str:
    """Escape all of `raw` as Redis does inside double quotes."""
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
