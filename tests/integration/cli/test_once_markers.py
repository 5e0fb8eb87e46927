"""The markers of `resplock run --once` in the views that look for hung jobs, beside locks with such names."""

import json
import os
import socket

import redis

import resplock
from resplock.console.locks import parse_lock
from tests.framework.fixtures import MakeServer
from tests.framework.process import COMMAND, run
from tests.framework.waiting import eventually

TTL_MS = 600_000


def test_only_locks_are_offered_for_breaking(make_server: MakeServer) -> None:
    server = make_server().start()
    url = ("--url", f"redis://127.0.0.1:{server.port}")
    assert run(*COMMAND, "run", *url, "--lock", "job", "--once", "a:once:1", "true").status == 0
    with redis.Redis("127.0.0.1", server.port, protocol=3) as client:

        def info(key: str) -> dict[bytes, object]:
            return client.execute_command("LOCK.GET", key)

        token = client.get("job:once:a:once:1")
        client.set("job:once:old", token, px=TTL_MS)  # earlier releases sent no NX
        client.set("renewed:once:b", token, nx=True, px=TTL_MS)
        eventually(
            lambda: (
                client.pexpire("renewed:once:b", TTL_MS)
                and info("renewed:once:b")[b"last_modified"]
                != info("renewed:once:b")[b"acquired_at"]
            )
        )
        client.set("pid:once:b", 32_400, nx=True, px=TTL_MS)
        client.set("forever:once:b", token)
        client.hset("hash:once:b", "1", 1)
        client.pexpire("hash:once:b", TTL_MS)
        client.execute_command("LOCK.ACQUIRE", "meta:once:b", token, "META", 1, "job", 7)
        client.execute_command("LOCK.ACQUIRE", "shared:once:b", token, "SHARED")
        markers = ["job:once:a:once:1", "job:once:old"]
        with resplock.Lock(client, "a:once:b"):
            locks = sorted({key.decode() for key in client.scan_iter()} - {*markers})
            assert len(locks) == 7
            # The markers are the oldest keys, and must not use up the limit.
            listed = json.loads(
                run(*COMMAND, "history", *url, "--open", "--limit=7", "--json").output
            )
            assert sorted(each["key"] for each in listed["open"]) == locks
            assert listed["complete"]
            assert "The list omits 2 keys that record a success" in " ".join(listed["notes"])
            assert "LOCK.BREAK" not in run(*COMMAND, "history", *url, "--open", markers[0]).output
            assert [key for key in markers + locks if parse_lock(info(key)).holders] == locks
            text = run(*COMMAND, "history", *url, "--open", "a:once:b").output
            assert f"{socket.gethostname()}:{os.getpid()}:" in text
        assert info(markers[0])[b"mode"] == b"exclusive", "this reply can be a result of apply"
