"""`Access` caches what it must check for each command, and still decides as the user's rules do."""

import random

import pytest

from resplock.resp.access import COMMAND_CATALOG, accessed_channels, accessed_keys
from resplock.server.clients.access_control.access import Access
from tests.unit.server.clients.acl_users import user_of
from tests.unit.server.clients.all_commands import ALL_COMMANDS

WORDS = (b"own1", b"own2", b"other", b"0", b"1", b"2", b"STORE", b"GET")


@pytest.mark.parametrize(
    "rules",
    [
        "~own* +@all",
        "~* &own* +@all -set",
        "%R~own* %W~other +@all",
        "~own* +@read +select|0 (~other +@write)",
        "~own1 ~other +@lock +@pubsub max-commands=5",
    ],
)
def test_no_command_is_allowed_that_the_rules_deny(rules: str) -> None:
    access, rng = Access(user_of(f"u on nopass {rules}")), random.Random(1)
    outcomes = set()
    for command in ALL_COMMANDS:
        for extra in (0, 0, 0, 1, 1, 2, 3):
            count = command.min_argc - len(command.words) + (extra if command.arity < 0 else 0)
            argv = [*(word.encode() for word in command.words), *rng.choices(WORDS, k=count)]
            expected = access.permissions.denial(
                COMMAND_CATALOG[command.full_name],
                argv[len(command.words) - 1 :],
                accessed_keys(command, argv),
                accessed_channels(command, argv),
            )
            outcomes.add(expected is None)
            if expected is not None or not command.name.startswith("FLUSH"):
                assert access.denial(command, argv) == expected, argv
    assert outcomes == {True, False}
