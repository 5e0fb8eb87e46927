"""The Redis that the applications leave: a primary, a replica and a sentinel, all with TLS and users."""

from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any, Literal

import redis

from tests.framework import certificates
from tests.framework.ports import Ports
from tests.framework.redis_process import RedisServer
from tests.framework.waiting import eventually

PASSWORD = "a-password"
MASTER_NAME = "mymaster"
_USERS = ("user default off", "user ops on >ops ~* &* +@all")
_APPLICATION = f"user shipping on >{PASSWORD} ~* &* +@all"

UsersIn = Literal["aclfile", "config", "arguments"]
"""Where a Redis server's users are defined. With "arguments", it can save nothing."""


def url(port: int, user: str = "ops") -> str:
    return f"rediss://{user}:{'ops' if user == 'ops' else PASSWORD}@127.0.0.1:{port}"


class Source:
    """The servers, which keep no data across a restart. `stack` stops them."""

    def __init__(self, directory: Path, stack: ExitStack, users_in: UsersIn = "aclfile") -> None:
        self._directory, self._stack, self._users_in = directory, stack, users_in
        self.certificates = certificates.make(directory / "certificates")
        self._ports = Ports()
        stack.callback(self._ports.release)
        self.primary = self._start_redis("redis-1")
        self.replica = self._start_redis("redis-2", f"replicaof 127.0.0.1 {self.primary.port}")
        client = self.client(self.replica)
        eventually(lambda: client.info()["master_link_status"] == "up", "replication")
        self.sentinel = self._configure(
            "sentinel",
            *(*_USERS, _APPLICATION),
            f"sentinel monitor {MASTER_NAME} 127.0.0.1 {self.primary.port} 1",
            f"sentinel auth-user {MASTER_NAME} ops",
            f"sentinel auth-pass {MASTER_NAME} ops",
            flags=("--sentinel",),
        )
        self.start(self.sentinel)

    def _configure(self, name: str, *settings: str, **options: Any) -> RedisServer:
        port = self._ports.take()
        tls = [each.removeprefix("--").replace("=", " ") for each in self.certificates.flags]
        tls += [f"tls-port {port}", "tls-replication yes", "tls-auth-clients no"]
        server = RedisServer(self._directory / name, *tls, *settings, **options)
        server.port = port
        self._stack.callback(server.discard)
        return server

    def _start_redis(self, name: str, *settings: str) -> RedisServer:
        users = [*_USERS, _APPLICATION]
        if self._users_in == "aclfile":
            file = self._directory / f"{name}.acl"
            file.write_text("\n".join([*users, ""]))
            users = [f"aclfile {file}"]
        replication = ("masteruser ops", "masterauth ops", "repl-diskless-sync-delay 0")
        server = self._configure(
            name,
            *users,
            'save ""',
            *replication,
            *settings,
            has_config_file=self._users_in != "arguments",
        )
        self.start(server)
        return server

    def start(self, server: RedisServer) -> None:
        """Start a server, and wait until it replies."""
        client = self.client(server)

        def replies() -> bool:
            with suppress(redis.ConnectionError):
                return bool(client.ping())
            return False

        server.spawn()
        server.wait_until(replies)

    def client(self, server: RedisServer, user: str = "ops") -> redis.Redis:
        authority = str(self.certificates.client_files.authority)
        made = redis.from_url(url(server.port, user), ssl_ca_certs=authority, socket_timeout=30)
        return self._stack.enter_context(made)

    def fail_over(self) -> None:
        """Kill the primary, which becomes `replica`, and have the sentinel promote the replica."""
        sentinel = self.client(self.sentinel)
        assert self.client(self.primary).wait(1, 10_000) == 1
        eventually(lambda: sentinel.sentinel_slaves(MASTER_NAME), "the sentinel knows the replica")
        self.primary.kill9()
        self.primary, self.replica = self.replica, self.primary

        def is_promoted() -> bool:
            with suppress(redis.ResponseError):  # NOGOODSLAVE or INPROG
                sentinel.sentinel_failover(MASTER_NAME)
            return sentinel.sentinel_master(MASTER_NAME)["port"] == self.primary.port

        eventually(is_promoted, deadline_s=60)
