"""100 workers share 10 semaphore slots while nodes and workers are killed and suspended.

For a longer campaign, run:

RESPLOCK_NUMBERS_ROUNDS=20 pytest tests/integration/commands/test_semaphore_slots.py
"""

import os
import random
import signal
import subprocess
import sys
from collections import defaultdict
from collections.abc import Iterator
from itertools import pairwise
from pathlib import Path

import pytest

from tests.framework.cluster import Cluster
from tests.framework.fixtures import MakeCluster
from tests.framework.process import environment
from tests.framework.waiting import eventually
from tests.integration.commands.slot_workers import LIMIT, TTL_S, now_us

ROUNDS = int(os.environ.get("RESPLOCK_NUMBERS_ROUNDS", "1"))
PROCESSES = 5
SUSPENDED_US = int(2.5 * TTL_S * 1e6)
"""A worker that is suspended for so long loses its number, and somebody else gets it."""


class Use:
    """One hold of a slot, from the first to the last time at which its worker certainly had it."""

    def __init__(self, number: int, version: int, first_us: int) -> None:
        self.number, self.version = number, version
        self.first_us = self.last_us = first_us
        self.was_released = False


class Workers:
    """Processes with 20 workers each."""

    def __init__(self, directory: Path, cluster: Cluster) -> None:
        self._directory = directory
        self._ports = [str(node.port) for node in cluster]
        self._started = 0
        self._prefixes: dict[int, str] = {}
        """What the names of the files of each process begin with, by its id."""
        self.processes = [self._start() for _ in range(PROCESSES)]

    def _start(self) -> subprocess.Popen[bytes]:
        self._started += 1
        path = self._directory / f"uses{self._started}"
        program = (sys.executable, "-m", "tests.integration.commands.slot_workers")
        process = subprocess.Popen(
            [*program, str(path), str(self._started), *self._ports], env=environment()
        )
        self._prefixes[process.pid] = path.name
        return process

    def busiest(self) -> int:
        """Return the index of the process that holds the most slots. Its workers queue together."""
        return max(range(PROCESSES), key=self._held)

    def _held(self, position: int) -> int:
        prefix = self._prefixes[self.processes[position].pid]
        texts = [path.read_text() for path in self._directory.glob(f"{prefix}.*")]
        return sum(bool(text) and not text.endswith(" -1\n") for text in texts)

    def kill(self, position: int) -> None:
        """Kill one process, and start a replacement."""
        self._end(self.processes[position])
        self.processes[position] = self._start()

    def end(self) -> None:
        for process in self.processes:
            self._end(process)

    def _end(self, process: subprocess.Popen[bytes]) -> None:
        process.kill()
        process.wait()

    def uses(self) -> list[Use]:
        """All holds so far, in the order of their versions."""
        found: dict[int, Use] = {}
        for path in self._directory.glob("uses*"):
            for line in path.read_text().splitlines(keepends=True):
                if not line.endswith("\n"):  # its process was killed
                    continue
                number, version, at_us = map(int, line.split())
                if at_us > 0:
                    use = found.setdefault(version, Use(number, version, at_us))
                    assert use.number == number, "a number has changed"
                    use.last_us = at_us
                elif version in found:  # otherwise it was lost before the first use
                    found[version].was_released = True
        return sorted(found.values(), key=lambda use: use.version)


@pytest.fixture
def workers(make_cluster: MakeCluster, tmp_path: Path) -> Iterator[tuple[Cluster, Workers]]:
    cluster = make_cluster().start()
    made = Workers(tmp_path, cluster)
    yield cluster, made
    made.end()


@pytest.mark.slow
@pytest.mark.timeout(60 + 20 * ROUNDS)
def test_no_slot_is_used_by_two_workers_at_same_time(workers: tuple[Cluster, Workers]) -> None:
    cluster, crowd = workers
    rng = random.Random(7)
    for _ in range(ROUNDS):
        before = len(crowd.uses())
        eventually(lambda before=before: len(crowd.uses()) > before + 5 * LIMIT)
        node = rng.choice(list(cluster))
        victim = crowd.busiest()
        crowd.kill(victim)
        node.kill9()
        other = (victim + rng.randrange(1, PROCESSES)) % PROCESSES
        crowd.processes[other].send_signal(signal.SIGSTOP)
        suspended_us = now_us()
        eventually(lambda since=suspended_us: now_us() > since + SUSPENDED_US)
        crowd.processes[other].send_signal(signal.SIGCONT)
        cluster.start_nodes(node)
        before = len(crowd.uses())
        eventually(lambda before=before: len(crowd.uses()) > before + 5 * LIMIT)
    crowd.end()
    by_number: dict[int, list[Use]] = defaultdict(list)
    for use in crowd.uses():
        by_number[use.number].append(use)
    assert by_number.keys() == set(range(LIMIT))
    lost = 0
    for uses in by_number.values():
        for former, later in pairwise(uses):
            rest_us = 0 if former.was_released else int(TTL_S * 1e6)
            assert later.first_us > former.last_us + rest_us, (vars(former), vars(later))
            lost += not former.was_released
    assert lost or ROUNDS < 5, "none of the killed workers had a number"
