"""A node that cannot serve never accepts a password whose revocation it has applied or committed."""

import shutil
import sys

import pytest

from resplock import limits
from tests.framework.cluster import Cluster
from tests.framework.fixtures import MakeCluster
from tests.framework.poison import POISONED_SERVER, expect_poison_tracebacks
from tests.framework.process import ServerProcess, spawn_all
from tests.framework.users import log_in
from tests.framework.waiting import eventually

_NO_RESYNC = """
from resplock import compiled
compiled.use_pure_python()  # the compiled build would ignore the patch
from resplock.node.recovery.state_health import StateHealth
StateHealth.can_resync_from = lambda self, meta: False
"""
STAYS_STUCK = (sys.executable, "-c", _NO_RESYNC + POISONED_SERVER)
"""Runs a server that fails to apply APPEND to `poison`, and accepts no snapshot to recover from."""


def set_password(cluster: Cluster, user: str, password: str) -> None:
    rules = ("on", "resetpass", f">{password}", "~*", "&*", "+@all")
    assert cluster.leader().call_when_available("ACL", "SETUSER", user, *rules) == "OK"


def assert_only_new_password_reads_status(node: ServerProcess) -> None:
    assert log_in(node, "ops", "old") == "WRONGPASS"
    with node.wire() as wire:
        assert wire.call("AUTH", "ops", "new") == "OK"
        assert b"redis_version" in wire.call("INFO", "server")


def test_restart_without_leader_finds_change_in_long_log(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3).start()
    cluster.wait_for_newest_level()
    node = cluster.leader()
    set_password(cluster, "ops", "old")
    assert isinstance(node.call("RAFT.SNAPSHOT"), dict)
    set_password(cluster, "ops", "new")
    with node.wire() as wire:
        for _ in range(limits.APPLY_LAG_MAX // 500 + 4):
            wire.pipeline(*[("SET", "k", "v")] * 500)
    for each in cluster:
        each.kill9()
    spawn_all(node)
    assert_only_new_password_reads_status(node)


def test_node_with_corrupt_log_rejects_revoked_requirepass(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3, "--requirepass=revoked")
    for node in cluster:
        node.password = "revoked"
    cluster.start().wait_for_newest_level()
    set_password(cluster, "default", "new")
    eventually(lambda: log_in(node, "default", "new") == "OK", "the new password")
    for each in cluster:
        each.kill9()
    shutil.rmtree(node.data_dir / "log")
    spawn_all(node)
    assert log_in(node, "default", "revoked") == "CLUSTERDOWN"


@pytest.mark.parametrize("restarts", [False, True])
def test_stuck_node_uses_changes_after_failing_command(
    make_cluster: MakeCluster, restarts: bool
) -> None:
    cluster = make_cluster(3, "--election-timeout-ms=2000", through={"n1": STAYS_STUCK}).start()
    cluster.wait_for_newest_level()
    cluster.move_leadership("n2")
    stuck = cluster["n1"]
    set_password(cluster, "ops", "old")
    with expect_poison_tracebacks(stuck):
        assert cluster["n2"].call("APPEND", "poison", "x") == 1
        set_password(cluster, "ops", "new")
        eventually(lambda: log_in(stuck, "ops", "new") == "OK", "the new password")
        if restarts:
            stuck.kill9()
            spawn_all(stuck)
        assert_only_new_password_reads_status(stuck)
        assert stuck.status()["state"] == "stuck"
