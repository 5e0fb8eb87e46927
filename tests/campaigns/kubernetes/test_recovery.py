"""Rotating the password and the cluster secret, restores and reinstalls. Each test can run alone."""

import pytest

from tests.campaigns.kubernetes.checker import Impact
from tests.campaigns.kubernetes.site import (
    Release,
    Workload,
    documented,
)

pytestmark = pytest.mark.nightly


def test_password_rotation_rejects_no_client(release: Release, workload: Workload) -> None:
    site = release.site
    site.environment["NEW_PASSWORD"] = "second-password"
    with workload.step("password rotation"):
        with site.port_forward():
            assert release.follow(">$NEW_PASSWORD").startswith("OK")
            workload.configure(login="default:second-password")
            assert release.follow("<$PASSWORD").startswith("OK")
        release.wait_until_healthy()
    old = site.attempt('kubectl exec resplock-0 -- resplock status --password "$PASSWORD"')
    assert "wrong user or password" in old.stderr
    site.environment["PASSWORD"] = "second-password"


def test_cluster_secret_rotation_keeps_locks(release: Release, workload: Workload) -> None:
    def stored() -> str:
        return release.site.get("secret/resplock-cluster")["data"]["secret"]

    old = stored()
    with workload.step("cluster secret rotation"):
        release.site.run(documented("$OLD,$NEW") + documented('\\"$NEW\\"'))
        release.wait_until_healthy()
    assert stored() != old
    assert len(stored()) == len(old)


def test_restore_keeps_locks_of_backup(release: Release, workload: Workload) -> None:
    site = release.site
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    site.apply("PersistentVolumeClaim", "lock-backups", spec=claim)
    with workload.step("backup"):
        release.upgrade(backup={"existingClaim": "lock-backups"})
        assert release.acquire("before-backup")
        release.follow("--from=cronjob")
        assert release.acquire("after-backup")
    with workload.step("restore", Impact.NEW_CLUSTER):
        release.follow("helm uninstall")
        release.follow("restore=true", "recovery.md")
        release.follow("restore /backups/", "recovery.md")
        release.follow("kubectl delete pod resplock-restore", "recovery.md")
        release.wait_until_healthy()
    assert (release.acquire("before-backup"), release.acquire("after-backup")) == (False, True)


def reinstall(release: Release) -> None:
    release.follow("helm uninstall")
    release.site.run("helm install resplock deploy/helm/resplock -f values.yaml --wait")
    release.wait_until_healthy()


def test_reinstall_continues_with_higher_tokens(release: Release, workload: Workload) -> None:
    assert release.acquire("before-reinstall")
    with workload.step("reinstall", Impact.NEW_CLUSTER):
        reinstall(release)
    assert release.acquire("before-reinstall")


def test_drill_detects_reinstall_without_clock_tokens(release: Release, workload: Workload) -> None:
    """The control. It must be the last test, because the store rejects all writes afterward."""
    release.values["initialToken"] = "one"
    with (
        pytest.raises(AssertionError, match="the fencing token went from"),
        workload.step("broken reinstall", Impact.NEW_CLUSTER),
    ):
        reinstall(release)
