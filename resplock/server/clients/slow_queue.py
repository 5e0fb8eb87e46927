"""Throttles the expensive commands of all of this node's clients.

I/O layer. A page of LOCK.LIST takes 10 ms. LOCK.KEEPALIVE takes up to 100 ms on every node, and again on
every log replay. Each client has at most one such command outstanding, but there may be 10,000 clients, whose
commands must not all land in one event loop iteration or one log entry. These commands therefore wait in a
FIFO queue, while other commands proceed. Queries and LOCK.KEEPALIVE each have their own queue.
"""

from collections import deque
from collections.abc import Callable, Sequence

from resplock import limits
from resplock.keys import glob
from resplock.node.requests.backlog import RULES_CHANGED
from resplock.operations import KeepAlive, Query, RandomElements, Result, ScanElements, keys_read_by
from resplock.server.clients.connection import Connection
from resplock.server.engine import Engine
from resplock.state.redis.transactions import step_cost
from resplock.state.table import LockTable

_FULL_COLLECTION_STEPS = 64
"""The cost of reading a full collection, which takes up to 10 ms. It is less than that of a page of keys,
because a range may cover only a few of the elements.
"""


class SlowQueue:
    """A FIFO queue that limits the estimated work (steps) of in-flight expensive commands.

    Invariant: while any command waits, at least limits.SLOW_STEPS_INFLIGHT_MAX steps are in flight.
    """

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._waiting: deque[_SlowCommand] = deque()
        self._inflight_steps = 0

    def add(
        self,
        connection: Connection,
        command: KeepAlive | Query,
        is_allowed: Callable[[], bool],
    ) -> None:
        """Queue a command. It runs only if `is_allowed` still returns True when it is dequeued."""
        self._waiting.append(_SlowCommand(self, connection, command, is_allowed))
        self.run_next()

    def run_next(self) -> None:
        """Start queued commands until the step limit is reached, dropping those of closed connections."""
        while self._waiting and self._inflight_steps < limits.SLOW_STEPS_INFLIGHT_MAX:
            slow = self._waiting.popleft()
            if slow.connection.is_closed:
                continue
            if not slow.is_allowed():
                slow.submission.deliver([RULES_CHANGED])
                continue
            slow.steps = _estimate_steps(self._engine.node.table, slow.command)
            self._inflight_steps += slow.steps
            if isinstance(slow.command, KeepAlive):
                self._engine.submit(slow, [slow.command])
            else:
                self._engine.submit_query(slow, slow.command)

    def finish(self, slow: _SlowCommand) -> None:
        """Subtract a completed command's steps from the in-flight total."""
        self._inflight_steps -= slow.steps
        slow.steps = 0  # `abort` can follow a failed `deliver`, and must not subtract again


def _estimate_steps(table: LockTable, command: KeepAlive | Query) -> int:
    """Estimate a command's work. `step_cost`, which is replicated, counts even HGETALL as one step."""
    steps = step_cost(table, command)
    names = () if isinstance(command, KeepAlive) else keys_read_by(command)
    if len(names) != 1 or (collection := table.collections.get(names[0])) is None:
        return steps
    share = max(
        len(collection) / limits.ELEMENTS_MAX, collection.size_bytes / limits.COLLECTION_BYTES_MAX
    )
    if isinstance(command, RandomElements):  # with a negative count, elements repeat
        share = max(share, -(command.count or 0) / limits.ELEMENTS_MAX)
    elif isinstance(command, ScanElements):
        matching = glob.steps_per_byte(command.pattern) * collection.size_bytes
        share = max(share, matching / limits.LIST_STEPS_MAX)
    return max(steps, int(min(share, 1.0) * _FULL_COLLECTION_STEPS))


class _SlowCommand:
    """An expensive command. It is the engine client, so that the queue learns of its result."""

    def __init__(
        self,
        queue: SlowQueue,
        connection: Connection,
        command: KeepAlive | Query,
        is_allowed: Callable[[], bool],
    ) -> None:
        self.connection = connection
        self.submission = connection.start_submission(commands=(command,))
        self.is_allowed = is_allowed
        self.command = command
        self.steps = 0
        """The estimated work of the command while it runs, otherwise 0."""
        self._queue = queue

    @property
    def sender(self) -> bytes:
        return self.connection.sender

    def deliver(self, results: Sequence[Result]) -> None:
        self._queue.finish(self)
        self.submission.deliver(results)
        self._queue.run_next()

    def abort(self) -> None:
        self._queue.finish(self)
        self.connection.abort()
        self._queue.run_next()
