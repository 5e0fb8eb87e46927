"""Replay runs of `spec/stale_disk.pml` on three real `RaftCore`s, and compare their states after each action.

The replay plays the runtime: it exchanges reports, and stores the watermarks and the stale flag as
`AckWatermarkStore` does. Pre-votes and leader stickiness are off, as in the model. They only suppress
elections, and would hide the votes that the rules must deny.
"""

import copy
from collections.abc import Callable, Iterator
from typing import NamedTuple

from resplock.raft import configurations
from resplock.raft.core import RaftCore
from resplock.raft.entries import Configuration, Entry, EntryKind, Member
from resplock.raft.log_reports import AckWatermark
from resplock.raft.messages import AppendRequest, Message, VoteReply, VoteRequest
from resplock.raft.roles import Role
from resplock.types import NodeId
from tests.simulation.spec.spin import Event
from tests.unit.raft.cluster import Cluster
from tests.unit.raft.memory import MemoryLog
from tests.unit.raft.safety import Violation

IDS = (NodeId("n1"), NodeId("n2"), NodeId("n3"))

_SENTENCES = {
    "append": "{0} sends its log to {1}, whose acknowledgment is lost",
    "campaign": "{0} times out",
    "commit": "{0} replicates its log to {1}",
    "connect": "{0} and {1} connect, and exchange reports",
    "fetch": "{0} fetches the watermarks from {1}",
    "image": "{0}'s disk is imaged",
    "propose": "{0} appends a command",
    "replace": "{0} replaces the wiped {1}, and promotes it",
    "request_vote": "{0} asks {1} for its vote",
    "restart": "{0} crashes, and restarts without its watermarks",
    "restore": "{0} restarts from its image",
    "wipe": "{0} restarts with an empty disk",
}


class Mismatch(AssertionError):
    """The real cores and the model made different decisions."""


class NodeState(NamedTuple):
    """What the model and the real cores must agree on, in the order of the model's `SHOW`."""

    term: int
    vote: int
    """The position in `IDS`; 3 for no vote."""
    is_leader: int
    is_candidate: int
    log: int
    """The terms of the entries, as decimal digits."""
    is_stale: int

    def __str__(self) -> str:
        role = "leader" if self.is_leader else "candidate" if self.is_candidate else "follower"
        log = " ".join(f"t{term}" for term in str(self.log or ""))
        stale = " stale" if self.is_stale else ""
        return f"{role} t{self.term} vote {(*IDS, '-')[self.vote]} log [{log}]{stale}"


class _Image(NamedTuple):
    disk: MemoryLog
    is_stale: bool
    watermarks: tuple[AckWatermark, ...]


def replay(events: list[Event], *, votes_are_late: bool = False) -> None:
    """Run the events. Raise `Mismatch` if a decision differs, or `Violation` if Raft's safety breaks.

    votes_are_late: whether each candidate times out, and starts a pre-vote, before it gets any vote.
    """
    for _ in _Replay(votes_are_late).narrate(events):
        pass


def narrate(events: list[Event]) -> tuple[str, AssertionError | None]:
    """Return the replay as a golden scenario, and the `Mismatch` or `Violation` that ended it."""
    lines: list[str] = []
    try:
        for line in _Replay().narrate(events):
            lines.append(line)  # noqa: PERF402 (the lines before an exception are needed)
    except (Mismatch, Violation) as error:
        return "\n".join([*lines, f"{type(error).__name__.lower()}: {error}", ""]), error
    return "\n".join(lines), None


