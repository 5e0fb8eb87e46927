"""The consistency check: detects members whose state machines have diverged.

Pure, and runs on the leader. The leader periodically picks a time slightly ahead on the replicated clock.
Each member hashes its state as of the first entry at or after that time, which is the same entry everywhere,
and sends the digests to the leader (`digester`). If any buckets of keys differ, the leader runs a second
round that also lists the keys in those buckets.

The check excludes disconnected members, and members that run 0.3.0 or older, which do not support its
messages.

Invariant: a state that was copied from a peer does not count toward a majority until a check has verified it.
Otherwise a diverged leader could form a majority with the members that received its snapshot.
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
    """The result of a consistency check."""

    index: int
    """The log index at which the states were compared."""
    groups: tuple[tuple[NodeId, ...], ...]
    """The members, grouped by identical state. The first group is the one that an operator trusts, or else
    the one with the most voters.
    """
    is_decided: bool
    """Whether the first group is known to be correct: it has a majority of the voters, not counting
    unverified copies, or it has all voters, or an operator trusts it.
    """
    keys: tuple[LockName, ...] = ()
    """The keys that differ between groups, up to `limits.DIFFERING_KEYS_MAX`."""
    has_more_keys: bool = False
    others: tuple[str, ...] = ()
    """The titles of the differing parts of the state other than keys."""
    replaced: tuple[NodeId, ...] = ()
    """The members that resynced recently, and are therefore not resynced again automatically."""

    @property
    def are_equal(self) -> bool:
        """Whether all compared members are consistent."""
        return len(self.groups) == 1

    @property
    def differing(self) -> tuple[NodeId, ...]:
        """The members outside the first group, or all members if no group is known to be correct."""
        if self.are_equal:
            return ()
        wrong = self.groups[1:] if self.is_decided else self.groups
        return tuple(sorted([id for group in wrong for id in group]))

    def __str__(self) -> str:
        if self.are_equal:
            return f"{listed(self.groups[0])} are consistent"
        if not self.is_decided:
            return f"{listed(self.differing)} have diverged, and no majority agrees"
        verb = "has" if len(self.differing) == 1 else "have"
        return f"{listed(self.differing)} {verb} diverged from {listed(self.groups[0])}"


class Comparison:
    """Schedules and evaluates consistency checks while this node is the leader."""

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
        """every_ms: the interval between checks; 0 to check only at an operator's request."""
        self._core = core
        self._peers = peers
        self._digester = digester
        self._every_ms = every_ms
        self.answers = answers
        self._requests: list[PendingRequest] = []
        """The operator requests that wait for the next check."""
        self._served: list[PendingRequest] = []
        """The operator requests that wait for the check in progress."""
        self._next_ms = 0
        """The local time at which the next check starts; 0 if none is scheduled."""
        self._deadline_ms = 0
        """The local time at which to stop waiting for digests; 0 if no check is in progress."""
        self._serial = 0
        self._wanted: tuple[int, ...] = ()
        """The buckets whose keys the members list in the current round."""
        self._asked: dict[NodeId, Peer] = {}
        """The links over which the current round's requests were sent."""
        self._digested: dict[NodeId, Digested] = {}
        self.last: Finding | None = None
        """The result of the last check in this leader's term."""
        self.found_ms = 0
        """The local time at which the last check finished."""
        self.unlogged: deque[Finding] = deque(maxlen=_UNLOGGED_MAX)
        """The results that the runtime has not logged yet. Unlike `last`, they survive a loss of leadership.
        The oldest ones are dropped when the queue is full.
        """
        self.is_trusted = False
        """Whether an operator has declared this node's state correct, overriding the majority."""

    def ask(self, pending: PendingRequest, request: CompareTables) -> None:
        """Queue a RAFT.COMPARE request for a check that starts as soon as possible.

        If the request trusts another node, transfer leadership to that node first. The request is then
        resubmitted to the new leader.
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
            refused = CommandError(
                f"not compared: {id} must become the leader first, but {refusal.value}"
            )
            self.answers.append((pending.client, [refused]))

    def give_up(self, why: str) -> None:
        """Fail all pending requests, because this node cannot hash its own state.

        During a leadership transfer, do nothing: the new leader will serve the requests.
        """
        if not self._core.is_transferring:
            self._served, self._requests = self._served + self._requests, []
            self._deadline_ms = 0
            self._answer(CommandError(f"not compared: {why}"))

    def stop(self) -> list[PendingRequest]:
        """Reset after a loss of leadership, and return the pending requests."""
        self._next_ms = self._deadline_ms = 0
        self.last = None
        self.is_trusted = False
        unanswered = self._served + self._requests
        self._served, self._requests = [], []
        return unanswered

    def soon(self, now_ms: int) -> None:
        """Move the next scheduled check forward, because a member has restarted and reloaded its state."""
        if self._next_ms:
            self._next_ms = min(self._next_ms, now_ms + limits.COMPARED_SOON_MS)

    def hurry(self, now_ms: int) -> None:
        """Schedule a check for the next tick."""
        self._next_ms = now_ms

    @property
    def is_comparing(self) -> bool:
        """Whether a check is in progress."""
        return self._deadline_ms > 0

    def tick(self, now_ms: int, clock_ms: int) -> None:
        """Start a check if one is due, or conclude the current round once it is complete or times out."""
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
        """Fail the requests that trust another node, because the leadership transfer to it has failed."""
        for pending in list(self._requests):
            id = _trusted(pending.request)
            if id not in (None, self._core.id):
                text = f"not compared: {id} must become the leader first, but did not take over in time"
                self.answers.append((pending.client, [CommandError(text)]))
                self._requests.remove(pending)

    @property
    def _is_waiting(self) -> bool:
        """Whether a missing digest may still arrive."""
        if self._core.id not in self._digested:
            return True
        return any(link.is_up and id not in self._digested for id, link in self._asked.items())

    def _begin(self, now_ms: int, clock_ms: int, buckets: tuple[int, ...]) -> None:
        """Request digests from all members, as of a time slightly ahead on the replicated clock."""
        self._next_ms = now_ms + self._every_ms if self._every_ms else 0
        links = self._peers.links
        self._asked = {
            id: links[id] for id in self._core.progress if id in links and links[id].release
        }
        if not self._asked:
            self._answer(
                CommandError(
                    "not compared: no other node that supports consistency checks is connected"
                )
            )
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
        """Record a member's digests, unless they belong to an earlier round."""
        if (digested.term, digested.serial) == (self._core.term, self._serial):
            self._digested[id] = digested

    def _conclude(self, now_ms: int, clock_ms: int) -> None:
        """Compare the digests. If buckets differ in the first round, start a second to list their keys."""
        self._deadline_ms = 0
        own = self._digested.get(self._core.id)
        answers = {
            id: each
            for id, each in sorted(self._digested.items())
            if own is not None and (each.version, each.index) == (digests.VERSION, own.index)
        }
        if own is None or len(answers) < 2:
            self._answer(CommandError("not compared: the other nodes did not reply in time"))
            return
        buckets = _differing_buckets([each.buckets for each in answers.values()])
        if buckets and not self._wanted:
            self._begin(now_ms, clock_ms, tuple(buckets[: limits.COMPARED_BUCKETS_MAX]))
            return
        self.last, self.found_ms = self._judge(own.index, answers, buckets), now_ms
        self.unlogged.append(self.last)
        self._answer(Bulk(str(self.last).encode()))

    def _answer(self, result: Result) -> None:
        """Reply to the requests that wait for the current check."""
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
            is_decided = True  # all voters agree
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
        """Count the voters among `ids`, excluding those in `copies`."""
        voters = self._core.membership.voter_ids
        return sum([id in voters and id not in copies for id in ids])


def _trusted(request: Request) -> NodeId | None:
    """Return the node whose state the request declares correct, or None."""
    return request.trusted if isinstance(request, CompareTables) else None


def _differing_buckets(digests: Sequence[bytes]) -> list[int]:
    """Return the buckets whose digests differ between members."""
    first = digests[0]
    if all(each == first for each in digests):
        return []
    return [
        begin // DIGEST_BYTES
        for begin in range(0, len(first), DIGEST_BYTES)
        if len({each[begin : begin + DIGEST_BYTES] for each in digests}) > 1
    ]


def _differing_keys(answers: Iterable[Digested]) -> list[LockName]:
    """Return the sorted keys whose digests differ, within the buckets that every member has listed."""
    keys = [dict(each.keys) for each in answers]
    found: set[LockName] = set()
    for bucket in set.intersection(*map(set, keys)):
        first, *others = [set(each[bucket]) for each in keys]
        for other in others:
            found.update([name for name, _ in first ^ other])
    return sorted(found)
