"""Teams with disjoint key patterns that use the same owner names and REQUEST IDs."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack

import pytest

from tests.framework.cluster import Cluster
from tests.framework.waiting import eventually
from tests.framework.wire import Wire

LONG_NAME = "red-" + "n" * 100
"""Holds and waiters record only the start of this name."""
PATTERNS = {"red": "~red:*", "red-next": "~red:*", LONG_NAME: "~red:*", "blue": "~blue:*"}
type LogIn = Callable[[str], Wire]


@pytest.fixture
def log_in(cluster: Cluster) -> Iterator[LogIn]:
    """Create the users, and provide a function that connects as one of them to a follower."""
    cluster.restore()
    cluster.wait_for_newest_level()
    for user, pattern in PATTERNS.items():
        assert cluster.leader().call("ACL", "SETUSER", user, "on", ">pw", pattern, "+@all") == "OK"
    for node in cluster:
        eventually(lambda node=node: node.call("ACL", "GETUSER", "blue"))
    with ExitStack() as stack:
        yield lambda user: stack.enter_context(
            cluster.followers()[0].wire(protocol=3, user=user, password="pw")
        )


def hold_and_wait(log_in: LogIn, user: str, key: str, holder: str, waiter: str) -> None:
    wire = log_in(user)
    assert wire.map("LOCK.ACQUIRE", key, holder)["status"] == b"granted"
    log_in(user).send("LOCK.ACQUIRE", key, waiter, "WAIT", 20_000)
    eventually(lambda: wire.map("LOCK.ACQUIRE", key, "probe")["waiters"] == 1)


@pytest.mark.parametrize("user", ["red", LONG_NAME], ids=["short", "long"])
def test_teams_with_same_owners_and_ids_do_not_interfere(log_in: LogIn, user: str) -> None:
    red, blue, tag = log_in(user), log_in("blue"), len(user)
    one, two = f"worker-1/{tag}", f"worker-2/{tag}"
    hold_and_wait(log_in, "blue", f"blue:{tag}", one, two)
    for wire, key in (blue, f"blue:{tag}/try"), (red, f"red:{tag}"):
        assert wire.map("LOCK.ACQUIRE", key, two, "REQUEST", "try-1")["status"] == b"granted"
    assert red.map("LOCK.ACQUIRE", f"red:{tag}", one, "WAIT", 50)["status"] == b"timeout"


def test_deadlock_is_detected_across_users_of_same_keys(log_in: LogIn) -> None:
    wire = log_in("red-next")
    assert wire.map("LOCK.ACQUIRE", "red:y", "b")["status"] == b"granted"
    hold_and_wait(log_in, "red", "red:x", "a", "b")
    assert wire.call("LOCK.ACQUIRE", "red:y", "a", "WAIT", 20_000).code == "DEADLOCK"


def test_retry_as_other_user_after_failover_counts_once(cluster: Cluster, log_in: LogIn) -> None:
    acquire = ("LOCK.ACQUIRE", "red:retried", "me", "REENTRANT", "REQUEST", "try-1")
    granted = log_in("red").map(*acquire)
    cluster.move_leadership(cluster.followers()[0].id)
    wire = log_in("red-next")
    assert wire.map(*acquire) == granted
    assert wire.map("LOCK.RELEASE", "red:retried", "me")["holds"] == 0
