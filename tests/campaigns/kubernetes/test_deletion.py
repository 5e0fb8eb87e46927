"""Stopping a whole cluster while one of its nodes is down. The tests run in order."""

import pytest

from tests.campaigns.kubernetes.site import Release, until

pytestmark = pytest.mark.nightly


@pytest.fixture(scope="module")
def release(production_release: Release) -> Release:
    return production_release


def test_scale_to_zero_stops_all_pods_and_keeps_locks(release: Release) -> None:
    assert release.acquire("held")
    release.break_node(0)
    release.site.run("kubectl scale statefulset/resplock --replicas=0")
    until(lambda: not release.pods(), "all pods to stop")
    release.site.run("kubectl scale statefulset/resplock --replicas=3")
    release.wait_until_healthy()
    assert not release.acquire("held")


def test_namespace_deletion_finishes(release: Release) -> None:
    release.break_node(2)
    release.site.run(f"kubectl delete namespace {release.site.namespace} --timeout=5m")
