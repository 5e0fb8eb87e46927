"""The command table as access rules see it."""

from __future__ import annotations

from resplock.acl.catalogue import KEYLESS_IN_SCRIPTS
from resplock.redis.key_uses import READING, WRITING
from resplock.resp.access import CATALOGUE, IN_SCRIPTS, keys_of
from resplock.resp.commands import COMMANDS
from resplock.resp.introspection import key_uses


def test_scripts_use_keys_as_the_command_table_says() -> None:
    reading, writing = set(), set()
    for subject in IN_SCRIPTS:
        command = COMMANDS[subject.name.upper().encode()]
        uses = {use for spec in command.key_specs for use in key_uses(command, spec)}
        if "access" in uses:
            reading.add(command.name.encode())
        if not uses.isdisjoint({"insert", "update", "delete"}):
            writing.add(command.name.encode())
    reading.remove(b"SET")  # it reads only with the option GET
    assert (reading, writing) == (READING, WRITING), "change resplock/redis/key_uses.py"


def test_a_part_has_the_categories_of_the_whole() -> None:
    assert "slow" in CATALOGUE["client|id"].categories
    assert CATALOGUE["client|id"].parent == "client"


def test_an_invalid_call_uses_no_keys() -> None:
    assert keys_of(COMMANDS[b"EVAL"], [b"EVAL", b"x", b"9", b"a"]) == []


def test_scripts_and_clients_agree_on_the_categories_of_keyless_commands() -> None:
    for name, subject in KEYLESS_IN_SCRIPTS.items():
        assert subject == CATALOGUE[name.decode().lower()]
