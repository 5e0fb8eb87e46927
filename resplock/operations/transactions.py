"""Transactions, and the unions of all operations, queries and answers, which transactions can contain.

Pure. See the package docstring for the encoding rules.
"""

from __future__ import annotations

from typing import TypeAlias

import msgspec

from resplock.errors import CommandError
from resplock.operations.blocking_pops import PoppedMember, TakeItem, Taken
from resplock.operations.common import Busy, CommonAnswer
from resplock.operations.failures import InDoubt, Loading, Moved, NoLeader
from resplock.operations.hashes import HashAnswer, HashOperation, HashQuery
from resplock.operations.keys import KeyAnswer, KeyOperation, KeyQuery
from resplock.operations.lists import ListAnswer, ListOperation, ListQuery
from resplock.operations.locks import LockAnswer, LockOperation
from resplock.operations.messages import Publish
from resplock.operations.queue import QueueAnswer, QueueOperation
from resplock.operations.scripts import ScriptAnswer, ScriptOperation, ScriptQuery
from resplock.operations.sets import SetOperation, SetQuery
from resplock.operations.sorted_sets import SortedSetAnswer, SortedSetOperation, SortedSetQuery
from resplock.operations.sorting import GetSorted, SortElements
from resplock.operations.strings import StringAnswer, StringOperation, StringQuery
from resplock.operations.upkeep import UpkeepOperation
from resplock.operations.users import UserOperation
from resplock.operations.views import ViewAnswer, ViewQuery
from resplock.types import LockName, Natural


class Look(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=80):
    """A query wrapped as an operation, for the log or a transaction. It sees all earlier operations."""

    query: Query


class Watch(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=81):
    """WATCH: start tracking changes to these keys. Answer: Watched."""

    names: tuple[LockName, ...]


class Watched(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=81):
    """The sequence number of each watched key's last change, in the order of `Watch.names`."""

    numbers: tuple[Natural, ...]


class Execute(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=82):
    """EXEC: execute the steps of a MULTI atomically, unless a watched key has changed.

    `watched` pairs each key with its number from `Watched`. Steps never block. Answers: Executed or Busy.
    """

    steps: tuple[Operation, ...] = ()
    watched: tuple[tuple[LockName, Natural], ...] = ()

    @property
    def name(self) -> LockName:
        """The transaction's first key, whose hash slot is used to redirect cluster clients."""
        for step in self.steps:
            what = step.query if isinstance(step, Look) else step
            for name in (getattr(what, "name", None), *getattr(what, "names", ())):
                if name is not None:
                    return LockName(name)
        return self.watched[0][0] if self.watched else LockName(b"\0")


class Executed(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=82):
    """The answers to a transaction's steps; None if it was aborted because a watched key changed."""

    results: tuple[Answer, ...] | None


Operation: TypeAlias = (
    LockOperation
    | QueueOperation
    | UpkeepOperation
    | StringOperation
    | KeyOperation
    | HashOperation
    | SetOperation
    | SortedSetOperation
    | ListOperation
    | TakeItem
    | SortElements
    | Publish
    | ScriptOperation
    | UserOperation
    | Look
    | Watch
    | Execute
)
"""A command in the Raft log."""

CollectionQuery: TypeAlias = HashQuery | SetQuery | SortedSetQuery | ListQuery | GetSorted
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
    | Taken
    | PoppedMember
    | ScriptAnswer
    | CommonAnswer
    | Watched
    | Executed
    | int
    | None
)
"""The state machine's output for an operation or a query."""

NotDone: TypeAlias = InDoubt | NoLeader | Busy | Moved | Loading
"""A node's result when the state machine gave no answer. Busy can also come from the state machine."""

Result: TypeAlias = Answer | NotDone | CommandError
"""The outcome of a command."""


def names_in(query: Query) -> tuple[LockName, ...]:
    """Return the keys that a query reads; empty if it may read any key."""
    if isinstance(query, GetSorted) and (query.by_pattern is not None or query.get_patterns):
        return ()
    names: tuple[LockName, ...] | None = getattr(query, "names", None)
    if names is not None:
        return names
    name: LockName | None = getattr(query, "name", None)
    return () if name is None else (name,)
