"""Rotate passwords and migrate from `requirepass` to users, following docs/users.md."""

import random

import pytest

from tests.campaigns.drills.programs import Load
from tests.campaigns.drills.site import (
    FIRST_PASSWORD,
    OPERATOR,
    OPERATORS_PASSWORD,
    USERS,
    Site,
    step,
)
from tests.framework.pages import Example

pytestmark = pytest.mark.nightly

NEW = "a-new-password"
ADD, REMOVE = (step("users.md", f"ACL SETUSER shipping '{sign}") for sign in "><")
"""The steps. test_drills.py types them as they are."""


def test_operator_password_rotation_causes_no_client_errors(site: Site, rng: random.Random) -> None:
    status = Example("resplock status --host n3.example.com", ["3 nodes, 3 up; ...", "..."])
    words = {"shipping": OPERATOR, "a-password": OPERATORS_PASSWORD}
    with site.load(rng) as load, site.no_outage(load):
        site.type("n1", ADD, instead=words)
        site.type("n2", status)
        site.passwords[OPERATOR] = NEW
        site.type("n2", status)
        site.type("n3", REMOVE, instead=words)
        site.type("n1", status)
        load.wait_for_progress()
    assert load.errors == []
    with pytest.raises(AssertionError, match="wrong user or password"):
        site.type("n1", status, password=OPERATORS_PASSWORD)


def test_move_from_requirepass_to_users_has_no_errors(new_site: Site, rng: random.Random) -> None:
    site, words = new_site, {"shipping": "default", "a-password": FIRST_PASSWORD}
    load = Load({team: site.access(team, "default") for team in USERS}, rng)
    with load, site.no_outage(load):
        site.type("n1", ADD, "default", FIRST_PASSWORD, words)
        for team in USERS:
            load.change(team, password=NEW)
        site.type("n2", REMOVE, "default", NEW, words)
        load.wait_for_progress()
        site.make_users(NEW)
        for team, password in USERS.items():
            load.change(team, user=team, password=password)
        site.turn_default_off()
        load.wait_for_progress()
    assert load.errors == []
