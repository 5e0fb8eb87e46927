"""The state space of three real `RaftCore`s, with one fault per run.

    network   the messages on one link are duplicated, and the copies arrive at any later time
    crash     a node restarts, and loses its unsynced writes
    wipe      a node restarts with an empty disk and a new UUID
    image     a node restarts from an image of any earlier moment

In every run, any node may time out at any moment, and any message may be delayed or never arrive. Links are
FIFO. Some steps are whole exchanges, and a campaign reaches one voter only. There are no snapshots, leases,
reads, leadership transfers or membership changes.

The checks: each term has one election, a new leader has all committed entries, all nodes apply the same
entries, and only a restored node is ever stale. After a restore, they hold only under the assumptions in
spec/recovery-rules.md. A step that breaks one of `RaftSpace.assumptions` is not taken. That is decided
from the messages and reports, never from what the restored node has concluded.
"""

import functools
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import permutations
from typing import Any, NamedTuple

from resplock.raft.log_reports import LogReport
from resplock.raft.messages import (
    AppendReply,
    AppendRequest,
    Heartbeat,
    HeartbeatReply,
    Message,
    VoteReply,
    VoteRequest,
)
from tests.simulation.explore.raft_nodes import IDS, Facts, Log, Nodes
from tests.simulation.explore.search import Search

ASSUMPTIONS = frozenset({"entries reported", "term reported", "no old leader"})
_LINKS = tuple(permutations(range(3), 2))
_ROUND_TRIPS_MAX = 8

type Step = tuple[Any, ...]
"""The name of a method of `_Run`, and the positions in `IDS` of the nodes that it takes."""


def searches() -> list[Search[Any, Any]]:
    """Return the searches of `make explore`."""
    spaces = {
        "image": RaftSpace("image"),
        "image-whole-elections": RaftSpace("image", splits_elections=False),
        "image-three-terms": RaftSpace("image", terms=3, commands=0, splits_elections=False),
        "crash": RaftSpace("crash", defers_sync=True),
        "crash-three-terms": RaftSpace("crash", terms=3, splits_elections=False, defers_sync=True),
        "wipe": RaftSpace("wipe"),
        "network": RaftSpace("network"),
    }
    return [Search(f"raft/{name}", space, max_states=100_000) for name, space in spaces.items()]


class Loss(NamedTuple):
    """What a restore made its node forget, as far as no peer has reported it since."""

    entries: frozenset[tuple[int, bytes]] = frozenset()
    vote_term: int = 0
    """The term of the latest vote that the image lacks. Recorded from the time of the image."""
    term: int = 0


class State(NamedTuple):
    nodes: tuple[int, ...]
    """The numbers of their states in `Nodes`."""
    queues: tuple[tuple[Message, ...], ...] = ((),) * 9
    """The messages from node `a` to node `b` are at `3 * a + b`."""
    commands: int = 0
    committed: Log = ()
    won_terms: frozenset[int] = frozenset()
    victim: int | None = None
    """The node that the fault has chosen."""
    pending: int | tuple[Message, ...] | None = None
    """The image that will be restored, or the duplicates that will arrive."""
    unconnected: frozenset[int] = frozenset()
    """The peers that the victim has not connected to since it restarted."""
    loss: Loss = Loss()


class _BrokenAssumptionError(Exception):
    """The step is outside of what the rules promise to handle."""


