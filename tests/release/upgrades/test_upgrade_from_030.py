"""Upgrade compiled 0.3.0 nodes by following docs/older-upgrades.md, while clients modify lists.

Only `make upgrades` runs this file, because it needs the compiled build of 0.3.0. That build takes
inconsistent snapshots, as the page explains.
"""

from __future__ import annotations

import random
import re
import shutil
import subprocess
import threading
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

import pytest

from resplock import __version__
from resplock.build import source_kind
from tests.campaigns.drills import workload
from tests.campaigns.drills.outages import Outages, snapshot_and_kill
from tests.framework import pages
from tests.framework.cluster import Cluster, ClusterNode
from tests.framework.fixtures import MakeCluster
from tests.framework.histories.item_load import ItemLoad
from tests.framework.process import environment
from tests.framework.terminal_session import SETTINGS, matches_documented
from tests.framework.waiting import DEADLINE_S, eventually
from tests.framework.wire import ConnectionClosed, ErrorReply
from tests.release.upgrades import compiled_release

pytestmark = pytest.mark.nightly

OLD = "0.3.0"
RELEASED = {"PYTHONPATH": str(compiled_release.path_of(OLD))}
"""The environment that makes a node run the old release."""
TOKEN = "redisson_lock_token:a"
WARM_UP = 500
RESTARTS_MAX = 60
"""Many restarts may be needed, because most snapshots are consistent on a fast machine."""
CORRUPTION = re.compile(
    r"there twice|back again|lost: \d|holds? (something else|different things)|\d differences? in \d"
    r"|(has|have) diverged"
)
"""Matches the corruption as a drill or `resplock compare` reports it."""
EXAMPLES = pages.read((pages.ROOT / "docs" / "older-upgrades.md").read_text()).examples


def documented_commands(beginning: str) -> list[pages.Example]:
    """Return the page's commands that start with this prefix."""
    return [each for each in EXAMPLES if each.command.startswith(beginning)]


EQUAL, _ = documented_commands("resplock compare")
UPDATE, REPLACE = documented_commands("resplock restart")
(LEAD,) = documented_commands("redis-cli -h n1")
(COPY,) = documented_commands("python -")


def cluster_of(size: int, make_cluster: MakeCluster) -> Cluster:
    """Start nodes of the old release, with enough lists to slow down snapshots."""
    cluster = make_cluster(size)
    for node in cluster:
        node.settings = RELEASED
    cluster.start()
    cluster.wait_for_newest_level()
    assert runs(cluster) == {(OLD, "a clone, machine code")}
    with cluster["n1"].wire() as wire:
        for number in range(400):
            assert wire.call("RPUSH", f"full/{number}", *[" " * 1000] * 10) == 10
    return cluster


def runs(cluster: Cluster) -> set[tuple[str, str]]:
    """Return the releases and builds that the nodes run."""
    return {(status["version"], status["build"]) for status in cluster.statuses().values()}


class Terminal:
    """Runs the page's commands, and applies their `ssh` commands to the nodes of a cluster."""

    def __init__(self, directory: Path, cluster: Cluster) -> None:
        self._cluster = cluster
        self._asked = directory / "asked"
        ssh = directory / "ssh"
        ssh.write_text(
            f'#!/bin/sh\necho "$@" >{self._asked}.new && mv {self._asked}.new {self._asked}\n'
            f"while [ -e {self._asked} ]; do sleep 0.01; done\n"
        )
        ssh.chmod(0o755)
        self._settings = environment({**SETTINGS, "PATH": f"{directory}:{SETTINGS['PATH']}"})

    def type(
        self, example: pages.Example, at: ClusterNode, names: Mapping[str, str] | None = None
    ) -> None:
        """Run a documented command, and compare its output with the page.

        at: the node that the page calls n1. names: substitutions for other words.
        """
        command = example.command.replace("--host n1", f"--port {at.port}")
        for name, instead in {"-h n1 -p 7379": f"-p {at.port}", **(names or {})}.items():
            command = command.replace(name, instead)
        process = subprocess.Popen(
            command,
            shell=True,
            env=self._settings,
            text=True,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
        )
        machine = threading.Thread(target=self._do_what_is_asked, args=(process,))
        machine.start()
        printed, _ = process.communicate(timeout=3 * DEADLINE_S)
        machine.join()
        assert process.returncode == 0, printed
        assert matches_documented(example.output, printed), printed

    def _do_what_is_asked(self, process: subprocess.Popen[str]) -> None:
        eventually(lambda: self._asked.exists() or process.poll() is not None, "a command")
        if not self._asked.exists():
            return
        id, _, work = self._asked.read_text().partition(" ")
        node = self._cluster[id]
        assert node.terminate() == 0
        if work.startswith("apt install"):
            node.settings = None
        else:
            assert "mv /var/lib/resplock " in work
            shutil.move(node.data_dir, f"{node.data_dir}-old")
        node.start()
        self._asked.unlink()


@pytest.mark.timeout(150)
@pytest.mark.parametrize(("size", "seed"), [(3, 1), (3, 2), (1, 3)])
def test_upgrade_under_load_keeps_lists_intact(
    make_cluster: MakeCluster, tmp_path: Path, size: int, seed: int
) -> None:
    """No item is lost, duplicated, or restored after it was popped."""
    cluster, rng = cluster_of(size, make_cluster), random.Random(seed)
    terminal, nodes = Terminal(tmp_path, cluster), list(cluster)
    with ItemLoad(nodes, rng) as load:
        load.run_until_replies(WARM_UP)
        if size > 1:
            terminal.type(EQUAL, cluster["n1"])
        for node in rng.sample(nodes, size):
            load.run_until_replies(WARM_UP)
            terminal.type(UPDATE, rng.choice(nodes), {"ssh n1": f"ssh {node.id}"})
        load.run_until_replies(WARM_UP)
    assert runs(cluster) == {(__version__, f"{source_kind()}, compiled")}
    if size > 1:
        terminal.type(EQUAL, cluster["n1"])
    for node in nodes:  # restart from their own snapshots
        node.restart()
    cluster.wait_until_healthy()
    assert load.anomalies(cluster.leader()) == {}


