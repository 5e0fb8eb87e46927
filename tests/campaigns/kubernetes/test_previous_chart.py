"""An installation of the previous release's chart and image. The tests run in order."""

import pytest

from resplock import __version__
from tests.campaigns.kubernetes.images import CURRENT_TAG
from tests.campaigns.kubernetes.site import Release, Site, Workload, documented
from tests.framework.releases import LEVELS, PREVIOUS, check_out

pytestmark = pytest.mark.nightly


@pytest.fixture(scope="module")
def release(site: Site) -> Release:
    release = Release(site)
    release.values["image"]["tag"] = PREVIOUS
    release.values["tls"] = {"enabled": True}
    (site.directory / "previous").mkdir()
    check_out(PREVIOUS, site.directory / "previous", "deploy/helm")
    release.follow("resplock certs")
    release.create_secrets(with_cluster_secret=False)
    site.run(release.adapt(documented("helm test").replace("deploy/", "previous/deploy/")))
    return release


@pytest.fixture(scope="module")
def workload(release: Release) -> Workload:
    return Workload.with_tls(release)


def test_upgrade_with_node_down_waits_for_it(release: Release, workload: Workload) -> None:
    release.values["image"]["tag"] = CURRENT_TAG
    assert "initialToken: clock" in release.rejection()
    release.values["initialToken"] = "clock"
    claims = release.site.run("kubectl get pvc --output=jsonpath={..uid}")
    with workload.step(f"upgrade from {PREVIOUS} with a node down"):
        release.break_node(0)
        release.start_upgrade()
        release.wait_for_report(1, "the quorum needs it without resplock-0")
        release.follow("kubectl delete pod/resplock-0")
        release.wait_until_healthy()
    assert release.site.run("kubectl get pvc --output=jsonpath={..uid}") == claims
    assert {each["version"] for each in release.status()["nodes"]} <= {__version__, None}
    assert release.metric(0, "resplock_feature_level") == LEVELS[PREVIOUS]


def test_rollback_to_previous_chart(release: Release, workload: Workload) -> None:
    with workload.step(f"rollback to {PREVIOUS}"):
        release.follow("helm rollback resplock --wait")
        release.wait_until_healthy()
    assert {each["version"] for each in release.status()["nodes"]} <= {PREVIOUS, None}
    assert release.revision()


def test_current_chart_rolls_back_previous_image(release: Release, workload: Workload) -> None:
    """`--reuse-values` gives the chart only the values that the previous one had."""
    site = release.site
    release.values["image"]["tag"] = PREVIOUS
    with workload.step(f"the current chart with the {PREVIOUS} image"):
        flags = "--reuse-values --set initialToken=clock --wait --timeout 10m"
        site.run(f"helm upgrade resplock deploy/helm/resplock {flags}")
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
