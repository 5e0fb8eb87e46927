"""When a script needs a higher feature level, its error names the level and what delays the upgrade."""

from __future__ import annotations

from typing import cast

import pytest

from resplock import levels
from resplock.errors import CommandError
from resplock.node.cluster.upgrade import Upgrade
from resplock.node.cluster.upgrade_status import UpgradeStatus
from resplock.operations import Eval, FunctionLoad, ScriptReply
from resplock.resp.commands import find
from resplock.server.clients.feature_gate import check_query, explain_script_error
from resplock.server.engine import Engine
from resplock.state.table import LockTable
from resplock.types import NodeId
from tests.unit.server.fakes import FakeEngine

UNSUPPORTED = b"-ERR resplock has no hashes: no HSET, see docs/reference.md\r\n"
UNDECLARED = b"-ERR Script attempted to access a key that it did not declare in KEYS\r\n"


class FakeUpgrade(Upgrade):
    """Reports the upgrade status that the test sets."""

    def progress(self) -> UpgradeStatus | None:
        return self.told


def engine_at(level: int, outlook: UpgradeStatus | None = None) -> Engine:
    engine = FakeEngine()
    engine.raise_level(level)
    engine.node.upgrade = FakeUpgrade(engine.node.core, levels.NEWEST, -1)
    engine.node.upgrade.told = outlook
    return cast(Engine, engine)


@pytest.mark.parametrize(
    ("error", "said"),
    [
        (UNSUPPORTED, b"-ERR HSET in a script needs feature level 13: "),
        (UNDECLARED, UNDECLARED[:-2] + b"; that needs feature level 13: "),
    ],
)
def test_script_error_names_node_that_delays_feature_level(error: bytes, said: bytes) -> None:
    behind = UpgradeStatus(levels.NEWEST, (), (NodeId("n3"),), None)
    told = explain_script_error(engine_at(levels.FIRST, behind), error)
    assert told == said + str(behind).encode() + b"\r\n"


@pytest.mark.parametrize("error", [UNSUPPORTED, UNDECLARED])
def test_script_error_is_unchanged_at_newest_level(error: bytes) -> None:
    assert explain_script_error(engine_at(levels.NEWEST), error) == error


@pytest.mark.parametrize(
    "script",
    [
        b"return cjson.encode(1)",
        b"return string.format('%d', 1)",
        b"return ('a'):gsub('a', 'b')",
        b"local library = string return library.match('a', 'a')",
        b"return 2 ^ 3",
        b"local t = {} function t.f() end",
        pytest.param(b"local a " + b"a = a " * 400, id="tokens"),
        pytest.param(b" " * 20_000, id="bytes"),
    ],
)
def test_error_of_script_that_needs_extended_lua_names_feature_level(script: bytes) -> None:
    table = LockTable()
    table.raise_level(levels.RELEASE_0_5)
    [rejected] = table.apply(1, 1, [Eval(script, ())])
    assert isinstance(rejected, ScriptReply)
    assert b"feature level" not in rejected.resp2
    assert b" needs feature level 16: " in explain_script_error(
        engine_at(levels.RELEASE_0_5), rejected.resp2
    )


def test_error_of_library_that_needs_extended_lua_names_feature_level() -> None:
    table = LockTable()
    table.raise_level(levels.RELEASE_0_5)
    source = b"#!lua name=l\nredis.register_function('f', function() return cjson.null end)"
    [rejected] = table.apply(1, 1, [FunctionLoad(source)])
    explained = explain_script_error(engine_at(levels.RELEASE_0_5), rejected.text.encode())
    assert b" needs feature level 16: " in explained


def test_unrelated_script_errors_are_unchanged() -> None:
    unknown = b"-ERR resplock has no streams: no XADD, see docs/reference.md\r\n"
    no_level = b"-ERR Error compiling script: user_script:1: math.random is not supported\r\n"
    for error in (b"-ERR value is not an integer or out of range\r\n", unknown, no_level):
        assert explain_script_error(engine_at(levels.FIRST), error) == error


@pytest.mark.parametrize("error", [UNSUPPORTED, UNDECLARED])
def test_script_error_is_unchanged_until_node_catches_up(error: bytes) -> None:
    """The leader has run the script, perhaps at a higher level."""
    engine = engine_at(levels.FIRST)
    engine.node.is_caught_up = False
    assert explain_script_error(engine, error) == error


@pytest.mark.parametrize(("is_caught_up", "code"), [(False, "CLUSTERDOWN"), (True, "ERR")])
def test_too_new_query_is_retryable_until_feature_level_is_known(
    is_caught_up: bool, code: str
) -> None:
    engine = engine_at(levels.FIRST)
    engine.node.is_caught_up = is_caught_up
    with pytest.raises(CommandError) as raised:
        check_query(engine, "HLEN", find([b"HLEN"]).bind([b"HLEN", b"h"], 0))
    assert raised.value.code == code
