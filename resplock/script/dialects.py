"""Dialects: the differences in script behavior between releases.

Pure. The state machine runs each script in the dialect of the current feature level, so that all replicas
compute the same result. Snapshots store only sources, so a result may depend on the source and the current
level, but never on the level at which a script was compiled.

Invariant: a newer dialect compiles every script that an older one does, to the same flags and to a
fingerprint that selects the same native script.
"""

from typing import Final, NamedTuple

from resplock import limits


class Dialect(NamedTuple):
    """The script behavior that depends on the feature level."""

    passes_shortest_numbers: bool
    """Whether `redis.call` formats a number with `format_shortest`, instead of `format_17_digits`."""
    has_server_alias: bool
    """Whether `server` is an alias of `redis`, as in Valkey."""
    allows_quotes: bool
    """Whether shebang options may be quoted, as in Redis."""
    checks_flags: bool
    """Whether `redis.register_function` rejects a `flags` argument that is not a table, as in Redis."""
    has_struct: bool
    """Whether the `struct` library is available."""
    is_extended: bool = False
    """Whether the built-ins of `extended.py` are available, and with them `^`, function statements, tail
    calls, and Lua's own rules for line breaks in strings and for the number of local variables.
    """
    source_bytes_max: int = limits.SCRIPT_SOURCE_BYTES_MAX
    tokens_max: int = limits.SCRIPT_TOKENS_MAX
    reply_bytes_max: int = limits.SCRIPT_REPLY_BYTES_MAX
    has_large_values: bool = False
    """Whether arguments and stored values can be longer than the strings that a script may create."""
    has_varargs: bool = False
    """Whether `...` compiles. It changes nothing for a script without it."""
    defers_undefined: bool = False
    """Whether an undefined variable in a function is an error only when it is read, as in Redis. Libraries
    include shared functions in scripts that never call them.
    """
    sets_function_limits: bool = False
    """Whether its size limits also apply to libraries that were loaded earlier. Otherwise, they depend on
    whether a replica has restored the library from a snapshot.
    """


RELEASE_0_1: Final = Dialect(
    passes_shortest_numbers=False,
    has_server_alias=False,
    allows_quotes=False,
    checks_flags=False,
    has_struct=False,
)
RELEASE_0_3: Final = Dialect(
    passes_shortest_numbers=True,
    has_server_alias=True,
    allows_quotes=True,
    checks_flags=True,
    has_struct=True,
)
RELEASE_0_6: Final = RELEASE_0_3._replace(
    is_extended=True,
    source_bytes_max=limits.LONG_SCRIPT_SOURCE_BYTES_MAX,
    tokens_max=limits.LONG_SCRIPT_TOKENS_MAX,
)
RELEASE_0_12: Final = RELEASE_0_6._replace(
    reply_bytes_max=limits.LONG_SCRIPT_REPLY_BYTES_MAX, has_large_values=True
)
RELEASE_0_13: Final = RELEASE_0_12._replace(
    has_varargs=True, defers_undefined=True, sets_function_limits=True
)
NEWEST: Final = RELEASE_0_13
