"""What the chart renders and rejects. Needs Helm, but no Kubernetes."""

import json
import re
import shutil
import subprocess
from pathlib import Path

import pytest
import yaml

from resplock import __version__
from resplock.cli import main
from tests import ROOT
from tests.campaigns.kubernetes import chart
from tests.campaigns.kubernetes.chart import CHART, Rejected, helm
from tests.campaigns.kubernetes.objects import Objects, parse, pods, render, with_secret
from tests.framework.monitoring import assert_pattern_alerts
from tests.framework.releases import COMMITS, PREVIOUS

pytestmark = pytest.mark.usefixtures("helm_on_path")

EVERYTHING = """
replicas: 5
image: {repository: registry.example.com/resplock, tag: 20261228, pullPolicy: Always}
imagePullSecrets: [{name: registry}]
auth: {existingSecret: logins, usersKey: users, user: ops}
tls: {enabled: true, issuerRef: {name: ca}, clientCertificates: required, clientSecret: client}
clusterSecret: {existingSecret: nodes, key: keyfile}
initialToken: clock
maxmemory: 300Mi
resources: {limits: {memory: 2Gi, cpu: 2}}
storage: {size: 5Gi, className: fast}
settings: {log-format: json, snapshot-entries: 10000000, leader-lease: true}
spread: {zones: required, hosts: required}
nodeSelector: {pool: a}
tolerations: [{key: a, operator: Exists}]
priorityClassName: high
podAnnotations: {a: b}
podLabels: {team: c}
podSecurityContext: {runAsUser: null, runAsGroup: null, fsGroup: null}
service:
  {annotations: {a: b}, ipFamilyPolicy: SingleStack, type: LoadBalancer, loadBalancerSourceRanges: ["::/0"]}
commonLabels: {tier: storage}
clusterDomain: example.internal
serviceAccount: {create: true, annotations: {a: b}}
extraEnv: [{name: TZ, value: UTC}]
updateStrategy: {rollingUpdate: {partition: 2}}
safeguards: {stopWaitSeconds: 2000000}
affinity:
  nodeAffinity: {preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1, preference: {}}]}
  podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: rack}]}
networkPolicy: {clients: [{podSelector: {matchLabels: {locks: "yes"}}}]}
console: {enabled: true}
backup: {existingClaim: backups}
metrics: {serviceMonitor: true, labels: {release: prometheus}}
"""
VALID = {
    "defaults": "",
    "everything": EVERYTHING,
    "manifest": chart.MANIFEST_VALUES.read_text(),
    "production": chart.PRODUCTION_VALUES.read_text(),
    "missing values, as with --reuse-values": "{safeguards: null, serviceAccount: null, affinity: null, "
    "updateStrategy: null, commonLabels: null, clusterDomain: null, extraEnv: null, service: {type: null}}",
    "one node": "{replicas: 1, auth: {password: 'a: \"b\"'}, console: {enabled: true}}",
    "one node without a secret": "{replicas: 1, clusterSecret: null}",
    "certificates without a secret": "{tls: {enabled: true}, clusterSecret: null}",
    "open cluster": "{settings: {protected-mode: false}, clusterSecret: null}",
    "settings from elsewhere": "{extraEnvFrom: [{secretRef: {name: a}}], clusterSecret: null}",
    "previous image": "{image: {tag: 0.12.0}, clusterSecret: null}",
    "nine nodes": "{replicas: 9, spread: {zones: none, hosts: none}}",
    "enabling TLS": "tls: {enabled: true, allowPlaintext: true, peers: optional}",
    "no memory limit": "{resources: null, maxmemory: 64Mi}",
    "decimal sizes": "{resources: {limits: {memory: 1.5G}}, storage: {size: 10000000000}}",
    "nothing optional": "{networkPolicy: {enabled: false}, podDisruptionBudget: {enabled: false}}",
    "restore": "{restore: true, backup: {existingClaim: backups}, clusterSecret: null}",
}
REJECTED = {
    "replicas: 0": "replicas",
    "replicas: 10": "replicas",
    "replicas: three": "replicas",
    "replicaCount: 5": "replicaCount",
    "tls: {enable: true}": "enable",
    "image: {tag: 0.10}": "tag",
    "image: {tag: 0.11.0}": "0.12.0 or later",
    "spread: {zones: true}": "zones",
    "backup: {schedule: daily}": "schedule",
    "backup: {keep: 0}": "keep",
    "auth: {password: 1234}": "password",
    "fullnameOverride: 1st": "must start with a letter",
    f"fullnameOverride: {'a' * 46}": "at most 45",
    "storage: {size: 1GB}": "storage.size .* expected a size",
    "storage: {size: 512Mi}": "at least 1Gi",
    "storage: {size: 10}": "at least 1Gi",
    "resources: {limits: {memory: 768m}}": "resources.limits.memory .* expected a size",
    "resources: {limits: {memory: 256Mi}}": "at least 384Mi",
    "resources: {limits: {memory: 512Mi}}": "requests.memory .* exceeds",
    "resources: {limits: null}": "set resources.limits.memory or maxmemory",
    "maxmemory: 64mb": "maxmemory .* expected a size",
    "maxmemory: 0": "at least 1Mi",
    "maxmemory: 82Mi": "storage.size of at least 1036Mi",
    "{maxmemory: 103Mi, storage: {size: 9Gi}}": "limits.memory of at least 771Mi",
    "auth: {password: a, existingSecret: b}": "only one",
    "auth: {password: a, usersKey: b}": "your own Secret",
    "clusterSecret: {}": "need a cluster secret.*openssl rand",
    "clusterSecret: null": "need a cluster secret",
    "{clusterSecret: {}, tls: {enabled: true, peers: optional}}": "need a cluster secret",
    "{clusterSecret: {}, settings: {protected-mode: true}}": "need a cluster secret",
    "{clusterSecret: {}, settings: {protected-mode: false}, auth: {password: a}}": "need a cluster secret",
    "clusterSecret: {existingSecret: resplock}": "clients read that Secret",
    "auth: {existingSecret: resplock-cluster}": "clients read that Secret",
    "tls: {enabled: true, clientSecret: resplock-cluster}": "clients read that Secret",
    "settings: {cluster-secret: a}": "settings.cluster-secret is not allowed",
    "initialToken: micro": "initialToken",
    "tls: {existingSecret: a}": "tls.enabled is false",
    "tls: {enabled: true, issuerRef: {kind: Issuer}}": "needs a name",
    "tls: {enabled: true, issuerRef: {name: a}, existingSecret: b}": "only one",
    "tls: {enabled: true, clientCertificates: required}": "tls.clientSecret",
    "settings: {cluster: a}": "settings.cluster is not allowed",
    "settings: {lock-age-patterns: a}": "settings.lock-age-patterns is not allowed",
    "metrics: {lockAgePatterns: {'a,b': 1}}": "invalid pattern",
    "metrics: {lockAgePatterns: {'a b': 1}}": "invalid pattern",
    f"metrics: {{lockAgePatterns: {{{'a' * 129}: 1}}}}": "at most 128 bytes",
    f"metrics: {{lockAgePatterns: { {f'a{n}': 1 for n in range(33)} }}}": "lockAgePatterns",
    "settings: {log-fromat: json}": "settings.log-fromat is not a setting",
    "resources: {limits: {cpu: 250m}}": "requests.cpu .* exceeds",
    "resources: {limits: {cpu: 0.4}}": "requests.cpu .* exceeds",
    "resources: {limits: {cpu: two}}": "limits.cpu .* expected a number",
    "extraEnv: [{name: RESPLOCK_DATA_DIR, value: /tmp}]": "cannot set RESPLOCK_DATA_DIR",
    "updateStrategy: {rollingUpdate: {maxUnavailable: 2}}": "maxUnavailable",
    "updateStrategy: {type: OnDelete, rollingUpdate: {partition: 1}}": "OnDelete",
    "commonLabels: {app: a}": "commonLabels.app is not allowed",
    "podLabels: {app: a}": "podLabels.app is not allowed",
}


