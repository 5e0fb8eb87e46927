"""Submissions: the numbered groups of commands that a connection passes to its node.

Pure. RESP matches replies to commands by position, so one reply that is early, late or repeated can make a
failed acquire look like a grant. Many parts of a node must preserve that order. A submission's number returns
with its results, so that the connection can verify the order in one place.
"""

from collections.abc import Sequence
from typing import Protocol, final

from resplock.operations import Result


class Source(Protocol):
    """A connection, as its submissions use it."""

    def deliver(self, submission: Submission, results: list[Result]) -> None:
        """Accept a submission's results."""

    def abort(self) -> None:
        """Close the connection, because its results cannot be delivered."""


@final
class Submission:
    """The node's `Client` for consecutive commands of one connection, which get their results together."""

    __slots__ = ("commands", "count", "number", "sender", "source")

    def __init__(
        self,
        source: Source,
        sender: bytes,
        number: int,
        count: int,
        commands: Sequence[object] = (),
    ) -> None:
        self.source = source
        self.sender = sender
        self.number = number
        """The position among the connection's submissions, from 0."""
        self.count = count
        """The number of commands."""
        self.commands = commands
        """Their operations, queries or arguments, if the log needs them to explain a rejection."""

    def deliver(self, results: Sequence[Result]) -> None:
        # The compiled build indexes and iterates a list directly, unlike any other sequence.
        self.source.deliver(self, results if isinstance(results, list) else [*results])

    def abort(self) -> None:
        self.source.abort()


def source_of(client: object) -> object:
    """Return a submission's connection, or any other client itself.

    Code that keeps a client's commands in order must compare sources: each submission is a new object.
    """
    return client.source if isinstance(client, Submission) else client


def source_behind(client: object) -> object:
    """Like `source_of`, but also for a client that completes its `submission` attribute, as EXEC's does."""
    return source_of(getattr(client, "submission", client))


def is_read_only(client: object) -> bool:
    """Return whether a client's connection has sent READONLY. A node's own components have not.

    READONLY and READWRITE wait for the earlier replies, so the answer is the same for all outstanding queries
    of a connection.
    """
    return bool(getattr(source_behind(client), "is_read_only", False))
