"""Mutants of what the Raft core may do while a sync is pending. See `tests.simulation.sim.mutants`."""

from resplock.node.turn import TurnDriver
from resplock.raft import follower
from resplock.raft.core import RaftCore
from resplock.raft.log import RaftLog
from resplock.raft.replica import Replica
from tests.simulation.sim.environment.world import MS, S
from tests.simulation.sim.mutants.mutation import Patch, detected_by, edit_source, mutant_with
from tests.simulation.sim.scenarios import BUSY

UNEVEN_DISKS = BUSY | {"overlaps": True, "tick": 10 * MS, "sync_jitter": 40 * MS, "faults": {}}
"""Knobs for a run in which one follower often has an entry on disk several ticks before the other."""

ELECTIONS = UNEVEN_DISKS | {"faults": {"kill": 1 * S, "transfer": 300 * MS}}
"""Knobs for a run in which terms change during syncs."""


@mutant_with(**UNEVEN_DISKS)
def sync_covers_later_entries(patch: Patch) -> None:
    """Pitfall 2: entries that were written during a sync count as durable when it ends."""
    edit_source(patch, RaftLog.finish_sync, "self.syncing_index", "self.written_index")


@mutant_with(**ELECTIONS)
def sync_covers_later_term(patch: Patch) -> None:
    """Pitfall 2: a term that was written during a sync counts as durable when it ends."""
    edit_source(
        patch, RaftCore.on_synced, "self.syncing_hard_state, None", "self.saved_hard_state, None"
    )


@detected_by("unit/raft/test_ready.py", "test_entries_replaced_during_sync_are_not_marked_stable")
def sync_covers_replacing_entries(patch: Patch) -> None:
    """Pitfall 2: a new leader's entries count as durable, because those that they replaced were syncing."""
    edit_source(patch, RaftLog.truncate, "min(self.syncing_index, first - 1)", "self.syncing_index")


@mutant_with(**UNEVEN_DISKS)
def sync_releases_later_acknowledgments(patch: Patch) -> None:
    """Pitfall 2: the end of a sync also sends the replies that were queued while it was pending."""
    queued = "tuple(self._node.core.to_send_after_persist)"
    edit_source(patch, TurnDriver.on_synced, "send(messages)", f"send(messages + {queued})")


@mutant_with(**UNEVEN_DISKS)
def heartbeat_reply_acknowledges_unsynced_entries(patch: Patch) -> None:
    """Pitfall 2: the reply, which waits for no sync, reports every entry that has arrived."""
    edit_source(patch, follower.on_heartbeat, "replica.log.stable_index", "replica.log.last_index")


@mutant_with(**ELECTIONS)
def immediate_message_precedes_its_term(patch: Patch) -> None:
    """Pitfall 2: a follower replies to a heartbeat in a term that it would forget in a crash."""
    edit_source(patch, RaftCore.take_immediate_messages, "self.is_hard_state_synced", "True")


@mutant_with(**UNEVEN_DISKS | {"defers_syncs": True})
def deferred_sync_is_skipped(patch: Patch) -> None:
    """Pitfall 2: a leader counts itself toward the quorum for entries that it never synced."""
    skip = "self.log.start_sync(); self.log.finish_sync()"
    edit_source(patch, RaftCore.sync_deferred, "self.sync_due = True", f"if self.is_leader: {skip}")


@mutant_with(**UNEVEN_DISKS)
def follower_applies_unsynced_entries(patch: Patch) -> None:
    """I121: after a crash, a follower could deny having applied a command, which is then skipped."""
    appliable = property(
        lambda core: core.applied_index if core.is_suspended else core.commit_index
    )
    patch.setattr(RaftCore, "appliable_index", appliable)


@detected_by(
    "unit/raft/test_pending_sync.py", "test_queued_acknowledgment_is_dropped_when_its_term_ends"
)
def queued_acknowledgment_outlives_its_term(patch: Patch) -> None:
    """Pitfall 2: a follower acknowledges entries that a later leader replaced before their sync."""
    edit_source(patch, Replica.become_follower, "self.to_send_after_persist.clear()", "pass")
