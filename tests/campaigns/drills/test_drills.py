"""A short operator drill, and the checks that all drills rely on."""

import random

import pytest

from tests.campaigns.drills import machines
from tests.campaigns.drills.programs import Resource
from tests.campaigns.drills.site import Site, step


@pytest.mark.timing
@pytest.mark.skipif(machines.lacks_control_groups(), reason="the host has no writable cgroup v2")
def test_password_rotation_causes_no_client_errors(site: Site, rng: random.Random) -> None:
    with site.load(rng) as load, site.no_outage(load):
        site.type("n1", step("users.md", "ACL SETUSER shipping '>a-new-password'"))
        load.wait_for_progress()
        load.change("shipping", password="a-new-password")
        site.type("n2", step("users.md", "ACL SETUSER shipping '<a-password'"))
        load.wait_for_progress()
    assert load.errors == []


def test_resource_detects_two_concurrent_holders() -> None:
    resource = Resource("orders")
    with (
        pytest.raises(AssertionError, match="one and two both have orders"),
        resource.used_by("one", 1),
        resource.used_by("two", 2),
    ):
        pass


def test_resource_detects_decreasing_token() -> None:
    resource = Resource("orders")
    with resource.used_by("one", 7):
        pass
    with pytest.raises(AssertionError, match="5 after 7"), resource.used_by("two", 5):
        pass
