"""Finds members whose tables differ, although they have applied the same entries.

Pure. This is the leader's work. Now and then it names a moment on the replicated clock, a little ahead. Each
member digests its table as of the first entry from that moment on, which is the same entry everywhere, and
tells the leader (`digester`). If not all digests are equal, the leader asks for others, and this time for the
keys in the buckets that differ.

Members that are not connected, or run 0.3.0 or an earlier release, are left out. The latter do not know these
messages.

Invariant: a table that came from another node proves nothing until it was compared. A leader whose table is
wrong may have sent it to others before anybody knew, and together they are no majority.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Container, Iterable, Sequence

import msgspec

from resplock import limits
from resplock.errors import CommandError
from resplock.node.administration import CompareTables, Request
from resplock.node.batches import Answers
from resplock.node.digester import Digester
from resplock.node.membership import PendingRequest
from resplock.node.messages import Digested, Judged, TakeDigest
from resplock.node.peers import Peer, Peers
from resplock.node.upgrade_status import listed
from resplock.operations import Bulk, Result
from resplock.raft.core import RaftCore
from resplock.state import digests
from resplock.state.digests import DIGEST_BYTES
from resplock.types import LockName, NodeId

_UNLOGGED_MAX = 16


class Finding(msgspec.Struct, frozen=True):
    """What a comparison has found."""

    index: int
    """The log index as of which the tables were compared."""
    groups: tuple[tuple[NodeId, ...], ...]
    """The members that hold the same. Those of the largest group come first, or the one that an operator has
    chosen."""
    is_decided: bool
    """Whether the first group is right: it has a majority of the voters without copies, or was chosen."""
    keys: tuple[LockName, ...] = ()
    """Some of the keys that are not the same in all groups: up to limits.DIFFERING_KEYS_MAX."""
    has_more_keys: bool = False
    others: tuple[str, ...] = ()
    """What else is not the same, in words."""
    replaced: tuple[NodeId, ...] = ()
    """The members whose tables were replaced lately, so that they are not replaced again by themselves."""

    @property
    def are_equal(self) -> bool:
        """Whether all members that were compared hold the same."""
        return len(self.groups) == 1

    @property
    def differing(self) -> tuple[NodeId, ...]:
        """The members that differ from the first group; all of them if nobody knows who is right."""
        if self.are_equal:
            return ()
        wrong = self.groups[1:] if self.is_decided else self.groups
        return tuple(sorted([id for group in wrong for id in group]))

    def __str__(self) -> str:
        if self.are_equal:
            return f"{listed(self.groups[0])} hold the same"
        if not self.is_decided:
            return f"{listed(self.differing)} hold different things, and no majority agrees"
        verb = "holds" if len(self.differing) == 1 else "hold"
        return f"{listed(self.differing)} {verb} something else than {listed(self.groups[0])}"


class Comparison:
    """The comparisons that a node makes while it leads."""

    __slots__ = (
        "_asked",
        "_core",
        "_deadline_ms",
        "_digested",
        "_digester",
        "_every_ms",
        "_next_ms",
        "_peers",
        "_requests",
        "_serial",
        "_served",
        "_wanted",
        "answers",
        "found_ms",
        "is_trusted",
        "last",
        "unlogged",
    )

    def __init__(
        self, core: RaftCore, peers: Peers, digester: Digester, every_ms: int, answers: Answers
    ) -> None:
        """every_ms: the time between two comparisons; 0 for none but those that operators ask for."""
        self._core = core
        self._peers = peers
        self._digester = digester
        self._every_ms = every_ms
        self.answers = answers
        self._requests: list[PendingRequest] = []
        """Operators who wait for the next comparison."""
        self._served: list[PendingRequest] = []
        """Those who wait for the present one."""
        self._next_ms = 0
        """When to begin the next one, by this process's clock; 0 while this node does not lead."""
        self._deadline_ms = 0
        """When to do without the answers that are missing; 0 while no comparison is going on."""
        self._serial = 0
        self._wanted: tuple[int, ...] = ()
        """The buckets whose keys are listed this time."""
        self._asked: dict[NodeId, Peer] = {}
        """The links over which members were asked."""
        self._digested: dict[NodeId, Digested] = {}
        self.last: Finding | None = None
        """What the last comparison of this leadership has found."""
        self.found_ms = 0
        """When it did, by this process's clock."""
        self.unlogged: deque[Finding] = deque(maxlen=_UNLOGGED_MAX)
        """The results that the runtime has not logged yet. Unlike `last`, they outlive the leadership. The
        oldest ones are dropped when the queue is full."""
        self.is_trusted = False
        """Whether an operator has said that this node's table is right, whatever the majority holds."""

    def ask(self, pending: PendingRequest, request: CompareTables) -> None:
        """Compare as soon as possible, and tell the operator what was found.

        If another node is trusted, it has to lead first. The request then goes there with the lead.
        """
        self._requests.append(pending)
        id = request.trusted
        if id in (None, self._core.id):
            return
        if id in self._peers.links:
            self._peers.links[id].send(Judged(self._core.term, False))
        refusal = self._core.transfer(id)
        if refusal is not None:
            self._requests.remove(pending)
            refused = CommandError(f"not compared: {id} has to lead for that, but {refusal.value}")
            self.answers.append((pending.client, [refused]))

    def give_up(self, why: str) -> None:
        """Answer the operators who wait, because this node cannot compare its own table.

        One who has chosen another node is answered by that one, once it leads.
        """
        if not self._core.is_transferring:
            self._served, self._requests = self._served + self._requests, []
            self._deadline_ms = 0
            self._answer(CommandError(f"not compared: {why}"))

    def stop(self) -> list[PendingRequest]:
        """Forget everything, because this node does not lead any more. Return the unanswered requests."""
        self._next_ms = self._deadline_ms = 0
        self.last = None
        self.is_trusted = False
        unanswered = self._served + self._requests
        self._served, self._requests = [], []
        return unanswered

    def soon(self, now_ms: int) -> None:
        """Compare soon, because the table of a member was restored."""
        if self._next_ms:
            self._next_ms = min(self._next_ms, now_ms + limits.COMPARED_SOON_MS)

    def hurry(self, now_ms: int) -> None:
        """Compare at once."""
        self._next_ms = now_ms

    @property
    def is_comparing(self) -> bool:
        """Whether a comparison is going on."""
        return self._deadline_ms > 0

    def tick(self, now_ms: int, clock_ms: int) -> None:
        """Let time pass: begin a comparison, or do without the answers that are missing."""
        if self.is_comparing:
            if now_ms >= self._deadline_ms or not self._is_waiting:
                self._conclude(now_ms, clock_ms)
            return
        if self._every_ms and not self._next_ms:
            self._next_ms = now_ms + min(limits.COMPARED_SOON_MS, self._every_ms)
        if self._core.is_transferring:
            return
        self._refuse_left()
        if self._requests or 0 < self._next_ms <= now_ms:
            self._served, self._requests = self._requests, []
            if any(_trusted(pending.request) == self._core.id for pending in self._served):
                self.is_trusted = True
            self._begin(now_ms, clock_ms, ())

    def _refuse_left(self) -> None:
        """Answer the operators who have chosen another node, which did not take the lead."""
        for pending in list(self._requests):
            id = _trusted(pending.request)
            if id not in (None, self._core.id):
                text = f"not compared: {id} has to lead for that, and did not take over in time"
                self.answers.append((pending.client, [CommandError(text)]))
                self._requests.remove(pending)

    @property
    def _is_waiting(self) -> bool:
        """Whether an answer is missing that may still come."""
        if self._core.id not in self._digested:
            return True
        return any(link.is_up and id not in self._digested for id, link in self._asked.items())

    def _begin(self, now_ms: int, clock_ms: int, buckets: tuple[int, ...]) -> None:
        """Ask all members for digests as of a moment ahead."""
        self._next_ms = now_ms + self._every_ms if self._every_ms else 0
        links = self._peers.links
        self._asked = {
            id: links[id] for id in self._core.progress if id in links and links[id].release
        }
        if not self._asked:
            self._answer(CommandError("not compared: no other node is connected that can be"))
            return
        self._serial += 1
        self._deadline_ms = now_ms + limits.COMPARING_MS_MAX
        self._wanted, self._digested = buckets, {}
        moment_ms = clock_ms + limits.COMPARED_AHEAD_MS
        wanted = TakeDigest(self._core.term, self._serial, moment_ms, buckets)
        for link in self._asked.values():
            link.send(wanted)
        self._digester.ask(wanted, lambda digested: self.take(self._core.id, digested))

    def take(self, id: NodeId, digested: Digested) -> None:
        """Take the answer of a member."""
        if (digested.term, digested.serial) == (self._core.term, self._serial):
            self._digested[id] = digested

    def _conclude(self, now_ms: int, clock_ms: int) -> None:
        """Compare the answers. If any differ, ask for the keys, unless these are there already."""
        self._deadline_ms = 0
        own = self._digested.get(self._core.id)
        answers = {
            id: each
            for id, each in sorted(self._digested.items())
            if own is not None and (each.version, each.index) == (digests.VERSION, own.index)
        }
        if own is None or len(answers) < 2:
            self._answer(CommandError("not compared: the other nodes have not answered in time"))
            return
        buckets = _differing_buckets([each.buckets for each in answers.values()])
        if buckets and not self._wanted:
            self._begin(now_ms, clock_ms, tuple(buckets[: limits.COMPARED_BUCKETS_MAX]))
            return
        self.last, self.found_ms = self._judge(own.index, answers, buckets), now_ms
        self.unlogged.append(self.last)
        self._answer(Bulk(str(self.last).encode()))

    def _answer(self, result: Result) -> None:
        """Answer the operators who have asked for the present comparison."""
        self.answers.extend([(pending.client, [result]) for pending in self._served])
        self._served = []

    def _judge(self, index: int, answers: dict[NodeId, Digested], buckets: list[int]) -> Finding:
        groups: dict[object, list[NodeId]] = {}
        for id, each in answers.items():
            groups.setdefault((each.buckets, each.others), []).append(id)
        copies = {id for id, each in answers.items() if each.is_copy}
        ordered = sorted(
            groups.values(),
            key=lambda ids: (self._count_voters(ids, copies), self._count_voters(ids, ())),
            reverse=True,
        )
        membership = self._core.membership
        is_decided = self._count_voters(ordered[0], copies) >= membership.quorum
        if len(ordered) == 1 and self._count_voters(ordered[0], ()) == len(membership.voter_ids):
            is_decided = True  # nobody has anything else
        if self.is_trusted:
            ordered.sort(key=lambda group: self._core.id not in group)
            is_decided, self.is_trusted = True, len(ordered) > 1
        keys = _differing_keys(answers.values())
        others = [dict(each.others) for each in answers.values()]
        titles = [title for title in others[0] if len({each.get(title) for each in others}) > 1]
        return Finding(
            index,
            tuple(map(tuple, ordered)),
            is_decided,
            tuple(keys[: limits.DIFFERING_KEYS_MAX]),
            len(keys) > limits.DIFFERING_KEYS_MAX or len(buckets) > len(self._wanted),
            tuple(titles),
            tuple(
                [id for id, each in answers.items() if each.was_replaced and not self.is_trusted]
            ),
        )

    def _count_voters(self, ids: Sequence[NodeId], copies: Container[NodeId]) -> int:
        """Return how many of these members are voters, without those that have copies."""
        voters = self._core.membership.voter_ids
        return sum([id in voters and id not in copies for id in ids])


def _trusted(request: Request) -> NodeId | None:
    """Return the node whose table an operator has chosen, if any."""
    return request.trusted if isinstance(request, CompareTables) else None


def _differing_buckets(digests: Sequence[bytes]) -> list[int]:
    """Return the buckets that do not have the same digest everywhere."""
    first = digests[0]
    if all(each == first for each in digests):
        return []
    return [
        begin // DIGEST_BYTES
        for begin in range(0, len(first), DIGEST_BYTES)
        if len({each[begin : begin + DIGEST_BYTES] for each in digests}) > 1
    ]


def _differing_keys(answers: Iterable[Digested]) -> list[LockName]:
    """Return the keys, sorted, that do not have the same digest everywhere, in the buckets that all have
    listed."""
    keys = [dict(each.keys) for each in answers]
    found: set[LockName] = set()
    for bucket in set.intersection(*map(set, keys)):
        first, *others = [set(each[bucket]) for each in keys]
        for other in others:
            found.update([name for name, _ in first ^ other])
    return sorted(found)
