"""The other servers: links to them, and the requests that they forward for their own clients.

Pure. To the leader, RemoteBatch and RemoteReads are clients like any connection, but their answers leave
as messages. An answer for a link that is down is dropped: the peer learns from the broken link, or from a
timeout (`AnswerTimeout`), that the outcome of its request is unknown.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from typing import Final, final

from resplock import levels
from resplock.limits import ANSWER_MS_MAX
from resplock.node.batches import LeadingTries
from resplock.node.messages import NodeMessage, NotProposed, Outdated, Results, pack
from resplock.operations import Origin, Result, Senders
from resplock.raft.core import RaftCore
from resplock.raft.entries import Member
from resplock.raft.replication import is_active
from resplock.types import NodeId


class Peer:
    """A working link to another node, until it breaks."""

    __slots__ = ("_outbox", "incarnation", "is_up", "level", "peer", "reads", "release", "round")

    def __init__(
        self,
        peer: NodeId,
        incarnation: int,
        outbox: list[tuple[NodeId, NodeMessage]],
        level: int = levels.FIRST,
        release: str = "",
    ) -> None:
        """level: the newest feature level that the peer knows. release: the version that it runs; empty for
        0.3.0 and earlier ones."""
        self.peer = peer
        self.incarnation = incarnation
        self.level = level
        self.release = release
        self.is_up = True
        self.round = 0
        """The first round of forwarded commands that this node takes: see `messages.Outdated`."""
        self.reads = RemoteReads(self)
        self._outbox = outbox

    def send(self, message: NodeMessage) -> None:
        """Send a message to the peer, unless the link has broken."""
        if self.is_up:
            self._outbox.append((self.peer, message))

    def give_back_reads(self) -> None:
        """Tell the peer that its unanswered queries will not be answered, so that it asks another leader.

        Answers to them that this node has yet to deliver go to the old RemoteReads, so that they are not
        taken for answers to later queries.
        """
        reads, self.reads = self.reads, RemoteReads(self)
        reads.give_back()

    def reject_outdated_reads(self, users_at: int) -> None:
        """Like `give_back_reads`, but the peer repeats its queries here, once it has applied the user change
        at `users_at`."""
        reads, self.reads = self.reads, RemoteReads(self)
        reads.reject_outdated(users_at)


@final
class Peers:
    """The other servers, as this node knows them."""

    __slots__ = ("_core", "_incarnations", "_outbox", "_rounds", "_uuids", "links")

    def __init__(self, core: RaftCore) -> None:
        self._core = core
        self.links: dict[NodeId, Peer] = {}
        """The links that are up."""
        self._incarnations: dict[NodeId, int] = {}
        """The process that each server was last linked from."""
        self._rounds: dict[NodeId, int] = {}
        """The `Peer.round` of each server's last link, since older messages may still arrive on the next."""
        self._uuids: dict[NodeId, str] = {}
        self._outbox: list[tuple[NodeId, NodeMessage]] = []

    def connect(self, id: NodeId, incarnation: int, level: int, release: str) -> int:
        """Add a link that has come up, and return the incarnation that the server had before."""
        link = self.links[id] = Peer(id, incarnation, self._outbox, level, release)
        former = self._incarnations.get(id, incarnation)
        self._incarnations[id] = incarnation
        if former == incarnation:
            link.round = self._rounds.get(id, 0)
        return former

    def disconnect(self, id: NodeId) -> bool:
        """Remove a link that has broken, and return whether there was one."""
        link = self.links.pop(id, None)
        if link is None:
            return False
        link.is_up = False
        self._rounds[id] = link.round
        return True

    def identify(self, member: Member) -> None:
        """Note the uuid of the server that the next link with this id leads to."""
        self._uuids[member.id] = member.uuid

    def is_stranger(self, id: NodeId) -> bool:
        """Return whether the linked server is not the member of this id that this leader replicates to."""
        progress = self._core.progress.get(id)
        uuid = self._uuids.get(id)
        return bool(uuid and progress and progress.uuid and progress.uuid != uuid)

    def is_silent(self, id: NodeId) -> bool:
        """Return whether a member no longer answers this leader. It may hang while its link is up."""
        progress = self._core.progress.get(id)
        return progress is not None and not (
            is_active(self._core, progress) or self.is_stranger(id)
        )

    def leader(self) -> Peer | None:
        """Return the link to the current leader, or None if there is no leader or no link to it."""
        leader_id = self._core.leader_id
        return None if leader_id is None else self.links.get(leader_id)

    def take_messages(self) -> list[tuple[NodeId, NodeMessage]]:
        """Return the messages to send since the last call, in order."""
        if not self._outbox:
            return []
        messages = self._outbox[:]
        self._outbox.clear()
        return messages


