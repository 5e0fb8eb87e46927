"""Volumes of an earlier installation, beside the cluster that replaced it. The tests run in order."""

import re

import pytest

from tests.campaigns.kubernetes.site import Release, Workload, is_ready, until

pytestmark = pytest.mark.nightly


@pytest.fixture(scope="module")
def release(production_release: Release) -> Release:
    """One node of a new cluster. The claims of resplock-1 and resplock-2 are a quorum of the old one."""
    release, site = production_release, production_release.site
    site.run("helm uninstall resplock --wait")
    until(lambda: not release.pods(), "all pods to stop")
    site.run("kubectl delete pvc/data-resplock-0")
    release.values["replicas"] = 1
    release.follow("values-production.yaml")
    return release


@pytest.fixture(scope="module")
def workload(release: Release) -> Workload:
    return Workload.with_tls(release)


def test_old_volumes_do_not_revive_their_cluster(release: Release, workload: Workload) -> None:
    assert release.acquire("held")
    with workload.step("scaling onto old volumes"):
        release.start_upgrade(replicas=3)
        for number in (1, 2):
            release.wait_for_report(number, "--ignore-cluster")
        workload.run_for(30)
        assert not any(is_ready(release.pods()[f"resplock-{number}"]) for number in (1, 2))


def test_override_returns_to_old_cluster(release: Release, workload: Workload) -> None:
    site = release.site
    advice = release.wait_for_report(1, "--ignore-cluster")
    (cluster_id,) = set(re.findall(r"--ignore-cluster[ =]([0-9a-f]{32}[\w-]*)", advice))
    # The old cluster lacks the locks that the workload holds.
    site.run("kubectl delete pods --selector app=resplock-workload --now")
    release.start_upgrade(settings=release.values["settings"] | {"ignore-cluster": cluster_id})
    site.run("kubectl delete pvc/data-resplock-0 --wait=false")
    site.run("kubectl delete pods --selector app=resplock")
    release.wait_until_healthy()
    assert release.acquire("held")
