"""deploy/kubernetes.yaml with deploy/kubernetes-tls.yaml, applied over the previous release."""

import json
import re

import pytest

from resplock import levels
from tests import ROOT
from tests.campaigns.kubernetes.chart import MANIFEST
from tests.campaigns.kubernetes.images import REPOSITORY
from tests.campaigns.kubernetes.site import (
    IMAGE,
    Release,
    Site,
    Workload,
    documented,
    pod_spec,
    until,
)
from tests.framework.releases import COMMITS, LEVELS, PREVIOUS

pytestmark = pytest.mark.nightly

PREVIOUS_IMAGE = f"{REPOSITORY}:{PREVIOUS}"


def apply(release: Release, manifest: str, image: str) -> None:
    """Apply a manifest in which only the image is changed."""
    text, count = re.subn(r"image: resplock$", f"image: {image}", manifest, flags=re.MULTILINE)
    assert count == 1
    commands = documented("kubectl apply -f deploy/").replace("deploy/kubernetes.yaml", "-")
    release.site.run(commands, text)
    release.wait_until_healthy()


def images(release: Release) -> set[str]:
    return {pod["spec"]["containers"][0]["image"] for pod in release.pods().values()}


@pytest.fixture(scope="module")
def previous_manifest(site: Site) -> str:
    return site.run(f"git -C {ROOT} show {COMMITS[PREVIOUS]}:deploy/kubernetes.yaml")


@pytest.fixture(scope="module")
def release(site: Site, previous_manifest: str) -> Release:
    release = Release(site)
    release.create_secrets(with_cluster_secret=False)
    release.follow("resplock certs")
    release.follow("kubernetes-tls.yaml")
    apply(release, previous_manifest, PREVIOUS_IMAGE)
    return release


@pytest.fixture(scope="module")
def workload(release: Release) -> Workload:
    return Workload.with_tls(release)


def test_upgrade_and_rollback_keep_locks(
    release: Release, workload: Workload, previous_manifest: str
) -> None:
    site = release.site
    with workload.step(f"upgrade from {PREVIOUS}"):
        apply(release, MANIFEST.read_text(), IMAGE)
    assert images(release) == {IMAGE}
    is_level_pending = f"feature level {levels.NEWEST}" in (release.status()["upgrade"] or "")
    assert is_level_pending == (LEVELS[PREVIOUS] < levels.NEWEST)
    with workload.step("rollback of the image"):
        site.run(f"kubectl set image statefulset/resplock resplock={PREVIOUS_IMAGE}")
        site.run("kubectl rollout status statefulset/resplock")
        release.wait_until_healthy()
    assert images(release) == {PREVIOUS_IMAGE}
    with workload.step("rollback of the manifest"):
        apply(release, previous_manifest, PREVIOUS_IMAGE)
    with workload.step("upgrade to the newest level"):
        apply(release, MANIFEST.read_text(), IMAGE)
        with site.port_forward():
            assert site.run('redis-cli -p 7379 --pass "$PASSWORD" RAFT.UPGRADE') == "OK\n"
        until(lambda: release.status()["upgrade"] is None, "the new feature level")


def test_standby_pod_takes_over(release: Release) -> None:
    """The recipe of docs/recipes.md, with `sleep` as the application and without its probe."""
    site = release.site
    recipe = documented("kind: Deployment", "recipes.md").partition("          livenessProbe")[0]
    recipe = recipe.replace("image: importer", f"image: {IMAGE}")
    site.run(
        "kubectl create -f -",
        recipe.replace("--, importer]", '--, sh, -c, "echo active; exec sleep 1h"]'),
    )
    restricted = pod_spec([])
    patch = {
        "securityContext": restricted["securityContext"],
        "containers": [
            {"name": "importer", "securityContext": restricted["containers"][0]["securityContext"]}
        ],
    }
    site.run(
        "kubectl patch deployment/importer --patch-file /dev/stdin",
        json.dumps({"spec": {"template": {"spec": patch}}}),
    )
    site.run("kubectl rollout status deployment/importer")

    def active() -> list[str]:
        logs = site.attempt("kubectl logs --selector app=importer --prefix").stdout
        return re.findall(r"^\[(pod/[^/]+)/importer] active$", logs, re.MULTILINE)

    (first,) = until(active, "an active pod")
    site.run(f"kubectl delete {first}")
    (second,) = until(active, "the standby pod to take over")
    assert second != first
    site.run("kubectl delete deployment/importer")
