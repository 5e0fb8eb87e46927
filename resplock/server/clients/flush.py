"""FLUSHDB and FLUSHALL, run incrementally if there are too many keys for one log entry.

Each step scans one page of keys and deletes them, so every entry is quick to apply and other commands can
interleave. All keys that existed at the start are deleted; keys that are set during the flush may survive.
"""

from collections.abc import Callable, Sequence
from typing import Final

from resplock import operations as ops
from resplock.limits import SCAN_COUNT_MAX
from resplock.node.requests.backlog import RULES_CHANGED
from resplock.node.submissions import Submission
from resplock.server.engine import Engine
from resplock.types import LockName

_DONE: Final = ops.Done()


class FlushJob:
    """One FLUSHDB or FLUSHALL. Submits its steps to the engine on the client's behalf, then replies."""

    sender: Final = b""

    def __init__(
        self,
        engine: Engine,
        submission: Submission,
        operation: ops.FlushDb,
        is_allowed: Callable[[], bool],
    ) -> None:
        """is_allowed: returns whether the client still has permission to flush; checked before each step."""
        self._engine = engine
        self.submission = submission
        self._is_allowed = is_allowed
        self._db = operation.db
        self._step: ops.Operation = operation
        self._cursor = 0
        """The SCAN cursor of the next page; 0 at the start and after the last page."""
        self._is_incremental = False
        self._has_deleted = False
        """Whether a step has been applied, so that an error may no longer claim that nothing happened."""

    def start(self) -> None:
        """Try to delete everything with one entry."""
        self._submit()

    def deliver(self, results: Sequence[ops.Result]) -> None:
        """Continue with the next step, or reply to the client with success or the error."""
        (result,) = results
        match result:
            case ops.Busy() if self._is_incremental:
                self._submit()  # the entry's work limit was reached: retry
            case ops.Busy():  # too many keys for one entry
                self._is_incremental = True
                self._scan()
            case ops.KeyPage(cursor, names):
                self._cursor = cursor
                self._delete(names) if names else self._next()
            case ops.Number():
                self._has_deleted = True
                self._next()
            case ops.NoLeader() | ops.Loading() | ops.Moved() if self._has_deleted:
                self.submission.deliver([ops.InDoubt()])  # some keys are deleted already
            case _:
                self.submission.deliver([result])

    def abort(self) -> None:
        """Close the client's connection, because no reply can be given."""
        self.submission.abort()

    def _submit(self) -> None:
        if self._check_permission():
            self._engine.submit(self, [self._step])

    def _check_permission(self) -> bool:
        """Return whether the client still has permission to flush. If not, reply with an error."""
        if self._is_allowed():
            return True
        self.submission.deliver([ops.InDoubt() if self._has_deleted else RULES_CHANGED])
        return False

    def _delete(self, names: tuple[LockName, ...]) -> None:
        self._step = ops.DelMany(names)
        self._submit()

    def _next(self) -> None:
        if self._cursor:
            self._scan()
        else:
            self.submission.deliver([_DONE])

    def _scan(self) -> None:
        if self._check_permission():
            self._engine.submit_query(self, ops.Scan(self._db, self._cursor, count=SCAN_COUNT_MAX))
