"""Three nodes on small file systems, the floods that write to them, and recovery from a full disk."""

import contextlib
import errno
import itertools
import os
import re
import shutil
import subprocess
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from resplock import limits
from tests import ROOT
from tests.campaigns.drills.memory import (
    DEADLINE_S,
    FLOOD_DB,
    TRANSIENT,
    FloodedCluster,
    call,
    running,
)
from tests.framework.cluster import Cluster, ClusterNode
from tests.framework.waiting import eventually
from tests.framework.wire import ConnectionClosed, ErrorReply, command

RUNBOOKS = ROOT / "docs" / "runbooks.md"
_SAMPLE_INTERVAL_S = 0.005
_ROUND_BYTES = 1 << 20

Commands = list[tuple[object, ...]]


def _lock_cycle(number: int) -> Commands:
    key, owner = f"{number:01000}", f"{number:04000}"
    return [("LOCK.ACQUIRE", key, owner), ("LOCK.BREAK", key)]


CHURN: dict[str, Callable[[int], Commands]] = {
    "overwrites": lambda n: [("SET", "flood/same", f"{n:060000}")],
    "history": _lock_cycle,
    "watched keys": lambda n: [
        ("WATCH", *[f"{100 * n + each:0{limits.KEY_BYTES_MAX}}" for each in range(100)]),
        ("UNWATCH",),
    ],
}
"""The nth commands of the floods that never reach `maxmemory`, but still write to the disk."""


@contextlib.contextmanager
def file_system(path: Path, size_bytes: int, kind: str, inodes: int = 0) -> Iterator[None]:
    """Mount a new `tmpfs` or `ext4` file system at `path`. Skips the test without root.

    inodes: the maximum number of files of a `tmpfs`; 0 for no limit.
    """
    if os.geteuid() != 0:
        pytest.skip("mounting a file system needs root")
    path.mkdir()
    image = path.with_suffix(".img")
    if kind == "tmpfs":
        source = ["-t", "tmpfs", "-o", f"size={size_bytes},nr_inodes={inodes}", "tmpfs"]
    else:
        image.touch()
        os.truncate(image, size_bytes)
        # Without blocks that are reserved for root, the nodes have no more room than any other user.
        subprocess.run(["mkfs.ext4", "-q", "-m0", image], check=True)
        source = ["-o", "loop", str(image)]
    subprocess.run(["mount", *source, path], check=True)
    try:
        yield
    finally:
        subprocess.run(["umount", "--lazy", path], check=True)
        image.unlink(missing_ok=True)


def info(node: ClusterNode) -> dict[str, str]:
    """Return a node's INFO fields."""
    return dict(re.findall(r"^(\w+):(.*?)\r$", call(node, "INFO").decode(), re.MULTILINE))


