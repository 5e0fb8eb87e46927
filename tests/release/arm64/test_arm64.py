"""An ARM64 node computes the same state as x86-64 nodes, and as every release did."""

import platform
import shlex
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from resplock.raft.config import TAIL_BYTES_MAX
from tests import ROOT
from tests.framework.cluster import Cluster, ClusterNode
from tests.framework.process import environment
from tests.framework.waiting import eventually
from tests.framework.wire import ErrorReply, Wire
from tests.release.arm64 import emulator

pytestmark = [pytest.mark.nightly, pytest.mark.timeout(3600)]

PATIENCE_S = 600
TTL_MS = 3_600_000
ARITHMETIC = """
local x = tonumber(ARGV[1])
local values = {x * 0.1 + 0.2, x / 3, x ^ 0.5, -x % 7, math.floor(-x / 3), 2 ^ 53 + x}
for i, value in ipairs(values) do redis.call('HSET', KEYS[1], i, value) end
return {math.floor(x / 3), -x / 7, 2 ^ 63, -2 ^ 64}
"""
"""Floating-point results, and conversions to integers, are where processors may differ."""


@pytest.fixture(scope="module")
def python() -> tuple[str, ...]:
    """The command of the ARM64 Python, which has cached the server's bytecode."""
    assert platform.machine() == "x86_64", "the native nodes must run on x86-64"
    command = emulator.install()
    code = "import platform, resplock.cli.serve, resplock.server.app; print(platform.machine())"
    assert subprocess.check_output([*command, "-c", code], env=environment()) == b"aarch64\n"
    return command


@pytest.fixture
def cluster(python: tuple[str, ...], tmp_path: Path) -> Iterator[Cluster]:
    """A running cluster, in which n1 is the ARM64 node."""
    replace_python = ("sh", "-c", f'shift; exec {shlex.join(python)} "$@"', "sh")
    # The emulator translates code when it first runs, which stalls the node.
    cluster = Cluster(tmp_path, 3, "--election-timeout-ms=10000", through={"n1": replace_python})
    try:
        start(cluster, *cluster)
        yield cluster
    finally:
        cluster.discard()
    cluster.assert_clean_logs()


def start(cluster: Cluster, *nodes: ClusterNode) -> None:
    for node in nodes:
        node.spawn()
    for node in nodes:
        node.wait_until_ready(PATIENCE_S)
    cluster.wait_until_healthy(PATIENCE_S)
    cluster.wait_for_newest_level()


def connect(node: ClusterNode) -> Wire:
    return node.wire(protocol=3, patience_s=PATIENCE_S)


def call(node: ClusterNode, *words: object) -> object:
    with connect(node) as wire:
        reply = wire.call(*words)
    assert not isinstance(reply, ErrorReply), (words[0], reply)
    return reply


def write(node: ClusterNode, prefix: str) -> dict[str, int]:
    """Write keys of each type through a node. Return the fencing tokens of its locks, by name."""
    with connect(node) as wire:
        tokens = {
            name: wire.call("LOCK.ACQUIRE", name, "me", "TTL", TTL_MS)[b"version"]
            for name in (f"{prefix}/{number}" for number in range(50))
        }
    call(node, "LOCK.ACQUIRE", f"{prefix}/shared", "me", "TTL", TTL_MS, "SHARED")
    call(node, "LOCK.ACQUIRE", f"{prefix}/semaphore", "me", "TTL", TTL_MS, "LIMIT", 3)
    call(node, "SET", f"{prefix}/bytes", bytes(range(256)), "PX", TTL_MS)
    call(node, "ZADD", f"{prefix}/scores", 0.1, "a", "-inf", "b", 1e300, "c")
    call(node, "ZINCRBY", f"{prefix}/scores", 0.2, "a")
    call(node, "RPUSH", f"{prefix}/list", "a", "b")
    call(node, "SADD", f"{prefix}/set", "a", "b")
    call(node, "EVAL", ARITHMETIC, 1, f"{prefix}/hash", 1234567)
    return tokens


def assert_consistent(cluster: Cluster, tokens: dict[str, int]) -> None:
    cluster.wait_until_healthy(PATIENCE_S)
    assert call(cluster["n2"], "RAFT.COMPARE") == b"n1 and n2 and n3 are consistent"
    with connect(cluster["n1"]) as wire:
        assert [name for name in tokens if wire.call("LOCK.CHECK", name, tokens[name]) != 1] == []
    # A node that diverged would also be consistent by now, after its automatic resync.
    assert [node.id for node in cluster if "diverged" in node.log()] == []


def transfer_leadership(cluster: Cluster, node: ClusterNode) -> None:
    if (leader := cluster.leader(PATIENCE_S)) is not node:
        call(leader, "RAFT.TRANSFER", node.id)
    assert cluster.leader(PATIENCE_S) is node


def send_snapshot(cluster: Cluster, leader: ClusterNode, follower: ClusterNode) -> dict[str, int]:
    """Restart a follower after the leader has compacted its log. Return the tokens that it missed."""
    follower.kill9()
    tokens = write(leader, f"missed by {follower.id}")
    filler = bytes(64 * 1024)  # pushes those entries out of the leader's memory
    with connect(leader) as wire:
        for _ in range(TAIL_BYTES_MAX // len(filler) + 1):
            assert wire.call("SET", "filler", filler) == "OK"
    # The leader keeps the log for an active follower, and back to its previous snapshot.
    eventually(
        lambda: not all(peer[b"is_active"] for peer in call(leader, "RAFT.STATUS")[b"peers"]),
        deadline_s=PATIENCE_S,
    )
    for _ in range(2):
        call(leader, "INCR", "snapshots")
        call(leader, "RAFT.SNAPSHOT")
    start(cluster, follower)
    received = [line for line in follower.log().splitlines() if "snapshot received" in line]
    assert received
    assert f"peer={leader.id}" in received[-1]
    return tokens


def test_mixed_cluster_is_consistent_after_transfers_and_snapshots(cluster: Cluster) -> None:
    arm, x86 = cluster["n1"], cluster["n2"]
    assert b"aarch64" in call(arm, "INFO", "server")
    transfer_leadership(cluster, x86)
    tokens = write(arm, "forwarded to x86-64")
    assert_consistent(cluster, tokens)
    tokens |= send_snapshot(cluster, x86, arm)
    assert_consistent(cluster, tokens)

    transfer_leadership(cluster, arm)
    tokens |= write(x86, "forwarded to ARM64")
    tokens |= send_snapshot(cluster, arm, x86)
    assert_consistent(cluster, tokens)

    transfer_leadership(cluster, x86)
    # The emulator has no TCP byte counters, which must not keep a closed connection's locks.
    call(arm, "LOCK.ACQUIRE", "attached", "me", "TTL", TTL_MS, "ONCLOSE", "RELEASE")
    eventually(lambda: not call(x86, "EXISTS", "attached"), deadline_s=PATIENCE_S)
    assert b"connected_clients" in call(arm, "INFO")
    assert_consistent(cluster, tokens)


def test_recorded_releases_replay_identically(python: tuple[str, ...]) -> None:
    # Without the project's configuration, whose plugins and timeouts are for native tests.
    options = ("-q", "-c", "/dev/null", f"--rootdir={ROOT}", "--noconftest", "--assert=plain")
    tests = "tests/release/formats/test_apply.py"
    command = [*python, "-m", "pytest", *options, "-p", "no:cacheprovider", tests]
    done = subprocess.run(command, cwd=ROOT, env=environment(), capture_output=True, text=True)
    assert done.returncode == 0, done.stdout[-10_000:] + done.stderr
    assert "skipped" not in done.stdout
