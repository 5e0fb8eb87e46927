"""Consistency between the command table and the ACL checks."""

from resplock.acl.catalog import KEYLESS_IN_SCRIPTS, LOCK_CANCEL, LOCK_KEEPALIVE
from resplock.redis.key_access import READ_COMMANDS, WRITE_COMMANDS
from resplock.resp.access import COMMAND_CATALOG, SCRIPT_CALLABLE_COMMANDS, accessed_keys
from resplock.resp.commands import COMMANDS
from resplock.resp.introspection import key_flags_of


def test_script_key_access_matches_command_table_key_flags() -> None:
    reading, writing = set(), set()
    for subject in SCRIPT_CALLABLE_COMMANDS:
        command = COMMANDS[subject.name.upper().encode()]
        uses = {use for spec in command.key_specs for use in key_flags_of(command, spec)}
        if "access" in uses:
            reading.add(command.name.encode())
        if not uses.isdisjoint({"insert", "update", "delete"}):
            writing.add(command.name.encode())
    reading.remove(b"SET")  # it reads only with the option GET
    assert (reading, writing) == (READ_COMMANDS, WRITE_COMMANDS), (
        "change resplock/redis/key_access.py"
    )


def test_subcommand_has_acl_categories_and_parent() -> None:
    assert "slow" in COMMAND_CATALOG["client|id"].categories
    assert COMMAND_CATALOG["client|id"].parent == "client"


def test_invalid_eval_call_accesses_no_keys() -> None:
    assert accessed_keys(COMMANDS[b"EVAL"], [b"EVAL", b"x", b"9", b"a"]) == []


def test_commands_checked_during_apply_match_acl_catalog() -> None:
    for subject in (*KEYLESS_IN_SCRIPTS.values(), LOCK_CANCEL, LOCK_KEEPALIVE):
        assert subject == COMMAND_CATALOG[subject.name]
