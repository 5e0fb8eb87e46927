"""Rebuild a cluster from a surviving node or a backup, following docs/recovery.md."""

import random
import re

import pytest

from tests.campaigns.drills.programs import Load
from tests.campaigns.drills.site import USERS, Site, block, step
from tests.framework.pages import Example

pytestmark = pytest.mark.nightly

ASIDE = step("recovery.md", "mv /var/lib/resplock ")
FROM_NODE = step("recovery.md", "-old --data")
PASSWORD = step("recovery.md", "RESPLOCK_REQUIREPASS_FILE=")
CERTIFICATE = block("security.md", "RESPLOCK_CERT=").splitlines()[0]
BACKUP = step("recovery.md", "5 3 * * *")
FROM_BACKUP = step("recovery.md", "resplock restore /var/backups")
STATUS = "resplock status --host n1.example.com"
OUTAGE = "INDOUBT|ClusterDownError|Timeout|Connection|Unreachable|MasterNotFound|renewed in time|no reply"
"""What programs are told while no node can grant a lock. They cannot renew theirs, either."""


def connect(site: Site, load: Load) -> None:
    """Give the clients the new addresses, and check that they see no errors."""
    for team in USERS:
        load.change(team, hosts=[site[id].host for id in site.nodes])
    load.errors.clear()
    load.wait_for_progress()
    assert load.errors == []


def start_alone(site: Site, id: str) -> None:
    """Start the node that was restored."""
    site.nodes = [id]
    site.configure(id, cluster="", announce_host=site[id].host)
    site[id].do("systemctl enable --now resplock")
    site.wait_until_healthy()


def join(site: Site, first: str, *others: str) -> None:
    """Start new machines with --auto-join, and restart the first node with the same settings."""
    site.provision(*others)
    site.nodes = [first, *others]
    for id in site.nodes:
        site.configure(id, auto_join=True)
    for id in others:
        site[id].do("systemctl enable --now resplock")
    site[first].do("systemctl restart resplock")
    site.wait_until_healthy()


def version_of(site: Site, id: str) -> int:
    """Return the fencing token of a lock without a TTL, acquiring the lock if it is free."""
    with site.access("shipping").client(site[id].host) as client:
        taken = client.execute_command("LOCK.ACQUIRE", "shipping:long", "me", "TTL", 0)
        version: int = taken[b"version"]
        return version


def expect_restored(site: Site, id: str, version: int) -> None:
    """Check that the lock has kept its fencing token, and that its owner's next acquire gets a higher one."""
    with site.access("shipping").client(site[id].host) as client:
        lock = client.execute_command("LOCK.GET", "shipping:long")
    assert (lock[b"owner"], lock[b"version"]) == (b"me", version)
    assert version_of(site, id) > version


def test_cluster_is_rebuilt_from_last_surviving_node(site: Site, rng: random.Random) -> None:
    version = version_of(site, "n1")
    with site.load(rng) as load:
        site.wait_until_healthy()
        for id in ("n2", "n3"):
            site[id].lose()
        shown = site.type("n1", Example(STATUS, ["3 nodes, 1 up; ...", "..."]), expected=1)
        assert re.search(r"^n2 +(down|\?) ", shown, re.MULTILINE)
        site["n1"].do("systemctl stop resplock")
        site.type("n1", ASIDE)
        site.type("n1", FROM_NODE)
        start_alone(site, "n1")
        expect_restored(site, "n1", version)
        assert load.unexpected_errors(OUTAGE) == []
        connect(site, load)
        join(site, "n1", "n2", "n3")
        connect(site, load)
        load.wait_for_progress()
    assert load.unexpected_errors("Connection") == []


@pytest.mark.parametrize("is_package", [True, False])
def test_backup_restores_on_new_machine(site: Site, rng: random.Random, is_package: bool) -> None:
    """`is_package`: the data directory already exists, as with the Debian package."""
    version = version_of(site, "n1")
    with site.load(rng) as load:
        variables = [block("recovery.md", "RESPLOCK_USER="), CERTIFICATE, PASSWORD.command]
        site["n1"].path("/var/lib/resplock-password").write_text(site.passwords["ops"])
        line = BACKUP.command.removeprefix("5 3 * * *").replace("\\%", "%")
        assert not any("PASSWORD" in each for each in variables)
        site["n1"].do("\n".join(["set -a", *variables, "date() { echo Mon; }", line]))
        load.wait_for_progress()
    copy = site["n1"].path("/var/backups/resplock-Mon").read_bytes()
    for id in site.nodes:
        site[id].lose()
    site.provision("n4")
    site["n4"].path("/var/backups/resplock-Mon").write_bytes(copy)
    if is_package:
        site["n4"].do("install -d -o resplock -g resplock -m 700 /var/lib/resplock")
    site.type("n4", FROM_BACKUP, instead={"n1": "n4"})
    start_alone(site, "n4")
    expect_restored(site, "n4", version)
    with site.load(rng) as load:
        join(site, "n4", "n1", "n2")
        connect(site, load)
        load.wait_for_progress()
    assert load.unexpected_errors("Connection") == []