def variables(objects: Objects) -> dict[str, str]:
    """Return the nodes' environment. Like Kubernetes, expand only variables that were defined earlier."""
    found = {"POD_NAMESPACE": "locks", "RESPLOCK_NODE_ID": "resplock-0"}
    for each in objects["StatefulSet/resplock"]["spec"]["template"]["spec"]["containers"][0]["env"]:
        if "value" in each:
            found[each["name"]] = re.sub(r"\$\((\w+)\)", lambda m: found[m[1]], each["value"])
    return found


def test_generated_manifest_is_current() -> None:
    assert chart.MANIFEST.read_text() == chart.manifest(), "run `make chart`"


def test_list_of_settings_is_current() -> None:
    assert chart.SETTINGS.read_text() == chart.settings(), "run `make chart`"


def test_chart_has_version_of_server() -> None:
    described = yaml.safe_load((CHART / "Chart.yaml").read_text())
    assert described["version"] == described["appVersion"] == __version__


@pytest.mark.parametrize("name", VALID)
def test_valid_values_give_restricted_pods(name: str, tmp_path: Path) -> None:
    """https://kubernetes.io/docs/concepts/security/pod-security-standards/#restricted"""
    (tmp_path / "values.yaml").write_text(with_secret(VALID[name]))
    helm("lint", "--strict", CHART, "--values", tmp_path / "values.yaml")
    objects = render(VALID[name])
    nodes = [pod for pod in pods(objects) if pod["metadata"]["labels"]["app"] == "resplock"]
    assert len(nodes) == 1  # the Service and the budget must not count jobs or the console
    for spec in (pod["spec"] for pod in pods(objects)):
        assert spec["securityContext"]["runAsNonRoot"]
        assert spec["securityContext"]["seccompProfile"] == {"type": "RuntimeDefault"}
        (container,) = spec["containers"]
        assert container["securityContext"]["allowPrivilegeEscalation"] is False
        assert container["securityContext"]["capabilities"] == {"drop": ["ALL"]}
        mounted = {each["name"] for each in container["volumeMounts"]}
        assert mounted - {"data"} == {each["name"] for each in spec["volumes"]} - {"data"}
        assert all(isinstance(each.get("value", ""), str) for each in container.get("env", []))


