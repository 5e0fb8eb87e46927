"""Runs scripts on the real state machine, for behavior that depends on the feature level."""

from resplock.operations import Eval, ScriptReply
from resplock.state.table import LockTable
from resplock.types import lock_name

KEY = lock_name(0, b"k")


def run_eval(table: LockTable, script: bytes) -> bytes:
    """Apply an EVAL whose only key is `KEY`. Return its RESP2 reply."""
    [outcome] = table.apply(table.last_version + 100, 1, [Eval(script, (KEY,))])
    assert isinstance(outcome, ScriptReply), outcome
    return outcome.resp2
