"""Enabling and disabling TLS on a running release. The tests run in order."""

import pytest

from tests.campaigns.kubernetes import programs
from tests.campaigns.kubernetes.site import (
    TLS_FILES,
    Release,
    Workload,
    client_files,
    is_ready,
    until,
)

pytestmark = pytest.mark.nightly

BOTH = {"enabled": True, "allowPlaintext": True, "peers": "optional"}


def assert_rollout_stops(release: Release, workload: Workload, before: dict[str, str]) -> None:
    """Assert that only the last pod is replaced, and that it names the remedy."""
    until(lambda: release.uids().get("resplock-2") not in (None, before["resplock-2"]), "a new pod")
    release.wait_for_report(2, "--tls-cluster optional")
    workload.run_for(2 * programs.TTL_S)
    assert not is_ready(release.pods()["resplock-2"])
    assert release.uids() | {"resplock-2": ""} == before | {"resplock-2": ""}


def test_enabling_in_one_step_is_rejected(release: Release) -> None:
    release.follow("resplock certs")
    reason = release.rejection(tls={"enabled": True})
    assert "Upgrade twice" in reason
    assert "safeguards.checkUpgrades=false" in reason


def test_unchecked_one_step_stops_at_first_pod(release: Release, workload: Workload) -> None:
    """A rendered manifest skips the check in the same way."""
    with workload.step("enabling TLS in one step"):
        before = release.uids()
        release.start_upgrade("--set safeguards.checkUpgrades=false", tls={"enabled": True})
        assert_rollout_stops(release, workload, before)


def test_two_steps_enable_tls_and_rollbacks_disable_it(
    release: Release, workload: Workload
) -> None:
    site = release.site
    files = client_files(site.directory / "certs")
    with workload.step("step 1"):
        release.upgrade(tls=BOTH)
        workload.configure(url=f"rediss://resplock:7380?{TLS_FILES}", **files)
    both = release.revision()
    with workload.step("step 2"):
        release.upgrade(tls={"enabled": True})
    assert "Upgrade twice" in release.rejection(tls={"enabled": False})

    with workload.step("rollback over both steps"):
        before = release.uids()
        site.run("helm rollback resplock 1")
        assert release.revision()
        assert_rollout_stops(release, workload, before)
    with workload.step("rollback to step 1"):
        site.run(f"helm rollback resplock {both} --wait --timeout 10m")
        release.wait_until_healthy()
        workload.configure(url="redis://resplock:7379")
    with workload.step("rollback to plaintext"):
        site.run("helm rollback resplock 1 --wait --timeout 10m")
        release.wait_until_healthy()
