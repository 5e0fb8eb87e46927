"""Scaling a release with Helm."""

import pytest

from tests.campaigns.kubernetes.site import (
    Release,
    Workload,
    documented,
)

pytestmark = pytest.mark.nightly


@pytest.fixture(scope="module")
def release(production_release: Release) -> Release:
    return production_release


@pytest.fixture(scope="module")
def workload(release: Release) -> Workload:
    return Workload.with_tls(release)


def test_scaling_3_1_3_restarts_no_pod(release: Release, workload: Workload) -> None:
    first = release.uids()["resplock-0"]
    with workload.step("scaling to 1"):
        release.upgrade(replicas=1)
    release.wait_for_report(0, "unavailable whenever a node restarts")
    assert release.metric(0, "resplock_voters") == 1
    with workload.step("scaling back to 3"):
        release.upgrade(replicas=3)
    assert release.uids()["resplock-0"] == first


def test_scaling_3_5_3_5_keeps_locks(release: Release, workload: Workload) -> None:
    site = release.site
    with workload.step("scaling to 5"):
        release.upgrade(replicas=5)
    workload.evict_all_allowed(rounds=1)

    with workload.step("refused scale-down"):
        release.break_node(1)
        release.values["replicas"] = 3
        assert not site.succeeds(release.adapt(documented("helm upgrade")))
        reason = site.run("kubectl logs job/resplock-scale-down")
        assert "refusing to remove" in reason
        assert "resplock-1" in reason
        assert len(release.status()["nodes"]) == len(release.pods()) == 5
        site.run("kubectl delete pod/resplock-1")

    with workload.step("scaling to 3"):
        release.upgrade(replicas=3)
    site.run("kubectl delete pvc/data-resplock-4")  # resplock-3 returns with its old volume
    with workload.step("scaling to 5 again"):
        release.upgrade(replicas=5)
    with workload.step("rollback to 3"):
        release.values["replicas"] = 3
        release.follow("helm rollback resplock --wait")
        release.wait_until_healthy()
