"""Native scripts: Python implementations of the most common lock scripts, which bypass the interpreter.

Pure and deterministic. A script is recognized by its shape (`shape_of`). For the arguments that lock
libraries pass, a native implementation has exactly the same effect as the script. For any other arguments, it
returns None without side effects, and the interpreter runs the script.
"""

from __future__ import annotations

from typing import Final

from resplock.script import dialects
from resplock.script.parser import parse
from resplock.script.shape import shape_of
from resplock.state.redis import native_hashes, native_read_locks, native_strings
from resplock.state.redis.native_strings import Native

KNOWN: Final[tuple[tuple[str, Native], ...]] = (
    *native_strings.KNOWN,
    *native_hashes.KNOWN,
    *native_read_locks.KNOWN,
)
"""Pairs of Lua source and native implementation."""
NATIVES: Final[dict[bytes, Native]] = {
    shape_of(parse(source.encode(), dialects.NEWEST)[0]): native for source, native in KNOWN
}
"""Native implementations by script shape."""
