"""Pause lock holders past their TTL on a busy cluster, and compare the overlaps with the services' journals.

Servers and clients have their default settings. Times are on the monotonic clock, which all processes share.
"""

import contextlib
import json
import math
import os
import shutil
import signal
import socket
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from resplock import limits
from resplock.state.journal.sampling import BURST
from tests.campaigns.history import mutants, service
from tests.campaigns.history.checker import masked, require
from tests.campaigns.history.workload import DEADLINE_S
from tests.framework.cluster import Cluster, ClusterNode
from tests.framework.process import COMMAND, environment, run
from tests.framework.waiting import eventually

DEFAULT_OPTIONS = (f"--election-timeout-ms={limits.ELECTION_TIMEOUT_MS_DEFAULT}",)
"""Undoes the only setting that the cluster fixture changes."""
CYCLES_PER_S_MIN = 1_000
_CYCLES_PER_S = 1_500
_BATCH_CYCLES = 150
_SERVICES = {"billing": "resplock", "mailer": "resplock", "export": "resplock", "cron": "redis-py"}


@dataclass(frozen=True)
class Job:
    """One attempt to run under a lock. The service was in its critical section from `entered` to `left`."""

    service: str
    key: str
    owner: str | None
    version: int | None
    sent: float
    finished: float
    entered: float = math.inf
    left: float = math.inf
    outcome: str = "not granted"


def overlaps_in(jobs: Sequence[Job]) -> dict[Job, Job]:
    """Return each job during which another one entered, and the first that did."""
    found: dict[Job, Job] = {}
    for job in jobs:
        if job.outcome in ("lost", "unknown", "released"):
            inside = [
                each
                for each in jobs
                if each.key == job.key and job.entered < each.entered < job.left
            ]
            # A service that stalls between its grant and `entered` seems to enter after its successor.
            if inside := [each for each in inside if _may_follow(each, job)]:
                found[job] = min(inside, key=lambda each: each.entered)
    return found


def _may_follow(later: Job, earlier: Job) -> bool:
    if later.version and earlier.version:
        return later.version > earlier.version
    return earlier.outcome != "released"


def check(jobs: Sequence[Job], reported: Sequence[dict[str, Any]]) -> None:
    """Raise Violation unless `reported` has every overlap in the journals, and no impossible one."""
    by_owner = {name: job for job in jobs if job.owner for name in (job.owner, masked(job.owner))}
    successors: dict[Job, dict[str, Any]] = {}
    for overlap in reported:
        lost, successor = overlap["lost"], overlap["successor"]
        if successor is None:
            continue
        job = by_owner.get(lost["owner"])
        if (job is None or job.version not in (None, lost["version"])) and _is_stalled_grant(
            jobs, lost
        ):
            continue
        require(
            job and job.outcome in ("lost", "unknown"), "invented", "no late release", job, lost
        )
        require(job not in successors, "duplicate", "an overlap", lost)
        require(_label(lost) == job.service, "unnamed", f"the holder was {job.service}", lost)
        # A client that never learns of its grant does not learn its owner either.
        unknown = [
            each for each in jobs if each.owner is None and each.service == _label(successor)
        ]
        rivals = [by_owner[successor["owner"]]] if successor["owner"] in by_owner else unknown
        rivals = [
            each
            for each in rivals
            if each.key == job.key == lost["key"] == successor["key"]
            and each is not job
            and each.sent <= job.finished
            and job.sent + service.TTL_S <= each.finished
        ]
        require(rivals, "invented", "no such successor", job, successor)
        is_named = _label(successor) == rivals[0].service
        require(is_named, "unnamed", f"the successor was {rivals[0].service}", successor)
        successors[job] = successor
    for job, first in overlaps_in(jobs).items():
        require(job in successors, "omission", "an overlap is missing", job, first)
        is_first = successors[job]["version"] <= (first.version or math.inf)
        require(is_first, "omission", "the successor is missing", job, first, successors[job])


def _is_stalled_grant(jobs: Sequence[Job], lost: dict[str, Any]) -> bool:
    """Return whether a client stalled for a whole TTL before the renewal that confirms a delayed grant.

    The server cannot tell that renewal from a paused holder's.
    """
    return (lost["late_action"], lost["late_count"]) == ("renew", 1) and any(
        (job.service, job.key) == (_label(lost), lost["key"])
        and job.owner in (None, lost["owner"])
        and min(job.entered, job.finished) - job.sent >= service.TTL_S
        for job in jobs
    )


def _label(hold: dict[str, Any]) -> str:
    return hold["client_name"] or f"{hold['user']}@{(hold['address'] or '').rpartition(':')[0]}"


