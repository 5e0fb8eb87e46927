"""Three nodes under a hard memory cap (RLIMIT_DATA), and the floods that fill them."""

from __future__ import annotations

import contextlib
import resource
import subprocess
import sys
from collections.abc import Callable, Iterator
from itertools import count
from pathlib import Path
from time import monotonic, sleep
from typing import Any

import redis

from bench.servers import free_port

CAP_BYTES = 384 << 20
FLOODS: dict[str, Callable[[int], tuple[Any, ...]]] = {
    "small locks": lambda n: ("LOCK.ACQUIRE", f"flood/{n}", f"{n:036}", "TTL", 600_000),
    "large values": lambda n: ("SET", f"flood/{n}", f"{n:060000}"),
    "collections": lambda n: ("SADD", f"flood/{n}", *(f"{each:036}" for each in range(100))),
    "waiters": lambda n: (
        "LOCK.ENQUEUE",
        f"flood/{n // 5000}",
        f"{n:036}",
        "TTL",
        600_000,
    ),
}


def wait_for(condition: Callable[[], Any]) -> None:
    """Poll until a condition is true. Errors from nodes that are starting count as false."""
    deadline = monotonic() + 120
    while monotonic() < deadline:
        with contextlib.suppress(redis.RedisError):
            if condition():
                return
        sleep(0.05)
    raise AssertionError("timed out")


class CappedCluster:
    """Three server processes. Each derives its default `maxmemory` from the cap."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self.ports = [free_port() for _ in range(3)]
        self._members = ",".join(
            f"n{node}=127.0.0.1:{port}@{free_port()}" for node, port in enumerate(self.ports)
        )
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self.clients: list[Any] = [redis.Redis(port=port, protocol=3) for port in self.ports]

    def start(self, node: int) -> None:
        command = [sys.executable, "-m", "resplock", "serve", "--cluster", self._members]
        command += ["--node-id", f"n{node}", "--data-dir", str(self._directory / f"n{node}")]
        with (self._directory / f"n{node}.log").open("ab") as log:
            self.processes[node] = subprocess.Popen(
                command,
                stdout=log,
                stderr=log,
                preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_DATA, (CAP_BYTES, CAP_BYTES)),  # noqa: PLW1509
            )

    def kill(self, node: int) -> None:
        process = self.processes.pop(node)
        exit_status = process.poll()
        process.kill()
        process.wait()
        assert exit_status is None, f"n{node} died"

    def memory(self, node: int) -> dict[str, Any]:
        info: dict[str, Any] = self.clients[node].info("memory")
        return info

    def leader(self) -> int:
        wait_for(lambda: any(self.is_leader(node) for node in self.processes))
        return max(self.processes, key=self.is_leader)

    def is_leader(self, node: int) -> bool:
        return bool(self.clients[node].execute_command("RAFT.STATUS")[b"role"] == b"leader")

    def flood(self, node: int, kind: str) -> None:
        """Send commands until one gets -OOM."""
        for start in count(step=100):
            pipeline = self.clients[node].pipeline(transaction=False)
            for number in range(start, start + 100):
                pipeline.execute_command(*FLOODS[kind](number))
            replies = pipeline.execute(raise_on_error=False)
            if any(isinstance(reply, redis.OutOfMemoryError) for reply in replies):
                return
            assert not any(isinstance(reply, Exception) for reply in replies), replies
            assert start < 1_000_000, "the limit was never reached"


@contextlib.contextmanager
def capped_cluster(directory: Path) -> Iterator[CappedCluster]:
    """Run a cluster, and check at the end that no node has died."""
    cluster = CappedCluster(directory)
    with contextlib.ExitStack() as stack:
        for node in range(3):
            cluster.start(node)
            stack.callback(lambda node=node: node in cluster.processes and cluster.kill(node))
        wait_for(lambda: all(client.dbsize() == 0 for client in cluster.clients))
        yield cluster
