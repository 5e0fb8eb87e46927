"""Check that each submission to a process gets exactly one reply, in its client's order (H11)."""

from collections import deque
from collections.abc import Sequence
from itertools import count

from resplock.node import Client
from resplock.node.submissions import Submission, is_read_only
from resplock.operations import Result
from tests.simulation.sim.environment.world import Violation


class CheckedSource:
    """The source of one client's submissions. It checks their results, and passes them on."""

    def __init__(self, process_id: str, client: Client) -> None:
        self._process_id = process_id
        self.client = client
        self.is_read_only = is_read_only(client)
        self.pending: deque[tuple[Submission, Sequence[object]]] = deque()
        self._numbers = count()

    def submit(self, commands: Sequence[object]) -> Submission:
        submission = Submission(self, self.client.sender, next(self._numbers), len(commands))
        self.pending.append((submission, commands))
        return submission

    def deliver(self, submission: Submission, results: Sequence[Result]) -> None:
        if not self.pending:
            raise Violation(f"H11: {self._process_id} replies {results} without a pending command")
        oldest, commands = self.pending.popleft()
        if submission is not oldest or len(results) != len(commands):
            raise Violation(f"H11: {self._process_id} replies {results} to {commands}")
        self.client.deliver(results)

    def abort(self) -> None:
        self.client.abort()


class PendingReplies:
    """The submissions that one process has received, but has not replied to."""

    def __init__(self, process_id: str) -> None:
        self._process_id = process_id
        self._sources: dict[object, CheckedSource] = {}

    def expect(self, client: Client, commands: Sequence[object]) -> Submission:
        """Return the submission for commands that a client sends together."""
        if client not in self._sources:
            self._sources[client] = CheckedSource(self._process_id, client)
        return self._sources[client].submit(commands)

    def expect_alone(self, client: Client, request: object) -> Submission:
        """Return the submission for a request that has a connection of its own."""
        source = CheckedSource(self._process_id, client)
        self._sources[source] = source
        return source.submit([request])

    def check_final_state(self) -> None:
        """Check that no reply is missing, except to a client whose disconnect the node knows of."""
        for source in self._sources.values():
            if source.pending and not getattr(source.client, "has_left", False):
                raise Violation(f"H11: {self._process_id} never replied to {source.pending[0][1]}")
