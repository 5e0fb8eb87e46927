"""Each drill module has a namespace of its own. The report of a failed test describes its pods."""

import secrets
from collections.abc import Iterator

import pytest

from tests.campaigns.kubernetes.site import Release, Site, Workload, documented

_SITES: list[Site] = []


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
    output = release.follow("helm test")
    assert "3 nodes, 3 up" in output
    assert " of 81.0 MiB" in output  # maxmemory fits the volume
    return release


@pytest.fixture(scope="module")
def production_release(site: Site) -> Release:
    """A release with the production values, and so with TLS."""
    release = Release(site)
    release.use_production_values()
    site.run(documented("helm test").splitlines()[0])  # creates the Secret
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
