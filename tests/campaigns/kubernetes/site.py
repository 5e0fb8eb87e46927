"""A namespace in which the drill follows docs/kubernetes.md, and the clients that run meanwhile."""

import fcntl
import json
import os
import re
import socket
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests import ROOT
from tests.campaigns.kubernetes import programs
from tests.campaigns.kubernetes.chart import PRODUCTION_VALUES
from tests.campaigns.kubernetes.checker import Event, Impact, longest_gap_s, violations
from tests.campaigns.kubernetes.images import CURRENT_TAG, REPOSITORY

DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))
IMAGE = f"{REPOSITORY}:{CURRENT_TAG}"
TLS_FILES = "ssl_ca_certs=/client/ca.crt&ssl_certfile=/client/tls.crt&ssl_keyfile=/client/tls.key"
"""The URL parameters of a client with TLS."""
_DEADLINE_S = 300.0
_ROLLOUT_DEADLINE_S = 600.0
_UPGRADE = "helm upgrade resplock deploy/helm/resplock -f values.yaml"
_POLL_INTERVAL_S = 2.0
"""Most conditions run kubectl, which takes CPU time from the cluster."""


def drill_directory() -> Path:
    """Return the state directory of the private cluster. Exits outside of it."""
    # The drill deletes releases and volumes, so it must never use the developer's own cluster.
    if "DRILL_DIRECTORY" not in os.environ:
        pytest.exit("the drill runs only through `make kubernetes`", returncode=1)
    return Path(os.environ["DRILL_DIRECTORY"])


def documented(text: str, page: str = "kubernetes.md") -> str:
    """Return the only code block of a page that contains `text`."""
    blocks = re.findall(
        r"^```\w+\n(.*?)^```", (ROOT / "docs" / page).read_text(), re.MULTILINE | re.DOTALL
    )
    (block,) = (each for each in blocks if text in each)
    return block


def until[Value](
    condition: Callable[[], Value], what: str, deadline_s: float = _DEADLINE_S
) -> Value:
    """Poll until the function returns a true value, and return it."""
    deadline = time.monotonic() + deadline_s
    while not (value := condition()):
        assert time.monotonic() < deadline, f"not within {deadline_s:g} s: {what}"
        time.sleep(_POLL_INTERVAL_S)
    return value


