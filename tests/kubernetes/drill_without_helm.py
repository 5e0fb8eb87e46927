"""Operations on a manifest that was rendered from the chart, and is applied with kubectl."""

from __future__ import annotations

import pytest

from tests.kubernetes.checker import Impact
from tests.kubernetes.site import Release, Site, Workload, documented


def apply(release: Release) -> None:
    release.follow("manifest-values.yaml")
    release.site.run("kubectl rollout status statefulset/resplock")
    release.wait_until_healthy()


@pytest.fixture(scope="module")
def release(site: Site) -> Release:
    release = Release(site)
    site.run(documented("helm test").splitlines()[0])  # creates the Secret
    apply(release)
    return release


def test_restore_from_local_file(release: Release, workload: Workload) -> None:
    site = release.site
    assert release.acquire("saved")
    release.follow("resplock backup - ")
    with workload.step("restore without Helm", Impact.NEW_CLUSTER):
        site.run(
            "kubectl delete -f deploy/kubernetes.yaml; kubectl delete pvc --selector app=resplock"
        )
        release.follow("restore=true")
        release.follow("kubectl cp")
        site.run("kubectl delete pod resplock-restore")
        apply(release)
    assert not release.acquire("saved")


def test_rendered_manifest_scales(release: Release, workload: Workload) -> None:
    for replicas in (5, 3):
        with workload.step(f"scaling to {replicas} without Helm"):
            if replicas == 3:
                release.follow("resplock remove")
            release.values["replicas"] = replicas
            apply(release)
    release.site.run(documented("resplock remove").replace("--wait 40", "--unlisted --wait 240"))
