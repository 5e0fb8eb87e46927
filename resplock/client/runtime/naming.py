"""Give the connections that locks use a default name, PROGRAM@HOST, for LOCK.GET and the lock history.

The server records a connection's name with each hold. The format is the same as in the Go and TypeScript
clients. It has no PID, so the workers of a service share one name, and a fork does not change it.

The name is set with HELLO, which unlike CLIENT SETNAME needs no permission. A name from a connect callback is
kept if the user may run CLIENT GETNAME.
"""

import os
import re
import socket
import sys
from collections.abc import Awaitable, Callable
from typing import Any

from redis.exceptions import NoPermissionError, ResponseError

from resplock.client.protocol.effects import Args

_GETNAME: Args = ("CLIENT", "GETNAME")
_NAME_LENGTH_MAX = 64
"""The server records no more than this with a hold."""

_wrapped_program: str | None = None
_denied_users: set[tuple[object, ...]] = set()
"""The users who may not run CLIENT GETNAME, by node. Each further attempt would be counted in ACL LOG."""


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


async def ask_name(connection: Any, call: Callable[[Args], Awaitable[Any]]) -> str | bytes:
    """Return the name that the application has given to the connection, or "" if none is known."""
    user = tuple(getattr(connection, each, None) for each in ("username", "host", "port"))
    try:
        name: str | bytes | None = None if user in _denied_users else await call(_GETNAME)
    except ResponseError as error:
        if isinstance(error, NoPermissionError):
            _denied_users.add(user)
        return ""
    return name or ""
