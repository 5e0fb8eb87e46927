"""Replay runs of spec/formation.pml on the joining simulator's pods, and compare the states of both.

The pods run the real `Formation`, `AutoJoin`, `RivalCheck`, handshake checks and Raft nodes. The model
chooses when a round runs and which probes get a reply, so the pods' own timers never fire.
"""

from typing import NamedTuple

from resplock.errors import CommandError
from resplock.node.admin_requests import AddServer, TransferLeadership
from resplock.raft.configurations import with_learner
from resplock.raft.entries import SnapshotMeta
from resplock.server.membership.rivals import ROUNDS_WITHOUT_REPLY
from resplock.server.peers.handshake import ConnectionKind, Hello, hello
from resplock.state.table import LockTable
from tests.simulation.sim.environment.world import World
from tests.simulation.sim.joining.pods import STEP, Pod, PodNetwork, listing
from tests.simulation.spec.spin import Event
from tests.unit.node.servers import Caller, image, member_of

_SETTLE_STEPS = 40
"""Four election timeouts: enough to lose a leader, elect one, and promote a learner."""


class Divergence(AssertionError):
    """The real nodes did not make the model's decision."""


class State(NamedTuple):
    """One node's part of the model's `state` event."""

    cluster: int
    voters: int
    is_waiting: int
    is_unverified: int
    is_claimed: int
    has_rival: int
    has_yielded: int
    is_serving: int


