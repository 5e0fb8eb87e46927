"""The image has its base system, the chosen build, the pinned dependencies and their license notices."""

import os

import pytest

from tests import ROOT
from tests.campaigns.kubernetes.base_images import CODENAMES
from tests.campaigns.kubernetes.site import Release

pytestmark = pytest.mark.nightly


def in_pod(release: Release, command: str) -> str:
    return release.site.run(f"kubectl exec resplock-0 -- {command}")


def test_pods_run_on_base_image(release: Release) -> None:
    system = in_pod(release, "cat /etc/os-release")
    assert f"VERSION_CODENAME={CODENAMES[os.environ['DRILL_BASE_IMAGE']]}" in system.split()


def test_image_has_chosen_build_and_bytecode(release: Release) -> None:
    assert os.environ["DRILL_BUILD"] in in_pod(release, "resplock --version")
    code = "import asyncio; print(asyncio.__spec__.cached)"
    cached = in_pod(release, f"python3 -B -c '{code}'").strip()
    in_pod(release, f"test -f {cached}")


def test_image_has_pinned_dependencies_and_their_notices(release: Release) -> None:
    pins = in_pod(release, "pip list --format=freeze --exclude=pip --exclude=resplock").split()
    notices = in_pod(release, "cat /usr/share/doc/resplock/third-party-notices.txt")
    assert any(pin.startswith("rocksdict==") for pin in pins)
    assert set(pins) <= set((ROOT / "constraints.txt").read_text().splitlines())
    assert {pin.replace("==", " ") for pin in pins} <= set(notices.splitlines())
    assert "RocksDB, in rocksdict" in notices
    terms = in_pod(release, "cat /usr/share/doc/resplock/copyright")
    assert terms == (ROOT / "LICENSE").read_text()
