"""The I/O side of `resplock.node.recovery`: background work, marker files and log messages.

Code outside this package imports only `RecoveryJobs` and `AckWatermarkStore`, which an import-linter contract
enforces. The engine has a `RecoveryJobs`, and calls it:

    at startup                  load
    periodically                poll; flush_log when it stops
    in a turn, if needed        persist_unapplied, finish_resync, start_hashing
    when a snapshot arrives     mark_unverified_copy, and start_resync if the node awaits a resync

The modules:

    jobs.py              RecoveryJobs: connects the modules below
    hashing.py           hashing the state in slices, for a consistency check
    rebuild.py           rebuilding the state after an apply error
    resync.py            replacing the state with the leader's snapshot
    ack_watermarks.py    persisting what peers have acknowledged, to detect stale disks
    differences.py       saving the keys on which a diverged node differed
    consistency_log.py   logging check results and state machine failures
"""

from resplock.server.recovery.ack_watermarks import AckWatermarkStore
from resplock.server.recovery.jobs import RecoveryJobs

__all__ = ["AckWatermarkStore", "RecoveryJobs"]
