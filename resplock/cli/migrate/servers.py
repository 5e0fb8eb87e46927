"""Connections to the two servers of a migration, and the checks of what those servers are.

A lost connection ends the migration, because a new one might reach another server.
"""

import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import cached_property
from typing import Any, override

import redis

from resplock.cli.common.target import Target
from resplock.client.protocol.retries import missing_colon_hint
from resplock.errors import ResplockError

type Command = tuple[bytes | str | int, ...]

_TIMEOUT_S = 30.0
_FIXED_ARGUMENTS = {
    "protocol": 2,
    "encoding": "utf-8",
    "decode_responses": False,
    "health_check_interval": 0,
    "socket_timeout": _TIMEOUT_S,
    "socket_connect_timeout": _TIMEOUT_S,
}
"""These override a URL's parameters, which are often copied from an application's settings."""
_BUSY_DELAY_S = 0.02
_REDIS_MAJOR_MIN = 7
"""Older releases reject the RDB version of the payloads that `keys.Key.payload` builds."""


class MigrationError(ResplockError):
    """The migration cannot continue. The message has no passwords, and no values of keys."""


class RejectedError(MigrationError):
    """A server replied to a command with an error."""


class Server:
    """One RESP2 connection, opened on first use. All methods can raise MigrationError."""

    def __init__(self, side: str, address: Target) -> None:
        """side: "source" or "target"."""
        self.side = side
        self.address = address
        self.db: int = address.arguments.get("db", 0)
        arguments: dict[str, Any] = address.pool_arguments(redis) | _FIXED_ARGUMENTS
        self._connection: Any = redis.ConnectionPool(**arguments).make_connection()

    @override
    def __str__(self) -> str:
        return f"the {self.side} ({self.address})"

    def close(self) -> None:
        self._connection.disconnect()

    def call(self, *command: bytes | str | int) -> Any:
        """Return the reply to one command."""
        return self.pipeline([command])[0]

    def fields(self, *command: bytes | str | int) -> dict[bytes, Any]:
        """Return the reply to a command that replies with a map."""
        reply = self.call(*command)
        return dict(zip(reply[::2], reply[1::2], strict=True))

    def pipeline(self, commands: Sequence[Command], *, tolerate: str | None = None) -> list[Any]:
        """Return the replies to independent commands. An error that starts with `tolerate` becomes None."""
        replies: list[Any] = [None] * len(commands)
        pending = list(range(len(commands)))
        deadline_s = time.monotonic() + _TIMEOUT_S
        while pending:
            self.send([commands[index] for index in pending])
            sent, pending = pending, []
            with self._explaining():
                for index in sent:
                    try:
                        replies[index] = self._connection.read_response()
                    except redis.ResponseError as error:
                        # resplock limits the work per log entry, and rejects the excess without effect.
                        if str(error).startswith("BUSY ") and time.monotonic() < deadline_s:
                            pending.append(index)
                        elif tolerate is None or not str(error).startswith(tolerate):
                            raise
            if pending:
                time.sleep(_BUSY_DELAY_S)
        return replies

    def send(self, commands: Sequence[Command]) -> None:
        """Send commands without waiting for their replies."""
        with self._explaining():
            self._connection.send_packed_command(self._connection.pack_commands(commands))

    def receive(self) -> Any:
        """Return the next reply or Pub/Sub message."""
        with self._explaining():
            return self._connection.read_response()

    @cached_property
    def info(self) -> dict[str, str]:
        """The fields of INFO at the start of the migration."""
        lines = self.call("INFO").decode(errors="replace").splitlines()
        return dict(line.split(":", 1) for line in lines if ":" in line)

    @property
    def database_sizes(self) -> dict[int, int]:
        """The number of keys in each database that had any at the start of the migration."""
        return {
            int(field[2:]): int(value.partition(",")[0].removeprefix("keys="))
            for field, value in self.info.items()
            if field[:2] == "db" and field[2:].isdigit()
        }

    @property
    def is_resplock(self) -> bool:
        return "resplock_version" in self.info

    def last_token(self) -> int:
        """Return the highest fencing token that a resplock cluster has issued."""
        return int(self.fields("LOCK.STATS")[b"last_version"])

    @contextmanager
    def _explaining(self) -> Iterator[None]:
        try:
            yield
        except redis.AuthenticationError as error:
            reason = "the URL has no valid user and password"
            reason += missing_colon_hint(self.address.arguments)
            raise MigrationError(f"{self}: {reason}") from error
        except (redis.RedisError, OSError) as error:
            # The error for an unknown command quotes its arguments, which can be a password or an owner.
            reason = self.address.explain(error).partition(", with args beginning")[0]
            kind = RejectedError if isinstance(error, redis.ResponseError) else MigrationError
            raise kind(f"{self}: {reason}") from error


def check_pair(source: Server, target: Server) -> None:
    """Raise MigrationError unless one server is a Redis primary and the other is resplock."""
    # This also rules out two addresses of one server, or two nodes of one cluster.
    if source.is_resplock == target.is_resplock:
        raise MigrationError(
            f"{source} and {target} are both {'resplock' if source.is_resplock else 'Redis'}; "
            "one must be resplock, and the other Redis or Valkey"
        )
    for server in (source, target):
        if server.is_resplock:
            _check_sees_all_keys(server)
        else:
            _check_primary(server)


def _check_primary(server: Server) -> None:
    info = server.info
    if info.get("cluster_enabled") == "1":
        raise MigrationError(
            f"{server} is a node of a sharded Redis Cluster, which is not supported; "
            "see docs/migrating.md#both-locks"
        )
    if info.get("role") != "master":
        raise MigrationError(f"{server} is a replica or a sentinel; specify the primary")
    version = info.get("redis_version", "0")
    if int(version.partition(".")[0]) < _REDIS_MAJOR_MIN:
        raise MigrationError(
            f"{server} runs Redis {version}, but {_REDIS_MAJOR_MIN}.0 or later is required; "
            "see docs/migrating.md#both-locks"
        )


def _check_sees_all_keys(server: Server) -> None:
    """Reject a restricted user. Unlike Redis, resplock silently omits unreadable keys from SCAN."""
    rules = server.fields("ACL", "GETUSER", server.call("ACL", "WHOAMI"))
    if not {b"~*", b"%R~*"} & set(rules[b"keys"].split()):
        raise MigrationError(
            f"{server} hides some keys from this user; specify a user with the rule ~*"
        )
