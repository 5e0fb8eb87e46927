"""EVAL and FCALL as in 0.1.0: there is no rollback, and commands cost no steps. Pure."""

from resplock import limits
from resplock import operations as ops
from resplock.script import Dialect, Library, Program, Reply
from resplock.state.redis.script_commands import ScriptContext
from resplock.state.store import Store
from resplock.types import key_of


def eval_script(
    store: Store,
    operation: ops.Eval,
    read_only: bool,
    index: int,
    program: Program,
    dialect: Dialect,
) -> Reply:
    """Run a compiled script."""
    keys = [key_of(name) for name in operation.names]
    context = ScriptContext(store, operation, read_only, index)
    # Charge the whole budget now and refund the unused steps later, because a `DryRun` may abort the script.
    budget = limits.SCRIPT_STEPS_MAX + limits.SCRIPT_KEY_STEPS * len(keys)
    store.script_steps_left -= budget
    try:
        reply, steps = program.run(keys, operation.arguments, context, dialect)
    finally:
        context.finish()
    store.script_steps_left += budget - steps
    return reply


def fcall(
    store: Store,
    operation: ops.FCall,
    read_only: bool,
    index: int,
    library: Library,
    function: bytes,
    dialect: Dialect,
) -> Reply:
    """Call a function of a library."""
    context = ScriptContext(store, operation, read_only, index)
    keys = [key_of(name) for name in operation.names]
    try:
        reply, steps = library.call(function, keys, operation.arguments, context, dialect)
    finally:
        context.finish()
    store.script_steps_left -= steps
    return reply
