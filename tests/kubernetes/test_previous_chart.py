"""A release that was installed with the chart and the image of 0.6.0. The tests run in order."""

from __future__ import annotations

import pytest

from tests.kubernetes.images import CURRENT_TAG, PREVIOUS_TAG
from tests.kubernetes.site import Release, Site, Workload, documented
from tests.releases.checkout import check_out

pytestmark = pytest.mark.kubernetes


@pytest.fixture(scope="module")
def release(site: Site) -> Release:
    release = Release(site)
    release.values["image"]["tag"] = PREVIOUS_TAG
    release.values["tls"] = {"enabled": True}
    (site.directory / "previous").mkdir()
    check_out(PREVIOUS_TAG, site.directory / "previous", "deploy/helm")
    release.follow("resplock certs")
    site.run(release.adapt(documented("helm test").replace("deploy/", "previous/deploy/")))
    return release


@pytest.fixture(scope="module")
def workload(release: Release) -> Workload:
    return Workload.with_tls(release)


def test_degraded_upgrade_is_rejected_and_can_repair(release: Release, workload: Workload) -> None:
    release.values["image"]["tag"] = CURRENT_TAG
    with workload.step("upgrade from 0.6.0 with a node down"):
        release.break_node(0)
        assert "updateStrategy.type=OnDelete" in release.rejection()
        release.start_upgrade("--set updateStrategy.type=OnDelete --server-side=false")
        release.follow("kubectl delete pod/resplock-0")
        release.wait_for_report(1, "3 nodes, 3 up")
        release.site.run("kubectl wait pod/resplock-0 --for=condition=Ready --timeout=5m")
        release.upgrade()
    assert release.metric(0, "resplock_feature_level") < release.metric(
        0, "resplock_newest_feature_level"
    )


def test_rollback_to_previous_chart_after_its_jobs_fail(
    release: Release, workload: Workload
) -> None:
    site = release.site
    site.environment["REVISION"] = "1"
    with workload.step("rollback to 0.6.0"):
        # The jobs of revision 1 then cannot log in.
        site.run("""kubectl patch secret resplock -p '{"stringData": {"password": "wrong"}}'""")
        assert not site.succeeds("helm rollback resplock 1 --wait --timeout 10m")
        site.run(
            """kubectl patch secret resplock -p '{"stringData": {"password": "first-password"}}'"""
        )
        release.follow("--no-hooks --wait", "upgrading.md")
        release.wait_until_healthy()
    assert release.revision()


def test_current_chart_rolls_back_previous_image(release: Release, workload: Workload) -> None:
    """`--reuse-values` gives the chart only the values that 0.6.0 had."""
    site = release.site
    release.values["image"]["tag"] = PREVIOUS_TAG
    with workload.step("the current chart with the 0.6.0 image"):
        site.run("helm upgrade resplock deploy/helm/resplock --reuse-values --wait --timeout 10m")
        release.wait_until_healthy()
        release.upgrade(replicas=5)
    with workload.step("rollback that removes nodes"):
        release.values["replicas"] = 3
        release.follow("helm rollback resplock --wait")
        release.wait_until_healthy()
    with workload.step("rollback that removes no node, and cannot log in"):
        release.upgrade(backup={"keep": 3})
        site.run("""kubectl patch secret resplock -p '{"stringData": {"password": "wrong"}}'""")
        release.follow("helm rollback resplock --wait")
    assert release.revision()
