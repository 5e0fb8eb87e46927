"""Closing a TLS client while a lock's background thread waits for a reply."""

import fcntl
import os
import ssl
import threading

import pytest
import redis

import resplock
from resplock.client.runtime.connectors import socket_of
from tests.framework import certificates
from tests.framework.proxy import Fault, Proxy
from tests.framework.waiting import DEADLINE_S, eventually

CONTENT = b"the application's data"


@pytest.mark.parametrize("pool_class", [redis.ConnectionPool, redis.BlockingConnectionPool])
@pytest.mark.parametrize(
    ("command", "is_connected"),
    [("HELLO", False), ("PING", False), ("PING", True), ("LOCK.ACQUIRE", True)],
)
def test_background_thread_leaves_reused_descriptor_alone(
    server, tmp_path, monkeypatch, pool_class, command, is_connected
):
    files, path, connections = certificates.shared(), tmp_path / "file", []
    path.write_bytes(CONTENT)

    class Connection(redis.SSLConnection):
        def __init__(self, **settings):
            super().__init__(**settings)
            connections.append(self)

    with Proxy([server.port], files.server_context()) as proxy, path.open("r+b", 0) as file:
        pool = pool_class(
            connection_class=Connection,
            host="127.0.0.1",
            port=proxy.port,
            protocol=3,
            socket_timeout=DEADLINE_S,
            ssl_ca_certs=str(files.client_files.authority),
        )
        client = redis.Redis.from_pool(pool)
        if is_connected:
            client.ping()
        earlier_threads = set(threading.enumerate())
        delay = proxy.inject(command, Fault.DELAY_REPLY, once=True)
        with resplock.Lock(client, tmp_path.name, ttl=60):  # succeeds on a second connection
            assert delay.fired.is_set()
        readers = [
            each
            for each in set(threading.enumerate()) - earlier_threads
            if each.name == "resplock-connect"
        ]
        assert readers
        stalled = socket_of(connections[0])
        descriptor = stalled.fileno()

        # Without the shutdown, the reader wakes only after the descriptor could have been reused.
        with monkeypatch.context() as patch:
            patch.setattr(ssl.SSLSocket, "shutdown", lambda *_: None)
            client.close()
        duplicate = fcntl.fcntl(file, fcntl.F_DUPFD, descriptor)
        try:
            delay.resumed.set()
            eventually(lambda: not any(each.is_alive() for each in readers), "the reader's end")
        finally:
            os.close(duplicate)
            client.close()
        assert (file.tell(), path.read_bytes()) == (0, CONTENT)
        assert stalled.fileno() == -1
