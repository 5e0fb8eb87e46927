"""The schedule and the decisions of the search for the leader, in virtual time and without a server."""

from collections.abc import Callable
from functools import partial
from types import SimpleNamespace
from typing import Any

import pytest
import redis

from resplock.client.process import process_key
from resplock.client.protocol.effects import PATIENCE_S, Priority, Send
from resplock.client.runtime import connections, leader
from resplock.client.runtime.connections import Channel, Connections
from resplock.client.runtime.nodes import Endpoint
from resplock.client.runtime.pipeline import Pipeline, Request
from resplock.client.runtime.sync_driver import run_blocking
from tests.clients.python.fakes import DISCONNECTED

MASTER, REPLICA = b"*2\r\n+role\r\n+master\r\n", b"*2\r\n+role\r\n+replica\r\n"
HUNG = b""


class Harness:
    """A driver whose nodes are numbered from 0. Each gives one fixed reply to every command."""

    def __init__(self) -> None:
        self.process, self.now = process_key(), 0.0
        self.timers: list[tuple[float, Callable[[], None]]] = []
        self.dials: list[tuple[float, int]] = []
        self.hellos: list[tuple[float, int]] = []
        self.round_trips_s: dict[int, float] = {}
        self.samples_s: dict[int, list[float]] = {}
        """The round trips of a node's next replies, if they differ from that of its handshake."""

    def start(self, *replies: bytes) -> None:
        self.replies = list(replies)
        self.pools = [redis.ConnectionPool(host="127.0.0.1", port=n) for n in range(len(replies))]
        self.endpoints = [Endpoint(pool) for pool in self.pools]
        for each in self.endpoints:
            each.prefers_leader = True
        driver: Any = self
        self.connections = Connections(driver, self.endpoints)
        self.search = leader.LeaderSearch(driver, self.connections)

    def call_later(self, delay_s: float, action: Callable[[], None]) -> None:
        self.timers.append((self.now + delay_s, action))

    def transport(self, pipeline: Pipeline) -> Any:
        return SimpleNamespace(
            start=lambda _: self._connect(pipeline),
            flush=partial(self._serve, pipeline),
            close_if_due=pipeline.must_close,
        )

    def _connect(self, pipeline: Pipeline) -> None:
        pool: Any = pipeline.node.endpoint.pool()
        connection = pipeline.connection = redis.Connection(**pool.connection_kwargs)
        try:
            pipeline.node.choose_ips(connection, [connection.host])
        except redis.ConnectionError as error:
            return pipeline.fail(error)
        self.dials.append((self.now, connection.port))
        pipeline.round_trip_s = self.round_trips_s.get(connection.port, 0.0)
        if self.replies[connection.port] != HUNG:
            pipeline.mark_open()

    def _serve(self, pipeline: Pipeline) -> None:
        node = pipeline.connection.port
        for _ in range(pipeline.poll(self.now).count(b"HELLO")):
            self.hellos.append((self.now, node))
            samples_s = self.samples_s.get(node) or [pipeline.round_trip_s]
            pipeline.feed(self.replies[node], self.now + samples_s.pop(0))

    def connect(self, channel: Channel | None = None) -> Any:
        """Return the connection of a channel, by default that for commands."""
        signal = NeverBlocks()
        channel = channel or self.connections.commands
        return run_blocking(self.connections.get, channel, Send((), 1.0), signal, lambda: False)

    def run(self, seconds: float, *, is_used: bool = True) -> None:
        for _ in range(round(seconds / 0.02)):
            if is_used:
                pipeline = self.connect()
                pipeline.used_at = self.now
                self.search.on_reply(pipeline)
            self.now += 0.02
            for timer in [each for each in self.timers if each[0] <= self.now]:
                self.timers.remove(timer)
                timer[1]()

    @property
    def open_nodes(self) -> list[int]:
        return [each.connection.port for each in self.connections.pipelines]

    def delays_between_searches(self) -> list[float]:
        times = [when for when, node in self.hellos if node == 0]
        return [times[n] - times[n - 1] for n in range(1, len(times))]


class NeverBlocks:
    """A signal for callers whose handshakes finish immediately."""

    def set(self) -> None:
        pass

    async def wait(self, timeout_s: float) -> None:
        pass


@pytest.fixture
def client(monkeypatch: pytest.MonkeyPatch) -> Harness:
    harness = Harness()
    for module in (leader, connections):
        monkeypatch.setattr(module, "clock", lambda: harness.now)
    return harness


