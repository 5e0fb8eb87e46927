"""Each drill module has a namespace of its own. The report of a failed test describes its pods."""

import secrets
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests import ROOT
from tests.campaigns.kubernetes.chart import CHART
from tests.campaigns.kubernetes.site import Release, Site, Workload
from tests.framework.releases import PREVIOUS, check_out

_SITES: list[Site] = []


@pytest.fixture(scope="module")
def helm_on_path() -> Iterator[None]:
    fetched = subprocess.run([ROOT / "scripts/fetch", "helm"], capture_output=True, text=True)
    if fetched.returncode:
        pytest.skip(fetched.stderr)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PATH", fetched.stdout.strip())
        yield


@pytest.fixture(scope="module")
def previous_chart(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = check_out(PREVIOUS, tmp_path_factory.mktemp("previous"), "deploy/helm")
    return directory / CHART.relative_to(ROOT)


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    created = Site(f"locks-{secrets.token_hex(2)}", tmp_path_factory.mktemp("site"))
    _SITES.append(created)
    yield created
    _SITES.pop().delete()


@pytest.fixture(scope="module")
def release(site: Site) -> Release:
    """A release with default values."""
    release = Release(site)
    release.create_secrets()
    output = release.follow("helm test")
    assert "3 nodes, 3 up" in output
    assert " of 81.0 MiB" in output  # maxmemory fits the volume
    return release


@pytest.fixture(scope="module")
def production_release(site: Site) -> Release:
    """A release with the production values, and so with TLS."""
    release = Release(site)
    release.use_production_values()
    release.create_secrets(with_cluster_secret=False)
    release.follow("values-production.yaml")
    site.run("helm test resplock")
    return release


@pytest.fixture(scope="module")
def workload(release: Release) -> Workload:
    return Workload(release, "redis://resplock:7379", "default:first-password")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport() -> Iterator[pytest.TestReport]:
    report = yield
    if report.failed:
        report.sections += [(f"namespace {each.namespace}", each.describe()) for each in _SITES]
    return report