@pytest.mark.parametrize("values", REJECTED)
def test_invalid_values_are_rejected(values: str) -> None:
    with pytest.raises(Rejected, match=REJECTED[values]):
        render(values)


@pytest.mark.parametrize(
    "values",
    [
        "storage: {size: 512Mi}",
        "resources: {limits: {memory: 320Mi}, requests: null}",
        "maxmemory: 82Mi",
        "maxmemory: 103Mi",
    ],
)
def test_size_checks_have_override(values: str) -> None:
    override = "safeguards.checkSizes=false"
    with pytest.raises(Rejected, match=override):
        render(values)
    assert "StatefulSet/resplock" in render(values, "--set", override)


def test_upgrade_rejects_restore() -> None:
    with pytest.raises(Rejected, match="only with `helm template"):
        render("restore: true", "--is-upgrade")


def test_variables_are_settings_of_server() -> None:
    """The server ignores a misspelled variable."""
    serve = main.get_command(None, "serve")
    settings = {f"RESPLOCK_{each.name.upper()}" for each in serve.params}
    for_clients = {"RESPLOCK_URL", "RESPLOCK_USER", "RESPLOCK_CERT", "RESPLOCK_KEY"}
    found = variables(render(EVERYTHING))
    assert set(found) - settings - for_clients == {"POD_NAMESPACE", "NODES_DOMAIN", "TZ"}
    assert found["RESPLOCK_STOP_WAIT"] == "2000000"
    assert found["RESPLOCK_SNAPSHOT_ENTRIES"] == "10000000"
    assert (found["RESPLOCK_MAXMEMORY"], found["RESPLOCK_DISK_SIZE"]) == ("300mb", "4864mb")