class Replay:
    """Three stopped pods with the volumes of one cluster, which the narration calls A."""

    def __init__(self) -> None:
        self.world = World(0)
        self.network = PodNetwork(self.world, 3, *[lambda *_: None] * 3)
        self.pods = list(self.network.pods.values())
        self.lines: list[str] = []
        self.served: list[str] = []
        """The clusters in the order in which they began to serve. One that resumes appears again."""
        self._names: dict[str, str] = {}
        self._numbers: dict[str, int] = {"": 0}
        """The model's number for each real cluster ID."""
        self._replies: dict[Pod, dict[str, Hello | str]] = {pod: {} for pod in self.pods}
        self._described = dict.fromkeys(self.pods, "stopped")
        self._settled: list[object] = []
        for number in range(3):
            self._start(number, 7)
        for number in (0, 0, 1, 2):
            self._probe(number, (number + 1) % 3)
            self._probe(number, (number + 2) % 3)
            self._decide(number)
        self._settle()
        for pod in self.pods:
            pod.stop()
        assert self.served == ["A"]
        self.lines = ["n1, n2 and n3 have served cluster A, and are stopped"]

    def run(self, events: list[Event]) -> Replay:
        """Replay the events. Raises Divergence."""
        for event in events:
            getattr(self, f"_{event.name}")(*event.args)
        return self

    @property
    def has_violation(self) -> bool:
        """Whether a cluster has served after, or beside, a later one."""
        return len(set(self.served)) < len(self.served)

    # --- the model's actions ----------------------------------------------------------------------

    def _replace(self, number: int, is_backup: int) -> None:
        pod = self.pods[number]
        if is_backup:
            pod.restore(SnapshotMeta(1, 1), image(LockTable()))
            self.lines.append(f"{pod.id} is restored from a backup, as cluster {self._name(pod)}")
        else:
            pod.wipe()
            self.lines.append(f"{pod.id} gets an empty volume")

    def _start(self, number: int, listed: int) -> None:
        pod = self.pods[number]
        self.lines.append(f"{pod.id} starts with the list {self._set_list(pod, listed)}")
        pod.start()

    def _list(self, number: int, listed: int) -> None:
        pod = self.pods[number]
        self.lines.append(f"{pod.id} reads the list {self._set_list(pod, listed)}")
        pod.prepare_round()

    def _stop(self, number: int) -> None:
        pod = self.pods[number]
        self.lines.append(f"{pod.id} stops")
        self._described[pod] = "stopped"
        self._replies[pod].clear()
        pod.stop()

    def _add(self, number: int) -> None:
        pod, caller, n4 = self.pods[number], Caller(), member_of("n4")
        node = pod.server.node
        node.submit_admin(caller, AddServer(n4))
        pod.server.settle()
        if [type(result) for result in caller.take()] != [CommandError]:
            raise Divergence(f"{pod.id} is not verified, but accepts RAFT.ADD")
        self.lines.append(f"{pod.id} accepts RAFT.ADD n4, as only 0.6.0 does")
        node.core.propose_configuration(with_learner(node.core.configuration, n4))
        self._settled = []

    def _probe(self, number: int, target: int) -> None:
        pod, other = self.pods[number], self.pods[target]
        self.lines.append(f"{pod.id} gets a reply from {other.id}")
        self._replies[pod][other.id] = other.answer_probe(hello(pod.identity, ConnectionKind.PROBE))

    def _decide(self, number: int) -> None:
        pod = self.pods[number]
        replies, self._replies[pod] = self._replies[pod], {}
        silent = [each.id for each in pod.listed if each.id not in (pod.id, *replies)]
        without = f" without {' and '.join(silent)}" if silent else ""
        self.lines.append(f"{pod.id} finishes a round{without}")
        node = pod.server.node
        is_growing = _is_serving(pod) and any(id not in _ids(pod) for id in replies)
        if is_growing and not node.core.is_leader:  # in the model, any node that serves may lead
            node.submit_admin(Caller(), TransferLeadership(pod.id))
            self._settle()
        targets = pod.prepare_round()
        # The model's round stands for all attempts of a starting node to reach a silent one.
        is_starting = pod.auto_join.rivals.is_waiting
        for _ in range(ROUNDS_WITHOUT_REPLY if silent and is_starting else 1):
            pod.finish_round(pod.listed, {id: replies.get(id, "timed out") for id in targets})
        if pod.me not in pod.members and node.core.is_leader and node.not_ready_reason is None:
            # A restored node logs its own addresses before its first addition, which takes another round.
            self._settle()
            targets = pod.prepare_round()
            pod.finish_round(pod.listed, {id: replies.get(id, "timed out") for id in targets})
        if is_growing or node.core.is_sole_voter:  # it may have suggested a new member
            self._settled = []

    def _state(self, *values: int) -> None:
        """Let Raft catch up with the step, and compare the result with the model's."""
        inputs: list[object] = [
            pod.is_running and (pod.incarnation, pod.allows_links, pod.server.node.not_ready_reason)
            for pod in self.pods
        ]
        if inputs != self._settled:
            self._settled = inputs
            self._settle()
        for pod in self.pods:
            if (text := self._describe(pod)) != self._described[pod]:
                self._described[pod] = text
                self.lines.append(f"    {pod.id}: {text}")
        for number, pod in enumerate(self.pods):
            expected = State(*values[8 * number : 8 * number + 8])
            found = self._state_of(pod, expected)
            if found != expected:
                fields = [
                    name
                    for name in State._fields
                    if getattr(found, name) != getattr(expected, name)
                ]
                raise Divergence(f"{pod.id} differs from the model in {', '.join(fields)}")

    # --- the real nodes ---------------------------------------------------------------------------

    def _set_list(self, pod: Pod, listed: int) -> str:
        pod.listed = tuple(node for bit, node in enumerate(listing(3)) if listed >> bit & 1)
        return ",".join(node.id for node in pod.listed)

    def _settle(self) -> None:
        for _ in range(_SETTLE_STEPS):
            self.world.now += STEP
            self.network.step()
        serving = {self._name(pod) for pod in self.pods if _is_serving(pod)}
        # A cluster that serves beside a new one counts as having resumed.
        for name in sorted(serving, key=lambda name: (name in self.served, name)):
            if self.served[-1:] != [name]:
                self.served.append(name)

    def _name(self, pod: Pod) -> str:
        return self._names.setdefault(pod.cluster.cluster_id, chr(ord("A") + len(self._names)))

    def _state_of(self, pod: Pod, expected: State) -> State:
        cluster_id, core = pod.cluster.cluster_id, pod.server.node.core
        if cluster_id not in self._numbers and expected.cluster not in self._numbers.values():
            self._numbers[cluster_id] = expected.cluster
        stored = expected._replace(
            cluster=self._numbers.get(cluster_id, -1),
            is_claimed=bool(pod.claimed_by),
            has_rival=bool(pod.rivalry.rival_id),
            has_yielded=pod.rivalry.has_yielded,
        )
        if not pod.is_running:
            return stored
        voters = {member.id for member in core.configuration.voters if core.is_voter}
        return stored._replace(
            voters=sum(1 << bit for bit, each in enumerate(self.pods) if each.id in voters),
            is_waiting=pod.auto_join.rivals.is_waiting,
            is_unverified=not pod.auto_join.verification.is_verified,
            is_serving=_is_serving(pod),
        )

    def _describe(self, pod: Pod) -> str:
        if not pod.is_running:
            return "stopped"
        if not pod.cluster.cluster_id:
            return "empty"
        reason = pod.server.node.not_ready_reason
        state = reason.state if reason else "SERVING" if _is_serving(pod) else "leaderless"
        return f"cluster {self._name(pod)}, {state}"


def _is_serving(pod: Pod) -> bool:
    return pod.is_running and pod.auto_join.rivals.report().is_serving


def _ids(pod: Pod) -> list[str]:
    return [member.id for member in pod.members]
