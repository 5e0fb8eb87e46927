"""The faults, and the steps of a trial. All libraries share its cluster and its fault."""

from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from time import monotonic, sleep
from typing import NamedTuple

from tests.clients.compat.production.deployment import Deployment
from tests.clients.compat.production.journal import STABLE_S, overlapping_locks, recovery_s
from tests.clients.compat.production.libraries import start_adapter
from tests.clients.compat.production.workers import Worker
from tests.clients.compat.programs.adapter_process import LibraryError

_LEADERLESS_S = 5.0
"""How long one node runs alone in a restart. ioredis reconnects every 2 s."""
_NEW_CLIENT_DEADLINE_S = 30.0
_HARMLESS_DENIALS = {"test1"}
"""Redisson probes for a Redis Cluster with this key."""


class Phase(NamedTuple):
    """A state of the cluster in which all clients must work."""

    name: str
    deadline_s: float
    """How long a client may take to recover."""
    adds_client: bool = False
    """Whether a new client then starts, which sees only the degraded topology."""


def _restart(deployment: Deployment) -> Iterator[Phase]:
    for node in deployment.cluster:
        node.kill9()
    deployment.start_nodes("n1")
    sleep(_LEADERLESS_S)
    deployment.start_nodes("n2", "n3")
    deployment.wait_until_serving()
    # Lettuce backs off for up to 30 s between its attempts to reconnect.
    yield Phase("restarted", 35)


def _isolate_leader(deployment: Deployment) -> Iterator[Phase]:
    """Drop the leader's peer traffic. Clients still reach it."""
    deployment.cluster.move_leadership("n1")
    deployment.network.partition(["n1"], ["n2", "n3"])
    yield Phase("isolated", 15, adds_client=True)
    deployment.network.heal()
    deployment.wait_until_serving()
    yield Phase("healed", 15)


def _kill_follower(deployment: Deployment) -> Iterator[Phase]:
    deployment.cluster.move_leadership("n2")
    deployment.cluster["n1"].kill9()
    yield Phase("killed", 15, adds_client=True)
    deployment.start_nodes("n1")
    deployment.wait_until_serving()
    yield Phase("restarted", 15)


class Fault(NamedTuple):
    """A fault, which hits n1."""

    leader: str
    """The node that leads when the clients connect."""
    phases: Callable[[Deployment], Iterator[Phase]]


FAULTS = {
    "restart": Fault("n1", _restart),
    "isolated-leader": Fault("n1", _isolate_leader),
    "dead-follower": Fault("n2", _kill_follower),
}


class Application:
    """The workers of one library, and their results. Each step raises LibraryError if it fails."""

    def __init__(self, library: str, deployment: Deployment) -> None:
        self.library = library
        self.problems: list[str] = []
        self.recoveries_s: dict[str, float] = {}
        """The slowest worker's recovery time in each phase."""
        self.workers: list[Worker] = []
        self._deployment = deployment
        # HAProxy assigns consecutive connections to different nodes, so one of three meets the fault.
        self._holders = 3 if deployment.route == "haproxy" else 2
        self._adapter = start_adapter(library, deployment)

    def attempt(self, step: Callable[..., None], *arguments: object) -> None:
        """Run a step unless an earlier one has failed, and record its failure."""
        if not self.problems:
            try:
                step(self, *arguments)
            except LibraryError as error:
                self.problems.append(f"{step.__name__}: {error}")

    def _add_holder(self) -> None:
        worker = Worker(self.library, self._adapter, len(self.workers) + 1)
        self.workers.append(worker)
        worker.warm_up()
        worker.acquire(worker.anchor)
        key = self._adapter.about.get("key", "*").replace("*", worker.anchor)
        if not self._deployment.has_key(key):
            raise LibraryError(f"{key} is not in database {self._deployment.database}")

    def connect(self) -> None:
        for _ in range(self._holders):
            self._add_holder()

    def start(self) -> None:
        self.workers[0].use_features(self.workers[1])
        self._check_permissions()
        for index, worker in enumerate(self.workers):
            worker.start(self.workers[index - 1])

    def recover(self, phase: Phase, since_s: float, workers: Sequence[Worker] = ()) -> None:
        def times_s() -> list[float | None]:
            return [recovery_s(each.rounds, since_s) for each in workers or self.workers]

        # Waiting beyond the deadline distinguishes a slow recovery from none.
        patience_s = phase.deadline_s + 4 * STABLE_S
        while None in (found_s := times_s()):
            if monotonic() > since_s + patience_s:
                rounds = (workers or self.workers)[found_s.index(None)].rounds
                error = next((each.error for each in reversed(rounds) if each.error), "no reply")
                raise LibraryError(f"{phase.name}: still failing after {patience_s:.0f} s: {error}")
            sleep(0.1)
        self.recoveries_s[phase.name] = max(found_s)
        if max(found_s) > phase.deadline_s:
            raise LibraryError(f"{phase.name}: took more than {phase.deadline_s} s")

    def start_new_client(self) -> None:
        worker = Worker(self.library, self._adapter, len(self.workers) + 1)
        self.workers.append(worker)
        since_s = monotonic()
        worker.start(self.workers[0])
        self.recover(Phase("new client", _NEW_CLIENT_DEADLINE_S), since_s, [worker])

    def hand_over(self) -> None:
        """Check that the locks from before the fault can be released."""
        for worker in self.workers:
            worker.stop()
        for index, holder in enumerate(self.workers[: self._holders]):
            holder.release(holder.anchor)
            self.workers[index - 1].acquire(holder.anchor)
        self._check_permissions()

    def _check_permissions(self) -> None:
        """Check the server's record, because libraries ignore some errors."""
        if denied := self._deployment.denials(self.library) - _HARMLESS_DENIALS:
            raise LibraryError(f"the documented ACL rules deny {', '.join(sorted(denied))}")

    def close(self) -> None:
        """Stop the workers, check their holds, and save their rounds next to the logs."""
        self._adapter.kill()
        for worker in self.workers:
            worker.stop()
        holds = [hold for worker in self.workers for hold in worker.holds]
        self.problems += [f"two holders of {lock}" for lock in sorted(overlapping_locks(holds))]
        with (self._deployment.directory / f"{self.library}.rounds").open("w") as file:
            for worker in self.workers:
                for start_s, end_s, error in worker.rounds:
                    print(f"{start_s:.2f} {end_s:.2f} worker {worker.name} {error}", file=file)


def run_trial(deployment: Deployment, fault: Fault, libraries: Sequence[str]) -> list[Application]:
    """Run the libraries through a fault, and return their results."""
    applications: list[Application] = []
    with ThreadPoolExecutor(len(libraries)) as pool, ExitStack() as cleanup:

        def concurrently(step: Callable[..., None], *arguments: object) -> None:
            list(pool.map(lambda each: each.attempt(step, *arguments), applications))

        deployment.cluster.move_leadership(fault.leader)
        for library in libraries:
            applications.append(application := Application(library, deployment))
            cleanup.callback(application.close)
        if deployment.route == "haproxy":
            for application in applications:  # so that its connections are consecutive
                application.attempt(Application.connect)
        else:
            concurrently(Application.connect)
        concurrently(Application.start)
        for phase in fault.phases(deployment):
            concurrently(Application.recover, phase, monotonic())
            if phase.adds_client:
                concurrently(Application.start_new_client)
        concurrently(Application.hand_over)
    deployment.cluster.assert_clean_logs()
    return applications