def test_manifest_can_replace_that_of_previous_release() -> None:
    shown = ["git", "show", f"{COMMITS[PREVIOUS]}:deploy/kubernetes.yaml"]
    old = parse(subprocess.check_output(shown, cwd=ROOT, text=True))
    new = parse(chart.MANIFEST.read_text())
    assert set(old) <= set(new)
    assert not any("namespace" in each["metadata"] for each in new.values())
    for name, each in old.items():
        if "spec" not in each:
            continue  # the member list
        for field in (
            "selector",
            "podSelector",
            "serviceName",
            "podManagementPolicy",
            "clusterIP",
            "volumeClaimTemplates",
        ):
            assert new[name]["spec"].get(field) == each["spec"].get(field)
        ports = [
            {(port["name"], port["port"]) for port in it["spec"].get("ports", [])}
            for it in (each, new[name])
        ]
        assert ports[0] <= ports[1]
    assert variables(old)["NODES_DOMAIN"] == variables(new)["NODES_DOMAIN"]
    (old_spec,), (new_spec,) = ([pod["spec"] for pod in pods(each)] for each in (old, new))
    assert old_spec["containers"][0]["envFrom"] == new_spec["containers"][0]["envFrom"]
    assert all(each in new_spec["volumes"] for each in old_spec["volumes"])


def test_values_do_not_change_immutable_fields() -> None:
    specs = [
        render(each)["StatefulSet/resplock"]["spec"]
        for each in ("storage: {size: 5Gi, className: fast}", EVERYTHING)
    ]
    for field in ("selector", "serviceName", "podManagementPolicy", "volumeClaimTemplates"):
        assert specs[0][field] == specs[1][field]
    assert __version__ not in json.dumps([specs[0]["selector"], specs[0]["volumeClaimTemplates"]])


def test_two_releases_share_no_name_or_selector() -> None:
    first, second = (render(EVERYTHING, release=each) for each in ("a", "b"))
    assert not set(first) & set(second)
    assert "a-resplock" not in json.dumps(second)


@pytest.mark.parametrize("replicas", range(1, 10))
def test_replicas_determine_list_budget_and_removals(replicas: int) -> None:
    objects = render(f"replicas: {replicas}", "--is-upgrade")
    listed = [f"resplock-{n}=resplock-{n}.resplock-nodes.locks.svc:7379" for n in range(replicas)]
    file = objects["ConfigMap/resplock-members"]["data"]["members"]
    assert file.replace("${NODES_DOMAIN}", "resplock-nodes.locks.svc").split() == listed
    available = objects["PodDisruptionBudget/resplock"]["spec"]["minAvailable"]
    assert available == (replicas if replicas < 3 else replicas - 1)
    for name, phase in (("scale-down", "pre"), ("scaled-down", "post")) * (replicas < 9):
        job = objects[f"Job/resplock-{name}"]
        assert job["metadata"]["annotations"]["helm.sh/hook"] == f"{phase}-upgrade"
        args = job["spec"]["template"]["spec"]["containers"][0]["args"]
        removed = sorted(each for each in args if each.startswith("resplock"))
        assert removed == [f"resplock-{n}" for n in range(replicas, 9)]
        assert ("--unlisted" in args) == (phase == "post")


def test_scaling_restarts_no_pod() -> None:
    three, five = (render(f"replicas: {n}")["StatefulSet/resplock"]["spec"] for n in (3, 5))
    assert three["template"] == five["template"]


def test_values_reach_every_object_and_pod() -> None:
    profile = {"type": "Localhost", "localhostProfile": "locks.json"}
    flag = f"--set-json=podSecurityContext.seccompProfile={json.dumps(profile)}"
    objects = render(EVERYTHING, flag, "--is-upgrade")
    objects["restore"] = render(EVERYTHING, flag, "--set=restore=true")["Pod/resplock-restore"]
    for each in objects.values():
        assert each["metadata"]["namespace"] == "locks"
        assert each["metadata"]["labels"]["tier"] == "storage"
        spec = each.get("spec", {})
        fixed = [spec.get(key) for key in ("selector", "podSelector", "volumeClaimTemplates")]
        assert "tier" not in json.dumps(fixed)
    assert len(list(pods(objects))) == 7
    for pod in pods(objects):
        assert pod["metadata"]["labels"].items() >= {"team": "c", "tier": "storage"}.items()
        assert pod["metadata"]["annotations"]["a"] == "b"
        assert pod["spec"]["securityContext"]["seccompProfile"] == profile
        assert pod["spec"]["containers"][0]["image"].endswith("/resplock:20261228")
        assert "nodeAffinity" in pod["spec"]["affinity"]
    nodes = objects["StatefulSet/resplock"]["spec"]
    assert nodes["updateStrategy"] == {"type": "RollingUpdate", "rollingUpdate": {"partition": 2}}
    assert nodes["template"]["spec"]["serviceAccountName"] == "resplock"
    (rules,) = nodes["template"]["spec"]["affinity"]["podAntiAffinity"].values()
    assert [each["topologyKey"] for each in rules] == ["rack", "kubernetes.io/hostname"]
    assert objects["Service/resplock"]["spec"]["type"] == "LoadBalancer"
    names = objects["Certificate/resplock"]["spec"]["dnsNames"]
    assert "resplock.locks.svc.example.internal" in names


