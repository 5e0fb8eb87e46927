"""Compare the state machine with the reference model after every entry: replies, events and state.

The model (`tests.unit.state.model`) was written from the command reference, and covers locks and strings.
Other keys are checked by `elements`, `queue_workers`, `acl_users` and `poison_commands`.
"""

import dataclasses
from collections.abc import Sequence

from msgspec.structs import replace

from resplock.operations import (
    AclDelUser,
    AclSetUser,
    Answer,
    Busy,
    Cancelled,
    ClientId,
    Disconnect,
    Eval,
    Exec,
    ExpireOverdue,
    LoadUsersFile,
    LoggedQuery,
    Operation,
    ReportDeliveries,
    ScriptLoad,
    Unblock,
    WaitEnded,
)
from resplock.operations.inspection import keys_read_by
from resplock.state.table import LockTable
from resplock.types import LockName
from tests.simulation.sim.checkers.entry import AppliedEntry
from tests.simulation.sim.checkers.reply_checks import (
    CancellationChecker,
    ExpiryReplyChecker,
    ReleaseReplyChecker,
    TieChecker,
    check_transaction_isolation,
)
from tests.simulation.sim.environment.world import Violation
from tests.simulation.sim.workloads.acquire_options import options_of
from tests.simulation.sim.workloads.lock_transactions import without_transactions
from tests.simulation.sim.workloads.strings import SCRIPTS
from tests.unit.state.model import Model, Others, settled_first
from tests.unit.state.twin import by_lock, expected_records, numbers_of, plain, records

_NOTHING = ExpireOverdue(())


