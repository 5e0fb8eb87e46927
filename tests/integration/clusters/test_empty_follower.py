"""A follower with an empty data directory does not know the cluster's feature level until it has resynced."""

from __future__ import annotations

from collections import Counter

from tests.framework.waiting import eventually
from tests.framework.wire import ErrorReply

GATED_COMMANDS = (
    ("LOCK.ACQUIRE", "pool", "me", "LIMIT", 3, "SLOT"),
    ("LOCK.ACQUIRE", "job", "me", "ATLEAST", 1_000),
    ("SET", "key", "new", "IFEQ", "old"),
)


def test_newer_commands_are_forwarded_or_retryable_during_a_resync(make_cluster):
    cluster = make_cluster().start()
    cluster.wait_for_newest_level()
    leader, follower = cluster.leader(), cluster.followers()[0]
    follower.kill9()
    follower.wipe()
    with leader.wire() as wire:
        for _ in range(2):  # the log is compacted up to the previous snapshot
            for number in range(100):
                assert wire.call("RPUSH", f"ballast/{number}", *[" " * 1_000] * 100) > 0
            snapshot_index = leader.call("RAFT.SNAPSHOT") and leader.status()["snapshot_index"]
    follower.start()
    outcomes = Counter()

    def is_caught_up():
        was_caught_up = follower.status()["last_applied"] >= snapshot_index
        for words in GATED_COMMANDS:
            reply = follower.call(*words)
            outcomes[reply.code if isinstance(reply, ErrorReply) else "ok"] += 1
        return was_caught_up

    eventually(is_caught_up, "the resync")
    assert outcomes.keys() <= {"ok", "CLUSTERDOWN"}
    assert outcomes["ok"] >= len(GATED_COMMANDS)
