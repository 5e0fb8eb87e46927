"""Commands in which an unexpected error comes up: on all servers, or on some, or until a fault is mended.

Each changes a half before it fails. In the end a command has had an effect exactly if its client was told so:
I21. The whole effect of a command is its key, so that `skips` can check it apart from the rest of the state.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from resplock.node.administration import SkipCommand
from resplock.operations import Increment, InDoubt, Number, Result
from resplock.state.table import LockTable
from resplock.types import LockName
from tests.sim import ballast
from tests.sim.skips import PREFIX, SkipChecks, SkipScenario
from tests.sim.world import MS, S, Violation

if TYPE_CHECKING:
    from tests.sim.host import Process
    from tests.sim.simulation import Simulation

_EVERY = 2 * S
_LOOKS_EVERY = 1 * S
_UNTIL = 5 * S
_NEVER_FIXED = 1000 * S


def is_of_these(name: object) -> bool:
    """Whether a key is that of such a command."""
    return isinstance(name, bytes) and name.startswith(PREFIX)


class Planted(Exception):
    """The unexpected error."""


class _Call:
    """One command, and who can apply it."""

    sender = b""

    def __init__(self, name: LockName, able: frozenset[str], mended_at: int) -> None:
        """able: servers that always can. mended_at: from when on a process can that is started."""
        self.name = name
        self.able = able
        self.mended_at = mended_at
        self.result: Result | None = None
        self.is_overruled = False
        """Whether the operator has skipped it although a server that was cut off may have acknowledged it."""

    def deliver(self, results: Sequence[Result]) -> None:
        """Take the answer."""
        [self.result] = results

    def abort(self) -> None:
        """Lose the connection."""


class Caller:
    """A program that sends such a command now and then, to any server."""

    sender = b""

    def __init__(self, simulation: Simulation) -> None:
        self._simulation = simulation
        self._rng = simulation.world.rng("failing")
        self._has_stopped = False
        self.calls: dict[LockName, _Call] = {}
        self.checks = SkipChecks()
        self._scenario = SkipScenario(simulation) if simulation.knobs.has_skip_snapshots else None

    def start(self) -> None:
        """Begin to ask."""
        self._simulation.world.after(self._rng.randrange(_EVERY) + 1, self._ask)
        self._simulation.world.after(_LOOKS_EVERY, self._look_after)

    def stop(self) -> None:
        """Ask no more."""
        self._has_stopped = True

    @property
    def _is_healed(self) -> bool:
        """Whether all has been well for a while: then everybody has to be answered soon."""
        simulation = self._simulation
        return simulation.world.now > simulation.knobs.faulty + _UNTIL

    def _ask(self) -> None:
        if self._has_stopped or self._is_healed:
            return
        world, rng = self._simulation.world, self._rng
        world.after(_EVERY, self._ask)
        if processes := self._simulation.processes():
            process = rng.choice(processes)
            process.call(
                self._submit, process, [self._draw_call() for _ in range(rng.choice((1, 3)))]
            )

    def _submit(self, process: Process, calls: Sequence[_Call]) -> None:
        """Submit these for one entry."""
        for call in calls:
            process.node.submit(call, [Increment(call.name, 1)])

    def _draw_call(self) -> _Call:
        world, rng = self._simulation.world, self._rng
        name = LockName(PREFIX + b"%d" % len(self.calls))
        ids = sorted(host.id for host in self._simulation.hosts())
        able = frozenset(rng.sample(ids, rng.choice((0, 0, 0, 1, len(ids) - 1))))
        mended_at = world.now + rng.choice((100 * MS, 2 * S, _NEVER_FIXED))
        if self._scenario and len(ids) > 1 and self._scenario.rng.random() < 0.3:
            able, mended_at = frozenset({self._scenario.rng.choice(ids)}), world.now + _NEVER_FIXED
        call = self.calls[name] = _Call(name, able, mended_at)
        return call

    def _look_after(self) -> None:
        """An operator skips a command, once all servers are there and only he can decide that; or while
        the scenario has cut off a server."""
        self._simulation.world.after(_LOOKS_EVERY, self._look_after)
        is_early = self._scenario is not None and self._scenario.is_isolating
        decides = is_early or self._simulation.faults.is_over
        for process in self._simulation.processes():
            failure, skipping = process.node.fitness.failure, process.node.skipping
            if not (decides and process.core.is_leader and failure):
                continue
            if skipping.awaits_operator and failure.skipped:
                if is_early or self._follows_overruled(failure.skipped[0]):
                    self.calls[self.checks.commands[failure.skipped[0]]].is_overruled = True
                self._simulation.world.note("sim", f"an operator skips {failure.skipped[0]}")
                process.call(process.node.administer, self, SkipCommand(failure.skipped[0]))

    def _follows_overruled(self, index: int) -> bool:
        """Return whether a command is between an overruled one and its SKIP entry. The server that was cut
        off may have acknowledged it too, and has had to discard that state."""
        checks = self.checks
        return any(
            self.calls[name].is_overruled and at < index < checks.skipped.get(name, 0)
            for at, name in checks.commands.items()
        )

    def deliver(self, _: Sequence[Result]) -> None:
        """Take the answer to the operator."""

    def abort(self) -> None:
        """Lose his connection."""

    def plant(self, process: Process, table: LockTable) -> None:
        """Let the commands fail that this process cannot apply."""
        real = table.handlers[Increment]

        def increment(operation: Increment, index: int) -> Any:
            call = self.calls.get(operation.name)
            if call is None:
                return real(operation, index)
            if process.id not in call.able and process.started_at < call.mended_at:
                ballast.put_into(table, ballast.WRONG)
                raise Planted(operation.name)
            ballast.put_into(table, name=call.name)
            return Number(1)

        table.handlers[Increment] = increment

    def applied(self, process: Process, table: LockTable, first: int, last: int) -> None:
        """Check a table that has applied the entry from `first` to `last`, and advance the scenario."""
        checks, is_in_use = self.checks, table is process.node.table
        checks.read_log(process.core)
        checks.check(
            process.id, table, first, last, process.core.commit_index if is_in_use else last
        )
        if self._scenario is None or not is_in_use or self._simulation.faults.is_over:
            return
        for index in range(first, last + 1):
            if (name := checks.commands.get(index)) is None:
                continue
            if table.locks.get(name) is None:
                self._scenario.left_out(process)
            elif self.calls[name].able == {process.id}:
                self._scenario.applied_alone(process)

    def check_at_rest(self, table: LockTable) -> None:
        """What clients were told is so."""
        for call in self.calls.values():
            is_there = table.locks.get(call.name) is not None
            if isinstance(call.result, Number) and not (is_there or call.is_overruled):
                raise Violation(f"I21: {call.name!r} was acknowledged, and is not there")
            is_open = call.result is None or isinstance(call.result, Number | InDoubt)
            if is_there and not is_open:
                raise Violation(f"I21: {call.name!r} is there, and was answered {call.result}")