def test_tls_closes_plaintext_port_and_keeps_node_key_from_clients() -> None:
    objects = render("{tls: {enabled: true}, console: {enabled: true}, backup: {existingClaim: a}}")
    assert not re.search(r'containerPort": 7379|redis://', json.dumps(objects))
    # The Service's plaintext port reaches only pods that declare it, and so have not restarted yet.
    assert objects["Service/resplock"]["spec"]["ports"][0]["targetPort"] == "redis"
    for pod in pods(objects):
        (secret,) = (each["secret"] for each in pod["spec"]["volumes"] if each["name"] == "tls")
        if pod["metadata"]["labels"]["app"] == "resplock":
            assert "--port=0" in pod["spec"]["containers"][0]["args"]
        else:
            assert [each["key"] for each in secret["items"]] == ["ca.crt"]


def test_certificate_covers_service_and_nodes() -> None:
    spec = render("tls: {enabled: true, issuerRef: {name: ca}}")["Certificate/resplock"]["spec"]
    assert spec["secretName"] == "resplock-tls"
    assert {"resplock", "resplock.locks.svc", "*.resplock-nodes.locks.svc"} <= set(spec["dnsNames"])
    assert {"server auth", "client auth"} <= set(spec["usages"])


def test_chart_generates_no_password() -> None:
    assert "Secret/resplock" not in render()
    assert render("auth: {password: a}")["Secret/resplock"]["data"] == {"password": "YQ=="}


def test_only_nodes_get_cluster_secret() -> None:
    flags = ("--set=tls.peers=optional", "--is-upgrade")
    objects = render(EVERYTHING, *flags)
    assert objects == render(EVERYTHING, *flags)
    assert not any(name.startswith("Secret/") for name in objects)
    objects |= render(EVERYTHING, "--set=tls.peers=optional,restore=true")
    assert len(list(pods(objects))) == 7
    (node,) = (pod["spec"] for pod in pods(objects) if '"nodes"' in json.dumps(pod))
    assert node == objects["StatefulSet/resplock"]["spec"]["template"]["spec"]
    # Commands in the container would inherit a variable.
    assert '"nodes"' not in json.dumps(node["containers"])
    assert '"nodes"' not in json.dumps(render(EVERYTHING)), "certificates replace it"


@pytest.mark.parametrize("setting", ["", "compact", "clock", "one"])
def test_initial_token_reaches_nodes_and_restore(setting: str) -> None:
    objects = render(f"{{restore: true, initialToken: '{setting}'}}")
    assert variables(objects).get("RESPLOCK_INITIAL_TOKEN", "") == setting
    (restore,) = objects["Pod/resplock-restore"]["spec"]["containers"]
    expected = [{"name": "RESPLOCK_INITIAL_TOKEN", "value": setting}] if setting else None
    assert restore.get("env") == expected


def upgrade(installed: Objects, values: str, directory: Path, *, is_stopped: bool = False) -> str:
    """Return why `helm upgrade` rejects values, or "". In a copy of the chart, files replace `lookup`."""
    nodes = installed["StatefulSet/resplock"]
    pod = nodes["spec"]["template"] | {
        "metadata": nodes["spec"]["template"]["metadata"] | {"name": "resplock-0"},
        "status": {"conditions": [{"type": "Ready", "status": "True"}]},
    }
    copy = Path(shutil.copytree(CHART, directory / "chart", dirs_exist_ok=True))
    (copy / "StatefulSet").write_text(json.dumps(nodes))
    (copy / "Pod").write_text(json.dumps({"items": [] if is_stopped else [pod]}))
    checks = copy / "templates" / "upgrade-checks.yaml"
    lookup = r'lookup "\S+" ("\w+") \.Release\.Namespace (""|\$name)'
    checks.write_text(re.sub(lookup, r"fromJson (.Files.Get \1)", checks.read_text()))
    try:
        render(values, "--is-upgrade", chart=copy)
    except Rejected as error:
        return str(error)
    return ""