def test_client_on_leader_checks_with_jitter_and_never_probes(client: Harness) -> None:
    client.start(MASTER, REPLICA)
    client.run(100)
    delays = client.delays_between_searches()
    assert 2 <= min(delays) < max(delays) - 0.5
    assert max(delays) < 4.1
    assert len(client.dials) == 1


def test_idle_client_sends_nothing(client: Harness) -> None:
    client.start(MASTER, REPLICA)
    client.run(1)
    client.run(100, is_used=False)
    assert len(client.hellos) == 1


def test_client_with_one_ip_address_never_checks(client: Harness) -> None:
    client.start(REPLICA)
    client.run(10)
    assert not client.hellos


def test_list_with_client_that_lacks_option_never_checks(client: Harness) -> None:
    client.start(REPLICA, MASTER)
    client.endpoints[1].prefers_leader = False
    client.run(10)
    assert not client.hellos


def test_searches_back_off_until_failover(client: Harness) -> None:
    client.start(REPLICA, REPLICA)
    client.run(250)
    delays = client.delays_between_searches()
    for number, interval_s in enumerate((4, 8, 16, 30, 30)):
        assert interval_s <= delays[number] < 2 * interval_s + 0.2
    client.connections.failed(client.connections.commands, client.connect(), DISCONNECTED)
    client.replies[0] = MASTER
    client.run(4.5)
    assert client.open_nodes == [0]


@pytest.mark.parametrize(("leader_s", "node"), [(0.0029, 1), (0.0031, 0)])
def test_moves_unless_leader_is_clearly_farther(
    client: Harness, leader_s: float, node: int
) -> None:
    client.round_trips_s = {0: 0.001, 1: leader_s}
    client.start(REPLICA, MASTER)
    client.run(1)
    assert client.open_nodes == [node]


def test_slow_first_samples_do_not_prevent_move(client: Harness) -> None:
    client.round_trips_s, client.samples_s = {1: 0.005}, {1: [0.005] * 5 + [0.0]}
    client.start(REPLICA, MASTER)
    client.run(0.1)
    assert client.open_nodes == [1]


@pytest.mark.parametrize("reply", [HUNG, b"-NOAUTH no\r\n", b":1\r\n", b"_\r\n", b"+OK\r\n"])
def test_failed_probe_is_skipped_and_keeps_failover_order(client: Harness, reply: bytes) -> None:
    client.start(REPLICA, reply, MASTER)
    client.run(PATIENCE_S + 1)
    assert [node for _, node in client.dials] == [0, 1, 2]
    assert client.open_nodes == [2]
    assert not any(each.last_failure for each in client.endpoints)
    assert client.connect(client.connections.waits).connection.port == 0


def test_old_connection_stays_open_for_command_in_flight(client: Harness) -> None:
    client.start(REPLICA, MASTER)
    origin, replies = client.connect(), []
    client.run(0.02)
    origin.submit(Request(b"a", client.now, lambda _, it: replies.append(it)), Priority.OTHER)
    assert origin.poll(client.now) == b"a"
    client.run(1)
    assert (client.connect().connection.port, client.open_nodes) == (1, [0, 1])
    origin.feed(b":1\r\n", client.now)
    assert origin.must_close()
    assert (replies, client.open_nodes) == ([1], [1])


def test_probe_makes_room_for_connection_of_waiters(client: Harness) -> None:
    client.start(REPLICA, HUNG, MASTER)
    client.run(0.5)
    assert client.open_nodes == [0, 1]
    client.connect(client.connections.waits)
    assert client.open_nodes == [0, 0]
    client.run(1)
    assert client.open_nodes == [0, 0]
    client.run(4 + PATIENCE_S)
    assert client.open_nodes == [0, 2]


def test_timer_that_child_inherits_does_nothing(client: Harness) -> None:
    client.start(REPLICA, HUNG, MASTER)
    client.run(0.5)
    client.process += 1
    client.run(10, is_used=False)
    assert [node for _, node in client.dials] == [0, 1]


def test_search_resumes_after_thread_could_not_start(
    client: Harness, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(_: Pipeline) -> None:
        raise RuntimeError("can't start new thread")

    client.start(REPLICA, MASTER)
    origin = client.connect()
    with monkeypatch.context() as patch:
        patch.setattr(origin.transport, "flush", partial(fail, origin))
        client.run(1)
    assert client.open_nodes == [0]
    client.run(4.5)
    assert client.connect().connection.port == 1
