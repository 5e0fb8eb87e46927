"""The shebang line of a script (`#!lua flags=...`) or a function library (`#!lua name=...`).

Pure. See "Script flags" in https://redis.io/docs/latest/develop/programmability/eval-intro.
"""

import re
from typing import Final

from resplock.script.errors import BadShebang

NO_WRITES: Final = "no-writes"
ALLOW_OOM: Final = "allow-oom"
FLAGS: Final = (NO_WRITES, ALLOW_OOM, "allow-stale", "no-cluster", "allow-cross-slot-keys")
"""The flags that Redis accepts. Only `no-writes` and `allow-oom` have an effect here."""
NAME: Final = re.compile(rb"[A-Za-z0-9_]+")
"""Matches a valid library or function name."""
INVALID_NAME_ERROR: Final = (
    "Library names can only contain letters, numbers, or underscores(_) and must be at least one "
    "character long"
)


def split_library(source: bytes, allows_quotes: bool) -> tuple[bytes, bytes]:
    """Return a library's name, and its source with the shebang line left blank. Raises BadShebang."""
    if not source.startswith(b"#!"):
        raise BadShebang("Missing library metadata")
    line, newline, rest = source.partition(b"\n")
    if not newline:
        raise BadShebang("Invalid library metadata")
    engine, *options = line.removeprefix(b"#!").split() or [b""]
    if engine.lower() != b"lua":
        raise BadShebang(f"Engine '{engine.decode(errors='replace')}' not found")
    if allows_quotes:
        options = [_unquote(option) for option in options]
    names = [option.removeprefix(b"name=") for option in options if option.startswith(b"name=")]
    if len(names) < len(options):
        other = next(option for option in options if not option.startswith(b"name="))
        raise BadShebang(f"Invalid metadata value given: {other.decode(errors='replace')}")
    if len(names) != 1:
        raise BadShebang("Library name was not given")
    if not NAME.fullmatch(names[0]):
        raise BadShebang(INVALID_NAME_ERROR)
    # Keep the newline, so that the line numbers in errors match the source.
    return names[0], newline + rest


def split(source: bytes, allows_quotes: bool) -> tuple[frozenset[str] | None, bytes]:
    """Return a script's flags, and its source with the shebang line left blank. Raises BadShebang.

    The flags are None if the script has no shebang line.
    """
    if not source.startswith(b"#!"):
        return None, source
    line, newline, rest = source.partition(b"\n")
    if not newline:
        raise BadShebang("Invalid script shebang")
    words = line.split()
    if allows_quotes:
        words = [_unquote(word) for word in words]
    engine, *options = [word.decode(errors="replace") for word in words] or [""]
    if engine != "#!lua":
        raise BadShebang(f"Unexpected engine in script shebang: {engine}")
    flags = frozenset(flag for option in options for flag in _parse_flags(option))
    return flags, newline + rest


def _unquote(word: bytes) -> bytes:
    """Strip the quotes around an option's value, or around a word without `=`."""
    name, equals, value = word.rpartition(b"=")
    if len(value) >= 2 and value[:1] == value[-1:] and value[:1] in (b"'", b'"'):
        value = value[1:-1]
    return name + equals + value


def _parse_flags(option: str) -> list[str]:
    name, equals, value = option.partition("=")
    if name != "flags" or not equals:
        raise BadShebang(f"Unknown lua shebang option: {option}")
    flags = value.split(",") if value else []
    for flag in flags:
        if flag not in FLAGS:
            raise BadShebang(f"Unexpected flag in script shebang: {flag}")
    return flags
