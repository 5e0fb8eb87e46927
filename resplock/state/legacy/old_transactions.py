"""EXEC as in 0.1.0, without rollback. Pure."""

from collections.abc import Callable
from typing import Final

from resplock import limits
from resplock import operations as ops
from resplock.state.store import Store

_REPLY_LIMIT_ERROR: Final = ops.Rejected(
    f"not run: the replies of this transaction are longer than {limits.TRANSACTION_REPLY_BYTES_MAX} "
    "bytes"
)
_STEP_LIMIT_ERROR: Final = ops.Rejected(
    f"not run: this transaction takes more than {limits.TRANSACTION_STEPS_PER_ENTRY} steps"
)


def run_steps(
    store: Store,
    operation: ops.Exec,
    index: int,
    apply_step: Callable[[ops.Operation, int], ops.Answer],
    step_cost: Callable[[Store, ops.Operation], int],
    reply_size: Callable[[ops.Operation, ops.Answer], int],
) -> ops.ExecResult:
    """Run the steps of a transaction. Those beyond a limit are rejected, and the others keep their effect."""
    results: list[ops.Answer] = []
    bytes_left, steps_left = limits.TRANSACTION_REPLY_BYTES_MAX, limits.TRANSACTION_STEPS_PER_ENTRY
    for step in operation.steps:
        if bytes_left <= 0 or steps_left <= 0:
            results.append(_REPLY_LIMIT_ERROR if bytes_left <= 0 else _STEP_LIMIT_ERROR)
            continue
        steps = step_cost(store, step)
        steps_left -= steps
        store.transaction_steps_left -= steps
        result = apply_step(step, index)
        bytes_left -= reply_size(step, result)
        results.append(result)
    store.reply_bytes_left -= limits.TRANSACTION_REPLY_BYTES_MAX - bytes_left
    return ops.ExecResult(tuple(results))
