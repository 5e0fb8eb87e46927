"""Errors of scripts that call what a later feature level has say which one, and what it waits for."""

from __future__ import annotations

from typing import cast

import pytest

from resplock import levels
from resplock.errors import CommandError
from resplock.node.upgrade import Upgrade
from resplock.node.upgrade_status import UpgradeStatus
from resplock.resp.commands import find
from resplock.server.clients.feature_gate import check_query, explain_script_error
from resplock.server.engine import Engine
from resplock.types import NodeId
from tests.server.fakes import FakeEngine

REFUSED = b"-ERR resplock has no hashes: no HSET, see docs/reference.md\r\n"
UNDECLARED = b"-ERR Script attempted to access a key that it did not declare in KEYS\r\n"


class ToldOutlook(Upgrade):
    """Waits for what the test says."""

    def progress(self) -> UpgradeStatus | None:
        return self.told


def engine_at(level: int, outlook: UpgradeStatus | None = None) -> Engine:
    engine = FakeEngine()
    engine.raise_level(level)
    engine.node.upgrade = ToldOutlook(engine.node.core, levels.NEWEST, -1)
    engine.node.upgrade.told = outlook
    return cast(Engine, engine)


@pytest.mark.parametrize(
    ("error", "said"),
    [
        (REFUSED, b"-ERR HSET in a script needs feature level 13: "),
        (UNDECLARED, UNDECLARED[:-2] + b"; that needs feature level 13: "),
    ],
)
def test_the_node_that_holds_the_level_back_is_named(error: bytes, said: bytes) -> None:
    behind = UpgradeStatus(levels.NEWEST, (), (NodeId("n3"),), None)
    told = explain_script_error(engine_at(levels.FIRST, behind), error)
    assert told == said + str(behind).encode() + b"\r\n"


@pytest.mark.parametrize("error", [REFUSED, UNDECLARED])
def test_at_the_newest_level_nothing_is_added(error: bytes) -> None:
    assert explain_script_error(engine_at(levels.NEWEST), error) == error


def test_other_errors_are_left_alone() -> None:
    unknown = b"-ERR resplock has no streams: no XADD, see docs/reference.md\r\n"
    for error in (b"-ERR value is not an integer or out of range\r\n", unknown):
        assert explain_script_error(engine_at(levels.FIRST), error) == error


@pytest.mark.parametrize("error", [REFUSED, UNDECLARED])
def test_a_node_that_has_just_started_does_not_blame_the_level(error: bytes) -> None:
    """The leader has run the script, perhaps at a higher level."""
    engine = engine_at(levels.FIRST)
    engine.node.is_caught_up = False
    assert explain_script_error(engine, error) == error


@pytest.mark.parametrize(("is_caught_up", "code"), [(False, "CLUSTERDOWN"), (True, "ERR")])
def test_a_new_query_is_rejected_permanently_only_at_a_known_level(
    is_caught_up: bool, code: str
) -> None:
    engine = engine_at(levels.FIRST)
    engine.node.is_caught_up = is_caught_up
    with pytest.raises(CommandError) as raised:
        check_query(engine, "HLEN", find([b"HLEN"]).bind([b"HLEN", b"h"], 0))
    assert raised.value.code == code
