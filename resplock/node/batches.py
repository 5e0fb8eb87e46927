"""Batches: commands that are proposed or forwarded together, and the clients that await their results.

Pure.
"""

import enum
from collections.abc import Iterator, Mapping, Sequence
from types import MappingProxyType
from typing import Final, Protocol, final

from resplock import limits
from resplock.operations import Busy, Operation, Result, Senders
from resplock.raft.messages import PAYLOAD_BYTES_MAX
from resplock.types import Index, NodeId, Term


class Client(Protocol):
    """A recipient of results: a connection's `Submission`, a peer, or a component of this node.

    The node never delivers results itself. The runtime gets them from `Node.take_replies`.
    """

    @property
    def sender(self) -> bytes:
        """The client's identity, from `operations.pack_sender`; empty for peers and node components."""

    def deliver(self, results: Sequence[Result]) -> None:
        """Accept the results of the client's oldest outstanding commands."""

    def abort(self) -> None:
        """Close the client, because its results cannot be delivered."""


def wait_group_of(client: Client | None) -> object:
    """Return the connection of a client that stands for one of its pipelined waits, or None.

    Such a client names the connection in its `wait_group` attribute. The waits of a group take effect in
    order. One that has to queue gets `Blocked` before its result, so that the connection can run later
    commands.
    """
    return getattr(client, "wait_group", None)


type FastPathRanges = tuple[tuple[int, int], ...]
"""Runs of one client's consecutive operations, as (position, count), that no unresolved command of the same
client precedes. The leader may reject them without a log entry: see
`resplock.node.requests.contended_fast_path`.
"""

TOO_LARGE: Final = Busy(
    f"the request does not fit into one log entry, which holds at most {limits.BATCH_COMMANDS_MAX} "
    f"commands and {PAYLOAD_BYTES_MAX} bytes"
)
"""The result of a share that exceeds the limits of an entry on its own."""

_NO_REJECTIONS: Mapping[int, Result] = MappingProxyType({})

type Replies = list[tuple[Client | None, Sequence[Result]]]
"""The results to deliver, in order. A client of None is the node itself, and gets no delivery."""


class BatchState(enum.Enum):
    """The stage of a batch. It waits in the `Backlog` while QUEUED, and then in the `Pipeline`.

        QUEUED -> PROPOSED, FORWARDED or CONFIRMING -> RESOLVED or RETURNED
        QUEUED -> RESOLVED or RETURNED, if this node rejects the batch

    The last two states are final only once the batch leaves the pipeline. To keep each client's order, a
    rejection is returned along with an earlier batch, and a returned batch is rejected with a later one.
    """

    QUEUED = enum.auto()
    PROPOSED = enum.auto()
    """This leader has appended the batch to its log, at `Batch.first`."""
    FORWARDED = enum.auto()
    """The batch was sent to the leader, in the message `Batch.serial`."""
    CONFIRMING = enum.auto()
    """This leader has rejected all commands without an entry, and awaits the round `Batch.read_id`."""
    RESOLVED = enum.auto()
    """`Batch.results` are delivered once all earlier batches have left the pipeline."""
    RETURNED = enum.auto()
    """The batch certainly had no effect, so its commands are resubmitted."""


