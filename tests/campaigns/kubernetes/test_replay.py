"""Run the rendered pods as local processes, with their variables, Secrets and volumes. Needs no Kubernetes.

Only addresses and paths differ from the pods'.
"""

import re
import secrets
import signal
import urllib.error
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests import ROOT
from tests.campaigns.kubernetes.chart import MANIFEST
from tests.campaigns.kubernetes.objects import Objects, parse, pods, render
from tests.campaigns.kubernetes.site import DIRECT
from tests.framework.cluster import ClusterNode
from tests.framework.ports import Ports
from tests.framework.process import COMMAND, ProcessResult, run
from tests.framework.releases import PREVIOUS, check_out
from tests.framework.waiting import eventually
from tests.framework.wire import by_field

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300), pytest.mark.usefixtures("helm_on_path")]

PASSWORD = "a-password"


class LocalRelease:
    """A stand-in for the StatefulSet controller and the kubelet."""

    def __init__(self, directory: Path, ports: Ports) -> None:
        self._directory = directory
        self._previous = str(check_out(PREVIOUS, directory, "resplock"))
        self.sources: dict[str, dict[str, str]] = {"Secret/resplock": {"password": PASSWORD}}
        """The data of the Secrets and ConfigMaps that the operator has created, by KIND/NAME."""
        self.objects: Objects = {}
        self._is_previous = False
        self.nodes = [
            ClusterNode(directory / id, id, "127.0.0.1", ports.take(), ports.take())
            for id in ("resplock-0", "resplock-1", "resplock-2")
        ]
        self._ports = {node.id: (ports.take(), ports.take()) for node in self.nodes}
        """Each node's metrics port and TLS port."""

    def create_cluster_secret(self, *values: str) -> None:
        self.sources["Secret/resplock-cluster"] = {"secret": ",".join(values)}

    def create_certificate(self) -> None:
        hosts = ("--host=127.0.0.1", "--host=*.resplock-nodes.locks.svc")
        assert run(*COMMAND, "certs", "certs", *hosts, cwd=self._directory).status == 0
        names = {"ca.crt": "ca.crt", "tls.crt": "server.crt", "tls.key": "server.key"}
        self.sources["Secret/resplock-tls"] = {
            key: (self._directory / "certs" / name).read_text() for key, name in names.items()
        }

    def apply(self, objects: Objects, *, is_previous: bool = False) -> None:
        """Change the template and the member list. is_previous: whether the image is the previous release."""
        self.objects, self._is_previous = objects, is_previous
        members = objects["ConfigMap/resplock-members"]["data"]["members"]
        for node in self.nodes:
            members = members.replace(f"{node.id}.${{NODES_DOMAIN}}:7379", node.address)
        self.sources["ConfigMap/resplock-members"] = {"members": members}
        for node in self.nodes:
            if node.running:
                (node.directory / "etc/resplock/cluster/members").write_text(members)

    def replace(self, node: ClusterNode) -> None:
        """Stop a pod gracefully if it runs, and start it from the current template."""
        if node.running:
            node.signal(signal.SIGTERM)
            assert node.wait(90) == 0  # a node that reaches no peer delays its shutdown for 30 s
        spec = self.objects["StatefulSet/resplock"]["spec"]["template"]["spec"]
        found = self._prepare(spec, node.directory)
        found["RESPLOCK_METRICS_PORT"], tls_port = map(str, self._ports[node.id])
        if "RESPLOCK_TLS_PORT" in found:
            found["RESPLOCK_TLS_PORT"] = tls_port
        node.settings = found | ({"PYTHONPATH": self._previous} if self._is_previous else {})
        node.options, node.password, node.secret = (f"--host={node.host}",), PASSWORD, ""
        node.spawn()

    def start(self) -> None:
        """Start the missing pods concurrently, and wait until all are ready."""
        wanted = self.nodes[: self.objects["StatefulSet/resplock"]["spec"]["replicas"]]
        for node in wanted:
            if not node.running:
                self.replace(node)
        eventually(lambda: all(map(self.is_ready, wanted)), "all pods are ready", deadline_s=90)

    def stop(self) -> None:
        for node in self.nodes:
            node.kill9()

    def roll_out(self, objects: Objects, *, is_previous: bool = False) -> None:
        self.apply(objects, is_previous=is_previous)
        for node in reversed([each for each in self.nodes if each.running]):
            self.replace(node)
            self.start()

    def is_ready(self, node: ClusterNode) -> bool:
        try:
            DIRECT.open(f"http://127.0.0.1:{self._ports[node.id][0]}/readyz", timeout=5).close()
        except urllib.error.HTTPError as error:
            error.close()
            return False
        except OSError:
            return False
        return True

    def run_pod(self, name: str, *command: str) -> ProcessResult:
        """Run the pod of an object, or a command in it. Only resplock-0 is behind the Service."""
        (pod,) = pods({name: self.objects[name]})
        root = self._directory / "job"
        found = self._prepare(pod["spec"], root)
        if "RESPLOCK_URL" in found:
            found["RESPLOCK_URL"] = f"redis://127.0.0.1:{self.nodes[0].port}"
        words = command or pod["spec"]["containers"][0]["args"]
        done = run(*COMMAND, *(re.sub("^/", f"{root}/", each) for each in words), settings=found)
        assert done.status == 0, done
        return done

    def token(self, lock: str) -> int:
        """Take a lock permanently, or find it held, and return its fencing token."""
        reply = self.nodes[0].call_when_available("LOCK.ACQUIRE", lock, "me", "TTL", 0)
        return int(by_field(reply)["version"])

    def _prepare(self, spec: Any, root: Path) -> dict[str, str]:
        """Write a pod's volumes below `root`, and return its environment."""
        (container,) = spec["containers"]
        volumes = {each["name"]: each for each in spec["volumes"]}
        for mount in container["volumeMounts"]:
            if mount["name"] != "data":
                directory = root / mount["mountPath"].lstrip("/")
                directory.mkdir(parents=True, exist_ok=True)
                for path, text in self._files(volumes[mount["name"]]).items():
                    (directory / path).write_text(text)
        found: dict[str, str] = {}
        for each in container.get("envFrom", []):
            found |= self._read("ConfigMap", each["configMapRef"])
        fields = {"metadata.name": root.name, "metadata.namespace": "locks"}
        for each in container.get("env", []):
            match each:
                case {"valueFrom": {"fieldRef": {"fieldPath": field}}}:
                    found[each["name"]] = fields[field]
                case {"valueFrom": {"secretKeyRef": reference}}:
                    if data := self._read("Secret", reference):
                        found[each["name"]] = data[reference["key"]]
                case _:
                    found[each["name"]] = re.sub(
                        r"\$\((\w+)\)", lambda m: found[m[1]], each["value"]
                    )
        return {name: re.sub("^/", f"{root}/", value) for name, value in found.items()}

    def _files(self, volume: Any) -> dict[str, str]:
        if "configMap" in volume:
            return self._read("ConfigMap", volume["configMap"])
        if source := volume.get("secret"):
            data = self._read("Secret", source | {"name": source["secretName"]})
            return {each["path"]: data[each["key"]] for each in source.get("items", [])} or data
        return {}

    def _read(self, kind: str, reference: Any) -> dict[str, str]:
        name = f"{kind}/{reference['name']}"
        return self.sources.get(name, {}) if reference.get("optional") else self.sources[name]


