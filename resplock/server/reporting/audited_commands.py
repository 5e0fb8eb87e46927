"""The commands that `audit` records. Pure, because the fast path's pure code must leave them out."""

from typing import Final

AUDITED: Final = frozenset(
    {
        *(
            "ACL DELUSER",
            "ACL SETUSER",
            "CONFIG SET",
            "FLUSHALL",
            "FLUSHDB",
            "LOCK.BREAK",
            "SHUTDOWN",
        ),
        *("RAFT.ADD", "RAFT.REMOVE", "RAFT.SNAPSHOT", "RAFT.TRANSFER", "RAFT.UPGRADE"),
        *("RAFT.COMPARE", "RAFT.SKIP"),
    }
)
