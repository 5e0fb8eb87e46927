"""Dialects: the differences in script behavior between releases.

Pure. The state machine runs each script in the dialect of the current feature level, so that all replicas
compute the same result. After a restart, scripts that were loaded in an older dialect are recompiled in the
newest one. This is safe because a newer dialect accepts everything that an older one did, and `checks_flags`
matters only when a library is first loaded.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, NamedTuple

from resplock.script.values import format_17_digits, format_shortest


class Dialect(NamedTuple):
    """The script behavior that depends on the feature level."""

    number_to_argument: Callable[[float], bytes]
    """Formats a number as an argument of `redis.call`."""
    has_server_alias: bool
    """Whether `server` is an alias of `redis`, as in Valkey."""
    allows_quotes: bool
    """Whether shebang options may be quoted, as in Redis."""
    checks_flags: bool
    """Whether `redis.register_function` rejects a `flags` argument that is not a table, as in Redis."""
    has_struct: bool
    """Whether the `struct` library is available."""


RELEASE_0_1: Final = Dialect(
    format_17_digits,
    has_server_alias=False,
    allows_quotes=False,
    checks_flags=False,
    has_struct=False,
)
NEWEST: Final = Dialect(
    format_shortest, has_server_alias=True, allows_quotes=True, checks_flags=True, has_struct=True
)