@pytest.mark.timeout(240)
def test_documented_repair_fixes_lists_corrupted_by_restart(
    make_cluster: MakeCluster, tmp_path: Path
) -> None:
    cluster, rng = cluster_of(3, make_cluster), random.Random(4)
    terminal, right, wrong = Terminal(tmp_path, cluster), cluster["n1"], cluster["n3"]
    terminal.type(LEAD, right)
    with ItemLoad(list(cluster), rng) as load:
        found = ""
        for _ in range(RESTARTS_MAX):
            load.run_until_replies(WARM_UP)
            assert isinstance(
                wrong.call("RAFT.SNAPSHOT"), dict
            )  # a node also does this periodically by itself
            wrong.restart()
            cluster.wait_until_healthy()
            found = compare(right)
            if found:
                break
    damaged = re.search(r"^(jobs/\d+) \(list\)$", found, re.MULTILINE)
    assert damaged, f"the load does no damage: {found}"
    names = {
        '"n3", 7379': f"port={right.port}",
        '"n1", 7379': f"port={wrong.port}",
        "jobs": damaged[1],
    }
    terminal.type(COPY, right, names)
    assert f"{damaged[1]} (list)" not in compare(right)
    terminal.type(LEAD, right)
    terminal.type(REPLACE, right)
    terminal.type(EQUAL, right)
    assert load.anomalies(right) == {}


def compare(node: ClusterNode) -> str:
    """Return the output of `resplock compare`."""
    done = subprocess.run(
        ["resplock", "compare", f"--port={node.port}"],
        env=environment(SETTINGS),
        capture_output=True,
        text=True,
    )
    assert done.returncode in (0, 1), done.stderr
    return done.stdout if done.returncode else ""


@pytest.mark.timeout(240)
def test_drills_detect_snapshot_bug_of_0_3_0(
    make_cluster: MakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """This shows that they would detect the same bug in a later release."""
    monkeypatch.setattr(
        workload, "REJECTION_CODES", workload.REJECTION_CODES | {"ERR"}
    )  # from a node that has just started
    outages = Outages(cluster_of(3, make_cluster), random.Random(1), lists=0)
    noticed = ""
    for _ in range(RESTARTS_MAX):
        outages.run([snapshot_and_kill], answers=500)
        try:
            outages.check()
        except AssertionError as error:
            noticed = str(error)
            break
    assert CORRUPTION.search(noticed), noticed or "the load does no damage"


@pytest.mark.parametrize("size", [1, 3])
def test_upgrade_recovers_nodes_in_crash_loop(make_cluster: MakeCluster, size: int) -> None:
    """The old release crashes when it applies this command, and again at every restart."""
    cluster = cluster_of(size, make_cluster)
    assert cluster["n1"].call("RPUSH", "jobs", "a", "b") == 2
    with suppress(ConnectionClosed, OSError):
        assert isinstance(cluster["n1"].call("INCR", TOKEN), ErrorReply)
    eventually(lambda: sum(not node.running for node in cluster) > size // 2, "the end of most")
    for node in cluster:
        if node.running:  # it has not learned that the command is committed
            node.kill9()
        else:
            assert node.wait() == 1
        node.log_file.unlink()  # the log contains a traceback
        node.settings = None
    cluster.start()
    assert runs(cluster) == {(__version__, f"{source_kind()}, compiled")}
    assert cluster["n1"].call("LRANGE", "jobs", 0, -1) == [b"a", b"b"]
    assert int(cluster["n1"].call("GET", TOKEN)) < cluster["n1"].call("INCR", TOKEN)


def test_nodes_can_be_rolled_back_to_0_3_0(make_cluster: MakeCluster) -> None:
    """The old release opens the new release's data, and works with the nodes that are not rolled back."""
    cluster = cluster_of(3, make_cluster)
    for node in cluster:
        assert node.terminate() == 0
        node.settings = None
    cluster.start()
    assert cluster["n1"].call("ACL", "SETUSER", "team", "on", ">secret", "~*", "+@all") == "OK"
    assert cluster["n1"].call("RPUSH", "jobs", "a", "b") == 2
    assert isinstance(cluster["n1"].call("INCR", TOKEN), int)
    cluster.wait_until_healthy()  # once applied, it is in every node's snapshots
    for node in cluster:
        assert isinstance(node.call("RAFT.SNAPSHOT"), dict)
        assert node.terminate() == 0
        node.settings = RELEASED
        node.start()
        cluster.wait_until_healthy()
        if node.id != "n3":
            cluster["n3"].call("RAFT.TRANSFER", "n3")  # the last node that can reject it
            eventually(lambda: cluster.leader().id == "n3", "the leader")
            assert "crashes 0.3.0 nodes" in str(cluster["n1"].call("INCR", TOKEN))
    assert runs(cluster) == {(OLD, "a clone, machine code")}
    for node in cluster:
        assert node.call("LRANGE", "jobs", 0, -1) == [b"a", b"b"]
        assert node.call("ACL", "GETUSER", "team") is not None
