"""Admission, deadlines, passwords, memory, and log lines about clients."""

import asyncio
import resource
import socket
from collections.abc import Iterator
from typing import Any, cast

import pytest
from structlog.testing import capture_logs

from resplock import limits
from resplock.resp.commands import COMMANDS, Command
from resplock.server.clients import registry
from resplock.server.reporting import throttled_warnings
from tests.framework.platforms import TCP_KEEPIDLE
from tests.unit.server.fakes import (
    FakeClient,
    FakeServer,
    FakeTransport,
    array,
    ask,
    open_write_window,
)

SECOND_MS = 1_000
ACQUIRE = array(b"LOCK.ACQUIRE", b"a", b"me")


class Clock:
    """A fake monotonic clock."""

    def __init__(self) -> None:
        self.now_ms = 1_000_000

    def __call__(self) -> int:
        return self.now_ms


@pytest.fixture(autouse=True)
def log() -> Iterator[list[Any]]:
    with capture_logs() as entries:
        yield entries


@pytest.fixture(autouse=True)
def clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    clock = Clock()
    monkeypatch.setattr(registry, "now_ms", clock)
    monkeypatch.setattr(throttled_warnings, "now_ms", clock)
    return clock


def started(**settings: Any) -> FakeServer:
    server = FakeServer(**{"maxclients": 50, **settings})
    server.clients.start()
    return server


