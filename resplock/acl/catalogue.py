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
