"""Select and read a server's keys, with read-only commands."""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Iterator, Sequence
from typing import Any

from resplock import glob, limits
from resplock.cli.migrate.keys import Key, Keys, Problems, now_ms
from resplock.cli.migrate.servers import Command, Server

_SCAN_COUNT = 1000
_MGET_KEYS = 100
_NO_TTL, _NO_KEY = -1, -2
"""The special replies of PTTL."""
_LENGTH_COMMANDS = {"hash": "HLEN", "set": "SCARD", "zset": "ZCARD", "list": "LLEN"}
_READ_COMMANDS: dict[str, Command] = {
    "string": ("GET",),
    "hash": ("HGETALL",),
    "set": ("SMEMBERS",),
    "zset": ("ZRANGE", 0, -1, "WITHSCORES"),
    "list": ("LRANGE", 0, -1),
}
_REDISSON_KEY = re.compile(
    rb"redisson_lock_(?:token|queue|timeout):(.+)"
    rb"|(\{.+\})(?::timeout|:[^:]+:\d+:rwlock_timeout:\d+)",
    re.DOTALL,
)
"""Matches the keys in which Redisson stores part of a lock's state, and captures the lock's name."""


class Selection:
    """The keys that match any of some glob patterns."""

    def __init__(self, patterns: Sequence[bytes]) -> None:
        self._matchers = [glob.compile(pattern) for pattern in patterns]

    def __contains__(self, name: bytes) -> bool:
        return any(matches(name) for matches in self._matchers)

    def needs(self, name: bytes) -> bool:
        """Return whether a key is part of a selected Redisson lock."""
        match = _REDISSON_KEY.fullmatch(name)
        if match is None:
            return False
        # Redisson wraps the lock name in braces, unless the name already contains them.
        lock = match[1] or match[2]
        return lock in self or lock[1:-1] in self


class Reading:
    """One pass over the selected keys of a server. It is not atomic."""

    def __init__(
        self, server: Server, selection: Selection, on_progress: Callable[[int], None]
    ) -> None:
        """Read the keys. Raises MigrationError."""
        self._server = server
        self._has_field_ttls = not server.is_resplock
        self.keys: Keys = {}
        self.problems: Problems = {}
        """The keys that cannot be copied."""
        self.unselected = 0
        self.unselected_example = b""
        for page in _scan(server):
            names = []
            for name in page:
                if name in selection:
                    names.append(name)
                elif selection.needs(name):
                    self.problems[name] = "part of a selected Redisson lock, but matches no pattern"
                else:
                    self.unselected += 1
                    self.unselected_example = name
            self._read(names)
            on_progress(len(self.keys))

    def _read(self, names: list[bytes]) -> None:
        values = self._read_strings(names)
        values |= self._read_by_type([name for name in names if name not in values])
        sent_ms = now_ms()
        ttls = self._server.pipeline([(b"PTTL", name) for name in values])
        received_ms = now_ms() + 1  # PTTL rounds down
        for (name, (kind, value)), ttl in zip(values.items(), ttls, strict=True):
            if ttl != _NO_KEY:
                ttl_ms = math.inf if ttl == _NO_TTL else ttl
                self.keys[name] = Key(kind, value, sent_ms + ttl_ms, received_ms + ttl_ms)

    def _read_strings(self, names: list[bytes]) -> dict[bytes, Any]:
        """Read the keys that MGET can return, which saves two commands for each."""
        groups = [names[start : start + _MGET_KEYS] for start in range(0, len(names), _MGET_KEYS)]
        # resplock rejects a large reply. `_read_by_type` then reads those keys, or reports the error.
        replies = self._server.pipeline([("MGET", *group) for group in groups], tolerate="")
        return {
            name: ("string", value)
            for group, reply in zip(groups, replies, strict=True)
            if reply is not None
            for name, value in zip(group, reply, strict=True)
            if value is not None
        }

    def _read_by_type(self, names: list[bytes]) -> dict[bytes, Any]:
        kinds = self._readable_types(names)
        commands = [
            (_READ_COMMANDS[kind][0], name, *_READ_COMMANDS[kind][1:])
            for name, kind in kinds.items()
        ]
        values = {
            name: (kind, _decode(kind, reply))
            for (name, kind), reply in zip(
                kinds.items(), self._server.pipeline(commands), strict=True
            )
            if reply not in (None, [])  # else it has just expired
        }
        self._check_field_ttls(
            {name: value for name, (kind, value) in values.items() if kind == "hash"}
        )
        return values

    def _readable_types(self, names: list[bytes]) -> dict[bytes, str]:
        """Return the type of each key, except those that are unsupported or too long to read."""
        kinds = {}
        replies = self._server.pipeline([("TYPE", name) for name in names])
        for name, kind in zip(names, map(bytes.decode, replies), strict=True):
            if kind in _READ_COMMANDS:
                kinds[name] = kind
            elif kind != "none":
                self.problems[name] = f"unsupported type ({kind})"
        commands = [
            (_LENGTH_COMMANDS[kind], name) for name, kind in kinds.items() if kind != "string"
        ]
        for (_, name), length in zip(commands, self._server.pipeline(commands), strict=True):
            if length > limits.ELEMENTS_MAX:
                self.problems[name] = f"more than {limits.ELEMENTS_MAX:,} elements"
                del kinds[name]
        return kinds

    def _check_field_ttls(self, hashes: dict[bytes, dict[bytes, bytes]]) -> None:
        if not self._has_field_ttls:
            return
        commands: list[Command] = [
            ("HPTTL", name, "FIELDS", len(each), *each) for name, each in hashes.items()
        ]
        replies = self._server.pipeline(commands, tolerate="unknown command")
        for name, ttls in zip(hashes, replies, strict=True):
            if ttls is None:
                self._has_field_ttls = False
            elif any(ttl >= 0 for ttl in ttls):
                self.problems[name] = "hash fields with their own TTLs"


def _scan(server: Server) -> Iterator[list[bytes]]:
    cursor = b"0"
    while True:
        cursor, names = server.call("SCAN", cursor, "COUNT", _SCAN_COUNT)
        yield names
        if cursor == b"0":
            return


def _decode(kind: str, reply: Any) -> Any:
    """Return a value in a form that compares equal whichever server it came from."""
    match kind:
        case "hash":
            return dict(zip(reply[::2], reply[1::2], strict=True))
        case "zset":
            return dict(zip(reply[::2], map(float, reply[1::2]), strict=True))
        case "set":
            return set(reply)
        case _:
            return reply
