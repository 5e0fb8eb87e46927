"""Create keys in the target.

Invariants: one command creates a key together with its TTL, so an interruption leaves no partial key. No
command overwrites a value or lowers a TTL.
"""

import math
from collections.abc import Callable
from itertools import chain

from resplock import limits
from resplock.cli.migrate.keys import Key, Keys, now_ms
from resplock.cli.migrate.servers import Command, Server
from resplock.state.components import token_keys

_BATCH_KEYS = 1000
_MARGIN_MS = 100
"""Added to each TTL, to cover the drift of this machine's clock during the copy."""
_STRING_MS, _COLLECTION_MS = 0.12, 0.4
"""About twice the time per key in docs/figures.md#migration, to allow for slower machines."""
_SCRIPT_ELEMENTS_MAX = 100
_CREATE = b"""
if redis.call('EXISTS', KEYS[1]) == 1 then return end
redis.call(ARGV[2], KEYS[1], unpack(ARGV, 3))
if ARGV[1] ~= '0' then redis.call('PEXPIRE', KEYS[1], ARGV[1]) end
"""
"""Creates a small collection. In resplock, RESTORE of a collection is far slower than a script."""


def write(target: Server, keys: Keys, copies: Keys, on_progress: Callable[[int], None]) -> None:
    """Create the keys, or extend the `copies` that an earlier run has left. Raises MigrationError."""
    # Token keys go last, because resplock may reclaim one whose lock has not arrived yet.
    names = sorted(keys, key=lambda name: name.startswith(token_keys.PREFIX))
    for start in range(0, len(names), _BATCH_KEYS):
        batch = names[start : start + _BATCH_KEYS]
        sent_ms = now_ms()
        commands = [_command(name, keys[name], copies.get(name), sent_ms) for name in batch]
        # The final comparison reports a key that another client has created in the meantime.
        target.pipeline([each for each in commands if each], tolerate="BUSYKEY")
        on_progress(start + len(batch))


def rehearse(target: Server, keys: Keys) -> None:
    """Raise MigrationError if the target would deny the commands of `write`. Changes nothing.

    A server checks permissions when it queues a command in a transaction, so this queues one of each kind.
    """
    commands: dict[object, Command] = {}
    for name, key in keys.items():
        command = _command(name, key, None, now_ms())
        if command and (kind := (key.type, key.has_ttl, command[0])) not in commands:
            commands[kind] = command
            if command[0] == b"EVAL":  # the commands in the script need permissions too
                verb, *arguments = _add_command(key)
                commands[verb] = (verb, name, *arguments)
                if key.has_ttl:
                    commands["ttl"] = (b"PEXPIRE", name, 1)
    # MULTI is sent by itself: if it is denied, the commands would be executed.
    if commands and target.pipeline([("MULTI",)], tolerate="")[0] is not None:
        target.pipeline(list(commands.values()))
        target.close()  # which discards the transaction, and needs no permission


def estimate_ms(keys: Keys) -> float:
    """Estimate how long it takes to create the keys and to read them back."""
    return sum(_STRING_MS if key.type == "string" else _COLLECTION_MS for key in keys.values())


def _command(name: bytes, key: Key, copy: Key | None, sent_ms: float) -> Command | None:
    ttl_ms = 0
    if key.has_ttl:
        ttl_ms = math.ceil(key.latest_ms + _MARGIN_MS - sent_ms)
        if ttl_ms <= 0:
            return None  # it has expired, and 0 would mean no expiry
    if copy is not None:
        return (b"PEXPIRE", name, ttl_ms, b"GT") if copy.earliest_ms < key.latest_ms else None
    return create_command(name, key, ttl_ms)


def create_command(name: bytes, key: Key, ttl_ms: int) -> Command:
    """Return the command that creates a key, unless it exists."""
    if key.type == "string":
        return (b"SET", name, key.value, b"NX", *((b"PX", ttl_ms) if ttl_ms else ()))
    if len(key.value) > _SCRIPT_ELEMENTS_MAX:
        # resplock limits a payload to one ordinary argument, but a script's arguments may fill the command.
        if len(payload := key.payload()) <= limits.ARGUMENT_BYTES_MAX:
            return (b"RESTORE", name, ttl_ms, payload)
    return (b"EVAL", _CREATE, 1, name, ttl_ms, *_add_command(key))


def _add_command(key: Key) -> Command:
    """Return the command that adds a collection's elements, without the key's name."""
    match key.type:
        case "hash":
            return (b"HSET", *chain.from_iterable(key.value.items()))
        case "zset":
            pairs = ((repr(score), member) for member, score in key.value.items())
            return (b"ZADD", *chain.from_iterable(pairs))
        case "set":
            return (b"SADD", *key.value)
        case _:
            return (b"RPUSH", *key.value)
