"""LOCK.HISTORY and LOCK.WAITS on real servers: permissions, metrics, older releases and restores."""

import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
import redis

import resplock
from resplock import __version__
from resplock.client.protocol import history as client_history
from resplock.client.protocol.history import Filter, Search
from tests.framework import certificates
from tests.framework.fixtures import MakeCluster, MakeServer
from tests.framework.monitoring import scrape
from tests.framework.ports import Ports
from tests.framework.process import COMMAND, ServerProcess, run
from tests.framework.releases import PREVIOUS, check_out
from tests.framework.waiting import eventually


def history(node: ServerProcess, *options: object, user: str = "") -> dict[str, Any]:
    """Return the reply to LOCK.HISTORY, with the nodes' statuses by ID."""
    with node.wire(protocol=3) as wire:
        if user:
            eventually(lambda: wire.call("AUTH", user, "x") == "OK", "the user exists")
        reply = wire.map("LOCK.HISTORY", *options)
    return reply | {"nodes": {each[b"id"]: each[b"status"] for each in reply["nodes"]}}


def history_from(node: ServerProcess, *statuses: bytes, user: str = "") -> dict[str, Any]:
    """Poll until the nodes have these statuses, and return the reply."""

    def attempt() -> dict[str, Any]:
        reply = history(node, user=user)
        return reply if tuple(reply["nodes"].values()) == statuses else {}

    return eventually(attempt, f"the statuses are {statuses}")


def let_expire(node: ServerProcess, key: str) -> None:
    eventually(lambda: isinstance(node.call("LOCK.ACQUIRE", key, "me", "TTL", 1), dict), "a grant")
    eventually(lambda: node.call("LOCK.GET", key) is None, "the expiry")


