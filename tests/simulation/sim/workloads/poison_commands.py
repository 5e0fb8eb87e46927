"""Commands that raise an internal error: on all servers, on some, or until the bug is fixed.

Each command corrupts the state before it fails. In the end, its effect must match its reply (I21). A
command's only effect is to create its own key, so that `skips` can check it separately from the rest of the
state.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from resplock.node.admin_requests import SkipCommand
from resplock.operations import IncrBy, InDoubt, Number, Result
from resplock.state.table import LockTable
from resplock.types import LockName
from tests.simulation.sim.checkers.skips import (
    PREFIX,
    SkipChecker,
    SkipScenario,
    check_durable_resync,
)
from tests.simulation.sim.environment import canary
from tests.simulation.sim.environment.world import MS, S, Violation

if TYPE_CHECKING:
    from tests.simulation.sim.environment.host import Process
    from tests.simulation.sim.simulation import Simulation

_INTERVAL = 2 * S
_POLL_INTERVAL = 1 * S
_UNTIL = 5 * S
_NEVER_FIXED = 1000 * S


def is_poison_key(name: object) -> bool:
    """Return whether a key belongs to one of the failing commands."""
    return isinstance(name, bytes) and name.startswith(PREFIX)


class InjectedError(Exception):
    """The injected internal error."""


class _PoisonCall:
    """One failing command, and the servers that can apply it."""

    sender = b""

    def __init__(self, name: LockName, succeeds_on: frozenset[str], fixed_at: int) -> None:
        """succeeds_on: servers that always succeed. fixed_at: processes started from then on also succeed."""
        self.name = name
        self.succeeds_on = succeeds_on
        self.fixed_at = fixed_at
        self.result: Result | None = None
        self.is_overruled = False
        """Whether the operator skipped the command even though an isolated server may have acknowledged
        it."""

    def deliver(self, results: Sequence[Result]) -> None:
        """Record the reply."""
        [self.result] = results

    def abort(self) -> None:
        """Ignore the lost connection."""


class PoisonClient:
    """A client that periodically sends failing commands to any server, and the operator who skips them."""

    sender = b""

    def __init__(self, simulation: Simulation) -> None:
        self._simulation = simulation
        self._rng = simulation.world.rng("failing")
        self._has_stopped = False
        self.calls: dict[LockName, _PoisonCall] = {}
        self.checks = SkipChecker()
        self._scenario = SkipScenario(simulation) if simulation.knobs.has_skip_snapshots else None

    def start(self) -> None:
        self._simulation.world.after(self._rng.randrange(_INTERVAL) + 1, self._send_next)
        self._simulation.world.after(_POLL_INTERVAL, self._skip_if_needed)

    def stop(self) -> None:
        self._has_stopped = True

    @property
    def _is_healed(self) -> bool:
        """Whether the faults ended long enough ago that all clients must get prompt replies."""
        simulation = self._simulation
        return simulation.world.now > simulation.knobs.faulty + _UNTIL

    def _send_next(self) -> None:
        if self._has_stopped or self._is_healed:
            return
        world, rng = self._simulation.world, self._rng
        world.after(_INTERVAL, self._send_next)
        if processes := self._simulation.processes():
            process = rng.choice(processes)
            process.call(
                self._submit, process, [self._draw_call() for _ in range(rng.choice((1, 3)))]
            )
            if gap := self._simulation.knobs.poison_gap:
                world.after(gap, process.call, self._submit, process, [self._draw_call()])

    def _submit(self, process: Process, calls: Sequence[_PoisonCall]) -> None:
        """Submit the calls together, so that they share one log entry."""
        for call in calls:
            process.node.submit(call, [IncrBy(call.name, 1)])

    def _draw_call(self) -> _PoisonCall:
        world, rng = self._simulation.world, self._rng
        name = LockName(PREFIX + b"%d" % len(self.calls))
        ids = sorted(host.id for host in self._simulation.hosts())
        able = frozenset(rng.sample(ids, rng.choice((0, 0, 0, 1, len(ids) - 1))))
        mended_at = world.now + rng.choice((100 * MS, 2 * S, _NEVER_FIXED))
        if self._scenario and len(ids) > 1 and self._scenario.rng.random() < 0.3:
            able, mended_at = frozenset({self._scenario.rng.choice(ids)}), world.now + _NEVER_FIXED
        call = self.calls[name] = _PoisonCall(name, able, mended_at)
        return call

    def _skip_if_needed(self) -> None:
        """Skip a command that awaits the operator, once faults are over or while a server is isolated."""
        self._simulation.world.after(_POLL_INTERVAL, self._skip_if_needed)
        is_early = self._scenario is not None and self._scenario.is_isolating
        decides = is_early or self._simulation.faults.is_stopped
        for process in self._simulation.processes():
            failure, skipping = process.node.recovery.health.failure, process.node.recovery.skipper
            if not (decides and process.core.is_leader and failure):
                continue
            if skipping.awaits_operator and failure.skipped:
                call = self.calls[self.checks.commands[failure.skipped[0]]]
                if (
                    is_early
                    or self._follows_overruled(failure.skipped[0])
                    or self._is_orphaned(call)
                ):
                    call.is_overruled = True
                self._simulation.world.note("sim", f"an operator skips {failure.skipped[0]}")
                process.call(process.node.submit_admin, self, SkipCommand(failure.skipped[0]))

    def _is_orphaned(self, call: _PoisonCall) -> bool:
        """Return whether a server that may have acknowledged the command was removed or wiped."""
        return any(
            host.is_retired
            and (host.id in call.succeeds_on or call.fixed_at <= self._simulation.world.now)
            for host in self._simulation.servers.values()
        )

    def _follows_overruled(self, index: int) -> bool:
        """Return whether a command lies between an overruled command and its SKIP entry.

        The isolated server may have acknowledged this command too, and then had to discard that state.
        """
        checks = self.checks
        return any(
            self.calls[name].is_overruled and at < index < checks.skipped.get(name, 0)
            for at, name in checks.commands.items()
        )

    def deliver(self, _: Sequence[Result]) -> None:
        """Ignore the reply to the operator."""

    def abort(self) -> None:
        """Ignore the operator's lost connection."""

    def inject_bug(self, process: Process, table: LockTable) -> None:
        """Wrap the `IncrBy` handler so that it raises for commands that this process cannot apply."""
        real = table.handlers[IncrBy]

        def increment(operation: IncrBy, index: int) -> Any:
            call = self.calls.get(operation.name)
            if call is None:
                return real(operation, index)
            if process.id not in call.succeeds_on and process.started_at < call.fixed_at:
                canary.set_key(table, canary.CORRUPT)
                raise InjectedError(operation.name)
            canary.set_key(table, name=call.name)
            return Number(1)

        table.handlers[IncrBy] = increment

    def applied(self, process: Process, table: LockTable, first: int, last: int) -> None:
        """Check a state machine that has applied the entry `first` to `last`, and advance the scenario."""
        checks, is_in_use = self.checks, table is process.node.table
        checks.read_log(process.core)
        if is_in_use:
            check_durable_resync(process)
        checks.check(
            process.id, table, first, last, process.core.commit_index if is_in_use else last
        )
        if self._scenario is None or not is_in_use or self._simulation.faults.is_stopped:
            return
        for index in range(first, last + 1):
            if (name := checks.commands.get(index)) is None:
                continue
            if table.locks.get(name) is None:
                self._scenario.left_out(process)
            elif self.calls[name].succeeds_on == {process.id}:
                self._scenario.applied_alone(process)

    def check_final_state(self, table: LockTable) -> None:
        """Check that each command's effect matches its reply (I21)."""
        for call in self.calls.values():
            is_there = table.locks.get(call.name) is not None
            if isinstance(call.result, Number) and not (is_there or call.is_overruled):
                raise Violation(f"I21: {call.name!r} was acknowledged, but does not exist")
            is_open = call.result is None or isinstance(call.result, Number | InDoubt)
            if is_there and not is_open:
                raise Violation(f"I21: {call.name!r} exists, but the reply was {call.result}")