class Site:
    """A namespace that enforces the restricted Pod Security Standard, and an operator's working directory."""

    def __init__(self, namespace: str, directory: Path) -> None:
        kubeconfig = (drill_directory() / "kubeconfig").read_text()
        (directory / "kubeconfig").write_text(
            kubeconfig.replace("user: u}", f"user: u, namespace: {namespace}}}")
        )
        (directory / "kubeconfig").chmod(0o600)
        (directory / "deploy").symlink_to(ROOT / "deploy")
        self.namespace, self.directory = namespace, directory
        self.environment = os.environ | {
            "KUBECONFIG": str(directory / "kubeconfig"),
            "PATH": f"{os.environ['PATH']}:{ROOT / '.venv' / 'bin'}",
            "HOME": str(directory),
            "NAMESPACE": namespace,
            "PASSWORD": "first-password",
        }
        self.run(f"kubectl create namespace {namespace}")
        self.run(
            f"kubectl label namespace {namespace} pod-security.kubernetes.io/enforce=restricted"
        )
        until(lambda: self.succeeds("kubectl get serviceaccount default"), "the service account")

    def attempt(self, script: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        """Run shell commands, up to the first that fails."""
        return subprocess.run(
            ["bash", "-euo", "pipefail", "-c", script],
            cwd=self.directory,
            env=self.environment,
            input=stdin,
            capture_output=True,
            text=True,
        )

    def succeeds(self, script: str) -> bool:
        return self.attempt(script).returncode == 0

    def run(self, script: str, stdin: str = "") -> str:
        """Run shell commands that must succeed, and return their output."""
        done = self.attempt(script, stdin)
        assert done.returncode == 0, f"{script}\n{done.stdout}{done.stderr}"
        return done.stdout

    def get(self, what: str) -> Any:
        return json.loads(self.run(f"kubectl get {what} --output=json"))

    def apply(
        self, kind: str, name: str, labels: dict[str, str] | None = None, **body: Any
    ) -> None:
        """Create or update an object of the core API."""
        metadata = {"name": name, "labels": labels or {}}
        text = json.dumps({"apiVersion": "v1", "kind": kind, "metadata": metadata, **body})
        self.run("kubectl apply -f -", text)

    def evict(self, pod: str) -> bool:
        """Request an eviction, as a drain does. Return whether the disruption budget allowed it."""
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}
        path = f"/api/v1/namespaces/{self.namespace}/pods/{pod}/eviction"
        done = self.attempt(f"kubectl create --raw {path} -f -", json.dumps(eviction))
        assert done.returncode == 0 or "disruption budget" in done.stderr, done.stderr
        return done.returncode == 0

    @contextmanager
    def port_forward(self, page: str = "kubernetes.md", port: int = 7379) -> Iterator[None]:
        """Run a page's `kubectl port-forward`."""

        def is_open() -> bool:
            assert process.poll() is None, "kubectl port-forward has exited"
            return f":{port:X} 00000000:0000 0A" in Path("/proc/net/tcp").read_text()  # listening

        words = documented("port-forward", page).replace("7379", str(port)).split()
        with (drill_directory() / "port-forward").open("w") as mutex:
            fcntl.flock(mutex, fcntl.LOCK_EX)  # the drill's modules run concurrently
            process = subprocess.Popen(words, env=self.environment, stdout=subprocess.DEVNULL)
            try:
                until(is_open, "the forwarded port")
                yield
            finally:
                process.kill()
                process.wait()

    def describe(self) -> str:
        """Return the state of the pods and the ends of their logs, for the report of a failure."""
        return self.attempt(
            """kubectl get pods,pvc,pdb --output=wide
            kubectl get events --field-selector type=Warning | tail -n 15
            for pod in $(kubectl get pods --output=name); do
                echo "--- $pod"; kubectl logs --tail=30 "$pod" | cut -c -400 || true
            done"""
        ).stdout

    def delete(self) -> None:
        self.run("kubectl delete statefulsets,deployments,cronjobs,jobs --all --cascade=orphan")
        self.run("kubectl delete pods --all --grace-period=1 --wait=false")
        self.run(f"kubectl delete namespace {self.namespace} --wait=false --ignore-not-found")


