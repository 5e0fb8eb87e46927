"""Mutants of consistency checks, and of resyncing diverged replicas."""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from resplock.node.comparison import Comparison, Finding
from resplock.node.digester import Digester
from resplock.node.node import Node
from resplock.node.repairs import Repairs
from resplock.raft.entries import SnapshotMeta
from resplock.raft.replica import NOBODY
from resplock.state.table import LockTable
from tests.sim.planting import Patch, mutant_in
from tests.sim.world import S

WORLD = {
    "servers": 3,
    "compare_every_ms": 1_500,
    "snapshot_entries": 60,
    "election_timeout_ms": 500,
    "faults": {"corrupt": 2 * S, "kill": 2 * S, "transfer": 3 * S},
    "faulty": 15 * S,
    "healed": 15 * S,
}
"""Knobs for a run in which some replicas are corrupted."""


@mutant_in(**WORLD)
def the_leaders_table_is_taken_for_the_right_one(patch: Patch) -> None:
    """The majority's state is replaced with a corrupt leader's."""
    real = Comparison._judge

    def judge(self: Comparison, *arguments: Any) -> Finding:
        self.is_trusted = True
        return real(self, *arguments)

    patch.setattr(Comparison, "_judge", judge)


@mutant_in(**WORLD | {"compare_every_ms": 300, "faults": {"corrupt": 1 * S, "partition": 1 * S}})
def a_table_is_replaced_without_a_majority(patch: Patch) -> None:
    """A replica is resynced although only two were compared, so that either could be the correct one."""
    real = Comparison._judge

    def judge(self: Comparison, *arguments: Any) -> Finding:
        return replace(real(self, *arguments), is_decided=True)

    patch.setattr(Comparison, "_judge", judge)


@mutant_in(**WORLD | {"snapshot_entries": 8, "faults": {"corrupt": 1 * S, "kill": 1 * S}})
def a_copy_of_a_wrong_table_counts_for_it(patch: Patch) -> None:
    """A corrupt leader and an unverified copy of its state outvote the correct replica."""
    real = Comparison.take

    def take(self: Comparison, id: Any, digested: Any) -> None:
        real(self, id, replace(digested, is_copy=False))

    patch.setattr(Comparison, "take", take)


@mutant_in(**WORLD)
def a_vote_is_lost_with_the_table(patch: Patch) -> None:
    """A resync forgets the vote, so the server can vote twice in one term."""
    real = Node._replace_table

    def replace_table(self: Node, meta: SnapshotMeta, table: LockTable) -> None:
        real(self, meta, table)
        self.core.vote = NOBODY

    patch.setattr(Node, "_replace_table", replace_table)


@mutant_in(**WORLD)
def a_leader_whose_table_is_wrong_stays(patch: Patch) -> None:
    """A diverged leader serves no clients, but does not step down."""
    patch.setattr(Repairs, "hand_over", lambda self, now_ms: None)


@mutant_in(**WORLD)
def a_digest_is_of_the_table_as_it_is_by_then(patch: Patch) -> None:
    """Each server hashes its state at a different index, so consistent replicas appear to have diverged."""
    real = Digester.work

    def work(self: Digester, is_late: Any) -> None:
        if self._digest is not None:
            self._digest.close()
            self._begin(self._index)
            real(self, lambda: False)

    patch.setattr(Digester, "work", work)


@mutant_in(**WORLD | {"faults": {"corrupt": 3 * S, "pause": 1 * S, "partition": 2 * S}})
def a_former_leader_has_tables_digested(patch: Patch) -> None:
    """A former leader's delayed hash request replaces its successor's, which then gets no replies."""
    real = Digester.ask

    def ask(self: Digester, wanted: Any, reply: Any) -> None:
        present = replace(wanted, term=max(wanted.term, self._core.term))
        self._wanted = None  # drop the earlier request silently
        real(self, present, lambda digested: reply(replace(digested, term=wanted.term)))

    patch.setattr(Digester, "ask", ask)
