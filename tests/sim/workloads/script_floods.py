"""A client whose unlock script shares a log entry with a flood of single-use and slow scripts (I46, I47).

The flood has the real sizes, so a run has only two bursts, and no other workload that uses scripts.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from resplock import limits
from resplock.operations import Busy, Eval, Operation, Result, ScriptLoad, ScriptReply
from resplock.script import script_sha1
from resplock.types import lock_name
from tests.sim.environment.world import S, Violation

if TYPE_CHECKING:
    from tests.sim.simulation import Simulation

_KEY = lock_name(0, b"flooded")
_UNLOCK = b"if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) else return 0 end"
_PADDING = b" " * 16_000
_SINGLE_USE_COUNT = limits.SCRIPTS_BYTES_MAX // len(_PADDING) + 1
_SLOW_COUNT = limits.SCRIPT_STEPS_PER_ENTRY // limits.SCRIPT_STEPS_MAX + 1


class ScriptFloodClient:
    """Sends the bursts, each on a connection of its own."""

    def __init__(self, simulation: Simulation) -> None:
        self._simulation = simulation
        self._rng = simulation.world.rng("script floods")

    def start(self) -> None:
        self._simulation.world.after(3 * S, self._send_burst, 0)
        self._simulation.world.after(6 * S, self._send_burst, _SLOW_COUNT)

    def stop(self) -> None:
        """Do nothing: the bursts end by themselves."""

    def _send_burst(self, slow_count: int) -> None:
        if not (processes := self._simulation.processes()):
            return
        numbers = [self._rng.getrandbits(32) for _ in range(_SINGLE_USE_COUNT)]
        operations: list[Operation] = [
            ScriptLoad(_UNLOCK),
            *[Eval(b"return %d%b" % (number, _PADDING)) for number in numbers],
            *[Eval(b"while true do end")] * slow_count,
            Eval(script_sha1(_UNLOCK), (_KEY,), (b"me",), by_sha=True),
        ]
        process = self._rng.choice(processes)
        process.call(process.node.submit, _Burst(len(operations)), operations)


class _Burst:
    """Checks the reply to the unlock script, which is the last command."""

    sender = b""

    def __init__(self, count: int) -> None:
        self._count = count
        self._results: list[Result] = []

    def deliver(self, results: Sequence[Result]) -> None:
        self._results += results
        # If SCRIPT LOAD failed, the node could not execute the burst.
        if len(self._results) < self._count or not isinstance(self._results[0], ScriptReply):
            return
        unlocked = self._results[-1]
        if isinstance(unlocked, ScriptReply) and unlocked.resp2.startswith(b"-NOSCRIPT"):
            raise Violation("I46: single-use scripts have evicted a script that was just loaded")
        if isinstance(unlocked, Busy) and unlocked.reason.startswith("scripts take"):
            raise Violation("I47: slow scripts have made a native unlock script fail with -BUSY")

    def abort(self) -> None:
        """Ignore the lost connection."""
