"""Commands and their ACL categories.

Pure.
"""

from collections.abc import Mapping
from typing import NamedTuple


class AclCommand(NamedTuple):
    """A command or subcommand, as ACL rules refer to it."""

    name: str
    """The name as COMMAND shows it, such as `client|id`."""
    categories: frozenset[str]
    """The command's categories, plus its parent's, because a rule for the parent also covers subcommands."""
    parent: str = ""
    has_subcommands: bool = False
    is_no_auth: bool = False
    """Whether the command is exempt from ACL checks, like AUTH."""


type Catalog = Mapping[str, AclCommand]
"""All known commands by name. Includes unsupported Redis commands, because rules copied from a Redis server
may name them.
"""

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
"""The ACL categories of Redis, of the modules bundled with Redis 8, and of resplock."""

KEYLESS_IN_SCRIPTS: Mapping[bytes, AclCommand] = {
    b"DBSIZE": AclCommand("dbsize", frozenset({"keyspace", "read", "fast"})),
    b"ECHO": AclCommand("echo", frozenset({"connection", "fast"})),
    b"PING": AclCommand("ping", frozenset({"connection", "fast"})),
    b"SELECT": AclCommand("select", frozenset({"connection", "fast"})),
}
"""The commands without keys that scripts can call from feature level RELEASE_0_5 on.

`Selector.script_commands` never lists them, because stored users predate them. Instead, each replica
evaluates the user's rules against these entries during `apply`. Changing an entry therefore needs a new
feature level.
"""

LOCK_CANCEL = AclCommand("lock.cancel", frozenset({"lock", "write", "fast"}))
LOCK_KEEPALIVE = AclCommand("lock.keepalive", frozenset({"lock", "write", "slow"}))
"""Two commands whose keys are checked during `apply`, so that changing them needs a new feature level too."""
