"""One run: simulated nodes, the applications that use them, and the checks of their beliefs."""

import gc
from collections.abc import Callable, Iterator
from typing import Any

from resplock.state.table import LockTable
from resplock.types import NodeId, key_of
from tests.framework import beliefs
from tests.framework.beliefs import Beliefs, Hold
from tests.simulation.sim.checkers.entry import AppliedEntry
from tests.simulation.sim.checkers.replicas import PublishingReplicaChecker
from tests.simulation.sim.client.application import Application
from tests.simulation.sim.client.runtime import simulated_client
from tests.simulation.sim.client.sockets import Socket
from tests.simulation.sim.environment.frontend import simulated_server
from tests.simulation.sim.environment.host import Process
from tests.simulation.sim.environment.world import MS, S, Violation
from tests.simulation.sim.knobs import Knobs
from tests.simulation.sim.simulation import Simulation

_STEP = 100 * MS
_FINISH_MAX = 60 * S
"""How long the programs may take to finish without faults."""
_CLEANUP_MAX = 15 * S
"""How long background cancellations may take without faults. It is far below the long TTLs."""
_IDLE_MAX = 660 * S
"""How long a client may keep working in the background. It retries a cancellation for ten minutes."""


class _ReplicaChecker(PublishingReplicaChecker):
    """Runs the belief oracles on each new state."""

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(cluster)
        self._cluster = cluster

    def _apply_first(self, process: Process, table: LockTable, entry: AppliedEntry) -> None:
        super()._apply_first(process, table, entry)
        self._cluster.on_new_state(table, entry)


