"""Evictions and failures. Each test leaves three healthy nodes, and can run alone."""

import socket

import pytest

from tests.campaigns.kubernetes.checker import Impact
from tests.campaigns.kubernetes.site import (
    Release,
    Workload,
    documented,
    is_ready,
    restart_count,
    until,
)

pytestmark = pytest.mark.nightly


def test_service_accepts_ipv4_and_ipv6_and_requires_password(release: Release) -> None:
    addresses = release.site.get("service resplock")["spec"]["clusterIPs"]
    assert len(addresses) == 2
    for address in addresses:
        with socket.create_connection((address, 7379), timeout=30) as client:
            client.sendall(b"LOCK.ACQUIRE a me\r\n")
            assert client.recv(100).startswith(b"-NOAUTH")


def test_budget_allows_one_eviction_at_a_time(workload: Workload) -> None:
    workload.evict_all_allowed(rounds=3)


def test_kubectl_scale_never_risks_quorum(release: Release, workload: Workload) -> None:
    site = release.site

    def is_unlisted() -> bool:
        status = site.attempt("kubectl exec resplock-3 -- resplock status --json").stdout
        return '"unlisted"' in status

    with workload.step("kubectl scale to 4"):
        site.run("kubectl scale statefulset/resplock --replicas=4")
        until(is_unlisted, "resplock-3 to wait")
        address = f"resplock-3.resplock-nodes.{site.namespace}.svc:7379"
        with site.port_forward():
            reply = site.run(f'redis-cli -p 7379 --pass "$PASSWORD" RAFT.ADD resplock-3 {address}')
        assert reply.startswith("ERR")
        assert len(release.status()["nodes"]) == 3
        extra = release.pods()["resplock-3"]
        assert (is_ready(extra), restart_count(extra)) == (False, 0)
        assert site.evict("resplock-3")
        site.run("kubectl scale statefulset/resplock --replicas=3")
        release.wait_until_healthy()
    workload.evict_all_allowed(rounds=1)

    with workload.step("kubectl scale to 2"):
        site.run("kubectl scale statefulset/resplock --replicas=2")
        until(lambda: len(release.pods()) == 2, "resplock-2 to stop")
        assert not any(site.evict(name) for name in release.pods())

    with workload.step("kubectl scale to 1"):
        site.run("kubectl scale statefulset/resplock --replicas=1")
        release.wait_for_report(0, "the quorum needs it without resplock-2")
        site.run(release.adapt(documented("helm upgrade")).strip() + " --force-conflicts")
        release.wait_until_healthy()


def test_lost_volume_is_replaced(release: Release, workload: Workload) -> None:
    volume = release.site.get("pvc/data-resplock-1")["spec"]["volumeName"]
    with workload.step("lost volume"):
        release.follow("pvc/data-resplock-1")
        release.wait_until_healthy()
    assert release.site.get("pvc/data-resplock-1")["spec"]["volumeName"] != volume


def test_deleting_all_pods_restarts_them_in_turn(release: Release, workload: Workload) -> None:
    with workload.step("all pods deleted"):
        release.site.run("kubectl delete pods --selector app=resplock")
        release.wait_until_healthy()


def test_killing_all_pods_keeps_locks(release: Release, workload: Workload) -> None:
    assert release.acquire("before-outage")
    with workload.step("all pods killed", Impact.OUTAGE):
        release.site.run("kubectl delete pods --selector app=resplock --grace-period=1")
        release.wait_until_healthy()
    assert not release.acquire("before-outage")