class Pauses:
    """Services that compete for a few locks, and unrelated traffic."""

    def __init__(self, cluster: Cluster, seed: int, mutant: str = "") -> None:
        self.jobs: list[Job] = []
        self.cycles = 0
        self.cycles_per_s = 0.0
        self._cluster = cluster
        self._seed = seed
        for node in cluster:
            node.through = mutants.launcher(mutant)
        cluster.start().wait_for_newest_level()
        self._ports = [node.port for node in cluster]

    def run(self, overlaps: int, *, fails_over: bool = True) -> None:
        """Run until there were this many overlaps, and again after killing the leader. Then check them."""
        with self._traffic():
            # The history keeps the first releases at any rate.
            eventually(lambda: self.cycles > 2 * BURST, "the burst", deadline_s=DEADLINE_S)
            with self._services():
                self._wait_for(overlaps)
                if fails_over:
                    self._cluster.leader().kill9()
                    self._wait_for(overlaps)
        running = [node for node in self._cluster if node.running]
        self._check(running)
        if fails_over:
            [killed] = (node for node in self._cluster if node not in running)
            self._cluster.start_nodes(killed)
            self._cluster.wait_until_healthy(3 * DEADLINE_S)  # it has much to catch up on
            self._check([killed])

    def _wait_for(self, count: int) -> None:
        """Wait for new overlaps, in which each library has lost its lock, and for a forgotten release with a
        successor.
        """
        first = len(self.jobs)

        def has_enough() -> bool:
            time.sleep(0.2)
            jobs = self.jobs[first:]
            found = overlaps_in(jobs)
            has_both = len({job.version is None for job in found}) == 2
            has_forgotten = any(
                later.key == job.key and job.finished < later.entered < math.inf
                for job in jobs
                if job.outcome == "forgotten"
                for later in jobs
            )
            return len(found) >= count and has_both and has_forgotten

        eventually(has_enough, f"{count} overlaps", deadline_s=2 * DEADLINE_S + 3 * count)

    def _check(self, nodes: Sequence[ClusterNode]) -> None:
        for node in nodes:
            node.call_when_available("PUBLISH", "barrier", "")
            options = (
                "--overlaps",
                "--json",
                "--limit=10000",
                f"--url=redis://{node.host}:{node.port}",
            )
            result = run(*COMMAND, "history", *options)
            assert result.status == 0, result
            check(self.jobs, json.loads(result.output)["overlaps"])
            gaps = node.try_map("LOCK.HISTORY", "COUNT", 1)["gaps"]
            assert b"sampled" in {gap[b"reason"] for gap in gaps}, "the traffic was not sampled"

    def report(self) -> str:
        outcomes = Counter(job.outcome for job in self.jobs)
        lines = [f"{count:8} jobs: {outcome}" for outcome, count in sorted(outcomes.items())]
        lines.append(f"{len(overlaps_in(self.jobs)):8} overlaps, all found")
        lines.append(f"{self.cycles_per_s:8.0f} unrelated cycles per second, {self.cycles} in all")
        return "\n".join(lines)

    # --- the services ---

    @contextlib.contextmanager
    def _services(self) -> Iterator[None]:
        with ThreadPoolExecutor(len(_SERVICES)) as pool, contextlib.ExitStack() as stack:
            readers = []
            for number, (name, library) in enumerate(_SERVICES.items()):
                program = self._cluster.directory / f"{name}.py"
                process = self._start(program, library, number)
                stack.callback(process.stdin.close)
                host = socket.gethostname()
                label = f"{name}.py@{host}"[:64] if library == "resplock" else "default@127.0.0.1"
                readers.append(pool.submit(self._supervise, process, label))
            yield
        for reader in readers:
            reader.result()

    def _start(self, program: Path, library: str, number: int) -> subprocess.Popen[str]:
        shutil.copy(service.__file__, program)
        ports = self._ports[number % 3 :] + self._ports[: number % 3]
        return subprocess.Popen(
            [sys.executable, program, library, f"{self._seed}/{number}", *map(str, ports)],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            env=environment(),
            text=True,
        )

    def _supervise(self, process: subprocess.Popen[str], label: str) -> None:
        """Collect a service's journal, and end its pauses."""
        with process.stdout:
            for line in process.stdout:
                if isinstance(message := json.loads(line), dict):
                    self.jobs.append(Job(label, **message))
                else:
                    os.waitid(os.P_PID, process.pid, os.WSTOPPED)
                    time.sleep(message)
                    process.send_signal(signal.SIGCONT)
        assert process.wait() == 0, f"{label} crashed"

    # --- unrelated traffic ---

    @contextlib.contextmanager
    def _traffic(self) -> Iterator[None]:
        is_done = threading.Event()
        with ThreadPoolExecutor(1) as pool:
            sender = pool.submit(self._send_traffic, is_done)
            try:
                yield
            finally:
                is_done.set()
            sender.result()

    def _send_traffic(self, is_done: threading.Event) -> None:
        """Take and release locks at a fixed average rate, and let a fifth as many cache keys expire.

        The locks are held for a round trip, which is no shorter than the jobs, so sampling prefers them.
        """
        retry = Retry(NoBackoff(), 0)
        clients = [redis.Redis("127.0.0.1", port, retry=retry) for port in self._ports]
        started, held, batch = time.monotonic(), [], 0
        while not is_done.wait(started + self.cycles / _CYCLES_PER_S - time.monotonic()):
            batch += 1
            pipeline = clients[0].pipeline(transaction=False)
            released, held = held, [f"orders/{batch}-{n}" for n in range(_BATCH_CYCLES)]
            for key in released:
                pipeline.execute_command("LOCK.RELEASE", key, "traffic")
            for key in held:
                pipeline.execute_command("LOCK.ACQUIRE", key, "traffic", "TTL", 60_000)
            for key in held[::5]:
                pipeline.set(f"cache/{key}", "value", px=100)
            try:
                replies = pipeline.execute(raise_on_error=False)[: len(released)]
                self.cycles += sum(not isinstance(each, Exception) for each in replies)
            except redis.RedisError, OSError:
                clients.append(clients.pop(0))
        self.cycles_per_s = self.cycles / (time.monotonic() - started)
        for client in clients:
            client.close()
