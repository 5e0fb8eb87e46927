"""Stand-ins for the snapshot job and the peer links, for tests of the real engine."""

from collections.abc import Sequence
from typing import Any

from resplock.raft.entries import Member
from resplock.types import NodeId


class FakeSnapshots:
    """A stand-in for the snapshot job."""

    def __init__(self) -> None:
        self.running = False
        self.started = 0
        self.applied_ns = 0
        self.is_due = False

    def start(self) -> None:
        self.running = True
        self.started += 1


class FakePeers:
    """Peer links that record what is sent."""

    def __init__(self, events: list[str]) -> None:
        self.sent: list[Any] = []
        self.members: list[NodeId] = []
        self._events = events

    def send(self, message: Any) -> None:
        self.sent.append(message)
        self._events.append(f"send {type(message).__name__}")

    def congested_peers(self) -> list[NodeId]:
        return []

    def send_node(self, peer_id: NodeId, message: Any, *, may_drop: bool = False) -> None:
        self.sent.append((peer_id, message))
        self._events.append(f"send {type(message).__name__}")

    def flush(self) -> None:
        pass

    def set_members(self, members: Sequence[Member], removed: Sequence[str], level: int) -> None:
        self.members = [member.id for member in members]
