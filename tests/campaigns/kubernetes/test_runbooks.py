"""The Kubernetes steps of docs/runbooks.md, on a release with the production values."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests import ROOT
from tests.campaigns.kubernetes.checker import Impact
from tests.campaigns.kubernetes.site import (
    Release,
    Workload,
    documented,
    drill_directory,
    restart_count,
    until,
)

pytestmark = pytest.mark.nightly

PAGE = "runbooks.md"


@pytest.fixture(scope="module")
def release(production_release: Release) -> Release:
    return production_release


@pytest.fixture(scope="module")
def workload(release: Release) -> Workload:
    return Workload.with_tls(release)


def inline(text: str) -> str:
    """Return the page's only inline command that contains `text`."""
    commands = re.findall(r"`((?:kubectl|helm) [^`\n]+)`", (ROOT / "docs" / PAGE).read_text())
    (command,) = {each for each in commands if text in each}
    return command


def test_diagnosis_and_restart_commands(release: Release, workload: Workload) -> None:
    site = release.site
    with workload.step("diagnosis"):
        assert "3 nodes, 3 up" in site.run(inline("resplock status"))
        for command in ("history --lost --since 1h", "history --overlaps --since 1h", "compare"):
            site.run(inline("resplock status").replace("status", command))
        assert '"starting"' in site.run(inline("--previous").removesuffix(" --previous"))
        assert "/data" in site.run(inline("df -h"))
        with site.port_forward(PAGE, 7380):
            cli = 'redis-cli -p 7380 --tls --cacert certs/ca.crt --pass "$PASSWORD"'
            assert "SERVING" in site.run(f"{cli} RAFT.HEALTH").split()
            assert "index" in site.run(f"{cli} RAFT.SNAPSHOT")
    for command in (inline("delete pod resplock-1"), inline("delete pvc")):
        with workload.step(command):
            site.run(command)
            release.wait_until_healthy()


@pytest.fixture
def small_volume(release: Release, workload: Workload) -> Iterator[Path]:
    """Move resplock-1 to a file system that the test can fill, and return its directory."""
    site = release.site
    directory = drill_directory() / f"{site.namespace}-small"  # mounted until the cluster exits
    directory.mkdir()
    site.run(f"mount -t tmpfs -o size=1g tmpfs {directory}")
    anywhere = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}
    volume = {
        "capacity": {"storage": "10Gi"},
        "accessModes": ["ReadWriteOnce"],
        "local": {"path": str(directory)},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [anywhere]}},
        "claimRef": {"namespace": site.namespace, "name": "data-resplock-1"},
    }
    with workload.step("moving to a small volume"):
        site.apply("PersistentVolume", f"{site.namespace}-small", spec=volume)
        site.run(inline("delete pvc"))
        release.wait_until_healthy()
    yield directory
    (directory / "foreign").unlink(missing_ok=True)


def test_full_disk_is_freed_from_copy_of_crashing_pod(
    release: Release, workload: Workload, small_volume: Path
) -> None:
    site = release.site
    until((small_volume / "ballast").exists, "the ballast file")

    def fill_until_crashing() -> bool:
        site.attempt(f"cat /dev/zero >> {small_volume}/foreign")
        return restart_count(release.pods()["resplock-1"]) >= 2

    with workload.step("full disk"):
        until(fill_until_crashing, "resplock-1 to crash")
        previous = inline("--previous")
        until(lambda: "disk is full" in site.attempt(previous).stdout, "the reason in the log")
        release.follow("kubectl debug", PAGE)
        assert "100%" in release.follow("rm /data/ballast", PAGE)
        release.follow("kubectl delete pod resplock-1", PAGE)
        release.wait_until_healthy()


def test_restore_from_data_directory_of_survivor(release: Release, workload: Workload) -> None:
    site = release.site
    assert release.acquire("before-loss")
    with workload.step("a majority has lost data", Impact.NEW_CLUSTER):
        site.run("kubectl delete pvc/data-resplock-0 pvc/data-resplock-2 --wait=false")
        site.run("kubectl delete pod/resplock-0 pod/resplock-2 --now")
        release.wait_for_report(1, "resplock restore /data")
        release.follow("kubectl debug", PAGE)
        release.follow("resplock-debug:/data", "recovery.md")
        release.follow("helm uninstall")
        release.follow("restore=true", "recovery.md")
        release.follow("resplock restore /tmp/saved-data", "recovery.md")
        release.follow("kubectl delete pod resplock-restore", "recovery.md")
        release.wait_until_healthy()
    assert not release.acquire("before-loss")


def test_stopping_and_starting_all_nodes_keeps_locks(release: Release, workload: Workload) -> None:
    assert release.acquire("before-stop")
    with workload.step("all nodes stopped", Impact.OUTAGE):
        release.site.run(inline("helm uninstall"))
        until(lambda: not release.pods(), "all pods to stop")
        release.site.run(release.adapt(documented("values-production.yaml")))
        release.wait_until_healthy()
    assert not release.acquire("before-stop")
