"""Transactions, and the unions of all operations, queries and answers, which transactions can contain.

Pure. See the package docstring for the encoding rules.
"""

from typing import TypeAlias

import msgspec

from resplock.errors import CommandError
from resplock.operations.blocking_pops import BlockingPop, BlockingPopResult, PoppedMember
from resplock.operations.common import Busy, CommonAnswer
from resplock.operations.failures import InDoubt, Loading, Moved, NoLeader
from resplock.operations.hashes import HashAnswer, HashOperation, HashQuery
from resplock.operations.internal import InternalOperation
from resplock.operations.keys import KeyAnswer, KeyOperation, KeyQuery
from resplock.operations.lists import ListAnswer, ListOperation, ListQuery
from resplock.operations.locks import LockAnswer, LockOperation
from resplock.operations.pubsub import Publish
from resplock.operations.queue import QueueAnswer, QueueOperation
from resplock.operations.scripts import KeyQuota, ScriptAnswer, ScriptOperation, ScriptQuery
from resplock.operations.sets import SetOperation, SetQuery
from resplock.operations.sorted_sets import SortedSetAnswer, SortedSetOperation, SortedSetQuery
from resplock.operations.sorting import Sort, SortRo
from resplock.operations.strings import StringAnswer, StringOperation, StringQuery
from resplock.operations.users import UserOperation
from resplock.operations.views import ViewAnswer, ViewQuery
from resplock.types import LockName, Natural


class LoggedQuery(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=80):
    """A query wrapped as an operation, for the log or a transaction. It sees all earlier operations."""

    query: Query


class Watch(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=81):
    """WATCH: start tracking changes to these keys. Answer: Watched."""

    names: tuple[LockName, ...]


class Watched(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=81):
    """The sequence number of each watched key's last change, in the order of `Watch.names`."""

    change_numbers: tuple[Natural, ...]


class Exec(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=82):
    """EXEC: execute the steps of a MULTI atomically, unless a watched key has changed.

    `watched` pairs each key with its number from `Watched`. Steps never block. Answers: ExecResult or Busy.
    """

    steps: tuple[Operation, ...] = ()
    watched: tuple[tuple[LockName, Natural], ...] = ()
    new_keys_max: KeyQuota = None

    @property
    def name(self) -> LockName:
        """The transaction's first key, whose hash slot is used to redirect cluster clients."""
        for step in self.steps:
            command = step.query if isinstance(step, LoggedQuery) else step
            for name in (getattr(command, "name", None), *getattr(command, "names", ())):
                if name is not None:
                    return LockName(name)
        # Without any key, use the empty key of database 0.
        return self.watched[0][0] if self.watched else LockName(b"\0")


class ExecResult(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=82):
    """The answers to a transaction's steps; None if it was aborted because a watched key changed."""

    results: tuple[Answer, ...] | None


Operation: TypeAlias = (
    LockOperation
    | QueueOperation
    | InternalOperation
    | StringOperation
    | KeyOperation
    | HashOperation
    | SetOperation
    | SortedSetOperation
    | ListOperation
    | BlockingPop
    | Sort
    | Publish
    | ScriptOperation
    | UserOperation
    | LoggedQuery
    | Watch
    | Exec
)
"""A command in the Raft log."""

CollectionQuery: TypeAlias = HashQuery | SetQuery | SortedSetQuery | ListQuery | SortRo
"""A query on a hash, set, sorted set or list."""

RedisQuery: TypeAlias = StringQuery | KeyQuery | CollectionQuery | ScriptQuery
"""A query for a Redis command, as opposed to a LOCK.* command."""

Query: TypeAlias = ViewQuery | RedisQuery
"""A command that only reads the state machine."""

Answer: TypeAlias = (
    LockAnswer
    | QueueAnswer
    | ViewAnswer
    | StringAnswer
    | KeyAnswer
    | HashAnswer
    | SortedSetAnswer
    | ListAnswer
    | BlockingPopResult
    | PoppedMember
    | ScriptAnswer
    | CommonAnswer
    | Watched
    | ExecResult
    | int
    | None
)
"""The state machine's output for an operation or a query."""

NodeFailure: TypeAlias = InDoubt | NoLeader | Busy | Moved | Loading
"""A node's result when the state machine gave no answer. Busy can also come from the state machine."""

Result: TypeAlias = Answer | NodeFailure | CommandError
"""The outcome of a command."""
