"""Give the connections that locks use a default name, PROGRAM@HOST, for LOCK.GET and the lock history.

The server records a connection's name with each hold. The format is the same as in the Go and TypeScript
clients. It has no PID, so the workers of a service share one name, and a fork does not change it.

The pool belongs to the application, so its settings are not changed: with `client_name`, redis-py would fail
to connect as a user who may not run CLIENT SETNAME. Instead, each socket is named before its first lock
command, with HELLO, which needs no permission. A name that the application has set is kept.
"""

from __future__ import annotations

import os
import re
import socket
import sys
from typing import Any

from redis.exceptions import NoPermissionError

from resplock.client.protocol.effects import Args

GETNAME: Args = ("CLIENT", "GETNAME")

_NAME_LENGTH_MAX = 64
"""The server records no more than this with a hold."""

_wrapped_program: str | None = None
_denied_users: set[tuple[object, ...]] = set()
"""The users who may not run CLIENT GETNAME, by node. Each further attempt would be counted in ACL LOG."""


# --- the name ------------------------------------------------------------------------------------


def default_name() -> str:
    """Return PROGRAM@HOST, with "_" for each character that the server rejects in a name."""
    name = f"{_wrapped_program or _program()}@{socket.gethostname()}"
    return re.sub("[^!-~]", "_", name)[:_NAME_LENGTH_MAX]


def name_after(command: str) -> None:
    """Use the name of `command` as PROGRAM, in a process that runs it and has no application code."""
    global _wrapped_program
    _wrapped_program = os.path.basename(command)


def _program() -> str:
    """Return the main module or script. Arguments are never included, because they may contain secrets."""
    spec = getattr(sys.modules.get("__main__"), "__spec__", None)
    if spec is not None and spec.name != "__main__":  # python -m
        return str(spec.name).removesuffix(".__main__")
    script = next(iter(getattr(sys, "argv", ())), "")  # an embedded interpreter may have none
    if script in ("", "-", "-c", "-m"):
        return os.path.basename(sys.executable or "python")
    return os.path.basename(os.path.normpath(script.removesuffix("/__main__.py")))


# --- connections ---------------------------------------------------------------------------------


def is_first_use(connection: Any, transport: object) -> bool:
    """Record that a lock uses `transport`, the connection's socket or stream. Return whether it is new.

    redis-py reuses a connection object when it reconnects, but the server forgets the name.
    """
    if getattr(connection, "_resplock_transport", None) is transport:
        return False
    connection._resplock_transport = transport
    return True


def single_use(connection: Any) -> Any:
    """Mark and return a connection that the application never sees, because it is outside the pool."""
    connection._resplock_is_single_use = True
    return connection


def should_ask_for_name(connection: Any) -> bool:
    """Return whether to send GETNAME, in case the application has run CLIENT SETNAME on the connection."""
    # The application can name such a connection only in its connect callback.
    if hasattr(connection, "_resplock_is_single_use") and not connection.redis_connect_func:
        return False
    return _wrapped_program is None and _user_at_node(connection) not in _denied_users


def is_unnamed(connection: Any, reply: object) -> bool:
    """Handle the reply or error reply to GETNAME. Return whether the connection needs the default name."""
    if isinstance(reply, NoPermissionError):
        _denied_users.add(_user_at_node(connection))
        return True
    return not reply  # after another error, the name is unknown and is left alone


def _user_at_node(connection: Any) -> tuple[object, ...]:
    return connection.username, getattr(connection, "host", None), getattr(connection, "port", None)


def set_name_command(connection: Any) -> Args:
    """Return the command that sets the default name, and keeps the connection's protocol version."""
    protocol = connection.protocol or 2  # may be None in older versions of redis.asyncio
    return ("HELLO", protocol, "SETNAME", default_name())