def sweep_for(server: FakeServer, clock: Clock, duration_ms: int) -> None:
    """Let time pass, with about a sweep each second."""
    for _ in range(10 * duration_ms // SECOND_MS):
        clock.now_ms += SECOND_MS // 10
        server.loop.fire_timers()
        server.loop.run()


def text(replies: list[Any]) -> list[str]:
    return [
        reply.decode() if isinstance(reply, bytes) else str(reply).split(" ")[0]
        for reply in replies
    ]


# --- admission -----------------------------------------------------------------------------------

LOOPBACK = [
    ("127.0.0.1", 1),
    ("127.8.9.10", 1),
    ("::1", 1, 0, 0),
    ("::ffff:127.0.0.1", 1, 0, 0),
]
REMOTE = [
    ("10.0.0.1", 1),
    ("192.168.1.1", 1),
    ("8.8.8.8", 1),
    ("::ffff:10.0.0.1", 1, 0, 0),
    ("fe80::1%eth0", 1, 0, 2),
    ("2001:db8::1", 1, 0, 0),
    ("::", 1, 0, 0),
    ("localhost", 1),
    ("", 1),
]


@pytest.mark.parametrize("peer", LOOPBACK)
def test_protected_mode_admits_loopback_clients(peer: Any) -> None:
    client = FakeServer().connect(peer)
    client.call(b"PING")
    assert client.take() == [b"PONG"]


def test_protected_mode_admits_client_with_same_address_as_server() -> None:
    """A cluster node may listen only on its network address."""
    client = FakeServer().connect(("10.0.0.1", 1), local=("10.0.0.1", 7379))
    client.call(b"PING")
    assert client.take() == [b"PONG"]


@pytest.mark.parametrize("peer", REMOTE)
def test_protected_mode_rejects_remote_clients(peer: Any) -> None:
    server = FakeServer()
    client = server.connect(peer)
    [refusal] = client.take()
    assert str(refusal).startswith("DENIED resplock is running in protected mode")
    client.send(array(b"PING"))
    server.loop.run()
    assert client.take() == []
    assert client.transport.closed
    assert (
        len(server.clients),
        server.clients.connections_rejected,
        server.clients.connections_received,
    ) == (0, 1, 1)


@pytest.mark.parametrize("settings", [{"requirepass": "secret"}, {"protected_mode": False}])
@pytest.mark.parametrize("peer", REMOTE)
def test_password_or_opt_out_admits_remote_clients(peer: Any, settings: dict[str, Any]) -> None:
    server = FakeServer(**settings)
    client = server.connect(peer)
    client.call(b"AUTH", b"default", b"secret")
    assert client.take() == [b"OK"]
    assert len(server.clients) == 1


def test_client_that_disconnects_before_admission_is_closed_quietly() -> None:
    """Its socket no longer has a peer name, so it does not count as a loopback client either."""
    server = FakeServer()
    client = server.connect(None)
    server.loop.run()
    assert client.transport.closed
    assert server.clients.connections_rejected == 0, "it is no trouble to be told of"
    client = FakeServer(protected_mode=False).connect(None)
    assert client.open
    client.transport.lose_connection(ConnectionResetError())


def test_admitted_client_gets_tcp_keepalive() -> None:
    server = FakeServer()
    asker = server.connect()
    assert ask(server, asker, b"CONFIG", b"SET", b"tcp-keepalive", b"60") == [b"OK"]
    assert ask(server, asker, b"CONFIG", b"GET", b"tcp-keepalive") == [[b"tcp-keepalive", b"60"]]
    with socket.socket() as connected:
        connection = server.clients.connect(connected)
        transport = FakeTransport(server.loop, connection, ("127.0.0.1", 1), None)
        assert server.clients.admit(connection, cast(asyncio.Transport, transport)) is None
        assert connected.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
        assert connected.getsockopt(socket.IPPROTO_TCP, TCP_KEEPIDLE) == 60


def test_connection_beyond_maxclients_is_rejected() -> None:
    server = FakeServer(maxclients=2)
    one, two = server.connect(), server.connect()
    three = server.connect()
    server.loop.run()
    assert text(three.take()) == ["ERR"]
    assert three.transport.closed
    assert (len(server.clients), server.clients.connections_rejected) == (2, 1)
    one.call(b"QUIT")
    server.loop.run()
    four = server.connect()
    four.call(b"PING")
    two.call(b"PING")
    assert (four.take(), two.take()) == ([b"PONG"], [b"PONG"])


def test_client_ids_are_not_reused() -> None:
    server = FakeServer()
    first = server.connect()
    first.transport.lose_connection()
    second = server.connect()
    assert second.connection.id > first.connection.id
    assert server.clients.get(first.connection.id) is None
    assert server.clients.get(second.connection.id) is second.connection


@pytest.mark.parametrize(
    ("soft", "hard", "wanted", "granted", "soft_after"),
    [
        (1024, 1_048_576, 10_000, 10_000, 21_024),
        (1024, 4096, 10_000, 3_968, 4_096),
        (1024, 1024, 500, 500, 1024),
        (1024, 1024, 896, 896, 1024),
        (100, 100, 500, 1, 100),
        (256, resource.RLIM_INFINITY, 10_000, 10_000, 21_024),
        (resource.RLIM_INFINITY, resource.RLIM_INFINITY, 10_000, 10_000, resource.RLIM_INFINITY),
    ],
)
def test_maxclients_reserves_file_descriptors_for_server(
    monkeypatch: pytest.MonkeyPatch,
    log: list[Any],
    soft: int,
    hard: int,
    wanted: int,
    granted: int,
    soft_after: int,
) -> None:
    limit = [soft, hard]
    monkeypatch.setattr(resource, "getrlimit", lambda _: tuple(limit))
    monkeypatch.setattr(resource, "setrlimit", lambda _, new: limit.__setitem__(slice(None), new))
    server = started(maxclients=wanted)
    assert server.clients.maxclients == granted
    assert limit == [soft_after, hard]
    assert len(log) == (granted < wanted)


def test_maxclients_is_lowered_if_setrlimit_fails(monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*_: Any) -> None:
        raise ValueError("current limit exceeds maximum limit")

    monkeypatch.setattr(resource, "getrlimit", lambda _: (256, resource.RLIM_INFINITY))
    monkeypatch.setattr(resource, "setrlimit", refuse)
    assert started(maxclients=10_000).clients.maxclients == 128


# --- passwords -----------------------------------------------------------------------------------


def every_command() -> list[Command]:
    return [
        each
        for command in COMMANDS.values()
        for each in command.walk()
        if not each.subcommands or each.bare
    ]


@pytest.mark.standard
@pytest.mark.parametrize("command", every_command(), ids=lambda command: command.name)
def test_unauthenticated_client_gets_noauth_for_other_commands(command: Command) -> None:
    server = FakeServer(requirepass="secret")
    client = server.connect()
    client.call(*(word.encode() for word in command.words))
    server.settle()
    allowed = command.name in {"AUTH", "HELLO", "QUIT", "RESET"}
    replies = client.take()
    assert (text(replies) == ["NOAUTH"]) == (not allowed or command.name == "HELLO")
    assert not server.engine.waiting


def test_auth_and_reset_take_effect_in_pipeline_order() -> None:
    server = FakeServer(requirepass="secret")
    client = server.connect()
    large = array(b"ECHO", b"x" * limits.ARGUMENT_BYTES_MAX)
    client.send(
        array(b"PING")
        + array(b"AUTH", b"wrong")
        + ACQUIRE
        + array(b"AUTH", b"nobody", b"secret")
        + array(b"AUTH", b"secret")
        + array(b"PING")
        + large
        + array(b"LOCK.KEEPALIVE", b"me")
        + array(b"RESET")
        + ACQUIRE
        + array(b"AUTH", b"default", b"secret")
        + array(b"DBSIZE")
    )
    server.settle()
    replies = client.take()
    assert text(replies[:4]) == ["NOAUTH", "WRONGPASS", "NOAUTH", "WRONGPASS"]
    assert replies[4:8] == [b"OK", b"PONG", b"x" * limits.ARGUMENT_BYTES_MAX, 0]
    assert replies[8] == b"RESET"
    assert text(replies[9:10]) == ["NOAUTH"]
    assert replies[10:] == [b"OK", 0]


@pytest.mark.parametrize(
    "greeting",
    [
        [b"HELLO", b"2", b"AUTH", b"default", b"secret"],
        [b"HELLO", b"3", b"AUTH", b"default", b"secret", b"SETNAME", b"joe"],
    ],
)
def test_hello_with_auth_authenticates_and_sets_protocol(greeting: list[bytes]) -> None:
    client = FakeServer(requirepass="secret").connect()
    client.call(*greeting)
    assert client.connection.login.authenticated
    assert client.connection.protocol_version == int(greeting[1])
    assert client.connection.session.name == (b"joe" if b"SETNAME" in greeting else b"")


@pytest.mark.parametrize(
    ("greeting", "code"),
    [
        ([b"HELLO"], "NOAUTH"),
        ([b"HELLO", b"3"], "NOAUTH"),
        ([b"HELLO", b"3", b"AUTH", b"default", b"wrong", b"SETNAME", b"joe"], "WRONGPASS"),
        ([b"HELLO", b"3", b"AUTH", b"other", b"secret"], "WRONGPASS"),
        ([b"HELLO", b"4", b"AUTH", b"default", b"secret"], "NOPROTO"),
        ([b"HELLO", b"3", b"SETNAME", b"joe"], "NOAUTH"),
    ],
)
def test_failed_hello_changes_no_connection_state(greeting: list[bytes], code: str) -> None:
    client = FakeServer(requirepass="secret").connect()
    client.call(*greeting)
    assert text(client.take()) == [code]
    assert not client.connection.login.authenticated
    assert (client.connection.protocol_version, client.connection.session.name) == (2, b"")


@pytest.mark.parametrize(
    "request_",
    [
        array(*[b"PING"] * (limits.ARGUMENTS_UNAUTHENTICATED_MAX + 1)),
        array(b"AUTH", b"x" * (limits.ARGUMENT_BYTES_UNAUTHENTICATED_MAX + 1)),
        b"*1000000\r\n",
        b"*2\r\n$1000000\r\n",
        b"x" * 20_000,
    ],
)
def test_large_request_before_auth_is_protocol_error(request_: bytes) -> None:
    server = FakeServer(requirepass="secret")
    client = server.connect()
    client.send(request_)
    server.settle()
    assert str(client.take()[-1]).startswith("ERR Protocol error: ")
    assert client.transport.ended


def test_reset_restores_unauthenticated_request_limits() -> None:
    server = FakeServer(requirepass="secret")
    client = server.connect()
    client.send(array(b"AUTH", b"secret") + array(b"RESET"))
    client.send(array(*[b"PING"] * (limits.ARGUMENTS_UNAUTHENTICATED_MAX + 1)))
    server.settle()
    assert str(client.take()[-1]).startswith("ERR Protocol error: ")


def test_auth_without_configured_password_needs_default_user() -> None:
    client = FakeServer().connect()
    client.send(array(b"AUTH", b"x") + array(b"AUTH", b"default", b"x"))
    client.send(array(b"AUTH", b"other", b"x"))
    error, ok, wrong = client.take()
    assert str(error).startswith("ERR AUTH <password> called without any password configured")
    assert ok == b"OK"
    assert str(wrong).startswith("WRONGPASS")


def test_password_is_binary_safe() -> None:
    client = FakeServer(requirepass=b"\xff\xfe\xe2\x82".decode(errors="surrogateescape")).connect()
    client.send(array(b"AUTH", b"\xff\xfe\xe2") + array(b"AUTH", b"\xff\xfe\xe2\x82"))
    assert text(client.take()) == ["WRONGPASS", "OK"]


# --- CLIENT KILL ---------------------------------------------------------------------------------


@pytest.fixture
def three() -> tuple[FakeServer, list[FakeClient]]:
    server = FakeServer()
    return server, [server.connect(("127.0.0.1", 5_000 + number)) for number in range(3)]


@pytest.mark.parametrize(
    ("arguments", "reply", "survivors"),
    [
        ([b"127.0.0.1:5001"], b"OK", {1, 3}),
        ([b"127.0.0.1:9"], "ERR No such client", {1, 2, 3}),
        ([b"ID", b"2"], 1, {1, 3}),
        ([b"ID", b"9"], 0, {1, 2, 3}),
        ([b"ADDR", b"127.0.0.1:5002"], 1, {1, 2}),
        ([b"LADDR", b"127.0.0.1:7379"], 2, {1}),
        ([b"LADDR", b"127.0.0.1:1"], 0, {1, 2, 3}),
        ([b"TYPE", b"normal"], 2, {1}),
        ([b"TYPE", b"pubsub"], 0, {1, 2, 3}),
        ([b"USER", b"default"], 2, {1}),
        ([b"USER", b"nobody"], "ERR No such user 'nobody'", {1, 2, 3}),
        ([b"ID", b"2", b"USER", b"nobody"], "ERR No such user 'nobody'", {1, 2, 3}),
        ([b"ID", b"1"], 0, {1, 2, 3}),
        ([b"ID", b"1", b"SKIPME", b"no"], 1, {2, 3}),
        ([b"SKIPME", b"no"], 3, set()),
        ([b"127.0.0.1:5000"], b"OK", {2, 3}),
    ],
)
def test_client_kill_closes_clients_that_match_filter(
    three: tuple[FakeServer, list[FakeClient]],
    arguments: list[bytes],
    reply: Any,
    survivors: set[int],
) -> None:
    server, [one, _, _] = three
    one.send(array(b"CLIENT", b"KILL", *arguments) + array(b"LOCK.ACQUIRE", b"a", b"me"))
    server.settle()
    replies = one.take()
    assert replies[0] == reply or str(replies[0]) == reply
    assert len(replies) == 1 + (1 in survivors), "one that has killed itself runs nothing more"
    assert server.engine.table.totals.acquisitions == (1 in survivors)
    assert {connection.id for connection in server.clients} == survivors


def test_self_kill_with_replies_off_is_silent(
    three: tuple[FakeServer, list[FakeClient]],
) -> None:
    server, [one, _, _] = three
    one.send(array(b"CLIENT", b"REPLY", b"OFF"))
    one.send(array(b"CLIENT", b"KILL", b"SKIPME", b"no", b"ID", b"1"))
    server.settle()
    assert one.received == b""
    assert one.transport.closed


def test_client_kill_interrupts_flooding_client(
    three: tuple[FakeServer, list[FakeClient]],
) -> None:
    server, [one, two, _] = three
    two.send(array(b"PING") * 20_000)
    one.call(b"CLIENT", b"KILL", b"ID", b"2")
    server.settle()
    assert two.transport.closed
    assert two.connection.flow.commands_run < 5_000


# --- deadlines -----------------------------------------------------------------------------------


@pytest.mark.parametrize("count", [1, 100, 101, 300, 1_500])
def test_each_connection_is_swept_once_per_second(count: int, monkeypatch) -> None:
    server = started(maxclients=count)
    for _ in range(count):
        server.connect()
    checked: list[object] = []
    monkeypatch.setattr(
        server.clients.liveness, "has_timed_out", lambda connection, _: checked.append(connection)
    )
    elapsed_s = 0.0
    while elapsed_s < 4.99:
        server.loop.fire_timers()
        [timer] = server.loop.timers
        elapsed_s += timer.delay_s
    assert len(checked) == 5 * count


def test_incomplete_command_times_out(clock: Clock) -> None:
    server = started()
    slow, quick = server.connect(), server.connect()
    slow.send(b"*2\r\n$4\r\nECHO\r\n$100\r\n")
    for _ in range(30):
        quick.send(b"*1\r\n$4\r\nPI")
        slow.send(b"x")
        sweep_for(server, clock, SECOND_MS)
        quick.send(b"NG\r\n")
    assert slow.transport.closed
    assert quick.open
    assert quick.take() == [b"PONG"] * 30


def test_incomplete_inline_command_times_out(clock: Clock) -> None:
    server = started()
    client = server.connect()
    for _ in range(30):
        if client.open:
            client.send(b"x")
        sweep_for(server, clock, SECOND_MS)
    assert client.transport.closed


def test_command_timeout_starts_at_first_byte_of_command(clock: Clock) -> None:
    server = started()
    client = server.connect()
    sweep_for(server, clock, 60 * SECOND_MS)
    client.send(b"*1\r\n")
    sweep_for(server, clock, limits.PARTIAL_COMMAND_MS_MAX // 2)
    assert client.open
    sweep_for(server, clock, limits.PARTIAL_COMMAND_MS_MAX)
    assert client.transport.closed


def test_completed_empty_request_resets_command_timeout(clock: Clock) -> None:
    server = started()
    client = server.connect()
    client.send(b"*0\r")
    sweep_for(server, clock, 2 * SECOND_MS)
    client.send(b"\n")
    sweep_for(server, clock, 60 * SECOND_MS)
    client.send(b"*1\r\n")
    sweep_for(server, clock, 2 * SECOND_MS)
    assert client.open


def test_client_waiting_for_reply_does_not_time_out(clock: Clock) -> None:
    server = started(timeout=5)
    client = server.connect()
    client.send(ACQUIRE + array(b"PING") + b"*1\r\n")
    sweep_for(server, clock, 60 * SECOND_MS)
    assert client.open
    server.settle()
    assert len(client.take()) == 2


@pytest.mark.parametrize("first", [b"*1\r\n", b"PING\r\n", array(b"AUTH", b"wrong"), b"x"])
def test_client_that_sends_data_must_authenticate_in_time(clock: Clock, first: bytes) -> None:
    server = started(requirepass="secret")
    client = server.connect()
    client.send(first)
    sweep_for(server, clock, limits.UNAUTHENTICATED_MS_MAX)
    assert client.open
    sweep_for(server, clock, 3 * SECOND_MS)
    assert client.transport.closed


def test_repeated_commands_do_not_extend_auth_timeout(clock: Clock) -> None:
    server = started(requirepass="secret")
    client = server.connect()
    for _ in range(10):
        if client.open:
            client.send(b"PING\r\n")
        sweep_for(server, clock, SECOND_MS)
    assert client.transport.closed


def test_auth_timeout_does_not_start_before_first_byte(clock: Clock) -> None:
    """A connection pool opens connections before it uses them."""
    server = started(requirepass="secret")
    client = server.connect()
    sweep_for(server, clock, 3_600 * SECOND_MS)
    assert client.open
    client.send(b"*2\r\n$4\r\nAUTH\r\n$6\r\n")
    sweep_for(server, clock, 2 * SECOND_MS)
    client.send(b"secret\r\n")
    sweep_for(server, clock, 3_600 * SECOND_MS)
    assert client.take() == [b"OK"]
    assert client.open


def test_idle_connection_does_not_time_out_after_reset(clock: Clock) -> None:
    server = started(requirepass="secret")
    client = server.connect()
    client.send(array(b"AUTH", b"secret") + array(b"RESET"))
    sweep_for(server, clock, 3_600 * SECOND_MS)
    assert client.open


def test_timeout_setting_closes_idle_clients_except_subscribers(clock: Clock) -> None:
    forever, limited = started(), started(timeout=30)
    patient, idle, busy = forever.connect(), limited.connect(), limited.connect()
    subscriber, watcher = limited.connect(), limited.connect()
    subscriber.call(b"SUBSCRIBE", b"a")
    watcher.send(array(b"HELLO", b"3") + array(b"LOCK.WATCH", b"me"))
    limited.settle()
    for _ in range(60):
        busy.call(b"PING")
        sweep_for(forever, clock, SECOND_MS)
        sweep_for(limited, clock, SECOND_MS)
    assert patient.open
    assert busy.open
    assert subscriber.open
    assert watcher.open
    assert not idle.open


def test_client_alive_closes_client_that_stays_silent(clock: Clock) -> None:
    server = started()
    silent, heard, released = server.connect(), server.connect(), server.connect()
    for client in (silent, heard, released):
        client.send(array(b"CLIENT", b"ALIVE", b"9000"))
    released.send(array(b"CLIENT", b"ALIVE", b"0"))
    server.settle()
    assert (heard.take(), released.take()) == ([b"OK"], [b"OK"] * 2)
    for _ in range(8):
        sweep_for(server, clock, SECOND_MS)
    heard.call(b"PING")
    assert silent.open
    for _ in range(4):
        sweep_for(server, clock, SECOND_MS)
    assert (silent.open, heard.open, released.open) == (False, True, True)


def test_client_alive_spares_client_waiting_for_reply(clock: Clock) -> None:
    server = started()
    client = server.connect()
    client.send(array(b"CLIENT", b"ALIVE", b"2000") + ACQUIRE)
    sweep_for(server, clock, 60 * SECOND_MS)
    assert client.open


def test_idle_time_counts_from_last_command(clock: Clock) -> None:
    server = started()
    client = server.connect()
    client.call(b"PING")
    sweep_for(server, clock, SECOND_MS)
    clock.now_ms += 7_000
    assert 7_000 <= server.clients.idle_ms(client.connection) <= 8_000
    client.call(b"PING")
    assert server.clients.idle_ms(client.connection) == 0


# --- unread replies -------------------------------------------------------------------------------


def stalled_client(server: FakeServer) -> FakeClient:
    client = server.connect()
    client.transport.stalled = True
    client.call(b"LOCK.ACQUIRE", b"a", b"o" * 4_000)
    with open_write_window():
        client.send(array(b"LOCK.ACQUIRE", b"a", b"me") * 1_000)
    server.settle()
    return client


def test_client_over_output_limit_for_too_long_is_closed(clock: Clock) -> None:
    server = started()
    client = stalled_client(server)
    assert client.connection.endpoint.unsent_bytes > limits.OUTPUT_BUFFER_BYTES_MAX
    sweep_for(server, clock, limits.UNREAD_MS_MAX)
    assert client.open
    sweep_for(server, clock, 3 * SECOND_MS)
    assert client.transport.aborted
    assert len(server.clients) == 0


def test_slow_reader_over_output_limit_is_not_closed(clock: Clock) -> None:
    server = started()
    client = stalled_client(server)
    for _ in range(50):
        client.transport.drain(10_000)
        sweep_for(server, clock, SECOND_MS)
    assert client.open
    client.transport.drain()
    assert len(client.take()) == 1_001


def test_stalled_client_below_output_limit_is_not_closed(clock: Clock) -> None:
    server = started()
    client = server.connect()
    client.transport.stalled = True
    client.send(array(b"ECHO", b"x" * 10_000) * 50)
    sweep_for(server, clock, 3_600 * SECOND_MS)
    assert client.open


@pytest.mark.parametrize("how", ["quit", "half-close", "garbage"])
def test_closing_client_must_read_remaining_replies_in_time(clock: Clock, how: str) -> None:
    server = started()
    client = server.connect()
    client.transport.stalled = True
    client.call(b"ECHO", b"x" * 1_000)
    match how:
        case "quit":
            client.call(b"QUIT")
        case "half-close":
            client.send(ACQUIRE)
            client.shutdown_write()
        case "garbage":
            client.send(b"*x\r\n")
    server.settle()
    assert not client.transport.closed
    sweep_for(server, clock, limits.UNREAD_MS_MAX + 3 * SECOND_MS)
    assert client.transport.closed
    assert len(server.clients) == 0


# --- memory --------------------------------------------------------------------------------------


def test_client_memory_limit_evicts_largest_clients(
    monkeypatch: pytest.MonkeyPatch, clock: Clock, log: list[Any]
) -> None:
    monkeypatch.setattr(limits, "CLIENTS_BYTES_MAX", 3_000_000)
    server = started()
    small = server.connect()
    small.send(b"*2\r\n$4\r\nECHO\r\n$1000\r\nx")
    large = [server.connect() for _ in range(5)]
    for client in large:
        client.send(array(b"INFO", *[b"x" * 60_000] * 12)[:-1])
    sweep_for(server, clock, SECOND_MS)
    assert small.open
    assert sum(client.open for client in large) == 2
    assert sum(client.memory_bytes for client in large if client.open) < 3_000_000
    assert {entry["event"] for entry in log} == {
        "client closed: client memory limit exceeded, evicting the largest consumer"
    }


def test_async_waits_count_toward_client_memory_limit(
    monkeypatch: pytest.MonkeyPatch, clock: Clock
) -> None:
    monkeypatch.setattr(limits, "CLIENTS_BYTES_MAX", 30_000)
    server = started()
    client = server.connect()
    client.call(b"HELLO", b"3", b"ASYNCWAIT")
    client.take()
    for number in range(100):
        client.send(array(b"LOCK.ACQUIRE", b"job", b"owner-%d" % number, b"WAIT", b"60000"))
        assert client.take() == [b"WAITING"]
    sweep_for(server, clock, 2 * SECOND_MS)
    assert not client.open


def test_memory_burst_evicts_clients_before_next_sweep(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "CLIENTS_BYTES_MAX", 20 << 20)
    server = started(maxclients=200)
    crowd = [server.connect() for _ in range(150)]
    data = array(b"INFO", *[b"x" * 60_000] * 17)[:-1]
    for client in crowd:
        for begin in range(0, len(data), 200_000):
            if client.open:
                client.send(data[begin : begin + 200_000])
    held = sum(client.memory_bytes for client in crowd if client.open)
    assert held < (20 << 20) + (34 << 20)


def test_unread_replies_count_toward_client_memory_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "CLIENTS_BYTES_MAX", 20 << 20)
    server = started()
    crowd = [stalled_client(server) for _ in range(20)]
    assert sum(client.memory_bytes for client in crowd if client.open) < (20 << 20) + (34 << 20)
    assert 0 < sum(client.open for client in crowd) < 20


def test_client_with_completed_pipeline_holds_no_memory() -> None:
    server = started()
    client = server.connect()
    client.send(ACQUIRE * 100)
    server.settle()
    assert client.memory_bytes == 0


# --- logging --------------------------------------------------------------------------------------


def test_repeated_warning_is_logged_once_a_minute_with_count(clock: Clock, log: list[Any]) -> None:
    server = started(requirepass="secret")
    for _ in range(200):
        client = server.connect()
        client.call(b"AUTH", b"wrong")
        client.transport.lose_connection()
    assert [entry["event"] for entry in log].count("audit") == limits.FAILED_LOGINS_LOGGED_PER_S
    log[:] = [entry for entry in log if entry["event"] != "audit"]
    assert [(entry["event"], entry["count"]) for entry in log] == [
        ("authentication failed: invalid username or password", 1)
    ]
    sweep_for(server, clock, 59 * SECOND_MS)
    assert len(log) == 1
    sweep_for(server, clock, 2 * SECOND_MS)
    assert [entry["count"] for entry in log] == [1, 199]
    assert 59 <= log[1]["last_seconds_ago"] <= 62, "it does not look as if it went on"
    sweep_for(server, clock, 3_600 * SECOND_MS)
    assert len(log) == 2, "nothing more has happened"
    client = server.connect()
    client.call(b"AUTH", b"wrong")
    log[:] = [entry for entry in log if entry["event"] != "audit"]
    assert [entry["count"] for entry in log] == [1, 199, 1]
    assert log[2]["address"] == "127.0.0.1:50000"


def test_warnings_are_throttled_per_kind_and_contain_no_client_input(log: list[Any]) -> None:
    server = FakeServer(maxclients=1, requirepass="secret")
    for _ in range(50):
        client = server.connect()
        client.send(array(b"AUTH", b"evil\n[error] forged") + b"*evil\n\r\n")
        server.connect()
        server.settle()
    trail = [entry for entry in log if entry["event"] == "audit"]
    log[:] = [entry for entry in log if entry["event"] != "audit"]
    assert {entry["user"] for entry in trail} == {"default"}
    assert sorted(entry["event"] for entry in log) == [
        "authentication failed: invalid username or password",
        "client closed: RESP protocol error",
        "client rejected: maxclients reached",
    ]
    assert "evil" not in str(log)


def test_repeated_timeout_closes_are_logged_once(clock: Clock, log: list[Any]) -> None:
    server = started(requirepass="secret")
    for _ in range(40):
        server.connect().send(b"*1\r\n")
    sweep_for(server, clock, 50 * SECOND_MS)
    assert len(server.clients) == 0
    assert [entry["event"] for entry in log] == ["client closed: authentication timeout"]
