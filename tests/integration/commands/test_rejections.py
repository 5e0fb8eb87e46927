"""Attempts on a held lock need no log entry, on a real server with default settings."""

import pytest
import redis

from resplock.state.redis.native_hashes import ACQUIRE_SCRIPT

ATTEMPTS = {
    "LOCK.ACQUIRE": lambda client, owner: client.execute_command("LOCK.ACQUIRE", "k", owner),
    "SET NX": lambda client, owner: client.set("k", owner, nx=True),
    "native script": lambda client, owner: client.eval(ACQUIRE_SCRIPT, 1, "k", 60_000, owner),
    "interpreted script": lambda client, owner: client.eval(
        "return {redis.call('SET', KEYS[1], ARGV[1], 'NX')}", 1, "k", owner
    ),
}


@pytest.mark.parametrize("keys", ["~*", "~k"])
@pytest.mark.parametrize("attempt", ATTEMPTS.values(), ids=ATTEMPTS)
def test_rejected_attempt_writes_no_log_entry(own_server, attempt, keys):
    with redis.Redis(port=own_server.port, single_connection_client=True) as client:
        client.execute_command("ACL SETUSER", "u", "on", ">pw", keys, "&*", "+@all")
        client.auth("pw", "u")
        attempt(client, "holder")
        before = client.info("raft")["raft_commit_index"]
        for _ in range(50):
            attempt(client, "other")
        # The leader also appends entries of its own, such as those that advance the clock.
        assert client.info("raft")["raft_commit_index"] - before < 25
