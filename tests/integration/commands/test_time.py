"""The TIME command, beside PXAT and the clock of scripts."""

import time

import pytest

from tests.framework.waiting import eventually
from tests.framework.wall_clock import WallClock

HOUR_MS = 3_600_000
SCRIPT_TIME = ("EVAL", "return redis.call('TIME')", 0)


def to_ms(reply):
    seconds, microseconds = map(int, reply)
    return seconds * 1000 + microseconds // 1000


def ahead_ms(node, *command):
    """Return how far a clock is ahead of this machine's."""
    return to_ms(node.call_when_available(*command)) - time.time() * 1000


def about(ms):
    return pytest.approx(ms, abs=10_000)


@pytest.fixture
def clock(tmp_path_factory):
    return WallClock(tmp_path_factory.mktemp("clock"))


@pytest.fixture
def node(make_cluster, clock):
    """A single node whose scripts have their own clock."""
    cluster = make_cluster(1)
    cluster["n1"].settings = clock.settings
    node = cluster.start().leader()
    node.call("SET", "kept", "me")  # without keys, the scripts' clock catches up immediately
    node.call(*SCRIPT_TIME)
    return node


def test_deadline_from_time_command_holds_while_script_clock_lags(node, clock):
    clock.shift(HOUR_MS)
    assert ahead_ms(node, "TIME") == about(HOUR_MS)
    assert ahead_ms(node, *SCRIPT_TIME) == about(0)
    assert node.call("SET", "job", "first", "NX", "PXAT", to_ms(node.call("TIME")) + 60_000) == "OK"
    assert node.call("PTTL", "job") == about(60_000)


def test_time_command_and_scripts_agree_after_outage(node, clock):
    node.kill9()
    clock.shift(HOUR_MS)
    node.start()
    assert ahead_ms(node, "TIME") == about(HOUR_MS)
    assert ahead_ms(node, *SCRIPT_TIME) == about(HOUR_MS)


def test_deadline_from_time_command_holds_on_follower_whose_clock_is_behind(make_cluster, clock):
    cluster = make_cluster(3)
    follower = cluster["n2"]
    follower.settings = clock.settings
    cluster.start().move_leadership("n1")
    clock.shift(-HOUR_MS)
    follower.call_when_available("SET", "warm", "up")
    eventually(lambda: ahead_ms(follower, "TIME") == about(0))
    deadline_ms = to_ms(follower.call("TIME")) + 60_000
    assert follower.call("SET", "job", "first", "NX", "PXAT", deadline_ms) == "OK"
    assert follower.call("SET", "job", "second", "NX", "PXAT", deadline_ms) is None
