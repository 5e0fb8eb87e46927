"""`max-locks` and `max-waiters` on followers, whose state lags behind their replies."""

from collections.abc import Iterator

import pytest

from tests.framework.cluster import Cluster
from tests.framework.waiting import eventually
from tests.framework.wire import ErrorReply, Wire

LIMIT = 5


def logins(cluster: Cluster, user: str, rule: str) -> Iterator[tuple[str, Wire]]:
    """Yield a unique key and a connection for each follower. The leader sends entries to one of them late."""
    cluster.wait_for_newest_level()
    assert cluster.leader().call("ACL", "SETUSER", user, "on", ">pw", "~*", "+@all", rule) == "OK"
    for node in cluster.followers():
        with node.wire(protocol=3) as wire:
            eventually(lambda: wire.call("AUTH", user, "pw") == "OK")
            yield f"{user}/{node.id}", wire


def error_codes(replies: list[object]) -> list[str]:
    return [reply.code if isinstance(reply, ErrorReply) else "" for reply in replies]


def test_burst_stops_at_max_locks(cluster: Cluster) -> None:
    for key, wire in logins(cluster, "locks", f"max-locks={LIMIT}"):
        replies = wire.pipeline(*[("LOCK.ACQUIRE", f"{key}/{n}", "me") for n in range(100)])
        assert error_codes(replies) == [""] * LIMIT + ["BUSY"] * (100 - LIMIT)


def test_burst_stops_at_max_waiters(cluster: Cluster) -> None:
    for key, wire in logins(cluster, "waiters", f"max-waiters={LIMIT}"):
        _, *replies = wire.pipeline(*[("LOCK.ENQUEUE", key, n) for n in range(101)])
        assert error_codes(replies) == [""] * LIMIT + ["BUSY"] * (100 - LIMIT)


@pytest.mark.parametrize("keys", [1, 10])
def test_released_locks_never_count(cluster: Cluster, keys: int) -> None:
    for key, wire in logins(cluster, f"cycles{keys}", "max-locks=1"):
        names = ("LOCK.ACQUIRE", "LOCK.RELEASE")
        cycles = [(name, f"{key}/{n % keys}", n) for n in range(10) for name in names]
        assert error_codes(wire.pipeline(*cycles)) == [""] * 20


def test_released_locks_never_count_against_transaction(cluster: Cluster) -> None:
    for key, wire in logins(cluster, "transactions", "max-locks=2"):
        for n in range(5):
            keys = f"{key}/{n}/a", f"{key}/{n}/b"
            steps = [("SET", each, "me") for each in keys]
            replies = wire.pipeline(("MULTI",), *steps, ("EXEC",), ("DEL", *keys))
            assert replies[-2:] == [["OK", "OK"], 2]
