"""The rules of --stop-wait, by which a node delays its shutdown while the quorum needs it.

Pure. After SIGTERM, the runtime (`departures`) probes the other voters in rounds, and passes their replies to
`finish_round`. An orchestrator may stop several nodes concurrently, so a node first announces that it is
`LEAVING`, and stops only if the next round still finds a quorum without it. Of two nodes that decide
concurrently, at least one therefore sees the other's announcement. Nodes that are signaled together stop in
the order of their IDs, as far as the quorum allows. A node that is the only voter, or is not a voter, stops
immediately.

Invariant: a node stops only if a quorum of other voters serves, is not leaving and has the links to elect a
leader, or if waiting cannot help. These rules affect only availability: no lock depends on them.
"""

from itertools import combinations
from typing import Final

from resplock.raft.entries import Configuration, Member
from resplock.server.membership.formation import Replies
from resplock.server.peers.handshake import Hello, JoinReport, StopPhase
from resplock.types import NodeId

SETTLE_MS: Final = 3_000
"""The minimum wait, in which nodes that were signaled together see each other."""
ISOLATED_MS: Final = 30_000
"""How long no other voter must serve before the cluster counts as down. It outlasts an election, and the
time for which DNS caches keep the old address of a restarted node.
"""
FUTILE_MS: Final = 120_000
"""How long a node waits when no repair can free it. It may still be removed, or a stopped node may return.
Kubernetes takes up to 90 s to deliver a changed --cluster-file.
"""


def member_reports(
    members: tuple[Member, ...], replies: Replies, cluster_id: str
) -> dict[str, JoinReport]:
    """Return the reports of the members that replied as themselves, and not with another data directory."""
    return {
        member.id: reply.join or JoinReport()  # a node that is still starting has none
        for member in members
        if isinstance(reply := replies.get(member.id), Hello)
        and (reply.cluster_id, reply.server.id) == (cluster_id, member.id)
        and member.uuid in ("", reply.server.uuid)
    }


def _missing_links(ids: list[NodeId], reports: dict[str, JoinReport], quorum: int) -> list[str]:
    """Describe the broken links between these voters, unless one of them still reaches a quorum."""
    broken = [
        (one, other)
        for one, other in combinations(ids, 2)
        if other in reports[one].unlinked or one in reports[other].unlinked
    ]
    if any(len(ids) - sum(id in link for link in broken) >= quorum for id in ids):
        return []
    return [f"the link between {one} and {other}" for one, other in broken]


class StopGuard:
    """Decides when a node that has received SIGTERM may stop."""

    def __init__(self, id: str, now_ms: int, unready_ms: int) -> None:
        """unready_ms: for how long this node has been unable to serve; 0 if it serves."""
        self._id = id
        self._started_ms = now_ms
        self.phase = StopPhase.WAITING
        self.missing: list[str] = []
        """The voters or links that the other voters lacked for a quorum in the last round."""
        self._last_served_ms = now_ms - unready_ms
        self._last_repairable_ms = now_ms

    def finish_round(
        self,
        configuration: Configuration,
        reports: dict[str, JoinReport],
        now_ms: int,
        *,
        is_serving: bool,
    ) -> bool:
        """Return whether this node may stop now.

        reports: the replies to probes that were all sent after the previous call.
        """
        others = [each.id for each in configuration.voters if each.id != self._id]
        # No quorum needs a learner or a removed node, and a sole voter has no node to wait for.
        if len(others) in (0, len(configuration.voters)):
            return True
        serving = [id for id in others if id in reports and not reports[id].is_unready]
        # If this node serves, it has links to a quorum, even if DNS caches still misdirect its probes.
        if serving or is_serving:
            self._last_served_ms = now_ms
        quorum = len(configuration.voters) // 2 + 1
        # Two voters have no quorum without this one, and a cluster that stops as a whole needs none. A voter
        # that is down does not count as running, because nothing restarts it when its cluster is deleted.
        is_any_running = any(not reports[id].stop_phase for id in others if id in reports)
        # The lowest ID goes first. A scale-down drops the highest IDs, so that node is the one that returns.
        must_yield = is_serving and any(id < self._id and reports[id].stop_phase for id in serving)
        # After its restart, that node may need this one for the quorum that removes this one.
        if must_yield or (len(others) >= quorum and is_any_running):
            self._last_repairable_ms = now_ms
        if (
            now_ms - self._last_served_ms >= ISOLATED_MS
            or now_ms - self._last_repairable_ms >= FUTILE_MS
        ):
            return True

        staying = [id for id in serving if reports[id].stop_phase != StopPhase.LEAVING]
        if len(staying) < quorum:
            self.missing = [id for id in others if id not in staying]
        else:
            self.missing = _missing_links(staying, reports, quorum)
        is_safe = len(staying) >= quorum and not self.missing and not must_yield
        if is_safe and self.phase is StopPhase.LEAVING:
            return True
        has_settled = now_ms - self._started_ms >= SETTLE_MS
        self.phase = StopPhase.LEAVING if is_safe and has_settled else StopPhase.WAITING
        return False
