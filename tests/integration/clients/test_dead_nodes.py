"""Topology replies show a dead follower as Redis Cluster and Redis Sentinel show a dead replica."""

from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from tests.framework.fixtures import MakeCluster
from tests.framework.ports import Ports
from tests.framework.redis_process import RedisServer
from tests.framework.waiting import eventually
from tests.framework.wire import Wire, by_field

type Description = dict[str, object]
type Describe = Callable[[int], Description]
type StartRedis = Callable[..., RedisServer]


def call(port: int, *words: object) -> Any:
    with Wire(port) as wire:
        return wire.call(*words)


def describe_cluster(port: int) -> Description:
    lines = [line.split() for line in call(port, "CLUSTER", "NODES").decode().splitlines()]
    shards = map(by_field, call(port, "CLUSTER", "SHARDS"))
    return {
        "SLOTS": [len(nodes) for _, _, *nodes in call(port, "CLUSTER", "SLOTS")],
        "NODES": sorted(f"{each[2].removeprefix('myself,')} {each[7]}" for each in lines),
        "SHARDS": sorted(by_field(node)["health"] for each in shards for node in each["nodes"]),
        "INFO": call(port, "CLUSTER", "INFO").split()[0],
    }


def describe_sentinel(port: int) -> Description:
    def flags(subcommand: str) -> list[bytes]:
        return sorted(
            by_field(each)["flags"] for each in call(port, "SENTINEL", subcommand, "resplock")
        )

    master = by_field(call(port, "SENTINEL", "MASTER", "resplock"))
    return {
        "MASTER": [master[name] for name in ("flags", "num-slaves", "num-other-sentinels")],
        "REPLICAS": flags("REPLICAS"),
        "SENTINELS": flags("SENTINELS"),
        "CKQUORUM": call(port, "SENTINEL", "CKQUORUM", "resplock").partition(".")[0],
    }


def describe_master(port: int) -> Description:
    info = call(port, "INFO", "replication").decode().split()
    return {
        "ROLE": len(call(port, "ROLE")[2]),
        "INFO": [line for line in info if line.startswith("connected_slaves:")],
    }


HEALTHY: dict[Describe, Description] = {
    describe_cluster: {
        "SLOTS": [3],
        "NODES": ["master connected", "slave connected", "slave connected"],
        "SHARDS": [b"online"] * 3,
        "INFO": b"cluster_state:ok",
    },
    describe_sentinel: {
        "MASTER": [b"master", b"2", b"2"],
        "REPLICAS": [b"slave"] * 2,
        "SENTINELS": [b"sentinel"] * 2,
        "CKQUORUM": "OK 3 usable Sentinels",
    },
    describe_master: {"ROLE": 2, "INFO": ["connected_slaves:2"]},
}
ONE_DEAD: dict[Describe, Description] = {
    describe_cluster: {
        "SLOTS": [2],
        "NODES": ["master connected", "slave connected", "slave,fail disconnected"],
        "SHARDS": [b"fail", b"online", b"online"],
        "INFO": b"cluster_state:ok",
    },
    describe_sentinel: {
        "MASTER": [b"master", b"2", b"2"],
        "REPLICAS": [b"s_down,slave,disconnected", b"slave"],
        "SENTINELS": [b"s_down,sentinel,disconnected", b"sentinel"],
        "CKQUORUM": "OK 2 usable Sentinels",
    },
    describe_master: {"ROLE": 1, "INFO": ["connected_slaves:1"]},
}
CUT_OFF: dict[Describe, Description] = {
    describe_cluster: {
        "SLOTS": [3],
        "NODES": ["master,fail? disconnected", "slave connected", "slave,fail? disconnected"],
        "SHARDS": [b"online"] * 3,
        "INFO": b"cluster_state:fail",
    }
}
"""The view of a replica that has lost both other nodes at the same time."""


def expect(state: dict[Describe, Description], port: int, *views: Describe) -> None:
    expected = [state[describe] for describe in views]
    with suppress(AssertionError):  # the assertion below shows the difference
        eventually(lambda: [describe(port) for describe in views] == expected)
        return
    assert [describe(port) for describe in views] == expected


def test_dead_follower_is_flagged_until_it_returns(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3).start()
    victim = cluster.followers()[0]
    for change, state in ((victim.kill9, ONE_DEAD), (cluster.restore, HEALTHY)):
        change()
        expect(state, cluster.leader().port, describe_master)
        for node in cluster:
            if node.running:
                expect(state, node.port, describe_cluster, describe_sentinel)
    leader, (victim, survivor) = cluster.leader(), cluster.followers()
    victim.kill9()
    leader.kill9()
    expect(CUT_OFF, survivor.port, describe_cluster)


@pytest.fixture
def start_redis(tmp_path: Path, ports: Ports) -> Iterator[StartRedis]:
    servers: list[RedisServer] = []

    def start(*settings: str, flags: tuple[str, ...] = ()) -> RedisServer:
        server = RedisServer(
            tmp_path / str(len(servers)), *settings, port=ports.take(), flags=flags
        )
        servers.append(server)
        server.spawn()
        server.wait_until(lambda: "Ready to accept" in server.log() or "+monitor" in server.log())
        return server

    yield start
    for server in servers:
        server.discard()


@pytest.mark.slow
@pytest.mark.parametrize("kills_master", [False, True])
def test_redis_cluster_gives_the_expected_replies(
    start_redis: StartRedis, ports: Ports, kills_master: bool
) -> None:
    settings = ("cluster-enabled yes", "cluster-node-timeout 2000", "repl-diskless-sync-delay 0")
    buses = [ports.take() for _ in range(3)]
    master, victim, survivor = (start_redis(*settings, f"cluster-port {bus}") for bus in buses)
    call(master.port, "CLUSTER", "ADDSLOTSRANGE", 0, 16383)
    call(master.port, "CONFIG", "SET", "repl-ping-replica-period", 1)  # offset 0 means "loading"
    replicate = ("CLUSTER", "REPLICATE", call(master.port, "CLUSTER", "MYID"))
    for replica in (victim, survivor):
        call(replica.port, "CLUSTER", "MEET", master.host, master.port, buses[0])
        eventually(lambda port=replica.port: call(port, *replicate) == "OK")
    expect(HEALTHY, master.port, describe_cluster, describe_master)
    expect(HEALTHY, survivor.port, describe_cluster)
    victim.kill9()
    if kills_master:
        master.kill9()
    else:
        expect(ONE_DEAD, master.port, describe_cluster, describe_master)
    expect(CUT_OFF if kills_master else ONE_DEAD, survivor.port, describe_cluster)


@pytest.mark.slow
def test_redis_sentinel_gives_the_expected_replies(start_redis: StartRedis) -> None:
    master = start_redis("repl-diskless-sync-delay 0")
    replicas = [start_redis(f"replicaof {master.host} {master.port}") for _ in range(2)]
    expect(HEALTHY, master.port, describe_master)
    settings = (
        f"sentinel monitor resplock {master.host} {master.port} 2",
        "sentinel down-after-milliseconds resplock 2000",
    )
    sentinels = [start_redis(*settings, flags=("--sentinel",)) for _ in range(3)]
    expect(HEALTHY, sentinels[0].port, describe_sentinel)
    replicas[-1].kill9()
    sentinels[-1].kill9()
    expect(ONE_DEAD, sentinels[0].port, describe_sentinel)
    expect(ONE_DEAD, master.port, describe_master)
