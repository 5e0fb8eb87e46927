"""Install the compiled build with pip, and run a three-node cluster on it.
Run the history's tests on the oldest supported SQLite.

The compilation takes minutes, so only `make installs` runs this file.
"""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests import ROOT
from tests.framework.cluster import Cluster
from tests.framework.waiting import eventually
from tests.release.installs.machine import Machine, commit, copy_sources

pytestmark = pytest.mark.nightly

SCRIPT = "redis.call('RPUSH', KEYS[1], ARGV[1]) return redis.call('LLEN', KEYS[1])"


def install_from_conda_forge(package: str, directory: Path) -> None:
    conda = next(filter(shutil.which, ("micromamba", "mamba", "conda")), None)
    assert conda, f"install micromamba, mamba or conda, to get {package}"
    subprocess.run(
        [conda, "create", "-qy", "-p", directory, "-c", "conda-forge", package], check=True
    )


@pytest.mark.timeout(1200)
def test_history_works_on_sqlite_3_26(tmp_path: Path) -> None:
    install_from_conda_forge("sqlite=3.26.0", tmp_path / "sqlite")
    # A Python that was built with a newer SQLite refers to these functions. The history does not call them.
    stubs = "void sqlite3_serialize(void) {} void sqlite3_deserialize(void) {}"
    subprocess.run(
        ["cc", "-shared", "-xc", "-o", tmp_path / "stubs.so", "-"],
        input=stubs,
        text=True,
        check=True,
    )
    env = os.environ | {"LD_PRELOAD": f"{tmp_path}/stubs.so {tmp_path}/sqlite/lib/libsqlite3.so.0"}
    code = "import sqlite3, sys, pytest; assert sqlite3.sqlite_version == '3.26.0'; sys.exit(pytest.main())"
    tests = ["tests/unit/server/history", "tests/integration/cli/test_history_command.py"]
    subprocess.run([sys.executable, "-c", code, "-q", *tests], cwd=ROOT, env=env, check=True)


@pytest.mark.timeout(3600)
def test_installed_cluster_survives_failover(tmp_path: Path) -> None:
    clone = tmp_path / "clone"
    copy_sources(clone)
    revision = commit(clone)
    machine = Machine(tmp_path)
    machine.run(f"pip install 'resplock @ git+file://localhost{clone}#subdirectory=compiled'")
    shutil.rmtree(clone)
    assert machine.build() == f"commit {revision[:7]}, compiled"

    through = dict.fromkeys(("n1", "n2", "n3"), machine.through)
    cluster = Cluster(tmp_path / "cluster", through=through)
    try:
        cluster.start()
        assert {status["build"] for status in cluster.statuses().values()} == {machine.build()}
        leader, follower = cluster.leader(), cluster.followers()[0]
        with follower.wire() as wire:
            assert wire.map("LOCK.ACQUIRE", "a", "first", "TTL", 600_000)["status"] == b"granted"
            assert wire.call("EVAL", SCRIPT, 1, "list", "item") == 1
            leader.kill9()
            eventually(lambda: cluster.leader() is not leader, "a new leader")
            assert wire.map("LOCK.ACQUIRE", "a", "second")["status"] == b"held"
            assert wire.call("EVAL", SCRIPT, 1, "list", "item") == 2
        cluster.start()
        machine.run(f"resplock run --url redis://127.0.0.1:{leader.port} --lock b -- true")
        machine.run(f"resplock status --host 127.0.0.1 --port {leader.port}")
        cluster.assert_clean_logs()
    finally:
        cluster.discard()
