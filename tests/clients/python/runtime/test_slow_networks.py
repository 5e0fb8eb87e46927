"""Slow lookups and slow links delay calls, but no timeout discards their progress."""

import socket
import time

import pytest

from tests.clients.python.host_names import HOST, host_name
from tests.clients.python.pools import wrapping_pool
from tests.clients.python.programs import Program
from tests.framework.process import ServerProcess
from tests.framework.proxy import Proxy

pytestmark = pytest.mark.e2e


async def test_lookup_is_neither_repeated_nor_part_of_connect_timeout(
    server: ServerProcess, program: Program, name: str
) -> None:
    with host_name(server.port, 1) as host:
        host.lookup_s = 0.6
        client = program.keep(
            program.module.Redis(host=HOST, port=host.port, socket_connect_timeout=0.5)
        )
        assert not await program.lock(client, name, retry_timeout=0).locked()
        assert host.lookups == 1


@pytest.mark.parametrize("is_hung", [False, True], ids=["closed", "hung"])
@pytest.mark.parametrize(
    ("ttl_s", "lookup_s"), [(6, 1.2), pytest.param(30, 5, marks=pytest.mark.slow)]
)
async def test_lock_survives_reconnect_with_slow_lookups(
    server: ServerProcess, program: Program, name: str, is_hung: bool, ttl_s: float, lookup_s: float
) -> None:
    """A lookup takes longer than a renewal attempt."""
    with host_name(server.port, 1 + is_hung) as host:
        client = program.keep(program.module.Redis(host=HOST, port=host.port))
        async with program.lock(client, name, ttl_s, thread_local=False) as lock:
            host.lookup_s = lookup_s
            host.nodes[0].disconnect()
            if is_hung:
                host.nodes[0].freeze()
            assert await lock.reacquire()


async def test_slow_pooled_connection_attempt_is_not_discarded(
    server: ServerProcess, program: Program, name: str
) -> None:
    with host_name(server.port, 1) as host:
        host.lookup_s = 0.7
        timeouts = {"socket_timeout": 0.5, "socket_connect_timeout": 5}
        pool = wrapping_pool(program, host=HOST, port=host.port, **timeouts)
        assert not await program.lock(
            program.keep(program.module.Redis.from_pool(pool)), name
        ).locked()


async def test_reply_may_take_longer_than_timeouts_while_it_arrives(
    server: ServerProcess, program: Program, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    sendall = socket.socket.sendall

    def trickle(sender: socket.socket, data: bytes) -> None:
        if b"waiter_count" not in data:
            return sendall(sender, data)
        for byte in data:
            time.sleep(1.5 / len(data))
            sendall(sender, bytes([byte]))

    monkeypatch.setattr(socket.socket, "sendall", trickle)
    server.call("LOCK.ACQUIRE", name, "other", "TTL", 0)
    with Proxy([server.port]) as link:
        assert await program.lock(
            program.client(link.port, socket_timeout=1), name, retry_timeout=0
        ).locked()
