"""Replay a run of `spec/skips.pml` on three real nodes, and compare their decisions with the model's.

The model leaves Raft out, so the replay plays Raft's part: it appends entries to each node's real core, and
raises its commit index. Everything else is the node's own decision.
"""

from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple

import pytest
from msgspec.structs import replace

from resplock import levels
from resplock.node.messages import ResyncRequest
from resplock.operations import SetString, encode_batch
from resplock.raft.entries import Entry, EntryKind, HardState, SkippedRange, SnapshotMeta, skip
from resplock.raft.messages import AppendRequest
from resplock.raft.ready import Ready
from resplock.state.snapshots import restore
from resplock.state.table import LockTable
from resplock.types import Index, NodeId, Term, TimestampMs
from tests.simulation.spec.spin import Event
from tests.unit.node.servers import Server, name
from tests.unit.raft.memory import MemoryLog

NAMES = ("n0", "n1", "n2")
X, Y = SetString(name("x"), b"1"), SetString(name("y"), b"1")
_PARTIAL = SetString(name("partial"), b"1")
"""What a failing command leaves in the state."""
_ELECTED = HardState(Term(1), NodeId("n0"))
"""Each disk's term and vote when X is proposed."""
_LEADER = NodeId("leader")
"""The sender of all entries. To the nodes, it does not matter who leads."""


class Decisions(NamedTuple):
    """What a node has decided after an action. The model prints the same fields."""

    applied: int
    has_x: int
    stuck_at: int
    snapshot: int
    vouches: int
    needs_rebuild: int
    needs_resync: int
    may_snapshot: int
    may_send: int

    def __str__(self) -> str:
        notes = {
            "with X": self.has_x,
            f"snapshot at {self.snapshot}": self.snapshot,
            f"stuck at {self.stuck_at}": self.stuck_at,
            "claims never to have applied X": self.vouches,
            "needs a rebuild": self.needs_rebuild,
            "needs a resync": self.needs_resync,
            "takes no snapshot": not self.may_snapshot,
            "sends no snapshot": not self.may_send,
        }
        return ", ".join([f"applied {self.applied}", *(note for note in notes if notes[note])])


class Mismatch(AssertionError):
    """A real node has decided differently from the model."""


