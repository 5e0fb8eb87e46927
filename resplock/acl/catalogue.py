"""The commands with their categories, as access rules see them.

Pure.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple, TypeAlias


class Subject(NamedTuple):
    """A command or subcommand."""

    name: str
    """As COMMAND shows it: `client|id`."""
    categories: frozenset[str]
    """Its own, and those of the command that it is a part of: a rule for that one applies to both."""
    parent: str = ""
    has_subcommands: bool = False
    needs_no_login: bool = False
    """Whether everybody may call it, such as AUTH."""


Catalogue: TypeAlias = Mapping[str, Subject]
"""All known commands by name. Those of Redis that resplock does not support are among them: rules that come
from a Redis server name them."""

CATEGORIES = frozenset(
    [
        "keyspace",
        "read",
        "write",
        "set",
        "sortedset",
        "list",
        "hash",
        "string",
        "bitmap",
        "hyperloglog",
        "geo",
        "stream",
        "pubsub",
        "admin",
        "fast",
        "slow",
        "blocking",
        "dangerous",
        "connection",
        "transaction",
        "scripting",
        "array",
        *("bloom", "cms", "cuckoo", "json", "search", "tdigest", "timeseries", "topk"),
        "lock",
        "raft",
    ]
)
"""The categories of Redis, of the modules that Redis 8 includes, and our own."""

KEYLESS_IN_SCRIPTS: Mapping[bytes, Subject] = {
    b"DBSIZE": Subject("dbsize", frozenset({"keyspace", "read", "fast"})),
    b"ECHO": Subject("echo", frozenset({"connection", "fast"})),
    b"PING": Subject("ping", frozenset({"connection", "fast"})),
    b"SELECT": Subject("select", frozenset({"connection", "fast"})),
}
"""The commands without keys that scripts can call from feature level RELEASE_0_5 on.

`Selector.in_scripts` never lists them, because stored users predate them. Instead, each replica evaluates the
user's rules against these entries during `apply`. Changing an entry therefore needs a new feature level."""