@pytest.mark.timeout(300)
def test_peer_filters_history_by_acl_of_caller(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(2)
    disabled, recording = cluster
    disabled.options += ("--history-days=0",)
    cluster.start()
    rules = ("on", ">x", "~mine/*", "+@read")
    eventually(lambda: disabled.call("ACL", "SETUSER", "tenant", *rules) == "OK", "the user")
    for key in ("theirs/1", "mine/1"):
        let_expire(disabled, key)

    def holds(user: str) -> set[tuple[bytes, bool]]:
        reply = history_from(disabled, b"disabled", b"ok", user=user)
        assert reply["complete"] == 0
        return {(each[b"key"], each[b"address"] is not None) for each in reply["holds"]}

    eventually(lambda: holds("") == {(b"theirs/1", True), (b"mine/1", True)}, "both holds")
    assert holds("tenant") == {(b"mine/1", False)}
    recording.kill9()
    assert history_from(disabled, b"disabled", b"unreachable")["holds"] == []


def test_history_has_metrics_survives_kill_and_can_be_disabled(
    make_server: MakeServer, ports: Ports
) -> None:
    port = ports.take()
    server = make_server(f"--metrics-port={port}").start()
    for command in ("ACQUIRE k a TTL 0", "ENQUEUE k b TTL 0", "RELEASE k a", "RELEASE k b"):
        server.call(*f"LOCK.{command}".split())
    samples = scrape(port)
    assert samples["resplock_lock_hold_seconds_bucket +Inf"] == 2
    assert samples["resplock_lock_wait_seconds_count"] == 1
    assert samples["resplock_history_lost_records_total dropped"] == 0

    server.kill9()
    server.start()
    reply = history_from(server, b"ok")
    assert ([each[b"owner"] for each in reply["holds"]], reply["complete"]) == ([b"b", b"a"], 1)

    assert server.terminate() == 0
    server.options += ("--history-days=0",)
    server.start()
    assert history(server)["nodes"] == {b"n1": b"disabled"}
    assert not (server.data_dir / "history").exists()


def run_search(client: redis.Redis, search: Search[Any]) -> list[Any]:
    while command := search.next_command():
        search.add(client.execute_command(*command))
    return search.records


def stage_overlap(first: redis.Redis, second: redis.Redis, key: str) -> None:
    """Let one client's lock expire, another take and release it, and the first release it late."""
    first.execute_command("LOCK.ACQUIRE", key, "a", "TTL", 1)
    second.execute_command("LOCK.ACQUIRE", key, "b", "WAIT", 20_000)
    second.execute_command("LOCK.RELEASE", key, "b")
    with pytest.raises(redis.ResponseError):
        first.execute_command("LOCK.RELEASE", key, "a")


@pytest.mark.slow
@pytest.mark.timeout(300)
def test_history_of_0_5_0_survives_upgrade_and_rollback_to_previous_release(
    make_server: MakeServer, tmp_path: Path
) -> None:
    server = make_server("--upgrade-after=-1")

    def records(client: redis.Redis) -> list[list[Any]]:
        searches = [
            each(Filter(), 100)
            for each in (client_history.holds, client_history.waits, client_history.contended)
        ]
        found = [run_search(client, each) for each in searches]
        assert all(each.is_complete for each in searches)
        return found

    expected: list[list[Any]] = [[], [], []]
    for number, release in enumerate(("0.5.0", None, PREVIOUS, None)):
        server.settings = None
        if release:
            (tmp_path / release).mkdir()
            server.settings = {
                "PYTHONPATH": str(check_out(release, tmp_path / release, "resplock"))
            }
        server.start()
        with (
            redis.Redis(port=server.port, client_name="importer") as first,
            redis.Redis(port=server.port, client_name="exporter") as second,
        ):
            version = first.info("server")["resplock_version"]
            assert version == (release or __version__)
            first.execute_command("PUBLISH", "barrier", "")
            assert records(first) == expected
            stage_overlap(first, second, f"orders/{number}")
            if number < 2:
                first.execute_command("LOCK.ACQUIRE", "slow", "a", "TTL", 60_000)
                second.execute_command("LOCK.ACQUIRE", "slow", "b", "WAIT", 1100)
                first.execute_command("LOCK.RELEASE", "slow", "a")
            expected = records(first)
            if release is None:  # 0.5.0 cannot search for them
                overlaps = run_search(first, client_history.overlaps(Filter(), 100))
                assert [each.successor.client for each in overlaps] == [b"exporter"] * (number + 1)
            first.execute_command("RAFT.SNAPSHOT")  # so that the log cannot bring the records back
        assert server.terminate() == 0
    assert (len(expected[0]), expected[2][0].key) == (10, b"slow")
    assert "replaced the lock history" not in server.log()


def test_restricted_user_sees_only_own_incidents_and_no_hosts(
    make_server: MakeServer, ports: Ports
) -> None:
    port, files = ports.take(), certificates.shared()
    make_server(
        f"--tls-port={port}", "--requirepass=secret", *files.flags, port=ports.take()
    ).start()
    address = {"host": "localhost", "port": port, **files.redis_py}
    with (
        redis.Redis(**address, password="secret") as admin,
        redis.Redis(**address, username="tenant", password="x", client_name="billing") as tenant,
    ):
        admin.execute_command(
            "ACL", "SETUSER", "tenant", "on", ">x", "~mine/*", "+@all", "-client|list"
        )
        stage_overlap(admin, tenant, "mine/1")
        with redis.Redis(**address, password="secret") as other:
            stage_overlap(admin, other, "theirs/1")
        admin.set("mine/2", "holder")
        assert not tenant.lock("mine/2", blocking_timeout=0.3).acquire()

        def overlaps(client: redis.Redis, pattern: bytes | None = None) -> list[tuple[bytes, ...]]:
            found = run_search(client, client_history.overlaps(Filter(client=pattern), 10))
            return [(lost.key, lost.client, successor.client) for lost, successor, *_ in found]

        def blamed(client: redis.Redis) -> list[bytes]:
            [lock] = run_search(client, client_history.contended(Filter(key=b"mine/2"), 10))
            return [each.holder for each in lock.holders]

        assert [key for key, *_ in overlaps(admin, b"default@127.*")] == [b"theirs/1", b"mine/1"]
        assert overlaps(tenant) == [(b"mine/1", b"default", b"billing")]
        assert overlaps(tenant, b"default@127.*") == []
        assert (blamed(admin), blamed(tenant)) == ([b"default@127.0.0.1"], [b"default"])


def test_default_lock_is_one_holder_in_the_ranking(own_server: ServerProcess) -> None:
    with redis.Redis(port=own_server.port) as client, own_server.wire(protocol=3) as waiter:
        for _ in range(16):
            with resplock.Lock(client, "k"):
                assert waiter.map("LOCK.ACQUIRE", "k", "waiter", "WAIT", 10)["status"] == b"timeout"
        [lock] = run_search(client, client_history.contended(Filter(), 10))
        [holder] = lock.holders
        names = {
            each.client_name for each in run_search(client, client_history.holds(Filter(), 100))
        }
    assert names == {holder.holder}
    assert b"@" in holder.holder


def test_pool_that_adds_and_deletes_keys_loses_no_hold(own_server: ServerProcess) -> None:
    def add_and_delete(key: str) -> None:
        for _ in range(50):
            assert client.set(key, 1, nx=True, ex=60)
            assert client.delete(key)

    with redis.Redis(port=own_server.port) as client, ThreadPoolExecutor(4) as pool:
        list(pool.map(add_and_delete, "abcd"))
        holds = run_search(client, client_history.holds(Filter(), 1000))
    assert [each.end for each in holds] == ["released"] * 200


@pytest.mark.slow
@pytest.mark.timeout(300)
def test_abandoned_polling_wait_names_its_client(make_cluster: MakeCluster) -> None:
    """The leader rejects these attempts without a log entry, whichever node receives them."""
    cluster = make_cluster(2).start()
    cluster.wait_for_newest_level()

    def give_up(node: ServerProcess) -> None:
        with redis.Redis(port=node.port, client_name=f"poller-{node.port}") as client:
            assert not client.lock("k", blocking_timeout=1.5).acquire()

    cluster.leader().call("SET", "k", "holder", "PX", 4000)
    with ThreadPoolExecutor(2) as pool:
        list(pool.map(give_up, cluster))
    with redis.Redis(port=cluster.leader().port) as client:
        for node in cluster:
            where = Filter(client=b"poller-%d" % node.port)
            [wait] = eventually(
                lambda where=where: run_search(client, client_history.waits(where, 10))
            )
            assert (wait.outcome, wait.address[:10]) == ("abandoned", b"127.0.0.1:")


@pytest.mark.timeout(300)
def test_time_after_backup_is_a_gap_on_restored_and_joining_nodes(
    own_server: ServerProcess, make_server: MakeServer, tmp_path: Path
) -> None:
    let_expire(own_server, "before")
    backup = tmp_path / "backup"
    assert run(*COMMAND, "backup", str(backup), f"--port={own_server.port}").status == 0
    joining = make_server("--node-id=n2", f"--join=127.0.0.1:{own_server.port}").start()
    from_ms = time.time_ns() // 1_000_000
    let_expire(own_server, "after")
    restored = make_server()
    assert run(*COMMAND, "restore", str(backup), f"--data-dir={restored.data_dir}").status == 0
    period = ("FROM", from_ms, "TO", time.time_ns() // 1_000_000)
    let_expire(restored.start(), "new")
    for node in (restored, joining):
        reply = history(node, *period)
        assert (reply["holds"], reply["complete"]) == ([], 0)
        assert [each[b"reason"] for each in reply["gaps"]] == [b"start"]
    assert len(history(restored, "KEY", "new")["holds"]) == 1
    # The gap ends at the node's start on the wall clock, which the records' times can lag by up to a second.
    assert history(restored, "FROM", time.time_ns() // 1_000_000)["complete"] == 1