class ModelChecker:
    """Runs the reference model in step with the state machine."""

    def __init__(self, names: Sequence[LockName], *, has_others: bool) -> None:
        """names: all locks. has_others: whether clients also use keys that the model does not cover."""
        self._names = frozenset(names)
        self._has_others = has_others
        self._others: set[LockName] = set()
        """The keys that the model does not cover."""
        self._gone: set[ClientId] = set()
        self._expiries = ExpiryReplyChecker(self._names)
        self._releases = ReleaseReplyChecker(self._names)
        self._cancellations = CancellationChecker()
        self._ties = TieChecker()
        self.model = Model()
        self.compares_replies = False
        """Whether to check which REQUEST IDs are cached. That is slow unless the cache is small."""

    def check_entry(self, entry: AppliedEntry, table: LockTable) -> None:
        """Apply the entry to the model, and raise Violation if any result differs."""
        self._check_disconnect_order(entry)
        commands = without_transactions(entry)
        self._expiries.check_entry(commands, table)
        self._releases.check_entry(commands)
        self._cancellations.check_entry(commands)
        self._ties.check_entry(commands)
        check_transaction_isolation(entry)
        model, operations = self.model, entry.operations
        model.level = table.feature_level
        model.numbers = numbers_of(entry.first, entry.outcomes)
        if self._has_others:
            operations = [self._modeled_part(each) for each in operations]
            if table.script_steps_left <= 0 or table.reply_bytes_left <= 0:
                operations = _without_busy_scripts(entry, operations, model)
            acquired = [each.version for each in entry.events if each.kind == "acquired"]
            model.others = dataclasses.replace(model.others, versions=acquired)
        expected = model.apply(entry.first, entry.stamp_ms, list(operations))
        answers = [
            wanted if self._depends_on_other_keys(operation, outcome, wanted) else plain(outcome)
            for operation, outcome, wanted in zip(operations, entry.outcomes, expected, strict=True)
        ]
        if self._has_others:
            self._sync_other_keys(entry, table)
        compared = [
            (answers, expected),
            ([_plain_end(each) for each in entry.ended], model.ended),
            (by_lock(entry.events), by_lock(model.events)),
            (table.last_version, model.last_version),
        ]
        if model.events or any(each is not _NOTHING for each in operations):
            there = sorted(name for name in self._names if table.locks.get(name) is not None)
            compared.append((there, sorted(model.names())))
            compared += [(records(table, name), expected_records(model, name)) for name in there]
        if self.compares_replies and model.connections:
            cached = [
                (each.owner, each.request, each.names) for each in table.reply_cache.oldest_first()
            ]
            if differing := set(cached) ^ model.remembered.keys():
                raise Violation(
                    f"I52: entry {entry.first} wrongly keeps or evicts {sorted(differing)}"
                )
        for got, wanted in compared:
            if got != wanted:
                raise Violation(
                    f"entry {entry.first}, {entry.operations}: got {got}, expected {wanted}"
                )

    def _check_disconnect_order(self, entry: AppliedEntry) -> None:
        """H9: no command follows its client's disconnect in the log, because its holds would leak."""
        for operation in entry.operations:
            if options_of(operation).client in self._gone:
                raise Violation(
                    f"H9: entry {entry.first}: {operation} follows its client's disconnect"
                )
            if isinstance(operation, Disconnect):
                self._gone.update(operation.clients)

    def _modeled_part(self, operation: Operation) -> Operation:
        """Return the part of an operation that concerns the model. A Settle can name keys of any kind."""
        if self._is_modeled(operation):
            return operation
        if isinstance(operation, ExpireOverdue) and not self._names.isdisjoint(operation.names):
            return ExpireOverdue(tuple(name for name in operation.names if name in self._names))
        return _NOTHING

    def _is_modeled(self, operation: Operation) -> bool:
        """Return whether the model can execute an operation."""
        match operation:
            case Exec(steps):
                return all(self._is_modeled(step) for step in steps)
            case LoggedQuery(query):
                return self._names.issuperset(keys_read_by(query))
            case Eval(script) if script not in SCRIPTS:
                return False
            case AclSetUser() | AclDelUser() | LoadUsersFile() | ReportDeliveries():
                return False
        return self._names.issuperset(keys_read_by(operation))

    def _depends_on_other_keys(self, operation: Operation, outcome: Answer, wanted: Answer) -> bool:
        """Return whether the reply may depend on keys that the model does not cover."""
        may_be = isinstance(operation, Unblock) and wanted == Cancelled(0)
        # `_without_busy_scripts` has replaced a script that got -BUSY.
        may_be |= isinstance(operation, ExpireOverdue) and isinstance(outcome, Busy)
        return operation is _NOTHING or (self._has_others and may_be)

    def _sync_other_keys(self, entry: AppliedEntry, table: LockTable) -> None:
        """Give the model the highest fencing token, and the deadlines of keys and waits it does not cover."""
        for operation in entry.operations:
            for each in operation.steps if isinstance(operation, Exec) else (operation,):
                self._others.update(keys_read_by(each))
        locks = [(name, table.locks.get(name)) for name in self._others - self._names]
        ends = [(lock.next_deadline_ms, name) for name, lock in locks if lock is not None]
        self._others = {name for _, name in ends}
        waits = [wait.deadline_ms for wait in table.blocked_pops.waits.values()]
        self.model.others = Others(ends=[end for end in ends if end[0]], waits=waits)
        self.model.last_version = max(table.last_version, self.model.last_version)


def _without_busy_scripts(
    entry: AppliedEntry, modeled: list[Operation], model: Model
) -> list[Operation]:
    """Drop the script commands and transactions that got -BUSY after a script that the model does not run.

    The model cannot count the steps or replies of such a script. It still checks that -BUSY had no effect.
    """
    remaining: list[Operation] = []
    follows_other_script = False
    for logged, operation, outcome in zip(entry.operations, modeled, entry.outcomes, strict=True):
        is_busy = isinstance(operation, Eval | Exec | ScriptLoad) and isinstance(outcome, Busy)
        if is_busy and follows_other_script:
            remaining.append(ExpireOverdue(tuple(settled_first(operation, model.level))))
        else:
            remaining.append(operation)
        follows_other_script |= isinstance(logged, Eval) and operation is _NOTHING
    return remaining


def _plain_end(ended: WaitEnded) -> WaitEnded:
    return replace(ended, outcome=plain(ended.outcome))
