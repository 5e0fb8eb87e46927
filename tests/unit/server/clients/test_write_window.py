"""The limit on the pipelined writes that all connections have in flight together."""

import pytest

from resplock import limits
from resplock.server.clients import write_window
from tests.unit.server.fakes import FakeClient, FakeServer, array, call

WINDOW = 64
INCR = array(b"INCR", b"counter")


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch) -> FakeServer:
    monkeypatch.setattr(limits, "WRITE_WINDOW_COMMANDS", WINDOW)
    return FakeServer()


def send(server: FakeServer, data: bytes) -> FakeClient:
    client = server.connect()
    client.send(data)
    server.loop.run()
    return client


def drain(server: FakeServer) -> int:
    """Serve all clients, and return the most writes that were in flight."""
    node, peak = server.engine.node, 0
    while server.engine.waiting:
        peak = max(peak, node.next_sequence - node.resolved)
        server.engine.answer()
        server.loop.run()
    return peak


@pytest.mark.parametrize(
    ("first", "started"), [(WINDOW - 1, WINDOW + 19), (WINDOW, WINDOW), (WINDOW + 1, WINDOW)]
)
def test_pipeline_waits_once_window_is_full(server: FakeServer, first: int, started: int) -> None:
    send(server, INCR * first)
    second = send(server, INCR * 20)
    assert len(server.engine.waiting) == started
    assert not second.connection.idle  # so no timeout closes it
    server.settle()
    assert second.take() == list(range(first + 1, first + 21))


@pytest.mark.parametrize("prefix", [b"", array(b"STRLEN", b"none")], ids=["unparsed", "backlog"])
def test_all_pipelines_are_served_in_order_within_window(server: FakeServer, prefix: bytes) -> None:
    clients = [send(server, prefix + array(b"INCR", b"%d" % each) * 100) for each in range(20)]
    assert drain(server) < 2 * WINDOW
    for client in clients:
        assert client.take() == list(range(0 if prefix else 1, 101))


def test_large_values_count_by_size(server: FakeServer) -> None:
    value = bytes(16 * limits.WRITE_WINDOW_BYTES_PER_COMMAND)
    clients = [send(server, array(b"SET", b"key", value)) for _ in range(10)]
    assert drain(server) == WINDOW // 16
    assert [client.take() for client in clients] == [[b"OK"]] * 10


def test_short_commands_pass_full_window(server: FakeServer) -> None:
    send(server, INCR * 500)
    assert send(server, array(b"PING")).take() == [b"PONG"]
    client = send(server, INCR)
    server.settle()
    assert client.take() == [WINDOW + 1]


def test_pipeline_of_short_reads_waits_too(server: FakeServer) -> None:
    send(server, INCR * WINDOW)
    client, together = server.connect(), send(server, INCR * 3)
    client.send(*[INCR] * 100)
    assert len(server.engine.waiting) == WINDOW + 2
    server.settle()
    assert (len(client.take()), len(together.take())) == (100, 3)


def test_short_pipeline_does_not_wait_for_end_of_long_ones(server: FakeServer) -> None:
    for _ in range(4):
        send(server, INCR * 500)
    client = send(server, INCR * 12)
    server.settle()
    assert client.take()[-1] < 3 * WINDOW


def test_closed_connections_leave_window_and_queue(server: FakeServer) -> None:
    *closing, last = (send(server, INCR * WINDOW) for _ in range(3))
    for client in closing:
        client.transport.lose_connection()
    last.shutdown_write()
    server.settle()
    assert last.take()[-1] == 2 * WINDOW
    assert not last.open


def test_blocked_clients_do_not_fill_window(server: FakeServer) -> None:
    call(server, server.connect(), "LOCK.ACQUIRE key holder")
    for each in range(2 * WINDOW):
        send(server, array(b"LOCK.ACQUIRE", b"key", b"%0300d" % each, b"WAIT", b"60000"))
    server.settle()
    assert len(server.engine.blocked) == 2 * WINDOW


def test_redirected_commands_leave_window(server: FakeServer) -> None:
    send(server, INCR * WINDOW)
    client = send(server, INCR * 20)
    server.engine.waiting.clear()
    server.engine.node.next_sequence = 0
    server.engine.on_turn()
    server.settle()
    assert len(client.take()) == 20


