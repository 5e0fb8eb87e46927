"""Transactions of LOCK commands with options, all on one lock.

The history records each step as a call of its own, as in a pipeline, and `without_transactions` splits a log
entry in the same way. Every check of single commands therefore covers the steps too. Only the reference model
runs them as a transaction.
"""

import dataclasses
import random
from collections.abc import Callable
from typing import Any

from resplock.operations import (
    KEEP_TTL,
    Acquire,
    AcquireAll,
    Busy,
    Cancel,
    Exec,
    ExecResult,
    KeepAlive,
    Operation,
    Rejected,
    Release,
    Renew,
)
from resplock.types import LockName
from tests.simulation.sim.checkers.entry import AppliedEntry
from tests.simulation.sim.workloads.acquire_options import OptionChooser, names_of

_TTLS_MS = (150, 400, 1500, 5000)
_Step = Acquire | AcquireAll | Cancel | KeepAlive | Release | Renew


def choose_steps(
    rng: random.Random,
    options: OptionChooser,
    name: LockName,
    owner: bytes,
    next_request: Callable[[], bytes],
) -> list[Operation]:
    """Return the steps of a transaction. The first is an acquire, so that the others often find a hold."""
    steps: list[Operation] = []
    requests: list[Acquire | AcquireAll] = []
    for _ in range(rng.randrange(2, 6)):
        roll, ttl_ms = rng.random(), rng.choice(_TTLS_MS)
        if roll < 0.45 or not steps:
            plain = Acquire(name, owner, ttl_ms, next_request() if rng.random() < 0.7 else b"")
            steps.append(acquire := options.transaction_step(plain))
            requests += [acquire] if acquire.request else []
        elif roll < 0.6 and requests:
            canceled = rng.choice(requests)
            steps.append(Cancel(names_of(canceled)[0], owner, canceled.request))
        elif roll < 0.8:  # sequence numbers in random order stand for late renewals
            renewal = Renew(name, owner, 0, rng.choice((KEEP_TTL, ttl_ms)), rng.randrange(4))
            steps.append(renewal)
            if renewal.sequence and roll > 0.75:
                steps.append(Renew(name, owner, ttl_ms=0, sequence=1))
        elif roll < 0.85:
            steps.append(KeepAlive(owner, rng.choice((KEEP_TTL, ttl_ms))))
        else:
            steps.append(Release(name, owner, request=next_request() if roll > 0.97 else b""))
    return steps


def is_lock_transaction(command: Any) -> bool:
    steps = command.steps if isinstance(command, Exec) else ()
    return len(steps) > 1 and all(isinstance(each, _Step) for each in steps)


def results_of(transaction: Exec, result: Any) -> list[Any]:
    """Return the result of each step. If the transaction has failed as a whole, they share its result."""
    if isinstance(result, ExecResult):
        return list(result.results)
    if isinstance(result, Rejected):  # it was rolled back, so no step had an effect
        result = Busy(result.text)
    return [result] * len(transaction.steps)


def without_transactions(entry: AppliedEntry) -> AppliedEntry:
    """Return an entry with each such transaction replaced by its steps. Positions are no longer indexes."""
    operations, outcomes = [], []
    for operation, outcome in zip(entry.operations, entry.outcomes, strict=True):
        is_split = is_lock_transaction(operation)
        operations += operation.steps if is_split else [operation]
        outcomes += results_of(operation, outcome) if is_split else [outcome]
    return dataclasses.replace(entry, operations=operations, outcomes=outcomes)