@final
class Batch:
    """The commands of one log entry, with the clients that await their results.

    `clients` holds (client, number of commands) pairs in the order of `operations`, so that work is done once
    per client's pipeline rather than per command. A client of None is the node itself. The commands of one
    pair are called a share.
    """

    __slots__ = (
        "acl_index",
        "clients",
        "first",
        "has_leader_reply",
        "is_applied",
        "is_origin_logged",
        "leader_id",
        "may_block",
        "operations",
        "partial_outcomes",
        "read_id",
        "rejections",
        "results",
        "senders",
        "serial",
        "state",
        "term",
    )

    def __init__(self) -> None:
        self.operations: list[Operation] = []
        self.clients: list[tuple[Client | None, int]] = []
        self.may_block = False
        """Whether any command may wait for a lock or an item, so that `Waiters` must route the results."""
        self.rejections = _NO_REJECTIONS
        """The results of the operations that were rejected without a log entry, by position: tries on
        held locks (`contended_fast_path`), or commands that an older member could not apply (`admission`).
        """
        self.senders: Senders | None = None
        """The identities of the clients of the logged commands, if this node proposed the batch."""
        self.acl_index = 0
        """The log index of the last user change that was applied when permissions were checked."""

        # Set by the `mark_` methods. The numbers stay when the batch is resolved or returned.
        self.state = BatchState.QUEUED
        self.leader_id: NodeId | None = None
        self.term = Term(0)
        """The term in which the batch was proposed, or forwarded to `leader_id`."""
        self.first = Index(0)
        """The first index of the batch's entry, if this node proposed it; otherwise 0."""
        self.serial = 0
        """The serial number of the batch's `ForwardCommands` message; 0 if it was not forwarded."""
        self.read_id = 0
        """The ID of the ReadIndex round that confirms the rejections, if the whole batch was rejected."""
        self.results: Sequence[Result] = ()
        """The results, while the batch is RESOLVED."""

        # The evidence about a forwarded batch. The reply and the entry arrive in either order, or never.
        self.is_origin_logged = False
        """Whether this node will recognize the forwarded batch in its own log (`forwarded_outcomes`)."""
        self.is_applied = False
        """Whether this node has applied the entry that contains the forwarded batch."""
        self.has_leader_reply = False
        """Whether the leader has replied to the forwarded batch."""
        self.partial_outcomes: Sequence[Result] | None = None
        """The partial outcomes from the log, if the leader left some commands out of the entry. Those
        commands have no result yet.
        """

    # --- lifecycle -------------------------------------------------------------------------------

    def mark_proposed(self, leader_id: NodeId, term: Term, first: Index) -> None:
        """Enter PROPOSED."""
        self._dispatch(BatchState.PROPOSED, leader_id, term)
        self.first = first

    def mark_forwarded(self, leader_id: NodeId, term: Term, serial: int) -> None:
        """Enter FORWARDED."""
        self._dispatch(BatchState.FORWARDED, leader_id, term)
        self.serial = serial

    def mark_confirming(self, leader_id: NodeId, term: Term, read_id: int) -> None:
        """Enter CONFIRMING."""
        self._dispatch(BatchState.CONFIRMING, leader_id, term)
        self.read_id = read_id

    def _dispatch(self, state: BatchState, leader_id: NodeId, term: Term) -> None:
        assert self.state is BatchState.QUEUED, "resubmitted commands need a new batch"
        self.state, self.leader_id, self.term = state, leader_id, term

    def mark_resolved(self, results: Sequence[Result]) -> None:
        """Enter RESOLVED, with one result for each operation."""
        assert not self.is_resolved, "a batch is resolved only once"
        assert len(results) == len(self.operations), "each command must get exactly one result"
        self.state, self.results = BatchState.RESOLVED, results

    def mark_failed(self, error: Result) -> None:
        """Enter RESOLVED, with the same result for every operation."""
        self.mark_resolved(self.fill_results(error))

    def mark_returned(self) -> None:
        """Enter RETURNED."""
        self.state, self.results = BatchState.RETURNED, ()

    @property
    def is_pending(self) -> bool:
        """Whether the batch's outcome is still unknown."""
        return self.state is not BatchState.RESOLVED and self.state is not BatchState.RETURNED

    @property
    def is_resolved(self) -> bool:
        """Whether the state is RESOLVED."""
        return self.state is BatchState.RESOLVED

    @property
    def is_returned(self) -> bool:
        """Whether the state is RETURNED."""
        return self.state is BatchState.RETURNED

    # --- commands --------------------------------------------------------------------------------

    def add(self, client: Client | None, operations: Sequence[Operation]) -> None:
        """Append the operations of one client."""
        self.operations += operations
        self.clients.append((client, len(operations)))

    def prepend(self, operation: Operation) -> None:
        """Insert an internal operation of the node ahead of all others."""
        self.operations.insert(0, operation)
        self.clients.insert(0, (None, 1))

    def by_client(self) -> Iterator[tuple[Client | None, list[Operation]]]:
        """Yield each client with its operations."""
        start = 0
        for client, count in self.clients:
            yield client, self.operations[start : start + count]
            start += count

    @property
    def logged(self) -> list[Operation]:
        """The operations that go into the log entry: all except the rejected ones."""
        rejections = self.rejections
        if not rejections:
            return self.operations
        return [each for position, each in enumerate(self.operations) if position not in rejections]

    def merge_rejections(self, outcomes: Sequence[Result]) -> Sequence[Result]:
        """Return the results of all operations, by merging the entry's `outcomes` with the rejections."""
        rejections = self.rejections
        if not rejections:
            return outcomes
        logged = iter(outcomes)
        return [
            rejections[position] if position in rejections else next(logged)
            for position in range(len(self.operations))
        ]

    def replies(self, results: Sequence[Result]) -> Replies:
        """Return each client with its share of `results`, which has one result for each operation."""
        if len(self.clients) == 1:
            return [(self.clients[0][0], results)]
        replies: Replies = []
        start = 0
        # The compiled build slices a list directly, but any other sequence through a slice object.
        listed = results if isinstance(results, list) else list(results)
        for client, count in self.clients:
            replies.append((client, listed[start : start + count]))
            start += count
        return replies

    def fill_results(self, result: Result) -> list[Result]:
        """Return the same result for every operation."""
        return [result] * len(self.operations)

    def has_operation(self, kind: type) -> bool:
        """Return whether the batch has an operation of this type."""
        return any(type(operation) is kind for operation in self.operations)

    def should_split(self, payload_bytes: int, commands_max: int) -> bool:
        """Return whether the batch exceeds a limit and can be split. A single share is never split.

        payload_bytes: the size of the encoded operations.
        """
        return len(self.clients) > 1 and (
            len(self.operations) > commands_max or payload_bytes > limits.BATCH_BYTES_MAX
        )

    def split(self) -> tuple[Batch, Batch]:
        """Split the batch in two, at a boundary between clients."""
        first, second = self.empty_copy(), self.empty_copy()
        middle = len(self.clients) // 2
        for position, (client, operations) in enumerate(self.by_client()):
            (first if position < middle else second).add(client, operations)
        return first, second

    def empty_copy(self) -> Batch:
        """Return an empty batch with the same `may_block` and `acl_index`."""
        part = Batch()
        part.may_block, part.acl_index = self.may_block, self.acl_index
        return part
