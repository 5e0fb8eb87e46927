"""Operations on a manifest that was rendered from the chart, and is applied with kubectl."""

from typing import Any

import pytest

from tests.campaigns.kubernetes.checker import Impact
from tests.campaigns.kubernetes.site import Release, Site, Workload, until

pytestmark = pytest.mark.nightly


def apply(release: Release, **values: Any) -> None:
    release.apply_rendered(**values)
    release.wait_until_healthy()


@pytest.fixture(scope="module")
def release(site: Site) -> Release:
    release = Release(site)
    release.create_secrets(with_cluster_secret=False)
    release.follow("resplock certs")
    # The manifest's own values mount the optional Secret of kubernetes-tls.yaml at the same path.
    apply(release, tls={"enabled": True}, extraVolumes=[], extraVolumeMounts=[], extraEnvFrom=[])
    return release


@pytest.fixture(scope="module")
def workload(release: Release) -> Workload:
    return Workload.with_tls(release)


def test_restore_from_local_file(release: Release, workload: Workload) -> None:
    site = release.site
    assert release.acquire("saved")
    release.follow("resplock backup - ")
    with workload.step("restore without Helm", Impact.NEW_CLUSTER):
        site.run(
            "kubectl delete -f deploy/kubernetes.yaml; kubectl delete pvc --selector app=resplock"
        )
        release.follow("restore=true", "recovery.md")
        release.follow("kubectl cp resplock.backup", "recovery.md")
        site.run("kubectl delete pod resplock-restore")
        apply(release)
    assert not release.acquire("saved")


def test_rendered_manifest_scales_5_3_without_restarts(
    release: Release, workload: Workload
) -> None:
    before = release.uids()
    for replicas in (5, 3):
        with workload.step(f"scaling to {replicas} without Helm"):
            apply(release, replicas=replicas)
    assert release.uids() == before


def test_rendered_manifest_scales_down_while_node_is_down(
    release: Release, workload: Workload
) -> None:
    with workload.step("scaling from 5 to 3 with a node down"):
        apply(release, replicas=5)
        release.break_node(0)
        release.apply_rendered(replicas=3)
        release.wait_for_report(1, "3 nodes, 2 up")
        release.site.run("kubectl delete pod/resplock-0")
        release.wait_until_healthy()


@pytest.mark.parametrize("is_last_down", [False, True])
def test_rendered_manifest_scales_to_1_and_restarts_pods(
    release: Release, workload: Workload, is_last_down: bool
) -> None:
    """Kubernetes deletes all three pods concurrently. A single node cannot restart without an outage.

    The last node is also down if its signal arrives some seconds before the others.
    """
    lock = f"before-shrinking-{is_last_down}"
    assert release.acquire(lock)
    with workload.step("scaling to 1 with a new setting", Impact.OUTAGE):
        if is_last_down:
            release.break_node(2)
        apply(release, replicas=1, settings={"maxclients": 5000 + is_last_down})
    assert not release.acquire(lock)
    with workload.step("scaling back to 3"):
        apply(release, replicas=3)


def test_unfinished_scale_down_is_reported(release: Release, workload: Workload) -> None:
    """The list is shorter, but the pod was not deleted."""
    site = release.site
    with workload.step("a list without a running member"):
        listed = site.get("configmap/resplock-members")["data"]
        shorter = listed | {"members": "".join(listed["members"].splitlines(True)[:2])}
        site.apply("ConfigMap", "resplock-members", data=shorter)
        release.wait_for_report(0, "not in its --cluster list: resplock-2")
        until(lambda: release.metric(0, "resplock_unlisted_members") == 1, "the metric")
        apply(release)