@dataclass
class RaftSpace:
    """Runs from a cluster in which n1 leads term 1, up to `terms` terms and `commands` commands."""

    fault: str
    terms: int = 2
    commands: int = 1
    victims: tuple[int, ...] = (0, 2)
    """The nodes that may lose their memory or disk. n2 would add nothing, because it starts out like n3."""
    splits_elections: bool = True
    """Whether other steps may come between the pre-vote, the vote and the counting of an election."""
    defers_sync: bool = False
    assumptions: frozenset[str] = ASSUMPTIONS
    start: tuple[Step, ...] = ()
    """Steps that every run starts with. They do not count toward the depth."""

    def __post_init__(self) -> None:
        self.nodes = Nodes(self.defers_sync)

    def initial(self) -> State:
        run = _Run(self, State(tuple(map(self.nodes.new, IDS))))
        run.elect(0, 1)
        run.sync(0)
        for follower in (1, 2, 1):
            run.replicate(0, follower)
        assert all(run.facts(node).applied for node in range(3))
        return functools.reduce(self.after, self.start, run.state())

    def steps(self, state: State) -> Iterator[Step]:
        facts = [self.nodes.facts[number] for number in state.nodes]
        for a, b in _LINKS:
            if a == state.victim and b in state.unconnected:
                yield "connect", a, b
            elif b != state.victim or a not in state.unconnected:
                yield from self._link_steps(state, facts, a, b)
        for a in range(3):
            if facts[a].leader == a and state.commands < self.commands:
                yield "propose", a
            if facts[a].has_unsynced:
                yield "sync", a
            if state.victim is None and self.fault != "network" and a in self.victims:
                yield self.fault, a
        if state.pending is not None:
            yield ("restore" if self.fault == "image" else "deliver_duplicates"), state.victim

    def _link_steps(self, state: State, facts: list[Facts], a: int, b: int) -> Iterator[Step]:
        if state.queues[3 * a + b]:
            yield "deliver", a, b
            if state.victim is None and self.fault == "network":
                yield "duplicate", a, b
        if facts[a].leader == a:
            yield "replicate", a, b
        if facts[a].term < self.terms:
            yield "elect", a, b
            if self.splits_elections:
                yield "pre_vote", a, b
        # Watermarks from before the image reveal nothing.
        if self.fault == "image" and state.victim is not None and facts[a].leader == b:
            yield "fetch", a, b

    def after(self, state: State, step: Step) -> State:
        run = _Run(self, state)
        try:
            getattr(run, step[0])(*step[1:])
        except _BrokenAssumptionError:
            return state
        return run.state()

    def key(self, state: State) -> State:
        return state

    def check(self, state: State) -> None:
        """Do nothing: `_Run` checks after every input, even in the middle of a step."""

    def describe(self, path: Sequence[Step]) -> list[str]:
        steps = (*self.start, *path)
        return [" ".join([name, *(IDS[node] for node in nodes)]) for name, *nodes in steps]


