"""Mutants of leader priorities. See `tests.simulation.sim.mutants`."""

from typing import Any

from resplock.node.cluster.leader_priority import PriorityPolicy
from resplock.node.cluster.reachability import Prober, Survey
from resplock.node.node import Node
from tests.simulation.sim.environment.world import MS, S
from tests.simulation.sim.mutants.mutation import Patch, detected_by, mutant_with

PRIORITIES = {
    "servers": 3,
    "clients": 2,
    "operations_per_s": 4,
    "election_timeout_ms": 200,
    "loss": 0.0,
    "leader_priorities": (2, 1, 0),
    "faults": {},
    "faulty": 8 * S,
}
"""Knobs for a light load on a preferred node, a second choice and a tiebreaker."""
CRASH_LOOP = PRIORITIES | {"faults": {"crash-loop": 200 * MS}, "faulty": 15 * S}
"""The preferred node crashes whenever it leads."""
CUT_LINKS = CRASH_LOOP | {"faults": {"crash-loop": 200 * MS, "cut-followers": 1 * S}}
"""The preferred node often returns to find its link to the other follower cut."""


@detected_by("unit/node/cluster/test_leader_priority.py", "test_failed_transfer_doubles_probation")
def short_tenure_does_not_extend_probation(patch: Patch) -> None:
    """I31: leadership flaps to a preferred node that crashes in a loop."""
    patch.setattr(PriorityPolicy, "back_off", lambda self, record: None)


@mutant_with(**CRASH_LOOP)
def restarted_node_leads_without_probation(patch: Patch) -> None:
    """I31: the leader transfers leadership as soon as the preferred node has caught up."""
    patch.setattr(PriorityPolicy, "probation_ms", lambda self, record: 0)


@mutant_with(**PRIORITIES | {"leader_priorities": (2, 2, 0)})
def equal_priority_causes_handover(patch: Patch) -> None:
    """I30: two preferred nodes pass leadership back and forth."""
    patch.setattr(PriorityPolicy, "outranks", lambda self, priority: priority >= self.own.priority)


@mutant_with(**PRIORITIES | {"faults": {"pin": 3 * S}})
def handover_undoes_operator_transfer(patch: Patch) -> None:
    """I32: the new leader ignores that an operator chose it."""
    patch.setattr(PriorityPolicy, "is_pinned", lambda self: False)


@mutant_with(**CRASH_LOOP)
def crashed_node_is_never_preferred_again(patch: Patch) -> None:
    """I33: the backoff has no end."""
    real = PriorityPolicy.probation_ms
    patch.setattr(
        PriorityPolicy,
        "probation_ms",
        lambda self, record: 10**9 if record.setbacks else real(self, record),
    )


@mutant_with(**PRIORITIES | {"leader_priorities": (0, 0, 0)})
def priority_zero_never_campaigns(patch: Patch) -> None:
    """Liveness: no leader is elected when only nodes with priority 0 can win."""
    real = Node.tick

    def tick(self: Node, now_ms: int) -> None:
        if self.priorities.own.priority == 0:
            self.core.restart_election_timer()
        real(self, now_ms)

    patch.setattr(Node, "tick", tick)


@mutant_with(**CUT_LINKS)
def handover_ignores_reachability(patch: Patch) -> None:
    """I34: leadership moves to a node that is cut off from a follower."""
    patch.setattr(PriorityPolicy, "unreached_by", lambda self, id: [])


@detected_by(
    "unit/node/cluster/test_leader_priority.py",
    "test_reports_from_before_a_priority_change_are_ignored",
)
def survey_keeps_stale_reports(patch: Patch) -> None:
    """I34: a link that was confirmed once stays confirmed."""
    patch.setattr(Survey, "discard", lambda self: None)


@detected_by(
    "unit/node/cluster/test_leader_priority.py",
    "test_transfer_waits_until_target_reaches_every_follower",
)
def open_link_counts_as_probe_reply(patch: Patch) -> None:
    """I34: a link that silently drops packets is reported as working until it times out."""
    real = Prober.probe

    def probe(self: Prober, *arguments: Any) -> None:
        real(self, *arguments)
        for peer in self._peers.links:
            self.on_reply(peer, self._serial)

    patch.setattr(Prober, "probe", probe)
