"""One active pod and a spare: the documented manifest is valid, and its commands work."""

import re
import signal

import pytest

from tests.clients.recipes.hosts import Site
from tests.clients.recipes.recipes import block, quick
from tests.clients.recipes.referee import BEGUN
from tests.framework.waiting import eventually

pytestmark = pytest.mark.nightly

MANIFEST = block("kind: Deployment")


def test_manifest_is_valid(site: Site) -> None:
    site.install("kubernetes-validate==1.37.0")
    site.write("importer.yaml", MANIFEST)
    checked = site.host("kubernetes-validate --strict importer.yaml")
    assert checked.ends() == 0, checked.printed()


def probe() -> str:
    """Return the command of the probe."""
    (listed,) = re.findall(r'command: \[sh, -c, "(.*)"\]', MANIFEST)
    return listed


@pytest.mark.parametrize(("is_alive", "status"), [("", 0), ("true", 0), ("false", 1)])
def test_probe_checks_importer_and_passes_on_spare(site: Site, is_alive: str, status: int) -> None:
    """`is_alive` is the importer's result. It is empty for a spare, which runs no importer."""
    site.program(
        "importer", f'#!/bin/sh\n[ "$1" = --is-alive ] && exec {is_alive or "false"}\nsleep 60\n'
    )
    if is_alive:
        site.host("importer")
        eventually(lambda: site.host("pgrep -x importer").ends() == 0, "the importer")
    assert site.host(probe()).ends() == status


def test_probe_checks_importer_in_image_without_pgrep(site: Site) -> None:
    site.program("pgrep", "#!/bin/sh\nexit 127\n")
    site.program("importer", "#!/bin/sh\nexit 1\n")
    assert site.host(probe()).ends() == 1


def test_spare_takes_over_when_active_pod_dies(site: Site) -> None:
    (listed,) = re.findall(r"command: \[(resplock.*)\]", MANIFEST)
    command = quick(listed.replace(",", "").replace('"', ""))
    site.program("importer", "#!/bin/sh\nexec python -m referee 60\n")
    pods = [site.host(command) for _ in range(2)]
    first = site.worker()
    dead = site.host_of(first)
    dead.die()
    (spare,) = (pod for pod in pods if pod is not dead)
    assert site.host_of(site.worker(after=first)) is spare
    spare.tell(signal.SIGTERM)
    assert spare.ends() == 128 + signal.SIGTERM
    assert site.noted == [BEGUN, BEGUN]
