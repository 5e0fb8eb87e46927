"""A program of test_forks.py: it forks while one of the client's threads builds a TLS context.

OpenSSL holds its mutexes only briefly, so a mutex around the loading of certificates stands in for them.

usage: python -m tests.clients.python.applications.tls_fork SCENARIO PORT TLS_PORT TLS_ARGUMENTS_AS_JSON
"""

import asyncio
import json
import os
import signal
import socket
import ssl
import sys
import threading
import time
from collections.abc import Callable
from typing import Any

import redis
import redis.asyncio
import redis.utils

import resplock
from resplock.client.runtime import forks, tls
from tests.framework.waiting import DEADLINE_S

is_loading, is_forking, openssl_mutex = threading.Event(), threading.Event(), threading.Lock()
load = ssl.SSLContext.load_verify_locations


def load_until_after_fork_starts(*arguments: Any, **options: Any) -> None:
    with openssl_mutex:
        is_loading.set()
        is_forking.wait(DEADLINE_S)
        time.sleep(0.2)  # a fork that does not wait has time to overtake this thread
        load(*arguments, **options)


def slow_down_next_context() -> None:
    getattr(redis.utils, "_SHARED_SSL_CONTEXTS", {}).clear()
    ssl.SSLContext.load_verify_locations = load_until_after_fork_starts


def fork(in_child: Callable[[], bool] = lambda: not openssl_mutex.locked()) -> None:
    is_forking.set()
    if not (child := os.fork()):
        os._exit(0 if in_child() else 1)
    assert os.waitpid(child, 0)[1] == 0, "the child has inherited a locked mutex"


def probe(port: int, secure: dict[str, Any]) -> None:
    slow_down_next_context()
    clients = [redis.Redis(port=port), redis.Redis(**secure)]
    resplock.Lock(clients, "tls-fork", prefer_leader=True).locked()
    assert is_loading.wait(DEADLINE_S)
    fork()


def asyncio_probe(port: int, secure: dict[str, Any]) -> None:
    async def main() -> None:
        clients = [redis.asyncio.Redis(port=port), redis.asyncio.Redis(**secure)]
        await resplock.AsyncLock(clients, "tls-fork", prefer_leader=True).locked()
        assert await asyncio.to_thread(is_loading.wait, DEADLINE_S)
        fork()

    slow_down_next_context()
    asyncio.run(main())


def loss_listener(port: int, secure: dict[str, Any]) -> None:
    tls.REUSE_S = 0
    with resplock.Lock(redis.Redis(**secure), "tls-fork"):
        slow_down_next_context()
        assert is_loading.wait(DEADLINE_S)
        fork()


def checked_connection(port: int, secure: dict[str, Any]) -> None:
    class Pool(redis.ConnectionPool):
        def get_connection(self, *arguments: Any, **options: Any) -> Any:
            return super().get_connection(*arguments, **options)

    settings = {name: value for name, value in secure.items() if name != "ssl"}
    pool = Pool(redis.SSLConnection, **settings)
    client = redis.Redis(connection_pool=pool)
    client.ping()
    pool.disconnect()
    slow_down_next_context()
    threading.Thread(target=resplock.Lock(client, "tls-fork").locked, daemon=True).start()
    assert is_loading.wait(DEADLINE_S)
    fork()


def hung_handshake(port: int, secure: dict[str, Any]) -> None:
    """It delays only the first fork, and only up to the limit. The child can connect."""
    forks.WAIT_MAX_S = 0.1
    with socket.create_server(("127.0.0.1", 0)) as hung:
        address = {"host": "127.0.0.1", "port": hung.getsockname()[1]}
        client = redis.Redis(
            **{**secure, **address}, socket_timeout=600, socket_connect_timeout=600
        )
        lock = resplock.Lock(client, "tls-fork", retry_timeout=0)
        try:
            lock.locked()
        except redis.TimeoutError:
            fork(lambda: not resplock.Lock(redis.Redis(**secure), "tls-fork/free").locked())
            forks.WAIT_MAX_S = 600
            fork()
        else:
            raise AssertionError("the hung node has replied")


def unreachable_node(port: int, secure: dict[str, Any]) -> None:
    """A TCP connect delays no fork. Python would discard a signal handler's exception during that wait."""
    forks.WAIT_MAX_S = 600
    is_connecting = threading.Event()

    def connect_forever(*_: Any) -> None:
        is_connecting.set()
        threading.Event().wait()

    socket.socket.connect = connect_forever
    threading.Thread(target=resplock.Lock(redis.Redis(**secure), "a").locked, daemon=True).start()
    assert is_connecting.wait(DEADLINE_S)
    fork()


SCENARIOS = (
    probe,
    asyncio_probe,
    loss_listener,
    checked_connection,
    hung_handshake,
    unreachable_node,
)

if __name__ == "__main__":
    signal.alarm(int(2 * DEADLINE_S))
    forks.WAIT_MAX_S = DEADLINE_S  # for a slow machine
    arguments = {"host": "localhost", "port": int(sys.argv[3]), **json.loads(sys.argv[4])}
    globals()[sys.argv[1]](int(sys.argv[2]), arguments)
