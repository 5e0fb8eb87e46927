"""Detects and repairs unusable state machines: consistency checks, resyncs, rebuilds and skipped commands.

Pure. spec/recovery-rules.md lists the rules. Terms:

- A node has *diverged* if its state differs from the majority's. It is *stuck* if applying an entry raised
  an internal error. Either makes it *degraded*. It is *suspended* while it applies no entries.
- A *resync* replaces the state with a peer's snapshot. A *rebuild* replays the node's own snapshot and log.
- A state or snapshot is *tainted* if it contains the effect of a command that the cluster has skipped.
- A *barrier* is a future time on the replicated clock, which identifies the same entry on every member.

Code outside this package imports only the names in `__all__`, which an import-linter contract enforces. A
node has one `Recovery`, and each caller uses one part of it:

    Node              receive, tick, check_consistency, on_peer_restarted, try_resume, run_barriers;
                      to replace the state: start_resync, on_peer_state_loaded, finish_rebuild, set_table
    Leader            submit, divergence, step_down, barriers.next_ms
    Applier           on_apply_error, TaintedStateError
    SnapshotManager   needs_snapshot, may_take_snapshot, offer_snapshot, on_snapshot_*
    the runtime       take_resync_recipients, take_resynced_snapshot, may_send_snapshot, hasher.work;
                      needs_rebuild, start_rebuild, abort_rebuild

`Recovery.health` says whether the state is usable, and has the fields that the runtime persists. Status
reports also read `Recovery.checker` and `Recovery.skipper`. Recovery never calls back into the node: where
the state must be replaced, it returns True and `Node` switches the table. A restore, which has no node, uses
`find_taint`.

    coordinator.py         Recovery: connects the modules below
    state_health.py        whether the local state is usable; requesting a resync
    unapplied_bytes.py     measuring the log that a stuck node cannot compact
    consistency_check.py   comparing the members' digests, on the leader
    state_hasher.py        computing the local digests
    resync.py              resyncing other members, on the leader
    poison_entries.py      skipping a command that no node can apply, on the leader
    taint.py               detecting state that contains a skipped command
    rebuild.py             rebuilding the state from the local snapshot and log
    apply_barriers.py      running an action at the same log position on all members
"""

from resplock.node.recovery.consistency_check import CheckResult
from resplock.node.recovery.coordinator import Recovery
from resplock.node.recovery.rebuild import StateRebuild
from resplock.node.recovery.taint import TaintedStateError, find_taint

__all__ = ["CheckResult", "Recovery", "StateRebuild", "TaintedStateError", "find_taint"]
