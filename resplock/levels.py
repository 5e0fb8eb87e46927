"""Feature levels: which rules of `apply` are in force.

Pure. While a cluster is updated its nodes run two releases, and all must apply the log alike. So each release
whose rules differ has a level here, and the old rule stays for the levels below:

    if ledger.feature_level >= levels.RELEASE_0_4:

That is needed for everything that changes the result of `apply` for a command that an earlier release could
log; a constant or the format of a number counts, too. What is new until a release comes out shares its level.

The level in force is part of the cluster's configuration (`resplock.raft.entries`). The leader raises it
once every member knows the next one (`resplock.node.upgrade`). A table without any entries is at FIRST. The
numbers between those below belong to versions that were never released, whose data and nodes are refused.
"""

from __future__ import annotations

from typing import Final

FIRST: Final = 1
"""The rules of release 0.1.0."""
RELEASE_0_3: Final = 13
"""The rules of release 0.3.0. Keys can have elements, users are part of the log, and scripts and transactions
that reach a limit have changed nothing."""
RELEASE_0_4: Final = 14
"""The rules of release 0.4.0."""
RELEASE_0_5: Final = 15
"""The rules of release 0.5.0."""
NEWEST: Final = RELEASE_0_5
"""The newest level that this release knows."""
KNOWN: Final = (FIRST, RELEASE_0_3, RELEASE_0_4, RELEASE_0_5)
"""The levels of all releases, in ascending order."""


def newest_up_to(level: int) -> int:
    """Return the newest known level that is not above the given one; 0 if there is none."""
    newest = 0
    for known in KNOWN:
        if known <= level:
            newest = known
    return newest


def why_unknown(level: int) -> str:
    """Return why this release cannot follow the rules of a level, and the way out; empty if it can."""
    if level in KNOWN:
        return ""
    if level > NEWEST:
        return (
            f"feature level {level}, but this release supports only levels up to {NEWEST}. Start the release "
            "that wrote it, or a later one"
        )
    return (
        f"feature level {level}, which belongs to a version between 0.1.0 and 0.3.0 that was never released. "
        "Start release 0.3.0 on all nodes, call RAFT.UPGRADE, then RAFT.SNAPSHOT on each node, and update "
        "them after that"
    )
