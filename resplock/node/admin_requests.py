"""Operators' requests about the cluster as a whole, such as membership changes and leadership transfers.

Pure. Every request is idempotent, so a request with an unknown outcome is retried. The result is `Done` once
the change is committed, or a `CommandError` that says why the change was not made.
"""

from typing import TypeAlias

import msgspec

from resplock.raft.entries import Member
from resplock.types import NodeId


class AddServer(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """RAFT.ADD: add a server as a learner, which is promoted once it has caught up.

    A member with the same ID but a different UUID is replaced, because its data directory was wiped.
    """

    member: Member


class RemoveServer(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """RAFT.REMOVE: remove a member permanently. The result is `Done` even if no member has this ID."""

    id: NodeId


class TransferLeadership(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """RAFT.TRANSFER: transfer leadership to the voter `id` or, if None, to the most up-to-date voter.

    `initial_leader` is the leader at the time of the request. A transfer without an `id` is complete once any
    other node is the leader.
    """

    id: NodeId | None = None
    initial_leader: NodeId | None = None

    def is_done(self, leader_id: NodeId | None) -> bool:
        """Return whether the transfer is complete, given the current leader."""
        if self.id is None:
            return leader_id not in (None, self.initial_leader)
        return leader_id == self.id


class RaiseLevel(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """RAFT.UPGRADE: raise the feature level to the newest that all members support.

    The result is `Done` once that level is in effect, unless the leader supports an even newer one.
    """


class CheckConsistency(msgspec.Struct, frozen=True, array_like=True, tag=5):
    """RAFT.COMPARE: run a consistency check now. The result is a `Bulk` with a report for the operator.

    If `trusted` is given, members that differ from that node resync from it.
    """

    trusted: NodeId | None = None


class SkipCommand(msgspec.Struct, frozen=True, array_like=True, tag=6):
    """RAFT.SKIP: skip the command at log index `index`, which no node can apply."""

    index: int


AdminRequest: TypeAlias = (  # noqa: UP040 (msgspec decodes it)
    AddServer | RemoveServer | TransferLeadership | RaiseLevel | CheckConsistency | SkipCommand
)


def with_leader(request: AdminRequest, leader_id: NodeId | None) -> AdminRequest:
    """Record the initial leader in a `TransferLeadership`, so that a later leader can detect completion."""
    if isinstance(request, TransferLeadership) and request.initial_leader is None:
        return TransferLeadership(request.id, leader_id)
    return request