@pytest.fixture
def local(tmp_path: Path) -> Iterator[LocalRelease]:
    ports = Ports()
    made = LocalRelease(tmp_path, ports)
    try:
        yield made
        for node in made.nodes:
            node.assert_clean_log()
    finally:
        for node in made.nodes:
            node.discard()
        ports.release()


def test_password_cluster_upgrades_and_rolls_back_in_full_stop(
    local: LocalRelease, previous_chart: Path
) -> None:
    old, new = render(chart=previous_chart), render("initialToken: clock")
    local.apply(old, is_previous=True)
    local.start()
    kept, last = local.token("kept"), local.nodes[-1]

    # The manifest without its Secret, and then the chart without its upgrade checks.
    local.apply(parse(MANIFEST.read_text()))
    local.replace(last)
    assert last.wait() == 1
    assert "needs a cluster secret" in last.log()
    local.create_cluster_secret(secrets.token_hex())
    local.apply(new)
    local.replace(last)
    last.wait_for_log("upgrading.md#clusters-with-a-password")
    tokens = [kept, local.token("while stalled")]
    assert [local.is_ready(node) for node in local.nodes] == [True, True, False]
    local.apply(old, is_previous=True)
    local.replace(last)
    local.start()

    for objects in (new, old):
        local.stop()
        local.apply(objects, is_previous=objects is old)
        local.start()
        assert local.token("kept") == kept
        tokens.append(local.token(f"lock {len(tokens)}"))
    assert tokens == sorted(set(tokens))


