"""An installation of 0.12.0 whose nodes authenticate each other with the password. The tests run in order."""

import pytest

from resplock import __version__
from tests.campaigns.kubernetes import programs
from tests.campaigns.kubernetes.checker import Impact
from tests.campaigns.kubernetes.images import CURRENT_TAG
from tests.campaigns.kubernetes.site import Release, Site, Workload, documented, is_ready, until
from tests.framework.releases import PREVIOUS, check_out

pytestmark = pytest.mark.nightly

STOP = """kubectl scale statefulset/resplock --replicas=0
kubectl wait pods --selector app=resplock --for=delete --timeout=5m"""


@pytest.fixture(scope="module")
def release(site: Site) -> Release:
    release = Release(site)
    release.values["image"]["tag"] = PREVIOUS
    (site.directory / "previous").mkdir()
    check_out(PREVIOUS, site.directory / "previous", "deploy/helm")
    release.create_secrets()
    del release.values["clusterSecret"]
    site.run(release.adapt(documented("helm test").replace("deploy/", "previous/deploy/")))
    return release


def versions(release: Release) -> set[str]:
    return {each["version"] for each in release.status()["nodes"]} - {None}


def test_plain_upgrade_is_rejected(release: Release) -> None:
    release.values["image"]["tag"] = CURRENT_TAG
    release.values["initialToken"] = "clock"
    assert "need a cluster secret" in release.rejection()
    release.values["clusterSecret"] = {"existingSecret": "resplock-cluster"}
    assert "Stop all pods first" in release.rejection()


def test_unchecked_upgrade_stops_at_first_pod(release: Release, workload: Workload) -> None:
    """A rendered manifest skips the check in the same way."""
    before = release.uids()
    with workload.step("upgrade without a full stop"):
        release.start_upgrade("--set safeguards.checkUpgrades=false")
        logs = "kubectl logs resplock-2"
        until(lambda: "clusters-with-a-password" in release.site.attempt(logs).stdout, "the reason")
        workload.run_for(2 * programs.TTL_S)
        assert not is_ready(release.pods()["resplock-2"])
        assert release.uids() | {"resplock-2": ""} == before | {"resplock-2": ""}
    with workload.step("rollback of the first pod"):
        release.follow("helm rollback resplock --wait")
        release.wait_until_healthy()


def test_full_stop_upgrades_and_rolls_back(release: Release, workload: Workload) -> None:
    assert release.acquire("held")
    with workload.step("upgrade in a full stop", Impact.OUTAGE):
        release.site.run(STOP)
        release.start_upgrade("--force-conflicts")
        release.wait_until_healthy()
    assert versions(release) == {__version__}
    with workload.step("rollback in a full stop", Impact.OUTAGE):
        release.site.run(f"{STOP}\nhelm rollback resplock --force-conflicts")
        release.wait_until_healthy()
    assert versions(release) == {PREVIOUS}
    assert not release.acquire("held")
