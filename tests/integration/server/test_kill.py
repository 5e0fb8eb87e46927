"""Requests, TTLs and data survive `kill -9` of a single server."""

import random

import pytest

from tests.framework.fixtures import MakeServer
from tests.framework.waiting import eventually, now_ms
from tests.framework.wire import ConnectionClosed, by_field, command


class TestRequests:
    """A REQUEST ID makes a retry safe, even across a restart."""

    @pytest.mark.parametrize("snapshot", [False, True], ids=["from the log", "from a snapshot"])
    def test_retry_gets_recorded_result(self, make_server: MakeServer, snapshot: bool) -> None:
        server = make_server().start()
        with server.wire(protocol=3) as wire:
            granted = wire.map("LOCK.ACQUIRE", "a", "me", "REQUEST", "r1", "TTL", 0)
            refused = wire.map("LOCK.ACQUIRE", "a", "you", "REQUEST", "r1")
            gone = wire.map("LOCK.ACQUIRE", "b", "me", "REQUEST", "r2")
            wire.call("LOCK.RELEASE", "b", "me")
            if snapshot:
                wire.call("RAFT.SNAPSHOT")
        server.restart()
        with server.wire(protocol=3) as wire:
            assert wire.map("LOCK.ACQUIRE", "a", "me", "REQUEST", "r1", "TTL", 0) == granted
            lost = wire.map("LOCK.ACQUIRE", "b", "me", "REQUEST", "r2")
            assert lost == {"status": b"lost", "version": gone["version"]}
            assert wire.call("LOCK.GET", "b") is None
            wire.call("LOCK.RELEASE", "a", "me")
            again = wire.map("LOCK.ACQUIRE", "a", "you", "REQUEST", "r1")
            assert (again["status"], again["version"]) == (b"held", refused["version"])
            assert wire.map("LOCK.ACQUIRE", "a", "you", "REQUEST", "r2")["status"] == b"granted"

    @pytest.mark.parametrize("seed", range(3))
    def test_retry_after_kill_takes_effect_once(self, make_server: MakeServer, seed: int) -> None:
        server = make_server("--snapshot-entries=50").start()
        asked = [
            command("LOCK.ACQUIRE", f"r/{n}", "me", "TTL", 0, "REQUEST", n) for n in range(1_000)
        ]
        answered = random.Random(seed).randrange(1_000)
        first: list[int] = []
        with server.wire() as wire:
            wire.send_bytes(b"".join(asked))
            first += [by_field(wire.receive())["version"] for _ in range(answered)]
            server.kill9()
            try:
                while True:
                    first.append(by_field(wire.receive())["version"])
            except ConnectionClosed:
                pass
        server.start()
        with server.wire() as wire:
            wire.send_bytes(b"".join(asked))
            replies = [by_field(wire.receive()) for _ in asked]
        assert {reply["status"] for reply in replies} == {b"granted"}
        versions = [reply["version"] for reply in replies]
        assert versions[: len(first)] == first
        assert versions == sorted(set(versions))
        assert server.call("LOCK.STATS")[b"acquisitions"] == len(asked)


class TestTime:
    """Downtime never shortens a lock. Up to 5 s before a kill are not logged, and extend it too."""

    @pytest.mark.slow
    @pytest.mark.timing
    def test_ttl_resumes_from_last_logged_clock(self, make_server: MakeServer) -> None:
        server, ttl_ms = make_server().start(), 60_000
        with server.wire(protocol=3) as wire:
            asked = now_ms()
            wire.call("LOCK.ACQUIRE", "a", "me", "TTL", ttl_ms)
            granted = now_ms()
            stamp_ms = wire.map("LOCK.STATS")["clock_ms"]
            looked = granted

            def moved() -> bool:
                """Whether the clock was logged. Without commands that is due every 5 s."""
                nonlocal looked
                now = now_ms()
                if wire.map("LOCK.STATS")["clock_ms"] == stamp_ms:
                    looked = now
                    return False
                return True

            eventually(moved, "a clock in the log")
            assert now_ms() - granted < 7_000
        server.kill9()
        killed = now_ms()
        eventually(lambda: now_ms() > killed + 1_500, "time without a server")
        began = now_ms()
        left_ms = by_field(server.start().call("LOCK.GET", "a"))["ttl_ms"]
        alive_ms = (killed - asked) + (now_ms() - began)
        assert left_ms >= ttl_ms - alive_ms - 2
        assert left_ms <= ttl_ms - (looked - granted), "the log knew better"

    def test_lock_survives_downtime_longer_than_ttl(self, make_server: MakeServer) -> None:
        server, ttl_ms = make_server().start(), 3_000
        version = by_field(server.call("LOCK.ACQUIRE", "a", "me", "TTL", ttl_ms))["version"]
        server.kill9()
        killed = now_ms()
        eventually(lambda: now_ms() > killed + ttl_ms, "time without a server")
        server.start()
        started = now_ms()
        with server.wire(protocol=3) as wire:
            assert wire.map("LOCK.GET", "a")["version"] == version
            asked = now_ms()
            while wire.call("LOCK.GET", "a") is not None:
                assert asked - started <= ttl_ms, "it was given more time than it had"
                asked = now_ms()
            assert wire.call("LOCK.CHECK", "a", version) == 0
            assert wire.map("LOCK.ACQUIRE", "a", "you")["version"] > version

    def test_lock_without_ttl_has_none_after_restart(self, make_server: MakeServer) -> None:
        server = make_server().start()
        server.call("LOCK.ACQUIRE", "a", "me", "TTL", 0)
        server.restart()
        info = by_field(server.call("LOCK.GET", "a"))
        assert (info["ttl_ms"], info["expires_at"]) == (0, 0)


def test_binary_names_metadata_and_databases_survive_restart(make_server: MakeServer) -> None:
    server = make_server().start()
    odd = bytes(range(256))
    for db in (0, 15):
        with server.wire(protocol=3) as wire:
            wire.call("SELECT", db)
            pairs = ("META", 2, b"\r\n", odd, "empty", "")
            wire.call("LOCK.ACQUIRE", odd * 4, odd * 16, "TTL", 0, *pairs)
    shown = []
    for _ in range(3):
        for db in (0, 15):
            with server.wire(protocol=3) as wire:
                wire.call("SELECT", db)
                info = wire.map("LOCK.GET", odd * 4)
            # These shift by the downtime, because the cluster clock stops meanwhile.
            del info["acquired_at"], info["last_modified"]
            shown.append(info)
            assert (info["key"], info["owner"]) == (odd * 4, odd * 16)
            assert info["metadata"] == {b"\r\n": odd, b"empty": b""}
        server.call("RAFT.SNAPSHOT")
        server.restart()
    assert shown[0] == shown[2] == shown[4]
    assert shown[1] == shown[3] == shown[5]
    assert shown[0]["version"] < shown[1]["version"]


def test_lock_stats_and_clock_survive_restart(make_server: MakeServer) -> None:
    server = make_server("--snapshot-entries=20").start()
    for number in range(50):
        server.call("LOCK.ACQUIRE", f"k{number}", "me")
        server.call("LOCK.RELEASE", f"k{number}", "me")
    before = by_field(server.call("LOCK.STATS"))
    server.restart()
    after = by_field(server.call("LOCK.STATS"))
    changing = {"acquisitions_per_s", "releases_per_s", "clock_ms", "last_version"}
    assert after["clock_ms"] >= before["clock_ms"]
    assert after["last_version"] >= before["last_version"]
    assert {name: after[name] for name in after.keys() - changing} == {
        name: before[name] for name in before.keys() - changing
    }