class _Replay:
    def __init__(self, votes_are_late: bool = False) -> None:
        self.votes_are_late = votes_are_late
        self.cluster = Cluster(3, pre_vote=False, check_quorum=False)
        self.cluster.elect("n1").announce_commit()
        self.cluster.settle()
        self.images: dict[NodeId, _Image] = {}
        self.requests: dict[tuple[NodeId, NodeId], Message] = {}
        """The latest vote request on each link. The model may deliver it at any time, and more than once."""
        self.unlinked: set[tuple[NodeId, NodeId]] = set()
        """The (node, peer) pairs in which the peer has restarted since their last connection."""

    def narrate(self, events: list[Event]) -> Iterator[str]:
        # A random run may end before the state of its last action.
        for action, state in zip(events[::2], events[1::2], strict=False):
            assert state.name == "state"
            ids = [IDS[number] for number in action.args]
            before = [self._state(id) for id in IDS]
            yield from (_SENTENCES[action.name].format(*ids), "----")
            violation = None
            try:
                getattr(self, f"do_{action.name}")(*ids)
                self._exchange(lambda message: False)
            except Violation as error:
                violation = error  # raised below, once the states are shown and compared
            after = [self._state(id) for id in IDS]
            changes = zip(IDS, before, after, strict=True)
            yield from [f"{id} is {new}" for id, old, new in changes if new != old] or ["nothing"]
            for number, real in enumerate(after):
                expected = NodeState(*state.args[6 * number : 6 * number + 6])
                if real != expected:
                    raise Mismatch(f"in the model, {IDS[number]} is {expected}")
            if violation is not None:
                raise violation
            assert not any(core.was_rolled_back for core in self.cluster.cores())
            yield ""

    def _state(self, id: NodeId) -> NodeState:
        core = self.cluster.core(id)
        # The model leaves out the configuration entries of a replacement, which reach all logs together.
        log = [entry for entry in self.cluster.log_of(id) if entry.kind is not EntryKind.CONFIG]
        return NodeState(
            core.term,
            (*IDS, "").index(core.vote),
            core.is_leader,
            core.role is Role.CANDIDATE or bool(core.late_votes),
            int("0" + "".join(str(entry.term) for entry in log)),
            core.has_stale_log,
        )

    def _exchange(self, arrives: Callable[[Message], bool]) -> None:
        """Run the cluster until it is idle, and lose the messages that `arrives` rejects."""
        cluster = self.cluster
        while True:
            for id in IDS:
                cluster.work(id)
            if not cluster.in_flight:
                return
            message = cluster.in_flight[0]
            if isinstance(message, VoteRequest):
                self.requests[message.from_id, message.to_id] = message
            if arrives(message):
                cluster.deliver()
            else:
                del cluster.in_flight[0]

    # --- elections and replication ---------------------------------------------------------------

    def do_campaign(self, id: NodeId) -> None:
        core = self.cluster.core(id)
        core.step_down()
        core.campaign()
        if self.votes_are_late:
            config, core.config = core.config, copy.replace(core.config, pre_vote=True)
            core.campaign()
            core.config = config

    def do_request_vote(self, candidate: NodeId, voter: NodeId) -> None:
        self.cluster.core(voter).step(self.requests[candidate, voter])
        self._exchange(lambda message: isinstance(message, VoteReply) and message.granted)

    def do_propose(self, id: NodeId) -> None:
        self.cluster.propose(id)

    def do_append(self, leader: NodeId, follower: NodeId) -> None:
        # Without acknowledgments, the leader sends one message only, which may not have all entries.
        for entry in self.cluster.log_of(leader):
            self.cluster.core(leader).progress[follower].probe_from(entry.first)
            self._probe(leader, follower)
            self._exchange(
                lambda message: isinstance(message, AppendRequest) and message.to_id == follower
            )

    def do_commit(self, leader: NodeId, follower: NodeId) -> None:
        self._probe(leader, follower)
        for _ in range(2):  # the second heartbeat has the new commit index
            self.cluster.core(leader).announce_commit()
            self._exchange(lambda message: {message.from_id, message.to_id} == {leader, follower})

    def _probe(self, leader: NodeId, follower: NodeId) -> None:
        """Make the leader resend what was lost."""
        self.cluster.core(leader).report_link_down(follower)
        self.cluster.core(leader).report_link_up(follower, True)

    # --- reports ---------------------------------------------------------------------------------

    def do_connect(self, a: NodeId, b: NodeId) -> None:
        reports = {id: self.cluster.core(id).log_report() for id in (a, b)}
        for id, peer in ((a, b), (b, a)):
            core = self.cluster.core(id)
            core.on_log_report(self.cluster.servers[peer].uuid, reports[peer])
            core.report_link_up(peer, (id, peer) not in self.unlinked)
            self.unlinked.discard((id, peer))

    def do_fetch(self, id: NodeId, leader: NodeId) -> None:
        self.cluster.core(id).merge_watermarks(self.cluster.core(leader).log_report().watermarks)

    # --- disks -----------------------------------------------------------------------------------

    def do_image(self, id: NodeId) -> None:
        core, disk = self.cluster.core(id), copy.deepcopy(self.cluster.disk(id))
        self.images[id] = _Image(disk, core.has_stale_log, core.log_report().watermarks)

    def do_restore(self, id: NodeId) -> None:
        self._boot(id, self.images.pop(id))

    def do_restart(self, id: NodeId) -> None:
        self._boot(id, _Image(self.cluster.disk(id), self.cluster.core(id).has_stale_log, ()))

    def _boot(self, id: NodeId, image: _Image) -> None:
        self.cluster.crash(id)
        self.cluster.servers[id].disk = image.disk
        self.cluster.restart(id)
        if image.is_stale:
            self.cluster.core(id).mark_stale()
        self.cluster.core(id).merge_watermarks(image.watermarks)
        self.unlinked |= {(peer, id) for peer in IDS}

    def do_wipe(self, id: NodeId) -> None:
        self.cluster.wipe(id)
        self.unlinked |= {(peer, id) for peer in IDS}

    def do_replace(self, leader: NodeId, wiped: NodeId) -> None:
        core, member = self.cluster.core(leader), Member(wiped, self.cluster.servers[wiped].uuid)
        self._reconfigure(core, configurations.with_replacement(core.configuration, member))
        self._reconfigure(core, configurations.with_voter(core.configuration, wiped))

    def _reconfigure(self, leader: RaftCore, configuration: Configuration) -> None:
        assert isinstance(leader.propose_configuration(configuration), Entry)
        for id in leader.progress:
            self._probe(leader.id, id)
        for _ in range(2):
            leader.announce_commit()
            self._exchange(lambda message: True)