class Release:
    """A resplock cluster in a site. Commands for installing, upgrading and TLS are adapted to its name."""

    def __init__(self, site: Site, release: str = "resplock") -> None:
        self.site, self.release = site, release
        self.name = release if release == "resplock" else f"{release}-resplock"
        self.values: dict[str, Any] = {
            "image": {"repository": REPOSITORY, "tag": CURRENT_TAG, "pullPolicy": "Never"},
            "resources": {"requests": {"cpu": "10m", "memory": "128Mi"}},  # to fit a small machine
        }

    def create_secrets(self, *, with_cluster_secret: bool = True) -> None:
        """Create the documented Secrets. A release with certificates needs only the password's."""
        password, cluster = self.adapt(documented("--from-literal=password")).splitlines()
        self.site.run(password)
        if with_cluster_secret:
            self.site.run(cluster)
            self.values["clusterSecret"] = {"existingSecret": f"{self.name}-cluster"}

    def use_production_values(self) -> None:
        """Use the production values, scaled to one small machine, and create what they need."""
        values = yaml.safe_load(PRODUCTION_VALUES.read_text())
        values["spread"]["hosts"] = "preferred"
        values["resources"]["requests"] = self.values["resources"]["requests"]
        self.values = values | {"image": self.values["image"]}
        self.follow("resplock certs")
        claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
        self.site.apply("PersistentVolumeClaim", values["backup"]["existingClaim"], spec=claim)
        for kind in ("ServiceMonitor", "PrometheusRule"):
            self.site.run("kubectl apply --server-side -f -", json.dumps(_definition(kind)))
        self.site.run("kubectl wait crd --all --for=condition=Established")

    def adapt(self, commands: str) -> str:
        """Write values.yaml, and return the commands for this release."""
        (self.site.directory / "values.yaml").write_text(json.dumps(self.values))
        commands = re.sub(r"(helm \w+) resplock\b", rf"\1 {self.release}", commands)
        objects = r'(?:generic |exec |host "?(?:\*\.)?)'
        return re.sub(rf"({objects})resplock", rf"\1{self.name}", commands)

    def follow(self, text: str, page: str = "kubernetes.md") -> str:
        """Run the documented commands that contain `text`, and return their output."""
        return self.site.run(self.adapt(documented(text, page)))

    def upgrade(self, **values: Any) -> None:
        self.values |= values
        self.follow("helm upgrade")
        self.wait_until_healthy()

    def start_upgrade(self, flags: str = "", **values: Any) -> None:
        """Upgrade, and do not wait for the rollout."""
        self.values |= values
        self.site.run(self.adapt(f"{_UPGRADE} {flags}"))

    def rejection(self, **values: Any) -> str:
        """Try an upgrade that must be rejected before it changes anything. Return the reason."""
        before = self.site.get(f"statefulset/{self.name}")["metadata"]["generation"]
        kept, self.values = self.values, self.values | values
        done = self.site.attempt(self.adapt(_UPGRADE))
        self.values = kept
        assert done.returncode, "the upgrade was accepted"
        assert self.site.get(f"statefulset/{self.name}")["metadata"]["generation"] == before
        return done.stderr

    def apply_rendered(self, **values: Any) -> None:
        """Apply the rendered chart, and do not wait for the rollout."""
        self.values |= values
        self.follow("manifest-values.yaml")

    def revision(self) -> int:
        """Return the number of the latest revision, which must be deployed."""
        latest = json.loads(self.site.run(f"helm history {self.release} --output=json"))[-1]
        assert latest["status"] == "deployed", latest
        return latest["revision"]

    def break_node(self, number: int) -> None:
        """Keep a node down until its pod is deleted."""
        pod = f"{self.name}-{number}"
        self.site.run(f"kubectl set image pod/{pod} resplock=localhost/missing")
        until(lambda: not is_ready(self.pods()[pod]), f"{pod} to stop")

    def wait_for_report(self, number: int, text: str) -> str:
        """Wait until `resplock status` in a pod shows a text, and return its output."""
        command = f"kubectl exec {self.name}-{number} -- resplock status"

        def report() -> str:
            output = self.site.attempt(command).stdout
            return output if text in output else ""

        return until(report, f"{self.name}-{number} to report: {text}")

    def metric(self, number: int, name: str) -> float:
        address = self.pods()[f"{self.name}-{number}"]["status"]["podIP"]
        with DIRECT.open(f"http://{address}:9379/metrics", timeout=30) as reply:
            (value,) = re.findall(rf"^{name} (\S+)$", reply.read().decode(), re.MULTILINE)
        return float(value)

    def uids(self) -> dict[str, str]:
        return {name: pod["metadata"]["uid"] for name, pod in self.pods().items()}

    def pods(self) -> dict[str, Any]:
        items = self.site.get(f"pods --selector app={self.name}")["items"]
        return {pod["metadata"]["name"]: pod for pod in items}

    def status(self) -> Any:
        """Return `resplock status --json` of the first node, or None if its pod does not run."""
        done = self.site.attempt(f"kubectl exec {self.name}-0 -- resplock status --json")
        return json.loads(done.stdout) if done.stdout else None

    def acquire(self, lock: str) -> bool:
        """Try to take a lock for an hour."""
        command = f"resplock run --lock {lock} --wait 0 --at-least 1h -- echo granted"

        def attempt() -> subprocess.CompletedProcess[str] | None:
            done = self.site.attempt(f"kubectl exec {self.name}-0 -- {command}")
            # For 30 s, the DNS cache may still report that a new pod's name does not exist.
            return None if "failure in name resolution" in done.stderr else done

        done = until(attempt, "the pod's name to resolve")
        assert done.returncode == 0 or "could not acquire" in done.stderr, done.stderr
        return done.stdout == "granted\n"

    def wait_until_healthy(self) -> None:
        """Wait until exactly the configured pods exist, are ready, and are the cluster's voters."""
        wanted = [f"{self.name}-{n}" for n in range(self.values.get("replicas", 3))]

        def is_healthy() -> bool:
            state = self.site.get(f"statefulset/{self.name}")
            if state["status"].get("observedGeneration") != state["metadata"]["generation"]:
                return False
            if state["status"].get("updatedReplicas") != len(wanted):
                return False
            pods = self.pods()
            if sorted(pods) != wanted or not all(map(is_ready, pods.values())):
                return False
            nodes = (self.status() or {"nodes": []})["nodes"]
            # A name can resolve to a pod's old address for a while, so take the leader's word for followers.
            linked = [
                each
                for each in nodes
                if each["role"] == "leader" or (each["link"] or "").startswith("up")
            ]
            return sorted(each["id"] for each in linked) == wanted and len(nodes) == len(wanted)

        until(is_healthy, f"a healthy cluster of {len(wanted)}", _ROLLOUT_DEADLINE_S)
        restarts = {name: restart_count(pod) for name, pod in self.pods().items()}
        assert not any(restarts.values()), f"nodes have crashed: {restarts}"


