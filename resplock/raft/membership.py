"""Track the active cluster configuration, and the earlier ones that a truncation could restore.

Pure. A configuration becomes active as soon as it is in the server's log, committed or not. If its entry is
truncated, the previous configuration becomes active again (thesis 4.1).

Invariant: `Membership.history` holds the configurations of the snapshot and of the log's CONFIG entries,
oldest first. The last one is active.
"""

from collections.abc import Iterator
from typing import final

from resplock.raft.configurations import is_same_server, member_ids
from resplock.raft.entries import Configuration, EntryKind, configuration_of
from resplock.raft.skips import SkipTracker
from resplock.raft.storage import LogReader
from resplock.types import Index, NodeId

_SCAN_BYTES = 4 << 20


@final
class Membership:
    """The configurations in the log of one server."""

    __slots__ = ("configuration", "history", "quorum", "voter_ids")

    configuration: Configuration
    voter_ids: tuple[NodeId, ...]
    quorum: int
    """The number of voters that form a majority."""

    def __init__(self, index: Index, configuration: Configuration) -> None:
        self.history: list[tuple[Index, Configuration]] = []
        self.append(index, configuration)

    @property
    def index(self) -> Index:
        """The log index of the active configuration."""
        return self.history[-1][0]

    def has_voter(self, id: NodeId, uuid: str) -> bool:
        return any(is_same_server(member, id, uuid) for member in self.configuration.voters)

    def has_learner(self, id: NodeId, uuid: str) -> bool:
        return any(is_same_server(member, id, uuid) for member in self.configuration.learners)

    def committed(self, commit_index: Index) -> Configuration:
        """Return the latest committed configuration."""
        *_, configuration = self._possible_configurations(commit_index)
        return configuration

    def may_be_voter(self, id: NodeId, uuid: str, commit_index: Index) -> bool:
        """Return whether the server is a voter, or was one before a change that may be uncommitted.

        A removed server may be the only one whose log can win an election, so it keeps campaigning until it
        learns that its removal is committed (thesis 4.2.2, figure 4.6).
        """
        return any(
            is_same_server(member, id, uuid)
            for configuration in self._possible_configurations(commit_index)
            for member in configuration.voters
        )

    def may_be_member(self, id: NodeId, uuid: str, commit_index: Index) -> bool:
        """Return whether the server is a member of any configuration that could still become active.

        If not, its vote must not count: the server is new, or its data directory was wiped along with the
        votes cast under the same ID.
        """
        return any(
            is_same_server(member, id, uuid)
            for configuration in self._possible_configurations(commit_index)
            for member in configuration.voters + configuration.learners
        )

    def _possible_configurations(self, commit_index: Index) -> Iterator[Configuration]:
        """Yield the configurations that could become active, from the latest to the last committed one."""
        for index, configuration in reversed(self.history):
            yield configuration
            if index <= commit_index:
                return

    def append(self, index: Index, configuration: Configuration) -> None:
        """Add the configuration that was appended to the log at `index`."""
        assert not self.history or index > self.index
        self.history.append((index, configuration))
        self.activate_latest()

    def truncate(self, first: Index) -> None:
        """Remove the configurations at or after index `first`, where the log was truncated."""
        if self.index < first:
            return
        while self.index >= first:
            self.history.pop()
            assert self.history, "the log was truncated below its snapshot"
        self.activate_latest()

    def compact(self, index: Index) -> None:
        """Drop the configurations that were superseded at or before the snapshot index `index`."""
        while len(self.history) > 1 and self.history[1][0] <= index:
            del self.history[0]

    def reset(self, index: Index, configuration: Configuration) -> None:
        """Reset to the configuration of a snapshot that has replaced the log."""
        self.history.clear()
        self.append(index, configuration)

    def activate_latest(self) -> None:
        """Activate the latest configuration."""
        self.configuration = self.history[-1][1]
        self.voter_ids = member_ids(self.configuration.voters)
        self.quorum = len(self.voter_ids) // 2 + 1


def read_membership(
    log: LogReader, bootstrap: Configuration | None, skips: SkipTracker
) -> Membership:
    """Scan the stored log for configurations, and add its SKIP entries to `skips`.

    `bootstrap` is the initial configuration if the snapshot has none.
    """
    snapshot = log.snapshot
    base = snapshot.configuration
    membership = Membership(Index(snapshot.index), base if base.voters else bootstrap or base)
    first = snapshot.index + 1
    while page := log.entries(Index(first), _SCAN_BYTES):
        for entry in page:
            if entry.kind is EntryKind.CONFIG:
                membership.append(Index(entry.first), configuration_of(entry))
            elif entry.kind is EntryKind.SKIP:
                skips.add_entry(entry)
        first = page[-1].last + 1
    return membership
