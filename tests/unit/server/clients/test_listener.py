"""The client port is bound early in startup, but accepts connections only once it is opened."""

import asyncio
import contextlib
import errno
import socket
import sys
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from resplock import limits
from resplock.errors import ConfigError
from resplock.server.clients.listener import Listener, SocketFactory, bind, enable_keepalive
from tests.framework.platforms import TCP_KEEPIDLE, needs_linux
from tests.unit.server.peers.nodes import eventually, on_uvloop

HOST = "127.0.0.1"


def ignore(_: socket.socket) -> asyncio.Protocol:
    return asyncio.Protocol()


@contextlib.asynccontextmanager
async def bound(
    port: int = 0, host: str = HOST, new_socket: SocketFactory = socket.socket
) -> AsyncIterator[Listener]:
    listener = await bind(host, port, new_socket)
    try:
        yield listener
    finally:
        listener.close()


@on_uvloop
async def test_connections_are_refused_before_open_and_after_close() -> None:
    clients: list[asyncio.Protocol] = []

    def connect(_: socket.socket) -> asyncio.Protocol:
        clients.append(asyncio.Protocol())
        return clients[-1]

    async with bound() as listener:
        with pytest.raises(ConnectionRefusedError):
            await asyncio.open_connection(HOST, listener.port)
        await listener.open(connect)
        _, writer = await asyncio.open_connection(HOST, listener.port)
        await eventually(lambda: clients)
        writer.close()
        listener.close()
        with pytest.raises(ConnectionRefusedError):
            await asyncio.open_connection(HOST, listener.port)


@needs_linux  # where loopback delivers within the sender's system call
@on_uvloop
async def test_new_connections_are_read_in_the_iteration_after_their_accept() -> None:
    """On a slow disk, every iteration of the event loop takes a sync."""
    iteration = 0
    read_in: list[int] = []

    class Reader(asyncio.Protocol):
        def data_received(self, data: bytes) -> None:
            read_in.append(iteration)

    async with bound() as listener:
        await listener.open(lambda _: Reader())
        with contextlib.ExitStack() as stack:
            for _ in range(limits.ACCEPTED_PER_TURN):
                stack.enter_context(socket.create_connection((HOST, listener.port))).send(b"x")
            while len(read_in) < limits.ACCEPTED_PER_TURN:
                iteration += 1
                await asyncio.sleep(0)
    assert set(read_in) == {2}


@needs_linux
@on_uvloop
async def test_listen_backlog_is_capped_by_somaxconn() -> None:
    made: list[socket.socket] = []

    def new_socket(family: int, kind: int) -> socket.socket:
        made.append(socket.socket(family, kind))
        return made[-1]

    async with bound(new_socket=new_socket) as listener:
        await listener.open(ignore)
        assert queue_length_max(made[0]) == min(somaxconn(), limits.LISTEN_BACKLOG)


def somaxconn() -> int:
    return int(Path("/proc/sys/net/core/somaxconn").read_text())


def queue_length_max(listening: socket.socket) -> int:
    """Return how many connections may wait to be accepted: tcpi_sacked in tcp(7)'s TCP_INFO."""
    info = listening.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 32)
    return int.from_bytes(info[28:32], sys.byteorder)


@on_uvloop
async def test_binding_port_in_use_raises_config_error() -> None:
    async with bound() as first:
        await first.open(ignore)
        with pytest.raises(ConfigError, match=f"cannot listen on {HOST}:{first.port}: .*--port"):
            await bind(HOST, first.port)


@needs_linux  # macOS already rejects the second bind
@on_uvloop
async def test_second_listener_to_open_same_port_raises_config_error() -> None:
    async with bound() as first, bound(first.port) as second:
        await second.open(ignore)
        with pytest.raises(ConfigError, match="choose a different --port"):
            await first.open(ignore)


@pytest.mark.parametrize(
    ("host", "reached"),
    [
        ("localhost", {"127.0.0.1", "::1"}),
        ("*", {"127.0.0.1", "::1"}),
        ("::", {"::1"}),
        ("0.0.0.0", {"127.0.0.1"}),
        ("127.0.0.1", {"127.0.0.1"}),
    ],
)
def test_host_setting_selects_ipv4_and_ipv6_addresses(host: str, reached: set[str]) -> None:
    @on_uvloop
    async def check() -> None:
        found = set()
        async with bound(host=host) as listener:
            await listener.open(ignore)
            for address in ("127.0.0.1", "::1"):
                with contextlib.suppress(ConnectionRefusedError):
                    _, writer = await asyncio.open_connection(address, listener.port)
                    found.add(address)
                    writer.close()
        assert found == reached

    check()


@on_uvloop
async def test_port_in_use_on_one_address_of_host_is_rejected() -> None:
    async with bound(host="::1") as other:
        await other.open(ignore)
        with pytest.raises(ConfigError, match="choose a different --port"):
            await bind("localhost", other.port)


def test_localhost_falls_back_to_ipv4_without_ipv6() -> None:
    real = socket.socket

    def made(family: int, *rest: int) -> socket.socket:
        if family == socket.AF_INET6:
            raise OSError(errno.EAFNOSUPPORT, "Address family not supported by protocol")
        return real(family, *rest)

    @on_uvloop
    async def check() -> None:
        async with bound(host="localhost", new_socket=made) as listener:
            assert listener.port
        with pytest.raises(ConfigError, match="Address family not supported"):
            await bind("::1", 0, made)

    check()


@pytest.mark.parametrize(
    ("interval_s", "expected"), [(300, (1, 300, 100, 3)), (2, (1, 2, 1, 3)), (0, None)]
)
def test_keepalive_options_match_redis(interval_s: int, expected: tuple[int, ...] | None) -> None:
    with socket.socket() as connected:
        untouched = keepalive_of(connected)
        enable_keepalive(connected, interval_s)
        assert keepalive_of(connected) == (expected or untouched)


def test_keepalive_is_enabled_even_if_kernel_rejects_interval() -> None:
    with socket.socket() as connected:
        enable_keepalive(connected, 100_000)
        assert keepalive_of(connected)[0] == 1


def keepalive_of(connected: socket.socket) -> tuple[int, ...]:
    options = (TCP_KEEPIDLE, socket.TCP_KEEPINTVL, socket.TCP_KEEPCNT)
    return (
        bool(connected.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)),
        *(connected.getsockopt(socket.IPPROTO_TCP, option) for option in options),
    )