def test_upgrade_keeps_microsecond_tokens(previous_chart: Path, tmp_path: Path) -> None:
    for installed in (render(chart=previous_chart), render("initialToken: clock")):
        assert "`initialToken: clock`" in upgrade(installed, "", tmp_path, is_stopped=True)
        for values in ("initialToken: clock", "initialToken: compact"):
            assert not upgrade(installed, values, tmp_path, is_stopped=True)
    assert not upgrade(render(), "", tmp_path)


def test_upgrade_of_password_cluster_needs_full_stop_or_certificates(
    previous_chart: Path, tmp_path: Path
) -> None:
    clock, both = "initialToken: clock\n", "tls: {enabled: true, peers: optional}\n"
    installed = render(chart=previous_chart)
    assert "Stop all pods first" in upgrade(installed, clock, tmp_path)
    assert "Stop all pods first" in upgrade(installed, clock + both, tmp_path)
    assert not upgrade(installed, clock, tmp_path, is_stopped=True)

    first_step = clock + both + "image: {tag: 0.12.0}"
    assert not upgrade(installed, first_step, tmp_path)
    for installed in (render(first_step), render("tls: {enabled: true}", chart=previous_chart)):
        assert not upgrade(installed, clock + "tls: {enabled: true}", tmp_path)


def test_running_nodes_get_first_secret_without_stopping(tmp_path: Path) -> None:
    single = render("{replicas: 1, clusterSecret: {}}")
    assert "first with replicas=1" in upgrade(single, "replicas: 3", tmp_path)
    assert not upgrade(single, "replicas: 1", tmp_path)
    assert not upgrade(render("replicas: 1"), "replicas: 3", tmp_path)
    is_open = render("{settings: {protected-mode: false}, clusterSecret: {}}")
    assert not upgrade(is_open, "settings: {allow-plaintext-peers: true}", tmp_path)


def test_alerts_are_ours_and_select_only_their_release(tmp_path: Path) -> None:
    objects = render("metrics: {serviceMonitor: true}")
    (endpoint,) = objects["ServiceMonitor/resplock"]["spec"]["endpoints"]
    assert endpoint["relabelings"][0]["replacement"] == "locks/resplock"
    spec = objects["PrometheusRule/resplock"]["spec"]
    (tmp_path / "rules.json").write_text(json.dumps(spec))
    if promtool := shutil.which("promtool"):
        subprocess.run([promtool, "check", "rules", tmp_path / "rules.json"], check=True)
    (ours,) = yaml.safe_load(chart.ALERTS.read_text())["groups"]
    for rule, original in zip(spec["groups"][0]["rules"], ours["rules"], strict=True):
        assert rule | {"expr": ""} == original | {"expr": ""}
        metrics = re.findall(r"\b(?:up|\w+_\w+)\b(?!\()(\{.*?\})?", rule["expr"])
        assert set(metrics) == {'{job="locks/resplock"}'}, rule["expr"]
        assert re.sub(r"\{.*?\}", "", rule["expr"]) == re.sub(r"\{.*?\}", "", original["expr"])


@pytest.mark.parametrize(("seconds", "threshold"), [(0, "+Inf"), (2_592_000, "2592000")])
def test_lock_age_alert_takes_threshold_from_values(seconds: int, threshold: str) -> None:
    objects = render(f"metrics: {{serviceMonitor: true, lockAgeAlertSeconds: {seconds}}}")
    rules = objects["PrometheusRule/resplock"]["spec"]["groups"][0]["rules"]
    (rule,) = (each for each in rules if each["alert"] == "ResplockLockHeldTooLong")
    assert rule["expr"].endswith(f'{{job="locks/resplock"}}) > {threshold}')


