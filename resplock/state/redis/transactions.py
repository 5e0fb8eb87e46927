"""MULTI, EXEC and WATCH. A whole transaction is a single command in the log.

Pure and deterministic. `execute` runs a transaction's steps (its queued commands) atomically within one
`apply`, so they all see the same clock. As in Redis, a step that fails replies with its error, and the other
steps still run.

WATCH assigns each key a change number, which increases with every event on the key's holds: a grant, a
renewal, or any kind of removal, including expiry. EXEC carries the numbers that WATCH returned, and aborts if
any of them has changed.

- A missing key also has a number, so setting and then deleting it counts as a change.
- Numbers are never reused. Beyond limits.WATCHED_MAX keys, the least recently watched key is evicted.
  Transactions that watch it abort, and watching it again assigns a new number.
- As in Redis, INCRBY 0 and an empty APPEND count as changes.
- Overdue holds expire before WATCH or EXEC inspects a key.
- Joining or leaving a lock's queue is not a change.

Watches are not tied to connections, so neither a disconnect nor UNWATCH needs a log entry.

Each log entry has a work budget. Once it is exhausted, further transactions get Busy and have no effect. Each
transaction also has its own work and reply size limits; if it exceeds them, it is rejected and rolled back.
(Below feature level RELEASE_0_3, there is no rollback: only the steps beyond the limit are rejected.)
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Final, TypeAlias

import msgspec
from msgspec.structs import replace

from resplock import limits
from resplock import operations as ops
from resplock.errors import CommandError
from resplock.state import queries, releases, undo
from resplock.state.ledger import Ledger
from resplock.state.redis import data_types, elements, sorting
from resplock.types import LockName

if TYPE_CHECKING:
    from resplock.state.table import LockTable

Do: TypeAlias = Callable[[ops.Operation, int], ops.Answer]
"""Applies one step of a transaction: (step, log index) -> answer."""

_ABORTED: Final = ops.Executed(None)
_BUSY: Final = ops.Busy("transactions, scripts, long values or many keys take too much at once")
_TOO_LONG: Final = ops.Refused(
    f"not run: the replies of this transaction are longer than {limits.TRANSACTION_REPLY_BYTES_MAX} "
    "bytes"
)
_TOO_MUCH: Final = ops.Refused(
    f"not run: this transaction takes more than {limits.TRANSACTION_STEPS_PER_ENTRY} steps"
)
_TOO_LONG_REPLIES: Final = f"its replies are longer than {limits.TRANSACTION_REPLY_BYTES_MAX} bytes"
_TOO_MANY_STEPS: Final = f"it takes more than {limits.TRANSACTION_STEPS_MAX} steps"
_OF_LIBRARIES: Final = (
    ops.LoadLibrary,
    ops.DeleteLibrary,
    ops.FlushLibraries,
    ops.RestoreLibraries,
)
"""Operations that modify the function libraries in place."""
_PAGES: Final = (ops.ListLocks, ops.ListKeys, ops.ScanKeys)
"""Queries that list many keys."""
_SLOW: Final = (
    ops.RandomKey,
    ops.CompareStrings,
    ops.DumpString,
    ops.DumpLibraries,
    ops.ListLibraries,
)
"""Queries that may be as slow as those in `_PAGES`."""
_PAGE_BYTES: Final = max(limits.LIST_BYTES_MAX, limits.VALUES_BYTES_MAX)
_SHORT_BYTES: Final = 2 * limits.KEY_BYTES_MAX
_NEWER_BYTES: Final = 6
"""The bytes that the fields from `holds` on add to an encoded LockInfo, including two header bytes."""
_NEWER_HOLD_BYTES: Final = 4
"""The bytes that the fields from `number` on add to an encoded HoldInfo."""
_encode = msgspec.msgpack.Encoder().encode


def watch(ledger: Ledger, operation: ops.Watch, index: int) -> ops.Watched:
    """Apply WATCH: start tracking these keys, and return their change numbers."""
    return ops.Watched(tuple([number_of_change(ledger, name, index) for name in operation.names]))


def number_of_change(ledger: Ledger, name: LockName, index: int) -> int:
    releases.settle(ledger, name, index)
    watched = ledger.watched
    if name in watched:
        watched.move_to_end(name)
        return watched[name]
    ledger.changes += 1
    watched[name] = ledger.changes
    if len(watched) > limits.WATCHED_MAX:
        watched.popitem(last=False)
    return ledger.changes


def execute(
    ledger: Ledger, operation: ops.Execute, index: int, do: Do
) -> ops.Executed | ops.Busy | ops.Refused:
    """Apply EXEC: run all steps, unless a watched key has changed."""
    if ledger.transaction_steps_left <= 0 or ledger.keys_left <= 0 or ledger.script_steps_left <= 0:
        return _BUSY
    if ledger.answer_bytes_left <= 0:
        return _BUSY
    ledger.transaction_steps_left -= len(operation.watched)
    if not all(is_unchanged(ledger, *each, index) for each in operation.watched):
        return _ABORTED
    savepoint = ledger.savepoint()
    if savepoint is not None:
        outcome = _carried_out(ledger, operation.steps, index, do)
        if isinstance(outcome, ops.Refused):
            undo.roll_back(ledger, savepoint)
        undo.end(ledger, savepoint)
        return outcome
    results: list[ops.Answer] = []
    room, steps_left = limits.TRANSACTION_REPLY_BYTES_MAX, limits.TRANSACTION_STEPS_PER_ENTRY
    for step in operation.steps:
        if room <= 0 or steps_left <= 0:
            results.append(_TOO_LONG if room <= 0 else _TOO_MUCH)
            continue
        steps = steps_of(ledger, step)
        steps_left -= steps
        ledger.transaction_steps_left -= steps
        result = do(step, index)
        room -= _size(step, result)
        results.append(result)
    ledger.answer_bytes_left -= limits.TRANSACTION_REPLY_BYTES_MAX - room
    return ops.Executed(tuple(results))


def _carried_out(
    ledger: Ledger, steps: Sequence[ops.Operation], index: int, do: Do
) -> ops.Executed | ops.Refused:
    """Run the steps of a transaction. Return EXECABORT if it hits a limit; the caller then rolls back.

    The transaction gets fresh budgets, so its success does not depend on other commands in the log entry.
    """
    keys_left, script_steps_left = ledger.keys_left, ledger.script_steps_left
    answer_bytes_left = ledger.answer_bytes_left
    ledger.keys_left = limits.KEYS_PER_ENTRY
    room, steps_left = limits.TRANSACTION_REPLY_BYTES_MAX, limits.TRANSACTION_STEPS_MAX
    results: list[ops.Answer] = []
    why_not = ""
    for step in steps:
        if room <= 0 or steps_left <= 0:
            why_not = _TOO_LONG_REPLIES if room <= 0 else _TOO_MANY_STEPS
            break
        if type(step) in _OF_LIBRARIES:
            ledger.libraries = ledger.libraries.copy()
        steps_left -= steps_of(ledger, step)
        ledger.answer_bytes_left = room
        ledger.script_steps_left = most = (
            max(steps_left, 1) * limits.TRANSACTION_STEP_IN_SCRIPT_STEPS
        )
        ledger.change_steps = 0
        result = do(step, index)
        work = ledger.change_steps + most - ledger.script_steps_left
        steps_left -= work // limits.TRANSACTION_STEP_IN_SCRIPT_STEPS
        if type(result) is ops.Busy:
            why_not = result.what
            break
        room -= _size(step, result)
        results.append(result)
    steps_taken = limits.TRANSACTION_STEPS_MAX - steps_left
    ledger.transaction_steps_left -= steps_taken
    ledger.keys_left += keys_left - limits.KEYS_PER_ENTRY
    ledger.script_steps_left = script_steps_left
    ledger.answer_bytes_left = answer_bytes_left - limits.TRANSACTION_REPLY_BYTES_MAX + room
    if why_not:
        return ops.Refused(f"Transaction discarded because of: {why_not}", "EXECABORT")
    return ops.Executed(tuple(results))


def is_unchanged(ledger: Ledger, name: LockName, number: int, index: int) -> bool:
    releases.settle(ledger, name, index)
    return ledger.watched.get(name) == number


def steps_of(ledger: Ledger, step: ops.Operation | ops.Query) -> int:
    """Estimate the cost of an operation or query: about one step per key."""
    if isinstance(step, ops.KeepAlive):
        return 1 + ledger.owners.count(step.owner)
    what = step.query if isinstance(step, ops.Look) else step
    if isinstance(what, (*_PAGES, *_SLOW)):
        return limits.TRANSACTION_PAGE_STEPS
    names = getattr(what, "names", ())
    if isinstance(what, ops.SetQuery | ops.SetOperation):
        return elements.keys_worth(ledger, names) or 1
    if isinstance(what, ops.SortElements | ops.GetSorted):
        return sorting.worth(ledger, what.query if isinstance(what, ops.SortElements) else what)
    return len(names) or 1


def _size(step: ops.Operation, result: ops.Answer) -> int:
    """Return the approximate size of a reply, or an upper bound if the reply may differ between replicas."""
    query = step.query if isinstance(step, ops.Look) else None
    if isinstance(query, _PAGES):
        return _PAGE_BYTES
    if isinstance(query, ops.GetStats | ops.RandomKey):
        return _SHORT_BYTES
    if type(result) is ops.LockInfo:  # every release must compute the same size
        counted = replace(result, holds=0, user=None, client_name=None, address=None)
        return len(_encode(counted)) - _NEWER_BYTES - len(result.holders) * _NEWER_HOLD_BYTES
    return len(_encode(result))


def look_alone(table: LockTable, operation: ops.Look, index: int) -> ops.Answer:
    """Evaluate a logged query outside a transaction, and charge it to the log entry's transaction budgets.

    The first OWNER_BYTES_MAX bytes of the answer are free, because any operation may return that much.
    """
    if table.transaction_steps_left <= 0 or table.answer_bytes_left <= 0:
        return _BUSY
    table.transaction_steps_left -= steps_of(table, operation)
    answer = look(table, operation.query, index)
    table.answer_bytes_left -= max(0, _size(operation, answer) - limits.OWNER_BYTES_MAX)
    return answer


def look(table: LockTable, query: ops.Query, index: int) -> ops.Answer:
    """Evaluate a query during `apply`, after processing the overdue expirations of its keys."""
    if isinstance(query, ops.CollectionQuery):
        return data_types.read_within(table, query, index)
    for name in ops.names_in(query):
        releases.settle(table, name, index)
    try:
        return queries.answer(table, query, table.clock_ms)
    except CommandError as error:
        return ops.Refused(error.text)
