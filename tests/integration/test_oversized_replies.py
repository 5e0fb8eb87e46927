"""Replies that fit no peer message leave the links between nodes open."""

from __future__ import annotations

import redis

from resplock import limits
from tests.framework.cluster import Cluster

VALUE = b"v" * 60_000
COUNT = limits.PEER_COMMANDS_BYTES_MAX // len(VALUE) + 1


def test_follower_takes_oversized_reply_from_its_log(cluster: Cluster) -> None:
    leader = cluster.leader()
    with redis.Redis("127.0.0.1", cluster.followers()[0].port) as client:
        transaction = client.pipeline().hset("h", "f", VALUE).hmget("h", ["f"] * COUNT)
        assert transaction.execute() == [1, [VALUE] * COUNT]
        assert client.hlen("h") == 1
    leader.wait_for_log("exceeds the size limit")
    assert "link closed: a message" not in leader.log()
