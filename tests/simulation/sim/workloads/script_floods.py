"""A client whose unlock script shares a log entry with a flood of single-use and slow scripts (I46, I47).

Later, one user floods the cache with SCRIPT LOAD while another user's script is idle (I46). In some runs,
the unlock script finally follows scripts with large replies (I47).

The flood has the real sizes, so a run has only a few bursts, and no other workload that uses scripts.
"""

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

from resplock import limits
from resplock.operations import Busy, Eval, Operation, Result, ScriptLoad, ScriptReply
from resplock.operations.senders import pack_sender
from resplock.script import script_sha1
from resplock.types import lock_name
from tests.simulation.sim.environment.world import S, Violation

if TYPE_CHECKING:
    from tests.simulation.sim.simulation import Simulation

_KEY = lock_name(0, b"flooded")
_UNLOCK = b"if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) else return 0 end"
_IDLE = b"return 'idle'"
_PADDING = b" " * 16_000
_SINGLE_USE_COUNT = limits.SCRIPTS_BYTES_MAX // len(_PADDING) + 1
_SLOW_COUNT = limits.SCRIPT_STEPS_PER_ENTRY // limits.SCRIPT_STEPS_MAX + 1
_LARGE_REPLY_BYTES = 60_000
_LARGE_REPLY_COUNT = limits.ANSWER_BYTES_PER_ENTRY // _LARGE_REPLY_BYTES + 1


class ScriptFloodClient:
    """Sends the bursts, each on a connection of its own."""

    def __init__(self, simulation: Simulation) -> None:
        self._simulation = simulation
        self._rng = simulation.world.rng("script floods")

    def start(self) -> None:
        self._simulation.world.after(3 * S, self._send_burst, 0)
        self._simulation.world.after(6 * S, self._send_burst, _SLOW_COUNT)
        self._simulation.world.after(4 * S, self._load_idle_script)
        self._simulation.world.after(7 * S, self._flood_with_replies)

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

    def _flood_with_replies(self) -> None:
        if processes := self._simulation.processes():
            large = Eval(b"return string.rep('x', %d)" % _LARGE_REPLY_BYTES)
            unlock = Eval(_UNLOCK, (_KEY,), (b"me",))
            operations = [ScriptLoad(_UNLOCK), *[large] * _LARGE_REPLY_COUNT, unlock]
            process = self._rng.choice(processes)
            process.call(process.node.submit, _Burst(len(operations)), operations)

    def _load_idle_script(self) -> None:
        self._send(b"light", [ScriptLoad(_IDLE)], self._flood_with_loads)

    def _flood_with_loads(self, loaded: Result) -> None:
        if isinstance(loaded, ScriptReply):
            sources = [b"return -%d%b" % (number, _PADDING) for number in range(_SINGLE_USE_COUNT)]
            self._send(
                b"heavy", [ScriptLoad(each) for each in (_IDLE, *sources)], self._run_idle_script
            )

    def _run_idle_script(self, _: Result) -> None:
        self._send(b"light", [Eval(script_sha1(_IDLE), by_sha=True)], _check_idle_script)

    def _send(
        self, user: bytes, operations: list[Operation], then: Callable[[Result], None]
    ) -> None:
        if processes := self._simulation.processes():
            process = self._rng.choice(processes)
            process.call(
                process.node.submit,
                _UserRequest(self._simulation, user, len(operations), then),
                operations,
            )


def _check_idle_script(result: Result) -> None:
    if isinstance(result, ScriptReply) and result.resp2.startswith(b"-NOSCRIPT"):
        raise Violation("I46: a SCRIPT LOAD flood has evicted another user's only script")


class _UserRequest:
    """A user's pipeline. Passes the last result to `then`."""

    def __init__(
        self, simulation: Simulation, user: bytes, count: int, then: Callable[[Result], None]
    ) -> None:
        self.sender = pack_sender(user, b"", "192.0.2.1:50000")
        self._world = simulation.world
        self._left = count
        self._then = then

    def deliver(self, results: Sequence[Result]) -> None:
        self._left -= len(results)
        if not self._left:
            self._world.after(1, self._then, results[-1])

    def abort(self) -> None:
        """Ignore the lost connection."""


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
        if isinstance(unlocked, Busy) and "bytes of values" in unlocked.reason:
            raise Violation("I47: large replies have made a native unlock script fail with -BUSY")

    def abort(self) -> None:
        """Ignore the lost connection."""
