"""Clients that use a new command during a rolling upgrade, on a key that no other client uses.

Whatever the replies are, that command must not be logged below its level (see `checkers.feature_levels`).
The simulator declares an existing command as new, so that the check never depends on what a release adds.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import TYPE_CHECKING
from unittest import mock

from resplock import levels
from resplock.operations import Del, Exec, Operation, Result, SPop, feature_levels
from resplock.types import lock_name
from tests.simulation.sim.environment.world import MS

if TYPE_CHECKING:
    from tests.simulation.sim.simulation import Simulation

_INTERVAL = 60 * MS
_KEY = lock_name(0, b"pioneer")
NEW_COMMAND = SPop(_KEY)
"""No other workload or script uses this type."""


@contextmanager
def declaring_new_command() -> Iterator[None]:
    """Make `NEW_COMMAND` need the newest feature level for the duration of the context."""
    declared = {type(NEW_COMMAND): feature_levels.Since(levels.NEWEST)}
    with mock.patch.dict(feature_levels._BY_TYPE, declared):
        yield


class UpgradeClient:
    """A client that sends commands to any server at a fixed rate, and ignores the replies."""

    sender = b""

    def __init__(self, simulation: Simulation, number: int) -> None:
        self._simulation = simulation
        self._rng = simulation.world.rng(f"pioneer/{number}")
        self._has_stopped = False

    def start(self) -> None:
        self._simulation.world.after(self._rng.randrange(_INTERVAL) + 1, self._send_next)

    def stop(self) -> None:
        self._has_stopped = True

    def deliver(self, _: Sequence[Result]) -> None:
        """Ignore the replies."""

    def abort(self) -> None:
        """Ignore the lost connection."""

    def _send_next(self) -> None:
        if self._has_stopped:
            return
        self._simulation.world.after(_INTERVAL, self._send_next)
        if processes := self._simulation.processes():
            process = self._rng.choice(processes)
            wanted = [self._draw() for _ in range(self._rng.choice((1, 1, 3)))]
            process.call(process.node.submit, self, wanted)

    def _draw(self) -> Operation:
        drawn = self._rng.choice((NEW_COMMAND, NEW_COMMAND, Del(_KEY)))
        return Exec((drawn,)) if self._rng.random() < 0.2 else drawn