def test_password_cluster_upgrades_through_certificates(
    local: LocalRelease, previous_chart: Path
) -> None:
    local.apply(render(chart=previous_chart), is_previous=True)
    local.start()
    kept = local.token("kept")
    local.create_certificate()
    values = "{initialToken: clock, clusterSecret: {}, tls: {enabled: true, allowPlaintext: true}}"
    first_step = render(values, f"--set=tls.peers=optional,image.tag={PREVIOUS}")
    local.roll_out(first_step, is_previous=True)
    local.roll_out(render(values))
    local.roll_out(first_step, is_previous=True)
    assert local.token("kept") == kept


def test_manifest_with_certificates_needs_no_cluster_secret(local: LocalRelease) -> None:
    settings = parse((ROOT / "deploy" / "kubernetes-tls.yaml").read_text())
    local.sources["ConfigMap/resplock-tls"] = settings["ConfigMap/resplock-tls"]["data"]
    local.create_certificate()
    local.apply(parse(MANIFEST.read_text()))
    local.start()
    assert local.token("a")


def test_single_node_gets_secret_grows_and_rotates_it(local: LocalRelease) -> None:
    local.apply(render("{replicas: 1, clusterSecret: {}}"))
    local.start()
    kept, old, new = local.token("kept"), secrets.token_hex(), secrets.token_hex()
    local.create_cluster_secret(old)
    local.roll_out(render("replicas: 1"))
    local.apply(render())
    local.start()
    for values in ((old, new), (new,)):
        local.create_cluster_secret(*values)
        local.roll_out(local.objects)
    assert local.token("kept") == kept


def test_jobs_need_no_cluster_secret(local: LocalRelease) -> None:
    local.create_cluster_secret(secrets.token_hex())
    local.apply(render("backup: {existingClaim: a}"))
    local.start()
    del local.sources["Secret/resplock-cluster"]
    assert local.token("kept") < int(local.run_pod("Pod/resplock-test").output)
    local.run_pod("CronJob/resplock-backup")
    for setting, is_compact in (("", True), ("clock", False)):
        local.objects = render(
            "{restore: true, backup: {existingClaim: a}}", f"--set=initialToken={setting}"
        )
        words = ("restore", "/backups/resplock.backup", "--data-dir", f"/data/{setting}-restored")
        output = local.run_pod("Pod/resplock-restore", *words).output
        (token,) = re.findall(r"^1 lock, .* continue from ([\d,]+)", output)
        assert (int(token.replace(",", "")) < 10**14) == is_compact
    local.objects = render("replicas: 2", "--is-upgrade")
    assert "resplock-2" in local.run_pod("Job/resplock-scale-down").output