class Replay:
    """The nodes of one run. Each public method without a docstring is an action of the model."""

    def __init__(self, patch: pytest.MonkeyPatch, skip_index: int, level: int = levels.NEWEST):
        self.lines: list[str] = []
        """The narration so far."""
        self._level = level
        self._skip_index = skip_index
        stamp = TimestampMs(1)
        self._log = {
            1: Entry(1, 1, 1, EntryKind.BATCH, stamp, encode_batch([X])),
            (y := 5 - skip_index): Entry(2, y, y, EntryKind.BATCH, stamp, encode_batch([Y])),
            skip_index: skip(Term(2), Index(skip_index), stamp, SkippedRange(1, 1)),
        }
        self._reports: dict[int, ResyncRequest] = {}
        self._writing: dict[int, tuple[SnapshotMeta, list[bytes]]] = {}
        self._loading: dict[int, tuple[LockTable, int]] = {}
        self._fails = False
        real = LockTable.set_string

        def set_string(table: LockTable, operation: SetString, index: int) -> Any:
            if self._fails:
                real(table, _PARTIAL, index)
                raise KeyError("injected")
            return real(table, operation, index)

        patch.setattr(LockTable, "set_string", set_string)
        self._servers = [Server(NAMES, each, level=level) for each in NAMES]

    def run(self, events: Iterable[Event]) -> None:
        """Replay a run. Raises Mismatch at the first decision that differs."""
        node = 0
        for event in events:
            if event.name == "state":
                self._compare(node, Decisions(*event.args))
                continue
            node = int(event.args[0])
            self.lines.append(getattr(self, event.name)(*event.args))

    def _compare(self, node: int, expected: Decisions) -> None:
        self._turn(node)
        actual = self._decisions(self._servers[node])
        self.lines.append(f"    {actual}")
        if actual != expected:
            raise Mismatch(f"in the model: {expected}")

    def _decisions(self, server: Server) -> Decisions:
        node = server.node
        health = node.recovery.health
        assert not health.is_intact or node.table.locks.get(_PARTIAL.name) is None
        failure = health.failure
        return Decisions(
            node.core.applied_index,
            node.table.locks.get(X.name) is not None,
            failure.first if failure else 0,
            node.snapshots.newest.index,
            failure is not None and failure.first == 1 and failure.never_applied,
            node.recovery.needs_rebuild,
            bool(health.taint_reason),
            node.snapshots.can_start,
            node.recovery.may_send_snapshot,
        )

    def _turn(self, node: int, entries: int = 0) -> None:
        """Run a turn that applies at most so many entries."""
        server = self._servers[node]
        server.driver.propose(server.now_ms, server.unix_ms)
        ready = server.node.ready()
        server.log.persist(ready)
        if ready.sync:
            server.node.on_synced()
        server.node.advance(Ready(installed=ready.installed, committed=ready.committed[:entries]))
        server.persist_health()

    def _append(self, node: int, index: int, term: int = 2) -> None:
        server = self._servers[node]
        previous = self._log[index - 1].term if index > 1 else 0
        request = AppendRequest(
            term, _LEADER, server.id, index - 1, previous, 0, 1, (self._log[index],)
        )
        server.node.step(request)
        self._turn(node)
        assert server.node.core.last_index == index

    def _describe(self, index: int) -> str:
        return {1: "X", self._skip_index: "the SKIP entry"}.get(index, "Y")

    # --- actions: each returns its narration ------------------------------------------------------

    def start(self, is_unsynced: int) -> str:
        for node in range(3 if is_unsynced else 2):
            self._append(node, 1, term=1)
        for server in self._servers:
            server.log.hard_state = _ELECTED
        if is_unsynced:
            return "n0 commits X at index 1 with n1 and n2, before its own sync."
        return "n0 commits X at index 1 with n1."

    def append(self, node: int, index: int) -> str:
        self._append(node, index)
        return f"n{node} receives {self._describe(index)} at index {index}."

    def commit(self, node: int, index: int) -> str:
        self._servers[node].node.core.commit_to(Index(index))
        return f"n{node} learns that {self._describe(index)} is committed."

    def apply(self, node: int, fails: int) -> str:
        what = self._describe(self._servers[node].node.core.applied_index + 1)
        self._fails = bool(fails)
        self._turn(node, entries=1)
        self._fails = False
        error = self._servers[node].node.recovery.health.error
        return f"n{node} tries to apply {what}{', which raises' * isinstance(error, KeyError)}."

    def report(self, node: int) -> str:
        self._reports[node] = self._servers[node].node.recovery.health.resync_request()
        return f"n{node} reports its failure."

    def skip(self, node: int, is_automatic: int) -> str:
        leader = self._servers[node].node
        for member, report in self._reports.items():
            if member != node:  # a member without a report is disconnected
                id = NodeId(NAMES[member])
                leader.link_up(id, 1, levels.NEWEST)
                leader.receive(id, replace(report, term=leader.core.term))
        skipper = leader.recovery.skipper
        reason = skipper.blocked_reason()
        if bool(reason) == bool(is_automatic) or (reason and not skipper.awaits_operator):
            raise Mismatch(f"n{node} decides differently on the skip: {reason or 'no objection'}")
        self._append(node, self._skip_index)
        if is_automatic:
            return f"n{node} leads, and skips X by itself."
        return f"n{node} leads, and an operator skips X although {reason}."

    def start_snapshot(self, node: int) -> str:
        meta, snapshot = self._servers[node].node.snapshots.start()
        self._writing[node] = meta, list(iter(snapshot.next_chunk, None))
        return f"n{node} starts a snapshot at index {meta.index}."

    def finish_snapshot(self, node: int) -> str:
        server, (meta, chunks) = self._servers[node], self._writing.pop(node)
        if meta.index > server.node.snapshots.newest.index:
            server.chunks = chunks
            server.log.compact(meta, keep=meta.index - server.node.snapshots.compactable_index)
        server.node.snapshots.on_taken(meta, 1)
        return f"n{node} finishes its snapshot at index {meta.index}."

    def load(self, node: int) -> str:
        server = self._servers[node]
        index = server.log.snapshot.index
        table = restore(iter(server.chunks)) if index else LockTable()
        table.raise_level(self._level)
        self._loading[node] = table, index
        return f"n{node} starts to read its snapshot at index {index} for a rebuild."

    def rebuild(self, node: int) -> str:
        real = self._servers[node].node
        rebuild = real.recovery.start_rebuild(*self._loading.pop(node))
        assert rebuild.work(lambda: False)
        outcome = "rebuilds its state" if real.finish_rebuild(rebuild) else "drops the rebuild"
        return f"n{node} has read that snapshot, and {outcome}."

    def send(self, node: int, source: int) -> str:
        server, sender = self._servers[node], self._servers[source]
        meta, table = sender.node.snapshots.newest, restore(iter(sender.chunks))
        if not server.node.snapshots.wants(meta):
            raise Mismatch(f"n{node} declines the snapshot at index {meta.index}")
        server.node.snapshots.on_received(meta, table)
        self._turn(node)
        is_used = server.node.table is table
        if is_used:
            server.chunks = sender.chunks
        verb = "adopts" if is_used else "rejects"
        return f"n{node} {verb} the snapshot of n{source} at index {meta.index}."

    def restart(self, node: int, last_index: int, is_stale: int) -> str:
        server = self._servers[node]
        lost = range(last_index + 1, server.log.last_index + 1)
        if is_stale:
            server.log, server.unapplied_from = MemoryLog(), 0
            server.log.hard_state = _ELECTED
        server.log.cut(Index(last_index + 1))
        self._writing.pop(node, None)
        self._loading.pop(node, None)
        server.start()
        if is_stale:
            return f"n{node} restarts from a disk image that predates X."
        if lost:
            return f"n{node} loses power, and restarts without {self._describe(lost[0])}."
        return f"n{node} restarts."


def narrate(replay: Replay, events: Sequence[Event]) -> tuple[str, bool]:
    """Replay a run as far as the nodes follow it. Return the narration, and whether that is to its end."""
    try:
        replay.run(events)
    except Mismatch as mismatch:
        return "\n".join([*replay.lines, f"The code departs here; {mismatch}.", ""]), False
    return "\n".join([*replay.lines, ""]), True