class Cluster(Simulation):
    """The main simulator's nodes, network and faults, with real clients in place of its workloads."""

    requirepass = ""

    def __init__(self, seed: int, knobs: Knobs, log: Callable[[str], None] | None = None) -> None:
        super().__init__(seed, log, knobs)
        self.safety = _ReplicaChecker(self)
        self.beliefs = Beliefs()
        self.apps: dict[Any, Application] = {}
        """The applications, by event loop."""
        self.sockets: list[Socket] = []
        self.left_to_expire: set[Hold] = set()
        """The holds that an application knew of, but that it could not or did not release."""
        self.is_running = True
        self._holds: set[tuple[str, int]] = set()
        """The key and token of each hold on the most advanced replica."""
        self._waiters = 0

    @property
    def now_ms(self) -> float:
        return self.world.now / MS

    # --- nodes ------------------------------------------------------------------------------------

    def process_at(self, id: str) -> Process | None:
        """Return the running process of a node, if any."""
        host = self.network.hosts.get(NodeId(id))
        return None if host is None else host.process

    def process_ended(self, process: Process, power: bool) -> None:
        """Reset the process's connections. After a power failure, that takes until the machine is back."""
        super().process_ended(process, power)
        for socket in self.sockets:
            if socket.process is process:
                self.world.after(5 * S if power else 0, socket.reset_client)

    def on_new_state(self, table: LockTable, entry: AppliedEntry) -> None:
        """Check the beliefs against an entry that no replica has applied before."""
        for event in entry.events:
            self.world.note(
                "log", f"{event.kind} {event.name[1:]!r} {event.owner!r} {event.version}"
            )
        self._holds = set(_live_holds(table))
        self._waiters = len(table.queues.entries)
        self.check_holds_exist()

    def check_holds_exist(self) -> None:
        """Check that the cluster has every hold that an application believes in."""
        keys = {key for key, _ in self._holds}

        def exists(hold: Hold) -> bool:
            return (hold.key, hold.token) in self._holds if hold.token else hold.key in keys

        try:
            self.beliefs.check_holds_exist(self.now_ms, exists)
        except beliefs.Violation as found:  # a node would take it for the error of a command
            raise Violation(str(found)) from None

    # --- the phases -------------------------------------------------------------------------------

    def run_programs(self, start: Callable[[], None]) -> str:
        """Call `start` once the cluster is up, and run its applications. Return the violation, if any."""
        was_enabled = gc.isenabled()
        gc.disable()  # finalizers must not run at times that the seed does not determine
        try:
            with simulated_client(self), simulated_server(self.world):
                return self._run_phases(start)
        finally:
            if was_enabled:
                gc.enable()

    def _run_phases(self, start: Callable[[], None]) -> str:
        try:
            for host in self.hosts():
                host.start()
            self.operator.start()
            self._run_until(lambda: not self.operator.is_busy, _FINISH_MAX)
            self.faults.start()
            start()
            self._run_until(self._is_finished, self.knobs.faulty)
            self._stop_faults()
            if not self._run_until(self._is_finished, _FINISH_MAX):
                raise Violation("a call never returns, although the faults have stopped")
            self._check_cleanup()
            self._check_idle()
        except (Violation, beliefs.Violation) as found:
            self.world.note("sim", f"VIOLATION {found}")
            return str(found)
        finally:
            self._shut_down()
        return ""

    def _run_until(self, condition: Callable[[], bool], limit_us: int) -> bool:
        end = self.world.now + limit_us
        while not condition() and self.world.now < end:
            self.world.run(self.world.now + _STEP)
        return condition()

    def _is_finished(self) -> bool:
        return all(task.done() for app in self.apps.values() for task in app.programs)

    def is_finished_except(self, app: Application) -> bool:
        """Return whether the programs of all other applications have returned."""
        others = (each for each in self.apps.values() if each is not app)
        return all(task.done() for each in others for task in each.programs)

    def _stop_faults(self) -> None:
        """Like `Simulation._heal`, for the faults that these runs have."""
        self.world.note("sim", "all faults are healed")
        self.faults.is_stopped = self.operator.restarts_immediately = True
        self.network.heal()
        for process in self.processes():
            process.crash_countdown = None
        for app in self.apps.values():
            app.checkpoint(2)

    def _check_cleanup(self) -> None:
        """Check that abandoned acquires leave no hold and no waiter."""

        def leftovers() -> list[tuple[str, int, int]]:
            known = {(hold.key, hold.token) for hold in self.left_to_expire}
            return [(key, token, 1) for key, token in sorted(self._holds - known)]

        self.world.run(self.world.now + _STEP)  # for the requests that were held back
        self._run_until(lambda: not (leftovers() or self._waiters), _CLEANUP_MAX)
        self.beliefs.check_no_orphans(leftovers())
        if self._waiters:
            raise Violation("a waiter is left in a queue, although its call has returned")

    def _check_idle(self) -> None:
        """Check that an idle client keeps no task running, and that closing it closes its connections."""
        apps = self.apps.values()
        for app in apps:
            app.close_clients()

        def is_closed() -> bool:
            """A lock that is still held may reconnect."""
            is_holding = any(app.is_holding for app in apps)
            return not is_holding and all(each.client.is_closing() for each in self.sockets)

        if not self._run_until(is_closed, _CLEANUP_MAX):
            # A check of a pool that outlasts the close leaves its connection open.
            for app in apps:
                app.close_pooled_connections()
        if not self._run_until(is_closed, _STEP):
            raise Violation("a closed client has left a connection open")
        for host in self.hosts():  # their ticks would take most of the time
            host.kill()
            host.is_retired = True
        self._run_until(lambda: not any(map(_running, apps)), _IDLE_MAX)
        for app in apps:
            if names := _running(app):
                raise Violation(f"{app.name} is idle, but still runs {names}")

    def _shut_down(self) -> None:
        """End all tasks and connections, so that no finalizer runs after the clock is restored."""
        self.is_running = False
        self.world.trace.log = None
        self.faults.is_stopped = True
        # First, because a mutant that ignores a cancellation would otherwise await its reply forever.
        for socket in self.sockets:
            socket.client.reset(None)
        for app in self.apps.values():
            app.loop.shut_down()


def _running(app: Application) -> list[str]:
    """Return the names of the tasks and threads, except for the timer thread, which never exits."""
    tasks = (task for task in app.loop.tasks if task.get_name() != "resplock-timers")
    return [it.get_name() if app.has_threads else it.get_coro().__qualname__ for it in tasks]


def _live_holds(table: LockTable) -> Iterator[tuple[str, int]]:
    for name, lock in table.locks:
        for hold in lock.holds:
            yield key_of(name).decode(), hold.version