def _definition(kind: str) -> dict[str, Any]:
    """Return a definition that lets Kubernetes store a resource of the Prometheus Operator."""
    group, plural = "monitoring.coreos.com", f"{kind.lower()}s"
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"{plural}.{group}"},
        "spec": {
            "group": group,
            "scope": "Namespaced",
            "names": {"kind": kind, "plural": plural},
            "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
        },
    }


def client_files(directory: Path) -> dict[str, str]:
    """Return a client's TLS files from the output of `resplock certs`."""
    names = {"ca.crt": "ca.crt", "tls.crt": "client.crt", "tls.key": "client.key"}
    return {key: (directory / name).read_text() for key, name in names.items()}


def is_ready(pod: Any) -> bool:
    conditions = {each["type"]: each["status"] for each in pod["status"].get("conditions", [])}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]


def restart_count(pod: Any) -> int:
    return sum(each["restartCount"] for each in pod["status"].get("containerStatuses", []))


def pod_spec(command: list[str], **fields: Any) -> dict[str, Any]:
    """Return the spec of a pod that meets the restricted standard. `fields` are those of its container."""
    restricted = {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}}
    container = {"name": "main", "image": IMAGE, "command": command, "securityContext": restricted}
    return {
        "securityContext": {"runAsNonRoot": True, "seccompProfile": {"type": "RuntimeDefault"}},
        "restartPolicy": "Never",
        "containers": [container | fields],
    }


