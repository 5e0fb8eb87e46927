"""What a node does while another one leads: it passes on what its clients ask, and takes the answers.

Pure. A request is repeated when it certainly had no effect, or has none (a query). The outcome of a command
that the leader may have proposed is InDoubt when its answer is lost.
"""

from __future__ import annotations

from itertools import islice
from typing import final

from resplock import levels, limits
from resplock.errors import CommandError
from resplock.node.administration import (
    CompareTables,
    RaiseLevel,
    RemoveServer,
    SkipCommand,
    Transfer,
    with_leader,
)
from resplock.node.admission import LEVEL_UNKNOWN, Admission
from resplock.node.backlog import Backlog
from resplock.node.batches import Answers, Batch
from resplock.node.disconnects import Disconnects
from resplock.node.membership import PendingRequest
from resplock.node.messages import Administer, Ask, Forward
from resplock.node.peers import AnswerTimeout, Peer, Peers
from resplock.node.reads import Asked, Reads
from resplock.node.refusals import leading_tries_of
from resplock.node.senders import senders_of
from resplock.node.settings import NodeSettings
from resplock.operations import (
    Busy,
    Done,
    InDoubt,
    Look,
    Moved,
    NameOrigins,
    Operation,
    Query,
    Result,
    encode_batch,
)
from resplock.raft.core import RaftCore
from resplock.state.table import LockTable
from resplock.types import LockName, NodeId, Term, hash_slot

_NO_NAME = LockName(b"\0")