def test_pipelined_reads_are_not_parsed_far_ahead(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "PARSED_COMMANDS_MAX", 200)
    server, pipeline = FakeServer(), array(b"GET", b"key") * 200
    client, *_ = [server.connect() for _ in range(10)]
    client.send(pipeline)
    assert client.memory_bytes < 2 * len(pipeline)
    server.settle()
    assert client.take() == [None] * 200


class Cluster:
    """A flooded node in virtual time, whose writes take a round trip and some CPU time each."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.now_s = 0.0
        monkeypatch.setattr(write_window, "monotonic", lambda: self.now_s)
        self.server = FakeServer()

    def flood(
        self, *, round_trip_s: float, command_s: float, rounds: int, burst: int = 50
    ) -> list[int]:
        """Return the writes in flight in each round. The node replies to `burst` of them at a time."""
        server, in_flight = self.server, []
        clients = [send(server, INCR * 1_000) for _ in range(10)]
        for _ in range(rounds):
            in_flight.append(len(server.engine.waiting))
            self.now_s += round_trip_s
            for done in range(0, in_flight[-1], burst):
                count = min(burst, in_flight[-1] - done)
                self.now_s += count * command_s
                server.engine.answer(count)
                server.loop.run()
            for client in clients:
                client.send(INCR * len(client.take()))
            server.loop.run()
        server.settle()
        return in_flight


@pytest.mark.parametrize("burst", [50, limits.WRITE_WINDOW_COMMANDS])
def test_window_admits_what_slow_node_applies_within_election_timeout(
    monkeypatch: pytest.MonkeyPatch, burst: int
) -> None:
    cluster = Cluster(monkeypatch)
    in_flight = cluster.flood(round_trip_s=0.001, command_s=0.001, rounds=10, burst=burst)
    assert 500 < max(in_flight) < 1_000


def test_window_reaches_full_size_between_distant_nodes(monkeypatch: pytest.MonkeyPatch) -> None:
    """The documented limit: two round trips of 10% of the election timeout each."""
    in_flight = Cluster(monkeypatch).flood(round_trip_s=0.1, command_s=0.00002, rounds=8)
    assert in_flight[-1] >= limits.WRITE_WINDOW_COMMANDS


def test_window_starts_small_again_after_pause(monkeypatch: pytest.MonkeyPatch) -> None:
    """The next pipelines may have more expensive commands."""
    cluster = Cluster(monkeypatch)
    first = cluster.flood(round_trip_s=0.001, command_s=0, rounds=7)
    cluster.now_s += 1
    assert cluster.flood(round_trip_s=0.001, command_s=0, rounds=1) == first[:1] < first[-1:]


@pytest.mark.parametrize(("stay_s", "is_split"), [(0.005, False), (0.5, True)])
def test_growing_window_splits_short_pipelines_only_if_writes_are_slow(
    monkeypatch: pytest.MonkeyPatch, stay_s: float, is_split: bool
) -> None:
    cluster = Cluster(monkeypatch)
    server = cluster.server
    clients = [send(server, INCR * 64) for _ in range(40)]
    cluster.now_s += stay_s
    server.engine.answer()
    server.loop.run()
    in_flight = {client.connection.replies.outstanding for client in clients}
    assert in_flight == {0, 16 if is_split else 64}


@pytest.mark.parametrize(
    ("sync_ms", "commands_per_s", "room"),
    [
        (900, 50_000, limits.WRITE_WINDOW_COMMANDS),
        (625, 500, 128 + 250),
        (125, 50_000, 128),
        (8_000, 400, 128 + 350),
    ],
    ids=["slow disk", "slow disk and CPU", "CPU quota", "stall and slow CPU"],
)
def test_first_long_sync_opens_window_for_what_node_applies_meanwhile(
    sync_ms: int, commands_per_s: int, room: int
) -> None:
    server = FakeServer()
    node = server.engine.node
    node.pacing.apply_rate.record(commands_per_s, 1)
    node.disks.record_sync(1_000, sync_ms * 1000)
    for _ in range(50):
        send(server, INCR * 100)
    assert room <= len(server.engine.waiting) < room + 100
