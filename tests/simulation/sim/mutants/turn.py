"""Mutants of the order of a turn. See `tests.simulation.sim.mutants`.

Each is an edit to the source of `TurnDriver`, so it stays one bug away from the code that the server runs.
"""

from resplock.node.recovery.state_health import StateHealth
from resplock.node.turn import TurnDriver
from tests.simulation.sim.environment.world import MS, S
from tests.simulation.sim.mutants.mutation import Patch, edit_source, mutant_with
from tests.simulation.sim.mutants.skips import WORLD
from tests.simulation.sim.scenarios import ACL_USERS, BUSY

ELECTIONS = BUSY | {"faults": {"kill": 1 * S}}
LAGGING = BUSY | {"snapshot_entries": 20, "tail_bytes_max": 1, "faults": {"partition": 1 * S}}
"""Knobs for a run in which followers fall behind the leader's log, and need its snapshot."""
STUCK = WORLD | {"clients": 2, "snapshot_entries": 1_000_000, "faulty": 8 * S}
"""Knobs for a run in which servers get stuck, and take snapshots only for a resync."""

_WRITE = "self._write(ready)"


@mutant_with(**BUSY)
def append_is_acknowledged_before_sync(patch: Patch) -> None:
    """Pitfall 2: a follower acknowledges entries along with the messages that need no write."""
    early = "tuple(m for m in ready.send_after_persist if ready.hard_state is None)"
    edit_source(patch, TurnDriver._drain, _WRITE, f"{_WRITE}; io.send({early})")


@mutant_with(**ELECTIONS)
def vote_is_sent_before_it_is_persisted(patch: Patch) -> None:
    """Pitfall 2: a voter grants a vote that it would forget in a crash."""
    early = "tuple(m for m in ready.send_after_persist if getattr(m, 'granted', False))"
    edit_source(patch, TurnDriver._drain, _WRITE, f"{_WRITE}; io.send({early})")


@mutant_with(**BUSY | {"servers": 1})
def clients_get_replies_before_sync(patch: Patch) -> None:
    """Pitfall 2: a single node applies and replies while the sync of its entries is still running."""
    edit_source(
        patch,
        TurnDriver._drain,
        "if io.sync():",
        "if io.sync() or (node.core.is_leader and ready.hard_state is None):",
    )


@mutant_with(**BUSY)
def entries_are_written_without_sync(patch: Patch) -> None:
    """Pitfall 2: only the term and vote are synced."""
    edit_source(patch, TurnDriver._drain, "io.sync()", "ready.hard_state is None or io.sync()")


@mutant_with(**ELECTIONS)
def vote_is_not_persisted(patch: Patch) -> None:
    """Pitfall 2: the term is written without the vote."""
    edit_source(
        patch,
        TurnDriver._write,
        "write(ready.hard_state,",
        "write(ready.hard_state and HardState(ready.hard_state.term),",
    )


@mutant_with(**LAGGING)
def received_snapshot_does_not_replace_log(patch: Patch) -> None:
    """Pitfall 20: the state machine is replaced, but the disk keeps the old log."""
    edit_source(patch, TurnDriver._write, "self._io.install_snapshot(ready.installed)", "pass")


@mutant_with(**STUCK)
def resync_is_not_persisted(patch: Patch) -> None:
    """I54: a restart would bring back the state that a resync has discarded."""
    edit_source(patch, TurnDriver.propose, "self._io.persist_resync(resynced)", "pass")


@mutant_with(**STUCK)
def unapplied_entry_is_not_persisted(patch: Patch) -> None:
    """I53: after a restart, a command that no server has applied could be skipped only by an operator."""
    edit_source(patch, TurnDriver._reply, "io.persist_health()", "pass")


@mutant_with(**STUCK)
def unapplied_entry_stays_persisted(patch: Patch) -> None:
    """I53: after a restart, a server would deny having applied commands that it has acknowledged."""
    only_if_stuck = "node.recovery.health.unapplied_from and io.persist_health()"
    edit_source(patch, TurnDriver._reply, "io.persist_health()", only_if_stuck)


@mutant_with(**STUCK | {"faults": {"snapshot-crash": 300 * MS}})
def unapplied_entry_survives_restart_from_snapshot(patch: Patch) -> None:
    """I53: after a crash during a resync, a server would deny having applied commands that it serves."""
    edit_source(patch, StateHealth.load_unapplied_from, "self._core.applied_index", "0")


@mutant_with(**BUSY | {"is_upgrade": True, "faults": {"update": 500 * MS}})
def entry_is_written_before_its_feature_level(patch: Patch) -> None:
    """After a crash, an older release would open a log that it cannot read."""
    edit_source(
        patch,
        TurnDriver._write,
        "self._node.core.configuration.level",
        "self._node.applier.applied_configuration.level",
    )


@mutant_with(**ACL_USERS)
def replies_precede_acl_enforcement(patch: Patch) -> None:
    """I15: a client learns of a revoked permission that its node does not enforce yet."""
    edit_source(
        patch,
        TurnDriver._reply,
        "io.persist_health()",
        "io.persist_health(); io.deliver(node.take_replies())",
    )


@mutant_with(**BUSY)
def reply_is_delivered_twice(patch: Patch) -> None:
    """H11: a client gets a second reply to its command."""
    edit_source(
        patch, TurnDriver._reply, "io.deliver(replies)", "io.deliver(replies + replies[:1])"
    )


@mutant_with(**BUSY | {"faults": {"partition": 1 * S}, "faulty": 8 * S})
def replies_are_dropped_without_leader(patch: Patch) -> None:
    """H11: commands that fail while no leader is known get no reply, so their clients must time out."""
    edit_source(
        patch,
        TurnDriver._reply,
        "io.deliver(replies)",
        "io.deliver(replies if node.core.leader_id else [])",
    )