class SmallDiskCluster(FloodedCluster):
    """A cluster whose nodes derive their defaults from the size of their file systems."""

    def __init__(self, nodes: Cluster, size_bytes: int) -> None:
        super().__init__(nodes, size_bytes)
        self._peaks = dict.fromkeys(nodes.nodes, 0.0)

    def churn(self, kind: str, total_bytes: int, nodes: list[ClusterNode] | None = None) -> None:
        """Send `total_bytes` of commands, to all nodes concurrently."""
        with contextlib.ExitStack() as stack:
            targets = [*(nodes or self.nodes)] * 2
            wires = [stack.enter_context(node.wire(patience_s=DEADLINE_S)) for node in targets]
            for wire in wires:
                wire.call("SELECT", FLOOD_DB)
            size = sum(len(command(*each)) for each in CHURN[kind](0))
            numbers, count = itertools.count(), _ROUND_BYTES // size
            while total_bytes > 0:
                for wire in wires:
                    batch = [each for _ in range(count) for each in CHURN[kind](next(numbers))]
                    wire.send_bytes(b"".join(command(*each) for each in batch))
                    total_bytes -= count * size
                replies: list[Any] = [wire.receive() for wire in wires for _ in batch]
                codes = {reply.code for reply in replies if isinstance(reply, ErrorReply)}
                assert codes <= {"OOM", *TRANSIENT}, codes

    def churn_without(self, node: ClusterNode, total_bytes: int, *, is_paused: bool) -> None:
        """Write while a node is suspended or down, and keep writing while it receives a snapshot."""
        installed = node.log().count("snapshot received")
        others = [each for each in self.nodes if each is not node]
        self.nodes.move_leadership(others[0].id)
        stop, start = (node.pause, node.resume) if is_paused else (node.kill9, node.spawn)
        stop()
        self.churn("overwrites", total_bytes, others)
        start()
        self.churn("overwrites", total_bytes, others)
        self.nodes.wait_until_healthy(DEADLINE_S)
        assert node.log().count("snapshot received") > installed

    def restart_all(self) -> None:
        """Kill all nodes at once, and start them again."""
        for node in self.nodes:
            assert node.running, f"{node.id} has died"
            node.kill9()
        self.start_all()

    def start_all(self) -> None:
        """Start all nodes, with more time to load their data than `Cluster.start` allows."""
        for node in self.nodes:
            node.spawn()
        for node in self.nodes:
            eventually(lambda each=node: not each.running or each.status(), deadline_s=DEADLINE_S)
            node.wait_until_ready()

    # --- a full disk ---

    def fill_from_outside(self, node: ClusterNode) -> Path:
        """Take all free space on a node's file system with a foreign file, and return that file."""
        filler = node.data_dir / "filler"
        with filler.open("ab", buffering=0) as file:
            for size in (1 << 20, 1 << 12):
                try:
                    while True:
                        file.write(bytes(size))
                except OSError as error:
                    if error.errno != errno.ENOSPC:
                        raise
        return filler

    def write_until_exit(self, node: ClusterNode, *, keep_full: bool) -> None:
        """Add data through a node until any node exits because its disk is full."""
        numbers = itertools.count()

        def exited() -> list[ClusterNode]:
            if keep_full:
                self.fill_from_outside(node)
            with contextlib.suppress(ConnectionClosed, OSError), node.wire() as wire:
                keys = ["same" if keep_full else next(numbers) for _ in range(50)]
                wire.pipeline(("SELECT", FLOOD_DB), *[("SET", key, bytes(60_000)) for key in keys])
            return [each for each in self.nodes if not each.running]

        for each in eventually(exited, "a node exits", deadline_s=10 * DEADLINE_S):
            assert_exited_on_full_disk(each)

    def fill_until_start_fails(self, node: ClusterNode) -> None:
        """Fill a stopped node's disk. A start deletes obsolete files, whose space can be enough for it."""

        def has_failed() -> bool:
            self.fill_from_outside(node)
            opened = node.log().count("log opened")
            node.spawn()
            eventually(
                lambda: not node.running or node.log().count("log opened") > opened,
                deadline_s=DEADLINE_S,
            )
            if node.log().count("log opened") == opened:
                return True
            node.discard()
            return False

        eventually(has_failed, f"{node.id} fails to start", deadline_s=DEADLINE_S)
        assert_exited_on_full_disk(node)
        self.fill_from_outside(node)

    def delete_ballast(self, node: ClusterNode) -> None:
        """Run the runbook's command for a node that cannot start."""
        section = RUNBOOKS.read_text().split("## A disk is full\n")[1].split("\n## ")[0]
        [script] = re.findall(r"`(rm /var/lib/resplock/\w+)`", section)
        script = script.replace("/var/lib/resplock", str(node.data_dir))
        subprocess.run(["sh", "-ec", script], check=True)

    def wait_for_free_space(self, node: ClusterNode, size_bytes: int) -> None:
        """Wait for a snapshot to free space."""
        eventually(
            lambda: int(info(node)["disk_available_bytes"]) > size_bytes, f"free space on {node.id}"
        )

    def release_one(self) -> None:
        """Release one of the held locks."""
        key, _ = self.tokens.popitem()
        leader = self.nodes.leader(DEADLINE_S)
        call(leader, "LOCK.RELEASE", key, "me")
        assert call(leader, "EXISTS", key) == 0

    # --- measurements ---

    @contextlib.contextmanager
    def sampling(self) -> Iterator[None]:
        """Track the peak usage of each file system."""
        stop = threading.Event()

        def run() -> None:
            while not stop.wait(_SAMPLE_INTERVAL_S):
                for node in self.nodes:
                    total, _, free = shutil.disk_usage(node.data_dir)
                    self._peaks[node.id] = max(self._peaks[node.id], 1 - free / total)

        thread = threading.Thread(target=run)
        thread.start()
        try:
            yield
        finally:
            stop.set()
            thread.join()

    def take_peaks(self) -> list[float]:
        """Return the largest used fraction of each file system since the previous call."""
        peaks, self._peaks = self._peaks, dict.fromkeys(self._peaks, 0.0)
        return list(peaks.values())


def assert_exited_on_full_disk(node: ClusterNode) -> None:
    assert node.wait(DEADLINE_S) == 1
    assert "The disk is full" in node.log().splitlines()[-1]


@contextlib.contextmanager
def small_disk_cluster(
    directory: Path, size_bytes: int, kind: str, *options: str
) -> Iterator[SmallDiskCluster]:
    """Run a `SmallDiskCluster` on file systems of the given kind."""
    nodes = Cluster(directory, 3, *options)
    cluster = SmallDiskCluster(nodes, size_bytes)
    with contextlib.ExitStack() as stack:
        stack.callback(nodes.discard)
        for node in nodes:
            stack.enter_context(file_system(node.data_dir, size_bytes, kind))
        with running(cluster), cluster.sampling():
            yield cluster


def fill_and_recover(cluster: SmallDiskCluster) -> None:
    """Fill all disks from outside, and follow the runbook while the foreign files stay in place."""
    for node in cluster.nodes:
        eventually(lambda each=node: int(info(each)["disk_ballast_bytes"]), "a ballast file")
    # Find the leader first, because background writes can make the nodes exit once their disks are full.
    leader = cluster.nodes.leader(DEADLINE_S)
    for node in cluster.nodes:
        cluster.fill_from_outside(node)
    cluster.write_until_exit(leader, keep_full=True)
    for node in cluster.nodes:
        node.discard()
    for node in cluster.nodes:
        cluster.fill_until_start_fails(node)
        cluster.delete_ballast(node)
    cluster.start_all()
    cluster.check()
    cluster.release_one()
    for node in cluster.nodes:
        assert info(node)["disk_ballast_bytes"] == "0"
        (node.data_dir / "filler").unlink()
    cluster.restart_all()
    cluster.check()
    for node in cluster.nodes:
        eventually(lambda each=node: int(info(each)["disk_ballast_bytes"]), "a new ballast file")
