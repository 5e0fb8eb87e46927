"""Apply prepared logs with whichever release is imported, and report everything that replicas must agree on.

As a program, it reads `Log`s from stdin and writes their `Effects` to stdout. With `--snapshots`, it reads
snapshots and writes a `Loaded` for each. It imports nothing from the tests, and knows the former names of
what it uses, so that it runs with the source of any release.
"""

import sys
from collections.abc import Iterator
from contextlib import ExitStack
from typing import Any
from unittest import mock

import msgspec
from msgspec.msgpack import decode, encode

from resplock import limits, operations
from resplock.node.messages import pack
from resplock.state.snapshots import TableSnapshot, restore
from resplock.state.table import LockTable

_FORMER_NAMES = {
    "EXPIRATIONS_PER_ENTRY": "ENDS_PER_ENTRY",
    "take_ended_waits": "take_ended",
    "decode_batch": "decode_run",
    "decode_batch_with_senders": "decode_sent",
}


class Entry(msgspec.Struct, array_like=True):
    """A log entry, and the feature level at which it is applied."""

    level: int
    first: int
    stamp_ms: int
    payload: bytes


class Log(msgspec.Struct, array_like=True):
    """The entries for a new state machine."""

    entries: list[Entry]
    limits: dict[str, int]
    """Lowered limits, which let a short log reach them."""


class Effects(msgspec.Struct, array_like=True):
    """The results of one entry."""

    answers: bytes
    ended_waits: bytes
    script_steps_left: int
    used_bytes: int | None
    """The memory estimate, or None if the release has none."""
    state: list[bytes] | int
    """The snapshot after the entry. A recording keeps only its checksum."""


class Loaded(msgspec.Struct, array_like=True):
    """The snapshot and the digests of a state that was restored from a snapshot."""

    snapshot: list[bytes]
    buckets: list[int]
    non_key_digests: dict[str, bytes]


def _name_in(owner: object, name: str) -> str:
    return name if hasattr(owner, name) else _FORMER_NAMES.get(name, name)


def _decode(payload: bytes) -> tuple[Any, ...]:
    """Return an entry's operations, and its senders if the release has them."""
    if hasattr(operations, "Senders"):
        return getattr(operations, _name_in(operations, "decode_batch_with_senders"))(payload)
    return (getattr(operations, _name_in(operations, "decode_batch"))(payload),)


def ended_waits(table: Any) -> list[tuple[Any, ...]]:
    """Return the waits that the last entry ended, as they are stored in a recording."""
    return [
        (end.ticket, end.client, end.outcome, end.names, end.owner, end.request)
        if hasattr(end, "outcome")
        else (end.ticket, end.client, None, (), b"", b"")  # a blocked pop that was offered an item
        for end in getattr(table, _name_in(table, "take_ended_waits"))()
    ]


def apply_log(log: Log) -> list[Effects]:
    with ExitStack() as stack:
        for name, value in log.limits.items():
            # An older release may lack the limit.
            stack.enter_context(
                mock.patch.object(limits, _name_in(limits, name), value, create=True)
            )
        return list(_apply_entries(log.entries))


def _apply_entries(entries: list[Entry]) -> Iterator[Effects]:
    table, level = LockTable(), 1
    for entry in entries:
        if entry.level > level:
            table.raise_level(level := entry.level)
        answers = table.apply(entry.first, entry.stamp_ms, *_decode(entry.payload))
        yield Effects(
            encode(pack(answers)),
            encode(ended_waits(table)),
            table.script_steps_left,
            table.memory.used_bytes if hasattr(table, "memory") else None,
            list(iter(TableSnapshot(table).next_chunk, None)),
        )


def load_snapshot(chunks: list[bytes]) -> Loaded:
    from resplock.state.snapshots.digests import TableDigest  # which the earliest releases lack

    table = restore(iter(chunks))
    digest = TableDigest(table)
    while digest.step():
        pass
    snapshot = list(iter(TableSnapshot(table).next_chunk, None))
    return Loaded(snapshot, digest.buckets, digest.non_key_digests)


if __name__ == "__main__":
    if sys.argv[1:] == ["--snapshots"]:
        results = [load_snapshot(each) for each in decode(sys.stdin.buffer.read())]
    else:
        results = [apply_log(log) for log in decode(sys.stdin.buffer.read(), type=list[Log])]
    sys.stdout.buffer.write(encode(results))
