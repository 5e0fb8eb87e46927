"""Writes fenced in PostgreSQL."""

import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.clients.recipes import postgres
from tests.clients.recipes.hosts import Host, Site
from tests.clients.recipes.recipes import block, quick
from tests.framework.waiting import eventually

pytestmark = pytest.mark.nightly

ACCOUNTS = """
CREATE TABLE accounts (id int PRIMARY KEY, balance int);
INSERT INTO accounts VALUES (1, 100);
"""
RUN = quick("resplock run --lock accounts -- ")
WRITE = f"{RUN} sh -c 'psql -v ON_ERROR_STOP=1 -v version=$RESPLOCK_FENCING_TOKEN -f write.sql'"


@pytest.fixture
def database(site: Site) -> Iterator[postgres.Postgres]:
    programs = postgres.install(site)
    with tempfile.TemporaryDirectory() as place:  # short, as the name of a socket has to be
        Path(place).chmod(0o755)
        made = postgres.Postgres(Path(place) / "pg", programs)
        try:
            site.variables.update(made.variables)
            site.write("once.sql", ACCOUNTS + block("CREATE TABLE fences"))
            assert site.host("psql -v ON_ERROR_STOP=1 -f once.sql").ends() == 0
            site.write("write.sql", block("SELECT fence"))
            yield made
        finally:
            made.stop()


def balance(site: Site) -> int:
    host = site.host("psql -At -c 'SELECT balance FROM accounts'")
    assert host.ends() == 0
    return int(host.printed())


def printed(host: Host) -> str:
    assert host.ends() == 0
    return host.printed().strip()


def test_write_with_stale_token_is_rejected(site: Site, database: postgres.Postgres) -> None:
    earlier = printed(site.host(f"{RUN} printenv RESPLOCK_FENCING_TOKEN"))
    for _ in range(2):
        assert site.host(WRITE).ends() == 0
    assert balance(site) == 80
    late = site.host(f"psql -v ON_ERROR_STOP=1 -v version={earlier} -f write.sql")
    assert late.ends() != 0
    assert f"the lock accounts has a newer version than {earlier}" in late.printed()
    assert balance(site) == 80


def test_suspended_host_cannot_write_late(site: Site, database: postgres.Postgres) -> None:
    """On resume, either its write is rejected or its command is terminated first."""
    site.program("think", "#!/bin/sh\ntouch thinks; until test -e awake; do sleep 0.01; done\n")
    suspended = site.host(WRITE.replace("psql", "think; psql"))
    eventually((site.directory / "thinks").exists, "it thinks")
    suspended.suspend()
    assert site.host(WRITE).ends() == 0
    site.write("awake", "")
    suspended.resume()
    assert suspended.ends() != 0
    assert balance(site) == 90
