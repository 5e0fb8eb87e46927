"""Graceful shutdown: the exit status is 0, committed commands get their replies, and nothing is lost."""

import random
import signal
from collections.abc import Callable

import pytest

from tests.framework.fixtures import MakeServer
from tests.framework.histories.history import History, check
from tests.framework.histories.load import Load, holds_of
from tests.framework.process import ServerProcess
from tests.framework.waiting import now_ms
from tests.framework.wire import ConnectionClosed, by_field, command

KEYS = [f"key/{number}" for number in range(30)]


def by_signal(number: signal.Signals) -> Callable[[ServerProcess], None]:
    return lambda server: server.signal(number)


def by_command(*words: str) -> Callable[[ServerProcess], None]:
    def shut_down(server: ServerProcess) -> None:
        with server.wire() as wire:
            wire.send(*words)
            with pytest.raises(ConnectionClosed):
                wire.receive()

    return shut_down


STOP_METHODS = {
    "SIGTERM": by_signal(signal.SIGTERM),
    "SIGINT": by_signal(signal.SIGINT),
    "SHUTDOWN": by_command("SHUTDOWN"),
    "SHUTDOWN NOSAVE": by_command("SHUTDOWN", "NOSAVE"),
    "shutdown save now force": by_command("shutdown", "save", "now", "force"),
}


@pytest.mark.parametrize("way", STOP_METHODS)
def test_idle_server_stops_cleanly_and_keeps_locks(make_server: MakeServer, way: str) -> None:
    server = make_server().start()
    granted = by_field(server.call("LOCK.ACQUIRE", "a", "me", "TTL", 0))
    with server.wire() as idle:
        STOP_METHODS[way](server)
        assert idle.receive_until_closed() == []
    assert server.wait() == 0
    assert "stopping" in server.log()
    assert "stopped" in server.log()
    assert by_field(server.start().call("LOCK.GET", "a"))["version"] == granted["version"]


@pytest.mark.slow
@pytest.mark.parametrize("way", list(STOP_METHODS)[:3])
@pytest.mark.parametrize("snapshot_entries", [1, 1_000_000])
def test_stop_under_load_keeps_history_linearizable(
    make_server: MakeServer, way: str, snapshot_entries: int
) -> None:
    server = make_server(f"--snapshot-entries={snapshot_entries}").start()
    load = Load(server, KEYS, random.Random(1))
    load.run_until_replies(500)
    statuses: list[int] = []

    def stop() -> None:
        STOP_METHODS[way](server)
        statuses.append(server.wait())

    life = History(before={}, commands=load.end(stop), after={})
    assert statuses == [0]
    server.start()
    life.after = holds_of(server)
    check(life)


def test_stop_during_deep_pipeline_persists_all_replied_grants(make_server: MakeServer) -> None:
    server = make_server().start()
    asked = [command("LOCK.ACQUIRE", f"k{n}", "me", "TTL", 0) for n in range(20_000)]
    with server.wire() as wire:
        wire.send_bytes(b"".join(asked[:1_000]))
        wire.receive()
        server.signal(signal.SIGTERM)
        try:
            wire.send_bytes(b"".join(asked[1_000:]))
        except ConnectionError:
            pass
        replies = [by_field(reply) for reply in wire.receive_until_closed()]
    assert server.wait() == 0
    assert len(replies) >= 1
    versions = [reply["version"] for reply in replies]
    assert versions == sorted(set(versions))
    held = holds_of(server.start())
    for number, version in enumerate(versions, 1):
        assert held[f"k{number}"].version == version


def test_stop_during_snapshot_loses_no_locks(make_server: MakeServer) -> None:
    server = make_server().start()
    with server.wire() as wire:
        for start in range(0, 20_000, 1_000):
            wire.pipeline(
                *[("LOCK.ACQUIRE", f"k{n}", "me", "TTL", 0) for n in range(start, start + 1_000)]
            )
        wire.send("RAFT.SNAPSHOT")
        assert server.terminate() == 0
        assert len(wire.receive_until_closed()) <= 1
    assert server.start().call("DBSIZE") == 20_000


def test_repeated_signals_still_exit_with_status_0(make_server: MakeServer) -> None:
    server = make_server().start()
    server.signal(signal.SIGTERM)
    server.signal(signal.SIGTERM)
    server.signal(signal.SIGINT)
    assert server.wait() == 0


@pytest.mark.timing
def test_stalled_client_does_not_delay_stop(make_server: MakeServer) -> None:
    server = make_server().start()
    with server.wire() as wire:
        wire.send_bytes(command("ECHO", "x" * 60_000) * 60)
        server.call("PING")
        began = now_ms()
        assert server.terminate() == 0
        assert now_ms() - began < 10_000


def test_port_can_be_reused_immediately_after_stop(make_server: MakeServer) -> None:
    server = make_server().start()
    for _ in range(3):
        with server.wire() as wire:
            wire.call("PING")
            server.terminate()
            server.start()
    assert server.call("PING") == "PONG"


def test_sigterm_during_startup_loses_no_locks(make_server: MakeServer) -> None:
    server = make_server().start()
    server.call("LOCK.ACQUIRE", "a", "me", "TTL", 0)
    server.kill9()
    for tenths in range(6):
        server.spawn()
        server.exits_within(tenths / 10)
        assert server.terminate() in (0, -signal.SIGTERM)
    assert server.start().call("DBSIZE") == 1