@final
class Forwarder:
    """The requests of this node's clients to the leader."""

    __slots__ = (
        "_admission",
        "_applied",
        "_oldest_command",
        "_oldest_question",
        "_peers",
        "_round",
        "_serial",
        "_settings",
        "_stale_since_ms",
        "_users_needed",
        "_view",
        "answers",
        "backlog",
        "core",
        "disconnects",
        "pipeline",
        "queries",
        "reads",
        "rejected_by",
        "requests",
        "table",
    )

    def __init__(
        self,
        core: RaftCore,
        table: LockTable,
        settings: NodeSettings,
        peers: Peers,
        backlog: Backlog,
        reads: Reads,
        admission: Admission,
        disconnects: Disconnects,
        answers: Answers,
    ) -> None:
        self.core = core
        self._admission = admission
        self.table = table
        self.backlog = backlog
        self.pipeline = backlog.pipeline
        self.reads = reads
        self.disconnects = disconnects
        self.queries: dict[int, list[Asked]] = {}
        """The queries that the leader has not answered yet, by the serial of their message, in order."""
        self.requests: dict[int, PendingRequest] = {}
        """The same, of operators' requests."""
        self._settings = settings
        self._peers = peers
        self.answers = answers
        self._serial = 0
        self._view: tuple[NodeId | None, Term] = (None, core.term)
        """The leader and term that `queries` and `requests` were sent to."""
        self.rejected_by: tuple[NodeId | None, Term] | None = None
        """The leader and term that took nothing from this node: that node does not lead."""
        self._oldest_command = AnswerTimeout()
        self._oldest_question = AnswerTimeout()
        self._stale_since_ms: int | None = None
        self._applied = 0
        """How far the log was applied at the last tick."""
        self._round = 0
        """How many times the leader has sent commands back, because this node's users were outdated."""
        self._users_needed = 0
        """The change of users that this node must follow before it forwards more commands."""

    @property
    def last_serial(self) -> int:
        """The serial of the last message to a leader."""
        return self._serial

    @property
    def can_ask(self) -> bool:
        """Whether there is a link to the leader, which takes commands from this node."""
        rejected = (self.core.leader_id, self.core.term) == self.rejected_by
        return not rejected and self._knows_users and self._peers.leader() is not None

    @property
    def _knows_users(self) -> bool:
        return self.backlog.users_at >= self._users_needed

    # --- requests --------------------------------------------------------------------------------

    def ask_leader(self) -> None:
        """Send the leader what was submitted since the last turn, or tell the clients to do so."""
        view = self.core.leader_id, self.core.term
        if view != self._view:
            self.ask_again()
            self._view = view
        leader = self._peers.leader()
        if leader is None or view == self.rejected_by:
            if self.backlog.requests:
                self._confirm_own_removal()
        else:
            self._forward_requests(leader)
            if self._settings.redirects:
                self.redirect(leader)
            else:
                self.forward(leader)
        self.backlog.limit()

    def forward(self, leader: Peer) -> None:
        """Send all queries and commands to the leader, unless this node lacks a change of users."""
        if not self._knows_users:
            return
        term = self.core.term
        asked = self.reads.asked
        while asked:
            part, asked = asked[: limits.READS_FORWARDED_MAX], asked[limits.READS_FORWARDED_MAX :]
            serial = self._next_serial()
            self.queries[serial] = part
            leader.send(Ask(term, serial, [query for _, query in part], self.backlog.users_at))
        self.reads.asked = []
        if self.backlog.batch.clients and self.backlog.may_leave():
            self._forward_batch(self.backlog.take_batch(), leader)

    def _forward_batch(self, batch: Batch, leader: Peer) -> None:
        """Send a batch to the leader, with the leading tries that it may refuse without an entry."""
        if self.pipeline.commands + len(batch.operations) > limits.PROPOSALS_QUEUED_MAX:
            self.pipeline.refused(batch, Busy("too many commands wait for the leader"))
            return
        batch.refused = self._admission.not_forwarded(batch.operations, leader)
        logged = batch.logged
        if not logged:
            self.pipeline.answer_in_turn(batch, batch.completed(()))
            return
        payload_bytes = len(encode_batch(logged))
        if batch.is_too_large(payload_bytes, limits.FORWARDED_COMMANDS_MAX):
            for half in batch.halves():
                self._forward_batch(half, leader)
            return
        serial = self._next_serial()
        tries = () if batch.refused else leading_tries_of(batch, self.pipeline, self.table)
        self.pipeline.forwarded(
            batch,
            leader.peer,
            self.core.term,
            serial,
            is_named=self.table.feature_level >= levels.RELEASE_0_3 and not self.core.is_unfit,
        )
        senders = None
        if leader.level >= levels.RELEASE_0_4:  # it logs them if the feature level allows
            senders = senders_of(batch)
        forward = Forward(
            self.core.term, serial, logged, tries, batch.users_at, self._round, senders
        )
        leader.send(forward)

    def redirect(self, leader: Peer) -> None:
        """Answer all queries and commands with the leader's address, after the answers to earlier commands.

        Only what this node itself has to log about clients that have disconnected is forwarded.
        """
        address = self._client_address(leader.peer)
        if self.backlog.may_leave():
            own = Batch()
            for client, operations in self.backlog.batch.shares():
                if client is None or client is self.disconnects:
                    own.add(client, operations)
                    continue
                moved = [Moved(_slot_of(operation), address) for operation in operations]
                self.answers.append((client, moved))
            self.backlog.batch = own
            if own.clients and self._knows_users:
                self._forward_batch(self.backlog.take_batch(), leader)
        for client, query in self.reads.asked:
            self.answers.append((client, [Moved(_slot_of(query), address)]))
        self.reads.asked = []

    def _client_address(self, id: NodeId) -> str:
        configuration = self.core.configuration
        for member in configuration.voters + configuration.learners:
            if member.id == id:
                return member.client_address
        return ""

    def _forward_requests(self, leader: Peer) -> None:
        """Send the requests of operators to the leader, even if clients are redirected.

        This node decides whether a transfer is done, because it sees who leads. If each new leader took the
        request up, one that is already carrying out a contrary transfer would move the leadership back, and
        the two requests would do so for ever.
        """
        for pending in self.backlog.requests:
            request = pending.request = with_leader(pending.request, leader.peer)
            if isinstance(request, Transfer) and request.is_done(leader.peer):
                self.answers.append((pending.client, [Done()]))
                continue
            refusal = self._cannot_raise_level(leader) if isinstance(request, RaiseLevel) else None
            if refusal is not None:
                self.answers.append((pending.client, [refusal]))
                continue
            if isinstance(request, CompareTables | SkipCommand) and not leader.release:
                what = "compared" if isinstance(request, CompareTables) else "skipped"
                text = f"not {what}: {leader.peer} leads and runs release 0.3.0"
                self.answers.append((pending.client, [CommandError(text)]))
                continue
            serial = self._next_serial()
            pending.is_tried = True
            self.requests[serial] = pending
            leader.send(Administer(self.core.term, serial, request))
        self.backlog.requests = []

    def _cannot_raise_level(self, leader: Peer) -> Result | None:
        """Return the reply to RAFT.UPGRADE if the leader may not know a higher level: it would reply OK."""
        if leader.level <= self.core.configuration.level < levels.NEWEST:
            return CommandError(
                f"not upgraded: {leader.peer} leads and runs an earlier release: update it first"
            )
        if leader.level < levels.NEWEST and not self._admission.knows_level():
            return LEVEL_UNKNOWN
        return None

    def _confirm_own_removal(self) -> None:
        """Answer requests to remove this node once that is committed: no leader talks to it any more."""
        if self.core.is_removed:
            requests, self.backlog.requests = self.backlog.requests, []
            for pending in requests:
                if pending.request == RemoveServer(self.core.id):
                    self.answers.append((pending.client, [Done()]))
                else:
                    self.backlog.requests.append(pending)

    def _next_serial(self) -> int:
        self._serial += 1
        return self._serial

    # --- answers ---------------------------------------------------------------------------------

    def take_results(self, serial: int, results: list[Result]) -> None:
        """Deliver the leader's answers to the message `serial`. Their outcome is InDoubt if the number of
        answers is wrong.

        The leader answers queries in their order. So if an earlier message is unanswered, its answer was
        lost, and all queries are repeated.
        """
        if serial in self.queries:
            if serial != next(iter(self.queries)):
                self.ask_again()
                return
            asked = self.queries.pop(serial)
            if len(results) != len(asked):
                results = [InDoubt()] * len(asked)
            self.answers.extend(
                (client, [result]) for (client, _), result in zip(asked, results, strict=True)
            )
        elif serial in self.requests:
            client = self.requests.pop(serial).client
            self.answers.append((client, results if len(results) == 1 else [InDoubt()]))
        else:
            self.pipeline.answered(serial, results)

    def take_rejection(self, serial: int) -> None:
        """Stop asking a node that does not lead in the term which the message `serial` named."""
        if serial in self.queries or serial in self.requests:
            self.rejected_by = self._view
            self.ask_again()
        elif batch := self.pipeline.rejected(serial):
            self.rejected_by = batch.leader_id, batch.term

    def take_outdated(self, serial: int, users_at: int) -> None:
        """Take back the queries, or the commands from the message `serial` on. They had no effect."""
        self._users_needed = max(self._users_needed, users_at)
        if serial in self.queries:
            self.ask_queries_again()
        elif self.pipeline.rejected(serial):
            self._round += 1

    def link_up(self, peer: NodeId) -> None:
        """Find out what has become of the commands that were forwarded to the leader on an earlier link.

        Their fate is settled once a later command is done, which may be this one (see `outcomes`).
        """
        if self.pipeline and self.pipeline.view == (peer, self.core.term):
            self.backlog.batch.add(None, [NameOrigins()])

    def link_down(self, peer: NodeId) -> None:
        """Give up the answers of a peer whose link has broken, except for those that the log will have."""
        if self.pipeline and self.pipeline.view[0] == peer:
            self.pipeline.mark_in_doubt(but_for_named=True)
        if self._view[0] == peer:
            self.ask_again()

    def ask_again(self) -> None:
        """Put unanswered queries and requests of operators back, in front of newer ones. Both can be
        repeated."""
        self.ask_queries_again()
        self.backlog.requests[:0] = self.requests.values()
        self.requests.clear()

    def ask_queries_again(self) -> None:
        """Put unanswered queries back, in front of newer ones."""
        again = [asked for part in self.queries.values() for asked in part]
        self.reads.asked[:0] = again
        self.queries.clear()

    # --- timeouts --------------------------------------------------------------------------------

    def resolve_stale(self, now_ms: int) -> None:
        """Bound how long commands that an earlier leader was asked for hold up newer ones.

        What this node proposed while it led is resolved by what the next leader commits, and so is what it
        forwarded if the log names that. As long as this node still applies what is committed, that may come.
        Otherwise another former leader answers at once, if it still can.
        """
        core, pipeline = self.core, self.pipeline
        if not pipeline or pipeline.view == (core.leader_id, core.term):
            self._stale_since_ms = None
            return
        settings = self._settings
        is_in_log = pipeline.view[0] == core.id or pipeline.batches[0].is_named
        applied, self._applied = self._applied, core.applied_index
        is_catching_up = is_in_log and core.behind > 0 and core.applied_index > applied
        if self._stale_since_ms is None or is_catching_up:
            self._stale_since_ms = now_ms
        patience_ms = 2 * settings.election_timeout_ms if is_in_log else settings.tick_ms
        if now_ms - self._stale_since_ms >= patience_ms:
            pipeline.mark_in_doubt()

    def resolve_unanswered(self, now_ms: int) -> None:
        """Bound how long the leader's answer is waited for: it may be lost, although the link is up.

        A link has two connections, and what was sent on a broken one is lost. This end may notice the break
        and repeat a request before the other end has noticed it and sends the answer there.
        """
        if self._oldest_command.is_overdue(self.pipeline.serial, now_ms):
            self.pipeline.mark_in_doubt()
        oldest = min([*islice(self.queries, 1), *islice(self.requests, 1)], default=0)
        if self._oldest_question.is_overdue(oldest, now_ms):
            self.ask_again()


def _slot_of(command: Operation | Query) -> int:
    """Return the hash slot that a redirection names; 0 for a command that names no single lock."""
    query = command.query if isinstance(command, Look) else command
    return hash_slot(getattr(query, "name", _NO_NAME))
