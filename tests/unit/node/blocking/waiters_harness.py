"""A node's `Waiters` in isolation, with a fake Raft core, state machine and clients."""

from types import SimpleNamespace
from typing import Any

from resplock.node.batches import Batch, Replies
from resplock.node.blocking.disconnects import Disconnects
from resplock.node.blocking.waiters import Waiters
from resplock.operations import Acquire, AcquireOptions, Blocked, ClientId
from resplock.state.components.blocked_pops import BlockedPops
from resplock.state.components.memory import MemoryMeter
from resplock.types import NodeId
from tests.unit.node.servers import name

N1, N2, N3 = NodeId("n1"), NodeId("n2"), NodeId("n3")
INCARNATION = 11
PATIENCE_MS = 1_000
NOW_MS = 50_000


class FakeClient:
    """A client that is only compared by identity."""

    sender = b""

    def __init__(self, serial: int) -> None:
        self.id = ClientId(N1, INCARNATION, serial)

    def deliver(self, results: Any) -> None:
        raise AssertionError("it is not called here")

    abort = deliver


ONE, TWO = FakeClient(1), FakeClient(2)


def wait_of(client: FakeClient, wait_ms: int = 5_000, request: bytes = b"") -> Acquire:
    options = AcquireOptions(wait_ms=wait_ms, client=client.id)
    return Acquire(name("a"), b"me", request=request, options=options)


class WaitersHarness:
    """Waiters, with a fake table that is a set of tickets."""

    def __init__(self) -> None:
        self.answers: Replies = []
        self.core: Any = SimpleNamespace(id=N1, applied_index=10, is_degraded=False)
        self.disconnects = Disconnects()
        self.waiters = Waiters(
            self.core, INCARNATION, self.table(), PATIENCE_MS, self.disconnects, self.answers
        )
        self.waiters.now_ms = NOW_MS

    @staticmethod
    def table(*tickets: int) -> Any:
        return SimpleNamespace(
            is_waiting=lambda _, ticket: ticket in tickets,
            unconfirmed_version=lambda _, ticket: 0,
            blocked_pops=BlockedPops(MemoryMeter()),
        )

    def blocks(self, client: FakeClient, ticket: int, *, is_applied: bool = True) -> None:
        """Deliver the result Blocked with this ticket for a client's acquire."""
        run = Batch()
        run.add(client, [wait_of(client)])
        self.answers += self.waiters.route_results(run, [Blocked(ticket)], is_applied=is_applied)

    def take(self) -> Replies:
        answers = self.answers[:]
        self.answers.clear()
        self.disconnects.items.mark_sent()
        return answers

    def leave(self, client: FakeClient) -> None:
        self.disconnects.add(client.id)
        self.waiters.on_disconnect(client.id)

    def told(self) -> list[Any]:
        """Return the commands that are due for the log."""
        return list(self.disconnects.take()) if self.disconnects.is_due else []
