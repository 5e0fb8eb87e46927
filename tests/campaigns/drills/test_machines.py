"""A machine is permanently lost and is replaced, following the steps in docs/cluster.md."""

import random

import pytest
import redis

from tests.campaigns.drills.programs import Load
from tests.campaigns.drills.site import DOMAIN, FIRST_PASSWORD, PORT, USERS, Site, step
from tests.framework.pages import Example

pytestmark = pytest.mark.nightly

REMOVE, ADD = step("cluster.md", "RAFT.REMOVE n3"), step("cluster.md", "RAFT.ADD n4")
LOST_REPLY = (
    r"(any one node|with Sentinel|Redis Cluster): (TimeoutError|ConnectionError)"
    r"|(with Sentinel|Redis Cluster): LockNotOwnedError: Cannot release"
)
"""The documented errors of redis-py clients that were connected to the lost machine."""


def lose(site: Site, load: Load, id: str) -> None:
    """Destroy a machine, and wait until the clients make progress under a live leader."""
    site[id].lose()
    load.wait_for_progress()
    [status] = {site.status(each)["leader_id"] for each in site.nodes if each != id}
    assert status != id


def use_new_node(site: Site, load: Load) -> None:
    """Give the clients the new addresses, and check that they see no errors."""
    site.wait_until_healthy()
    load.errors.clear()
    for team in USERS:
        load.change(team, hosts=[site[id].host for id in site.nodes])
    load.wait_for_progress()
    assert load.errors == []
    site.type("n1", Example("resplock status", ["3 nodes, 3 up; ...", "..."]))


@pytest.mark.parametrize("is_leader", [True, False])
def test_a_lost_machine_is_replaced_with_its_name_and_address(
    site: Site, rng: random.Random, is_leader: bool
) -> None:
    leader = site.status("n1")["leader_id"]
    lost = leader if is_leader else next(id for id in site.nodes if id != leader)
    with site.load(rng) as load, site.no_outage(load):
        lose(site, load, lost)
        assert load.unexpected_errors(LOST_REPLY) == []
        site.provision(lost)
        site.configure(lost)
        site[lost].do("systemctl enable --now resplock")
        use_new_node(site, load)


@pytest.mark.parametrize("name", ["n4", "n3"])
def test_a_lost_machine_is_replaced_at_another_address(
    site: Site, rng: random.Random, name: str
) -> None:
    with site.load(rng) as load, site.no_outage(load):
        lose(site, load, "n3")
        assert load.unexpected_errors(LOST_REPLY) == []
        site.type("n2", REMOVE)
        site.nodes.remove("n3")
        if name == "n3":
            site.move("n3")
        site.provision(name)
        host = site[name].host
        site.configure(name, cluster="", join=f"n1.{DOMAIN}:{PORT}", announce_host=host)
        site[name].do("systemctl enable --now resplock")
        site.wait_for_log(name, "waiting to be added to a cluster")
        site.wait_for_log(name, " ready on ")
        with site.access("shipping", "default", FIRST_PASSWORD).client(host) as intruder:
            assert intruder.acl_whoami() == "default"
            site.type("n2", ADD, instead={"n4": name, "10.0.0.4": host})
            site.nodes.append(name)
            use_new_node(site, load)
            with pytest.raises(redis.AuthenticationError):
                intruder.set("shipping:1", "mine")