class Remote:
    """A peer as a client of this node."""

    __slots__ = ("_link",)

    sender: Final = b""

    def __init__(self, link: Peer) -> None:
        self._link = link

    def deliver(self, results: Sequence[Result]) -> None:
        """Send the peer the answers to its oldest requests."""
        raise NotImplementedError

    def give_back(self) -> None:
        """Tell the peer that its requests were not carried out, so that it asks another leader."""
        raise NotImplementedError

    def abort(self) -> None:
        """Do nothing: no state is kept for the peer."""


class RemoteBatch(Remote):
    """A batch of commands, or an operator's request, that a peer forwarded: answered in one message."""

    __slots__ = ("_round", "_serial", "_users_at", "leading_tries", "senders")

    def __init__(
        self,
        link: Peer,
        serial: int,
        leading_tries: LeadingTries = (),
        users_at: int = 0,
        round: int = 0,
        senders: Senders | None = None,
    ) -> None:
        """users_at, round, senders: see `messages.Forward`."""
        super().__init__(link)
        self._serial = serial
        self._users_at = users_at
        self._round = round
        self.leading_tries = leading_tries
        """The leading tries that the peer found in the batch."""
        self.senders = senders

    def deliver(self, results: Sequence[Result]) -> None:
        self._link.send(Results(self._serial, pack(results)))

    def give_back(self) -> None:
        self._link.send(NotProposed(self._serial))

    def origin(self, begin: int, left_out: tuple[int, ...]) -> Origin:
        """Return the name of this batch in an entry, where it begins at the position `begin`."""
        link = self._link
        return Origin(link.peer, link.incarnation, self._serial, begin, left_out)

    def is_sent_back(self, users_at: int) -> bool:
        """Send the batch back if the peer has checked it by rules from before the change at `users_at`, and
        return whether that was so.

        Once it was, nothing is taken from the peer until it has heard of that and begins its next round: it
        submits everything again that it has sent meanwhile.
        """
        link = self._link
        if self._round >= link.round and self._users_at >= users_at:
            return False
        link.round = max(link.round, self._round + 1)
        link.send(Outdated(self._serial, users_at))
        return True


class RemoteReads(Remote):
    """All queries that a peer forwarded. They count as one client's, so that their answers stay in order."""

    __slots__ = ("_expected", "_results")

    def __init__(self, link: Peer) -> None:
        super().__init__(link)
        self._expected: deque[tuple[int, int]] = deque()
        self._results: list[Result] = []

    def expect(self, serial: int, count: int) -> None:
        """Expect `count` answers for the message `serial`."""
        self._expected.append((serial, count))

    def deliver(self, results: Sequence[Result]) -> None:
        self._results += results
        while self._expected and len(self._results) >= self._expected[0][1]:
            serial, count = self._expected.popleft()
            self._link.send(Results(serial, pack(self._results[:count])))
            del self._results[:count]

    def give_back(self) -> None:
        for serial, _ in self._expected:
            self._link.send(NotProposed(serial))
        self._expected.clear()

    def reject_outdated(self, users_at: int) -> None:
        """Reject all unanswered queries as checked against the permissions from before `users_at`."""
        for serial, _ in self._expected:
            self._link.send(Outdated(serial, users_at))
        self._expected.clear()


@final
class AnswerTimeout:
    """Measures how long the oldest request to the leader has been unanswered."""

    __slots__ = ("_serial", "_since_ms")

    def __init__(self) -> None:
        self._serial = 0
        self._since_ms = 0

    def is_overdue(self, serial: int, now_ms: int) -> bool:
        """Return whether the leader has left `serial`, the oldest request, unanswered for ANSWER_MS_MAX.

        serial: 0 when no request is unanswered.
        """
        if serial != self._serial:
            self._serial, self._since_ms = serial, now_ms
        return serial != 0 and now_ms - self._since_ms >= ANSWER_MS_MAX