class _Run:
    """A mutable copy of a `State`, with one method for each kind of step."""

    def __init__(self, space: RaftSpace, state: State) -> None:
        self.space = space
        nodes, queues, self.commands, self.committed, self.won_terms, *fault = state
        self.victim, self.pending, self.unconnected, self.loss = fault
        self.nodes, self.queues = list(nodes), list(queues)

    def state(self) -> State:
        history = self.commands, self.committed, self.won_terms
        fault = self.victim, self.pending, self.unconnected, self.loss
        return State(tuple(self.nodes), tuple(self.queues), *history, *fault)

    def facts(self, node: int) -> Facts:
        return self.space.nodes.facts[self.nodes[node]]

    def is_restored(self, node: int) -> bool:
        return node == self.victim and self.pending is None and self.space.fault == "image"

    # --- inputs and checks -----------------------------------------------------------------------

    def input(self, node: int, name: str, *arguments: Any) -> None:
        was_leader = self.facts(node).leader == node
        self.nodes[node], sent = self.space.nodes.run(self.nodes[node], name, *arguments)
        for message in sent:
            self._send(node, IDS.index(message.to_id), message)
        facts, id = self.facts(node), IDS[node]
        if facts.leader == node and not was_leader:
            self._assume_informed(node, facts.term)
            assert facts.term not in self.won_terms, f"{id} wins term {facts.term} a second time"
            self.won_terms |= {facts.term}
            # A delayed vote can elect the leader of an old term, which can no longer commit.
            if facts.term == max(self.won_terms):
                has_all = facts.log[: len(self.committed)] == self.committed
                assert has_all, f"{id} leads without the committed entries {self.committed}"
        shorter, longer = sorted((facts.applied, self.committed), key=len)
        assert longer[: len(shorter)] == shorter, f"{id}'s entries differ from the committed ones"
        self.committed = longer
        assert not facts.is_stale or self.is_restored(node), f"{id} is intact, but is stale"
        assert not facts.was_rolled_back, f"{id} concludes that its memory was rolled back"

    def _send(self, a: int, b: int, message: Message) -> None:
        if a == self.victim:
            is_vote = isinstance(message, VoteReply) and message.granted
            if is_vote:
                self._assume_informed(a, message.term)
            if (is_vote or isinstance(message, VoteRequest)) and type(self.pending) is int:
                self.loss = self.loss._replace(vote_term=message.term)
            # `Node.step` drops the acknowledgments of a member whose UUID has changed.
            if self.space.fault == "wipe" and isinstance(message, AppendReply | HeartbeatReply):
                return
        is_down = self.victim in (a, b) and a + b - self.victim in self.unconnected
        if not is_down and message not in self.queues[3 * a + b]:
            self.queues[3 * a + b] += (message,)

    def _assume(self, name: str, holds: bool) -> None:
        if not holds and name in self.space.assumptions:
            raise _BrokenAssumptionError

    def _assume_informed(self, node: int, term: int) -> None:
        """A restored node is about to vote in `term`, or to win it."""
        if self.is_restored(node):
            missing = self.loss.entries.intersection(self.committed) - set(self.facts(node).log)
            self._assume("entries reported", not missing)
            self._assume("term reported", term > self.loss.vote_term)

    def _hear_watermarks(self, node: int, report: LogReport) -> None:
        facts = self.facts(node)
        for mark in report.watermarks if self.is_restored(node) else ():
            if mark.uuid == facts.uuid and (mark.term, mark.index) > facts.report.last_position:
                self.loss = self.loss._replace(entries=frozenset())

    # --- Raft ------------------------------------------------------------------------------------

    def deliver(self, a: int, b: int) -> None:
        queue, self.queues[3 * a + b] = self.queues[3 * a + b], ()
        for message in queue:
            if self.is_restored(b) and isinstance(message, AppendRequest | Heartbeat):
                self._assume(
                    "no old leader", not self.facts(b).term <= message.term < self.loss.term
                )
            self.input(b, "step", message)

    def _round_trip(self, a: int, b: int) -> None:
        self.deliver(a, b)
        self.deliver(b, a)

    def replicate(self, a: int, b: int) -> None:
        """The leader `a` catches `b` up, and announces the commit index."""
        other = 3 * a + 3 - a - b
        for _ in range(2):
            self.input(a, "announce_commit")
            for _ in range(_ROUND_TRIPS_MAX):
                if self.queues[3 * a + b] or self.queues[3 * b + a]:
                    self._round_trip(a, b)
        self.queues[other] = tuple(m for m in self.queues[other] if not isinstance(m, Heartbeat))

    def pre_vote(self, a: int, b: int) -> None:
        """`a` times out and gets `b`'s reply to its pre-vote. Any vote request stays in flight."""
        for node in (a, b):  # a leader would ignore the request
            self.input(node, "step_down")
        other = 3 * a + 3 - a - b
        self.queues[3 * a + b], kept = (), self.queues[other]
        self.input(a, "campaign")
        self._round_trip(a, b)
        self.queues[other] = kept

    def elect(self, a: int, b: int) -> None:
        self.pre_vote(a, b)
        self._round_trip(a, b)

    def propose(self, a: int) -> None:
        self.commands += 1
        self.input(a, "propose", b"%d" % self.commands, 1, 0)

    def sync(self, a: int) -> None:
        self.input(a, "sync")

    def connect(self, a: int, b: int) -> None:
        """The restarted node `a` and its peer `b` exchange reports."""
        self.unconnected -= {b}
        facts = {node: self.facts(node) for node in (a, b)}
        self._hear_watermarks(a, facts[b].report)
        if facts[b].term >= self.loss.vote_term:
            self.loss = self.loss._replace(vote_term=0)
        for node, peer in ((a, b), (b, a)):
            self.input(node, "on_log_report", facts[peer].uuid, facts[peer].report)
            self.input(node, "report_link_up", IDS[peer], False)

    def fetch(self, a: int, leader: int) -> None:
        report = self.facts(leader).report
        self._hear_watermarks(a, report)
        self.input(a, "merge_watermarks", report.watermarks)

    # --- faults ----------------------------------------------------------------------------------

    def _disconnect(self, a: int) -> None:
        self.victim, self.unconnected = a, frozenset(range(3)) - {a}
        for b in range(3):
            self.queues[3 * a + b] = self.queues[3 * b + a] = ()

    def crash(self, a: int) -> None:
        self._disconnect(a)
        self.input(a, "restart")

    def wipe(self, a: int) -> None:
        self._disconnect(a)
        self.input(a, "wipe")

    def image(self, a: int) -> None:
        self.victim, self.pending = a, self.space.nodes.run(self.nodes[a], "restart")[0]

    def restore(self, a: int) -> None:
        before = self.facts(a)
        self.nodes[a], self.pending = self.pending, None
        lost = frozenset(before.log) - frozenset(self.facts(a).log)
        self.loss = self.loss._replace(entries=lost, term=before.term)
        self._disconnect(a)

    def duplicate(self, a: int, b: int) -> None:
        self.victim, self.pending = b, self.queues[3 * a + b]

    def deliver_duplicates(self, b: int) -> None:
        duplicates, self.pending = self.pending, None
        for message in duplicates:
            self.input(b, "step", message)
