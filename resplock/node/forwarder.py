"""The follower's role: forwards its clients' requests to the leader, and relays the results.

Pure. A request is retried if it certainly had no effect, or is idempotent (a query or an operator request).
If the reply to a command is lost and the local log does not show its outcome, the result is `InDoubt`.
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
    """Forwards the requests of local clients to the leader, and tracks them until they are resolved."""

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
        """The forwarded queries that await a reply, by message serial number, in order."""
        self.requests: dict[int, PendingRequest] = {}
        """The forwarded operator requests that await a reply, by message serial number."""
        self._settings = settings
        self._peers = peers
        self.answers = answers
        self._serial = 0
        self._view: tuple[NodeId | None, Term] = (None, core.term)
        """The leader and term that `queries` and `requests` were sent to."""
        self.rejected_by: tuple[NodeId | None, Term] | None = None
        """The node and term that rejected a request because that node was not the leader."""
        self._oldest_command = AnswerTimeout()
        self._oldest_question = AnswerTimeout()
        self._stale_since_ms: int | None = None
        self._applied = 0
        """The applied index at the last tick."""
        self._round = 0
        """How many times the leader has sent commands back because this node's ACL rules were outdated."""
        self._users_needed = 0
        """The log index of the user change that this node must apply before it forwards again."""

    @property
    def last_serial(self) -> int:
        """The serial number of the last message to a leader."""
        return self._serial

    @property
    def can_ask(self) -> bool:
        """Whether this node has a link to the leader, and the leader accepts its commands."""
        rejected = (self.core.leader_id, self.core.term) == self.rejected_by
        return not rejected and self._knows_users and self._peers.leader() is not None

    @property
    def _knows_users(self) -> bool:
        return self.backlog.users_at >= self._users_needed

    # --- requests --------------------------------------------------------------------------------

    def ask_leader(self) -> None:
        """Forward the requests submitted since the last turn, or redirect their clients to the leader."""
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
        """Forward all queries and commands, unless this node must first apply a user change."""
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
        """Forward a batch, and mark the commands that the leader may reject without a log entry."""
        if self.pipeline.commands + len(batch.operations) > limits.PROPOSALS_QUEUED_MAX:
            self.pipeline.refused(batch, Busy("too many commands are waiting for the leader"))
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
        if leader.level >= levels.RELEASE_0_4:  # it logs senders if the feature level allows
            senders = senders_of(batch)
        forward = Forward(
            self.core.term, serial, logged, tries, batch.users_at, self._round, senders
        )
        leader.send(forward)

    def redirect(self, leader: Peer) -> None:
        """Reply MOVED to all queries and commands, after the replies to earlier commands.

        Only the node's internal commands, such as disconnects, are still forwarded.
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
        """Forward operator requests to the leader, even in redirect mode.

        This node decides whether a transfer is complete, because it sees the current leader. If every new
        leader took over the request, two opposing transfers could move leadership back and forth forever.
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
                text = f"not {what}: the leader, {leader.peer}, runs release 0.3.0"
                self.answers.append((pending.client, [CommandError(text)]))
                continue
            serial = self._next_serial()
            pending.is_tried = True
            self.requests[serial] = pending
            leader.send(Administer(self.core.term, serial, request))
        self.backlog.requests = []

    def _cannot_raise_level(self, leader: Peer) -> Result | None:
        """Return the error for RAFT.UPGRADE if the leader may support no higher level, or None.

        Such a leader would wrongly reply OK.
        """
        if leader.level <= self.core.configuration.level < levels.NEWEST:
            return CommandError(
                f"not upgraded: the leader, {leader.peer}, runs an older release: upgrade it first"
            )
        if leader.level < levels.NEWEST and not self._admission.knows_level():
            return LEVEL_UNKNOWN
        return None

    def _confirm_own_removal(self) -> None:
        """Reply to requests to remove this node once that is committed: no leader contacts it again."""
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

    # --- replies ---------------------------------------------------------------------------------

    def take_results(self, serial: int, results: list[Result]) -> None:
        """Deliver the leader's results for the message `serial`, or `InDoubt` if their number is wrong.

        The leader replies to queries in order. If an earlier query message is still outstanding, its reply
        was lost, and all queries are retried.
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
        """Handle `NotProposed`: stop forwarding to a node that is not the leader of the message's term."""
        if serial in self.queries or serial in self.requests:
            self.rejected_by = self._view
            self.ask_again()
        elif batch := self.pipeline.rejected(serial):
            self.rejected_by = batch.leader_id, batch.term

    def take_outdated(self, serial: int, users_at: int) -> None:
        """Handle `Outdated`: requeue the queries, or the commands from the message `serial` on. None of them
        had any effect.
        """
        self._users_needed = max(self._users_needed, users_at)
        if serial in self.queries:
            self.ask_queries_again()
        elif self.pipeline.rejected(serial):
            self._round += 1

    def link_up(self, peer: NodeId) -> None:
        """Resolve the commands that were forwarded to the leader over a previous link.

        Their outcome is known once a later command completes (see `outcomes`), so this submits a no-op.
        """
        if self.pipeline and self.pipeline.view == (peer, self.core.term):
            self.backlog.batch.add(None, [NameOrigins()])

    def link_down(self, peer: NodeId) -> None:
        """Stop waiting for replies over a broken link. Commands whose outcome the log will not show get
        `InDoubt`; queries and operator requests are retried.
        """
        if self.pipeline and self.pipeline.view[0] == peer:
            self.pipeline.mark_in_doubt(but_for_named=True)
        if self._view[0] == peer:
            self.ask_again()

    def ask_again(self) -> None:
        """Requeue outstanding queries and operator requests ahead of newer ones. Both are idempotent."""
        self.ask_queries_again()
        self.backlog.requests[:0] = self.requests.values()
        self.requests.clear()

    def ask_queries_again(self) -> None:
        """Requeue outstanding queries ahead of newer ones."""
        again = [asked for part in self.queries.values() for asked in part]
        self.reads.asked[:0] = again
        self.queries.clear()

    # --- timeouts --------------------------------------------------------------------------------

    def resolve_stale(self, now_ms: int) -> None:
        """Limit how long commands that were sent to a previous leader can block newer ones.

        The next leader's commits resolve the batches that this node proposed, and forwarded batches whose
        origin is logged. These get two election timeouts, extended while this node is catching up. Any other
        batch gets one tick, because the previous leader replies immediately if it still can.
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
        """Time out requests to the leader, because a reply can be lost even while the link is up.

        A link has two connections, and messages sent on a broken one are lost. This node may notice the break
        and retry a request while the peer still sends its reply on the broken connection.
        """
        if self._oldest_command.is_overdue(self.pipeline.serial, now_ms):
            self.pipeline.mark_in_doubt()
        oldest = min([*islice(self.queries, 1), *islice(self.requests, 1)], default=0)
        if self._oldest_question.is_overdue(oldest, now_ms):
            self.ask_again()


def _slot_of(command: Operation | Query) -> int:
    """Return the hash slot for a MOVED reply; 0 for a command that does not have exactly one key."""
    query = command.query if isinstance(command, Look) else command
    return hash_slot(getattr(query, "name", _NO_NAME))
