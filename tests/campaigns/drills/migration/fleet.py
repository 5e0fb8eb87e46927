"""Workers that run jobs under locks, and the referee that detects overlaps and rejected writes.

A job lasts from a worker's report of a grant until the worker is told to release, or is killed. The referee
uses nothing else, so it does not depend on what the servers report.
"""

import itertools
import random
import subprocess
import threading
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from tests.campaigns.drills.migration.programs import Programs
from tests.campaigns.drills.migration.site import MigrationSite
from tests.framework.process import environment
from tests.framework.waiting import eventually

CUTOVER_LIBRARIES = ("redis-py", "Redisson")
LIBRARIES = (*CUTOVER_LIBRARIES, "redis-semaphore", "redsync")
DEADLINE_S = 90
_JOB_S = 0.1


class Referee:
    """The running jobs, and the violations so far."""

    def __init__(self, site: MigrationSite) -> None:
        self._site = site
        self._lock = threading.Lock()
        self._running: dict[str, set[Worker]] = defaultdict(set)
        self.jobs = 0
        self.overlaps: Counter[str] = Counter()
        """The number of jobs that started during another, by library."""
        self.rejected_writes: list[str] = []
        self.errors: list[str] = []
        """The errors that the lock libraries have raised."""

    def begin(self, worker: Worker, name: str, token: int) -> None:
        with self._lock:
            self.jobs += 1
            if self._running[name]:
                self.overlaps[worker.library] += 1
            self._running[name].add(worker)
        if error := self._site.write(name, token):
            self.rejected_writes.append(error)

    def end(self, worker: Worker) -> None:
        with self._lock:
            for workers in self._running.values():
                workers.discard(worker)


class Worker:
    """A worker process. A deployment changes its `route`, which applies from its next job on."""

    def __init__(self, library: str, route: str, process: subprocess.Popen[str], referee: Referee):
        self.library, self.route = library, route
        self._process, self._referee = process, referee
        self.jobs: Counter[str] = Counter()
        self.reply = ""
        """The last reply."""

    def key(self, job: str) -> str:
        """Return a job's lock name. The libraries use different types, so they cannot share a lock."""
        return f"shipping:{self.library}/{job}"

    def redis_key(self, job: str) -> str:
        """Return the key of a job's lock in Redis."""
        return ("mutex:" if self.library == "redis-semaphore" else "") + self.key(job)

    def acquire(self, job: str) -> bool:
        if not self._ask(f"{self.route} {self.key(job)}").startswith("granted"):
            return False
        self._referee.begin(self, self.key(job), int(self.reply.split()[1]))
        self.jobs[job] += 1
        return True

    def hold(self, job: str) -> None:
        """Retry until the lock is acquired."""
        eventually(lambda: self.acquire(job), self.key(job), deadline_s=DEADLINE_S)

    def renew(self) -> bool:
        return self._ask("renew") == "ok"

    def release(self) -> bool:
        self._referee.end(self)
        return self._ask("release") == "ok"

    def kill(self) -> None:
        self._process.kill()
        self._referee.end(self)

    def _ask(self, line: str) -> str:
        print(line, file=self._process.stdin, flush=True)
        self.reply = self._process.stdout.readline().strip()
        assert self.reply, f"a {self.library} worker has exited"
        if self.reply.startswith("failed"):
            self._referee.errors.append(self.reply)
        return self.reply


class Fleet:
    """Starts the workers, and the storage that they write to."""

    def __init__(self, site: MigrationSite, programs: Programs) -> None:
        self._site, self._programs = site, programs
        self.referee = Referee(site)
        site.start_storage()

    def start(self, route: str, libraries: Sequence[str] = CUTOVER_LIBRARIES) -> list[Worker]:
        """Start a worker for each library, and wait until it has run a job."""
        site, workers = self._site, []
        for library in libraries:
            process = subprocess.Popen(
                self._programs.command(library),
                cwd=site.directory,
                env=environment(site.worker_variables),
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                text=True,
            )
            site.stack.enter_context(process)
            site.stack.callback(process.kill)
            workers.append(Worker(library, route, process, self.referee))
        run_once(workers, "startup")
        return workers


def run_once(workers: Sequence[Worker], job: str) -> None:
    for worker in workers:
        worker.hold(job)
        assert worker.release(), worker.reply


@contextmanager
def contending(workers: Sequence[Worker], *jobs: str) -> Iterator[None]:
    """Let each worker attempt these jobs in turn, until the block ends."""
    stopped, rng = threading.Event(), random.Random(1)

    def work(worker: Worker) -> None:
        for job in itertools.cycle(jobs):
            if worker.acquire(job):
                stopped.wait(rng.uniform(0, 2 * _JOB_S))
                worker.release()
            if stopped.wait(_JOB_S):
                return

    with ThreadPoolExecutor(len(workers)) as pool:
        futures = [pool.submit(work, worker) for worker in workers]
        try:
            yield
        except BaseException:
            for worker in workers:
                worker.kill()  # it may be waiting for a lock
            raise
        finally:
            stopped.set()
    for future in futures:
        future.result()


@contextmanager
def working_until_lost(holders: Sequence[Worker]) -> Iterator[None]:
    """Let each holder continue its job until its client reports the loss. Wait for that at the end."""
    pause = threading.Event()

    def work(holder: Worker) -> None:
        while holder.renew():
            pause.wait(_JOB_S)
        holder.release()

    with ThreadPoolExecutor(len(holders)) as pool:
        futures = [pool.submit(work, holder) for holder in holders]
        try:
            yield
        except BaseException:
            for holder in holders:
                holder.kill()
            raise
    for future in futures:
        future.result()


def wait_for_jobs(workers: Sequence[Worker], job: str, count: int = 5) -> None:
    """Wait until each contending worker has run a job `count` more times."""
    goals = {worker: worker.jobs[job] + count for worker in workers}
    eventually(
        lambda: all(worker.jobs[job] >= goal for worker, goal in goals.items()),
        f"all workers run the job {job}",
        deadline_s=DEADLINE_S,
    )
