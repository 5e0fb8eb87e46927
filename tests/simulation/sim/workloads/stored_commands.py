"""The commands in the logs of an old release (see `stored_logs`), on keys that no client uses."""

import random

from resplock.operations import Acquire, Del, Eval, Operation, Release, SetString
from resplock.types import lock_name

EXTENDED_LUA_KEY, _LOCK, _STRING = STORED_KEYS = tuple(
    lock_name(0, b"stored/" + key) for key in (b"lua", b"lock", b"string")
)
_EXTENDED_SCRIPTS = (
    b"return redis.call('set', KEYS[1], string.format('%d', 1))",
    b"local library = string return library.format and redis.call('set', KEYS[1], '2')",
)
"""Scripts that set their key only in the extended dialect. The second one compiles in every dialect."""


def draw(rng: random.Random) -> Operation:
    """Return a command that every release could log."""
    owner = rng.choice((b"one", b"other"))
    return rng.choice(
        (
            *(Eval(script, (EXTENDED_LUA_KEY,)) for script in _EXTENDED_SCRIPTS),
            Acquire(_LOCK, owner, rng.choice((20, 2_000))),
            Release(_LOCK, owner),
            SetString(_STRING, owner, rng.choice((20, 2_000))),
            Del(_STRING),
        )
    )
