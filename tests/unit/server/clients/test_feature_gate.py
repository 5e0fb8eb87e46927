"""A query that needs a higher feature level is rejected on the client's node."""

import pytest

from resplock import levels
from resplock.operations import GetString, Since, type_level
from tests.unit.server.fakes import FakeServer, call


@pytest.fixture(autouse=True)
def _declare_new_query():
    declared = type_level(GetString)
    Since(levels.NEWEST)(GetString)
    yield
    declared(GetString)


@pytest.mark.parametrize(
    ("level", "is_caught_up", "reply"),
    [
        (levels.NEWEST, True, "None"),
        (levels.FLOOR, True, f"ERR this form of GET needs feature level {levels.NEWEST}"),
        (levels.FLOOR, False, "CLUSTERDOWN this node has just started"),
    ],
)
def test_new_query_needs_its_level_and_is_retryable_until_level_is_known(
    level, is_caught_up, reply
):
    server = FakeServer(level)
    client = server.connect()
    server.engine.node.is_caught_up = is_caught_up
    assert str(call(server, client, "GET k")).startswith(reply)
