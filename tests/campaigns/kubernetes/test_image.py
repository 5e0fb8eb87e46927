"""The pods run on the Debian release that the Containerfile's FROM names."""

import os

import pytest

from scripts.follow_containerfile import CODENAMES
from tests.campaigns.kubernetes.site import Release

pytestmark = pytest.mark.nightly


def test_pods_run_on_base_image(release: Release) -> None:
    system = release.site.run("kubectl exec resplock-0 -- cat /etc/os-release")
    assert f"VERSION_CODENAME={CODENAMES[os.environ['DRILL_BASE_IMAGE']]}" in system.split()