@pytest.mark.skipif(not shutil.which("promtool"), reason="needs Prometheus")
def test_lock_age_patterns_reach_nodes_and_have_own_thresholds(tmp_path: Path) -> None:
    odd = 'resplock_{a}"\\$(B)+Inf*'
    thresholds = {"jobs/*": 2_592_000, "billing:*": 600, "leaders/*": 0, odd: 60}
    objects = render(
        json.dumps({"metrics": {"serviceMonitor": True, "lockAgePatterns": thresholds}})
    )
    (node,) = objects["StatefulSet/resplock"]["spec"]["template"]["spec"]["containers"]
    value = f"billing:*,jobs/*,leaders/*,{odd.replace('$', '$$')}"
    assert {"name": "RESPLOCK_LOCK_AGE_PATTERNS", "value": value} in node["env"]
    rules = tmp_path / "rules.json"
    rules.write_text(json.dumps(objects["PrometheusRule/resplock"]["spec"]))
    ages = {("n1", pattern): 601 for pattern in thresholds}
    assert_pattern_alerts(rules, "locks/resplock", ages, ["billing:*", odd])
    assert_pattern_alerts(rules, "another/resplock", ages, [])


@pytest.mark.skipif(not shutil.which("promtool"), reason="needs Prometheus")
@pytest.mark.parametrize(("earlier_release", "fires"), [("resplock", True), ("unrelated", False)])
def test_alert_fires_if_release_is_renamed(
    earlier_release: str, fires: bool, tmp_path: Path
) -> None:
    def series(name: str, release: str, values: str) -> dict[str, str]:
        objects = render(
            f"{{metrics: {{serviceMonitor: true}}, fullnameOverride: {name}}}", release=release
        )
        (tmp_path / f"{name}.json").write_text(
            json.dumps(objects[f"PrometheusRule/{name}"]["spec"])
        )
        (endpoint,) = objects[f"ServiceMonitor/{name}"]["spec"]["endpoints"]
        labels = (
            f'{each["targetLabel"]}="{each["replacement"]}"' for each in endpoint["relabelings"]
        )
        return {"series": f"up{{{','.join(labels)}}}", "values": values}

    test = {
        "interval": "1m",
        "input_series": [
            series("old", earlier_release, "1 1 stale"),
            series("new", "resplock", "_x9 1 1 1"),
        ],
        "promql_expr_test": [
            {
                "expr": 'count(ALERTS{alertname="ResplockClusterRenamed", alertstate="firing"})',
                "eval_time": "11m",
                "exp_samples": [{"labels": "{}", "value": 1}] if fires else [],
            }
        ],
    }
    (tmp_path / "test.json").write_text(json.dumps({"rule_files": ["new.json"], "tests": [test]}))
    subprocess.run(["promtool", "test", "rules", "test.json"], cwd=tmp_path, check=True)


def test_documented_values_render() -> None:
    page = (ROOT / "docs" / "kubernetes.md").read_text()
    blocks = re.findall(r"^```yaml\n(.*?)^```", page, re.MULTILINE | re.DOTALL)
    assert {"CronJob/resplock-backup", "Certificate/resplock"} <= set(render("".join(blocks)))


def test_compose_builds_image_once() -> None:
    """Services that build one tag concurrently race, and the others must not look for it in a registry."""
    services = yaml.safe_load((ROOT / "deploy" / "compose.yaml").read_text())["services"]
    (builder,) = (name for name, each in services.items() if "build" in each)
    for name, each in services.items():
        assert each["image"] == "resplock"
        assert name == builder or (each["pull_policy"], each["depends_on"]) == ("never", [builder])


def test_compose_gives_cluster_secret_only_to_nodes() -> None:
    services = yaml.safe_load((ROOT / "deploy" / "compose.yaml").read_text())["services"]
    found = {
        name: each["environment"].get("RESPLOCK_CLUSTER_SECRET") for name, each in services.items()
    }
    assert found.pop("console") is None
    (value,) = set(found.values())
    assert value.startswith("${RESPLOCK_CLUSTER_SECRET:?")