class Workload:
    """A fenced store and two clients of a release, all in pods."""

    def __init__(self, release: Release, url: str, login: str, **files: str) -> None:
        """login: USER:PASSWORD. files: TLS files, which the clients see in /client."""
        self._site, self._name = release.site, f"{release.release}-workload"
        self._release = release
        self._settings = {"url": url, "login": login, **files}
        self._site.apply("Secret", self._name, stringData=self._settings)
        code = {"programs.py": Path(programs.__file__).read_text()}
        self._site.apply("ConfigMap", self._name, data=code)
        self._start("store", "store")
        store = f"pod/{self._name}-store"
        self._site.run(f"kubectl wait {store} --for=condition=Ready --timeout=4m")
        self._store = self._site.get(store)["status"]["podIP"]
        until(self._is_store_listening, "the store")
        self._clients = {self._start(each, "client", self._store) for each in ("a", "b")}
        self._checked_s = 0.0
        with self.step("start of the clients"):
            pass

    @classmethod
    def with_tls(cls, release: Release) -> Workload:
        """Return clients that use the first password, and the documented test certificates."""
        files = client_files(release.site.directory / "certs")
        url = f"rediss://{release.name}:7380?{TLS_FILES}"
        return cls(release, url, "default:first-password", **files)

    def _start(self, suffix: str, *arguments: str) -> str:
        mounts = [{"name": each, "mountPath": f"/{each}"} for each in ("code", "client")]
        spec = pod_spec(["python", "/code/programs.py", *arguments], volumeMounts=mounts)
        spec["volumes"] = [
            {"name": "code", "configMap": {"name": self._name}},
            {"name": "client", "secret": {"secretName": self._name}},
        ]
        self._site.apply("Pod", f"{self._name}-{suffix}", {"app": self._name}, spec=spec)
        return f"{self._name}-{suffix}"

    def _is_store_listening(self) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex((self._store, programs.PORT)) == 0

    def configure(self, **settings: str) -> None:
        """Change the clients' URL, login or TLS files, and wait until both clients have the change."""
        self._settings |= settings
        self._site.apply("Secret", self._name, stringData=self._settings)
        paths = " ".join(f"/client/{file}" for file in settings)

        def has_change(client: str) -> bool:
            shown = self._site.attempt(f"kubectl exec {client} -- cat {paths}").stdout
            return shown == "".join(settings.values())

        until(lambda: all(map(has_change, self._clients)), f"the new {paths}")
        self._wait_for_progress()

    def _wait_for_progress(self) -> list[Event]:
        """Wait until both clients have taken the brief lock, and one holds the other. Return all events."""
        since_s = time.monotonic()

        def progress() -> list[Event]:
            events = programs.call_store(self._store)
            writes = [each for each in events if each["kind"] == "write"]
            old = {each["owner"] for each in writes if each["at_s"] < since_s}
            new = {
                each["client"]
                for each in writes
                if each["owner"] not in old and each["lock"] == programs.BRIEF
            }
            is_kept = any(
                each["lock"] == programs.KEPT and each["at_s"] > since_s for each in writes
            )
            return events if new == self._clients and is_kept else []

        return until(progress, "both clients to take locks")

    def run_for(self, seconds: float) -> None:
        """Return once the clients have written under the kept lock for this long."""
        end_s = time.monotonic() + seconds
        until(lambda: self._last_write(programs.KEPT)["at_s"] > end_s, "the clients to write")

    def _last_write(self, lock: str) -> Event:
        events = programs.call_store(self._store)
        return next(e for e in reversed(events) if e["lock"] == lock and e.get("is_accepted"))

    @contextmanager
    def step(self, name: str, impact: Impact = Impact.NONE) -> Iterator[None]:
        """Check what the clients saw since the previous step, until they make progress after this one."""
        started_s = time.monotonic()
        earlier = self._last_write(programs.BRIEF) if impact is Impact.NEW_CLUSTER else None
        yield
        events = self._wait_for_progress()
        self._check(name, events, impact)
        if impact is not Impact.NONE:  # let the clients notice their losses within this step
            events = until(self._settled, "the clients to recover")
            self._check(name, events, impact)
        self._checked_s = max(each["at_s"] for each in events) + 1e-6
        if earlier:  # a holder from the old cluster that was suspended until now
            assert not programs.call_store(self._store, earlier | {"client": "drill"})[
                "is_accepted"
            ]
        gap_s = longest_gap_s(events, programs.BRIEF, started_s)
        took_s = time.monotonic() - started_s
        print(f"    {name}: {took_s:.0f} s, longest pause {gap_s:.1f} s", file=sys.stderr)

    def evict_all_allowed(self, rounds: int) -> None:
        """Try to evict every pod in quick succession, starting each round with another one."""
        names = sorted(self._release.pods())
        for first in names[:rounds]:
            with self.step(f"evictions of {len(names)} pods, from {first}"):
                until(lambda first=first: self._site.evict(first), f"the eviction of {first}")
                assert [name for name in names if name != first and self._site.evict(name)] == []
                self._release.wait_until_healthy()

    def _check(self, step: str, events: list[Event], impact: Impact) -> None:
        found = list(violations(events, self._checked_s, impact))
        assert not found, "\n".join([f"{step}:", *found[:10]])

    def _settled(self) -> list[Event]:
        """Return all events if, for longer than a TTL, the clients have done nothing but write."""
        events = programs.call_store(self._store)
        troubled = (each["at_s"] for each in events if not each.get("is_accepted"))
        quiet_s = time.monotonic() - max(troubled, default=0)
        is_kept = time.monotonic() - self._last_write(programs.KEPT)["at_s"] < 2
        return events if quiet_s > programs.TTL_S and is_kept else []
