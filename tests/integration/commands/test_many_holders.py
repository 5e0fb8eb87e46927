"""Thousands of holders of one lock do not stall the cluster."""

import pytest

from tests.framework.cluster import Cluster
from tests.framework.wire import ErrorReply, Wire, by_field

OWNERS = [f"owner-{number}" for number in range(4000)]


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["SHARED", "LIMIT 4000", "LIMIT 4000 SLOT"])
def test_unrelated_lock_survives_mass_renewal_and_release(cluster: Cluster, kind: str) -> None:
    cluster.wait_for_newest_level()
    key, unrelated = f"many {kind}", f"unrelated {kind}"
    with Wire(cluster.leader().port) as wire:
        replies = wire.pipeline(
            *[("LOCK.ACQUIRE", key, owner, "TTL", 600_000, *kind.split()) for owner in OWNERS]
        )
        assert {by_field(reply)["status"] for reply in replies} == {b"granted"}
        for command in ("LOCK.RENEW", "LOCK.RELEASE"):
            wire.map("LOCK.ACQUIRE", unrelated, "me", "TTL", 3000)
            replies = wire.pipeline(*[(command, key, owner) for owner in OWNERS])
            assert not [reply for reply in replies if isinstance(reply, ErrorReply)]
            released = wire.call("LOCK.RELEASE", unrelated, "me")
            assert not isinstance(released, ErrorReply), f"lost during {command}"
        assert wire.call("EXISTS", key) == 0
