"""Upgrades and rollbacks of a healthy and a degraded release with the production values."""

import json
import urllib.request

import pytest

from tests.campaigns.kubernetes import programs
from tests.campaigns.kubernetes.checker import Impact
from tests.campaigns.kubernetes.site import DIRECT, Release, Workload, is_ready, pod_spec, until

pytestmark = pytest.mark.nightly

WAITS_FOR_FIRST = "the quorum needs it without resplock-0"


@pytest.fixture(scope="module")
def release(production_release: Release) -> Release:
    return production_release


@pytest.fixture(scope="module")
def workload(release: Release) -> Workload:
    return Workload.with_tls(release)


def test_rollout_waits_while_first_node_is_down(release: Release, workload: Workload) -> None:
    for name, change in (
        ("upgrade", lambda: release.start_upgrade(podAnnotations={"change": "1"})),
        ("rollback", lambda: release.site.run("helm rollback resplock")),
    ):
        with workload.step(f"{name} with a node down"):
            release.break_node(0)
            before = release.uids()
            change()
            release.wait_for_report(1, WAITS_FOR_FIRST)
            assert release.metric(2, "resplock_stop_delayed") == 1
            workload.run_for(2 * programs.TTL_S)
            assert release.uids() == before
            release.follow("kubectl delete pod/resplock-0")
            release.wait_until_healthy()


def test_operator_stops_waiting_pod_and_console_works_in_outage(
    release: Release, workload: Workload
) -> None:
    site = release.site
    with workload.step("enabling the console"):
        release.upgrade(console={"enabled": True})
    with workload.step("override", Impact.OUTAGE):
        release.break_node(0)
        site.run("kubectl set image pod/resplock-2 resplock=localhost/missing")
        release.wait_for_report(1, WAITS_FOR_FIRST)
        release.follow("kill -INT")
        until(lambda: not any(map(is_ready, release.pods().values())), "the outage")

        address = site.get("service resplock-console")["spec"]["clusterIP"]
        login = urllib.request.Request(
            f"http://{address}:7400/api/login",
            b'{"user": "default", "password": "first-password"}',
            {
                "Content-Type": "application/json",
                "X-Forwarded-Proto": "https",
            },  # as from an Ingress
        )
        with DIRECT.open(login, timeout=60) as reply:
            cookie = reply.headers["Set-Cookie"]
        assert "Secure" in cookie
        overview = urllib.request.Request(
            f"http://{address}:7400/api/overview", headers={"Cookie": cookie.partition(";")[0]}
        )
        until(lambda: b"no leader" in DIRECT.open(overview, timeout=60).read(), "the overview")
        site.run("kubectl delete pod/resplock-0 pod/resplock-2")
        release.wait_until_healthy()


def test_changes_that_replace_or_move_nodes_are_rejected(release: Release) -> None:
    assert "Set fullnameOverride to resplock" in release.rejection(fullnameOverride="other")
    assert "nodesDomain cannot be changed" in release.rejection(nodesDomain="resplock-nodes")
    assert "settings.log-fromat" in release.rejection(settings={"log-fromat": "json"})


def test_rollout_stops_at_node_that_cannot_start(release: Release, workload: Workload) -> None:
    good = release.values["settings"]
    with workload.step("an invalid setting"):
        before = release.uids()
        release.start_upgrade(settings=good | {"log-level": "loud"})
        logs = "kubectl logs resplock-2"
        until(lambda: "loud" in release.site.attempt(logs).stdout, "the error")
        release.upgrade(settings=good)
    assert release.uids()["resplock-1"] == before["resplock-1"]


def test_rollback_after_password_rotation_under_label_policy(
    release: Release, workload: Workload
) -> None:
    site = release.site
    with workload.step("labels and other values"):
        site.run("kubectl create -f -", json.dumps(label_policy(site.namespace)))
        release.upgrade(
            podLabels={"team": "locks"},
            commonLabels={"tier": "storage"},
            serviceAccount={"create": True},
            service={"type": "NodePort"},
            extraEnv=[{"name": "TZ", "value": "UTC"}],
            affinity={"nodeAffinity": LINUX},
            clusterDomain="example.internal",
            auth={"passwordKey": "password"},
        )
        site.run("helm test resplock")
        release.follow("--from=cronjob")
    unlabeled = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a", "labels": {"a": "b"}}}
    denied = site.attempt(
        "kubectl create -f -", json.dumps(unlabeled | {"spec": pod_spec(["true"])})
    )
    assert "ValidatingAdmissionPolicy" in denied.stderr
    assert release.pods()["resplock-0"]["spec"]["serviceAccountName"] == "resplock"
    assert "tier" not in site.get("pvc/data-resplock-0")["metadata"]["labels"]

    with workload.step("password rotation"), site.port_forward(port=7380):
        cli = 'redis-cli -p 7380 --tls --cacert certs/ca.crt --pass "$PASSWORD" ACL SETUSER default'
        site.run(f"{cli} '>second-password'")
        workload.configure(login="default:second-password")
        site.run(
            """kubectl patch secret resplock -p '{"stringData": {"new": "second-password"}}'"""
        )
        site.run(f"{cli} '<first-password'")
    with workload.step("rollback to the revoked password"):
        release.upgrade(auth={"passwordKey": "new"})
        release.follow("helm rollback resplock --wait")
        assert release.revision()
        release.upgrade()


LINUX = {
    "requiredDuringSchedulingIgnoredDuringExecution": {
        "nodeSelectorTerms": [
            {
                "matchExpressions": [
                    {"key": "kubernetes.io/os", "operator": "In", "values": ["linux"]}
                ]
            }
        ]
    }
}


def label_policy(namespace: str) -> dict[str, object]:
    """Return an admission policy that rejects new pods in a namespace unless they have the label `team`."""
    common = {"apiVersion": "admissionregistration.k8s.io/v1", "metadata": {"name": namespace}}
    pods = {
        "apiGroups": [""],
        "apiVersions": ["v1"],
        "operations": ["CREATE"],
        "resources": ["pods"],
    }
    here = {"matchLabels": {"kubernetes.io/metadata.name": namespace}}
    policy = {
        "matchConstraints": {"resourceRules": [pods], "namespaceSelector": here},
        "validations": [{"expression": "'team' in object.metadata.labels"}],
    }
    binding = {"policyName": namespace, "validationActions": ["Deny"]}
    items = [
        common | {"kind": "ValidatingAdmissionPolicy", "spec": policy},
        common | {"kind": "ValidatingAdmissionPolicyBinding", "spec": binding},
    ]
    return {"apiVersion": "v1", "kind": "List", "items": items}
