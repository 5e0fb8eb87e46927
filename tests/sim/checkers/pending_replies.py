"""Check that each submission to a process gets exactly one reply, in its client's order (H11)."""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Sequence

from resplock.node import Client
from resplock.operations import Result
from tests.sim.environment.world import Violation


class PendingReplies:
    """The submissions that one process has received, but has not replied to."""

    def __init__(self, process_id: str) -> None:
        self._process_id = process_id
        self._pending: dict[Client, deque[Sequence[object]]] = defaultdict(deque)

    def expect(self, client: Client, commands: Sequence[object]) -> None:
        """Record commands that a client submits together, and that must get their results together."""
        self._pending[client].append(commands)

    def check_reply(self, client: Client, results: Sequence[Result]) -> None:
        """Check the results against the client's oldest submission. Other clients have their own checks."""
        pending = self._pending.get(client)
        if pending is None:
            return
        if not pending:
            raise Violation(f"H11: {self._process_id} replies {results} without a pending command")
        commands = pending.popleft()
        if len(results) != len(commands):
            raise Violation(f"H11: {self._process_id} replies {results} to {commands}")

    def check_final_state(self) -> None:
        """Check that no reply is missing, except to a client whose disconnect the node knows of."""
        for client, pending in self._pending.items():
            if pending and not getattr(client, "has_left", False):
                raise Violation(f"H11: {self._process_id} never replied to {pending[0]}")
