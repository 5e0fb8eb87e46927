"""Translate between the driver protocol and the Python client, for both threads and asyncio."""

import gc
import json
import logging
import os
import sys
from functools import cache
from pathlib import Path
from typing import Any

from redis import CredentialProvider, exceptions

import resplock
from tests.clients.conformance.drivers.python import resolver

type Request = dict[str, Any]

_DURATIONS = {
    "ttl_ms": "ttl",
    "wait_ms": "blocking_timeout",
    "delay_ms": "delay",
    "at_least_ms": "at_least",
    "max_hold_ms": "max_hold",
}
_TLS_FILES = {"ca_file": "ssl_ca_certs", "cert_file": "ssl_certfile", "key_file": "ssl_keyfile"}


def report(event: str, id: int | None = None, **fields: object) -> None:
    line = json.dumps({"event": event, "id": id, **fields})
    os.write(1, f"{line}\n".encode())  # atomic, unlike print: several threads report


class FileCredentials(CredentialProvider):
    def __init__(self, path: str) -> None:
        self.path = Path(path)

    def get_credentials(self) -> tuple[str, str]:
        found = json.loads(self.path.read_text())
        return found["username"], found["password"]

    async def get_credentials_async(self) -> tuple[str, str]:
        return self.get_credentials()


@cache
def _settings() -> dict[str, Any]:
    return json.loads(sys.argv[-1])


def set_up_process() -> None:
    logging.basicConfig()
    if hosts := _settings().get("hosts"):
        resolver.install(hosts)


def new_clients(kind: Any) -> list[Any]:
    """Return a client for each URL in the driver's argument."""
    settings = _settings()
    options = {option: settings[name] for name, option in _TLS_FILES.items() if name in settings}
    if "credentials_file" in settings:
        options["credential_provider"] = FileCredentials(settings["credentials_file"])
    return [kind.from_url(url, **options) for url in settings["urls"]]


def new_lock(clients: list[Any], request: Request, prefix: str = "") -> Any:
    """Return the lock that a request describes. The `prefix` of the class names is "" or "Async"."""
    arguments = (clients if clients[1:] else clients[0], request["name"])
    options = {
        option: request[name] / 1000 for name, option in _DURATIONS.items() if name in request
    }
    options |= {
        name: request[name] for name in ("priority", "metadata", "limit", "slot") if name in request
    }
    if _settings().get("prefer_leader"):
        options["prefer_leader"] = True
    if request.get("try"):
        options["blocking"] = False
    if request.get("extendable"):
        options["thread_local"] = False  # another thread or task extends the lock
    if "also" in request:
        names = [request["name"], *request["also"]]
        return getattr(resplock, f"{prefix}MultiLock")(arguments[0], names, **options)
    if request.get("shared"):
        return getattr(resplock, f"{prefix}RWLock")(*arguments, **options).reader()
    kind = "Semaphore" if "limit" in request else "Lock"
    return getattr(resplock, prefix + kind)(*arguments, **options)


def cycles_of(request: Request, task: int) -> Any:
    """Yield the lock requests of one task of a `cycles` request."""
    for number in range(task, request["count"], request["tasks"]):
        yield {"name": f"{request['name']}/{number % request['keys']}", "ttl_ms": request["ttl_ms"]}


def describe(error: BaseException) -> dict[str, object]:
    """Return the fields of `done` for an exception."""
    match error:
        case resplock.LockTimeoutError():
            fields = {"error": "held", "holder": error.holder}
        case exceptions.LockNotOwnedError():
            fields = {"error": "lost", "cause": str(error)}
        case exceptions.LockError() if "CLIENT UNBLOCK" in str(error):
            fields = {"error": "rejected", "code": "UNBLOCKED"}
        case exceptions.ResponseError() if _code(error) in ("CLUSTERDOWN", "INDOUBT"):
            # After its retry timeout, the client raises the last reply of a node without a leader.
            fields = {"error": "unavailable", "cause": str(error)}
        case exceptions.AuthenticationError() | exceptions.ResponseError():
            fields = {"error": "rejected", "code": _code(error)}
        case exceptions.ConnectionError() | exceptions.TimeoutError():
            fields = {"error": "unavailable", "cause": str(error)}
        case Exception():
            fields = {"error": "other"}
        case _:
            fields = {"error": "canceled"}
    return {**fields, "message": f"{type(error).__name__}: {error}"}


def _code(error: exceptions.RedisError) -> str:
    return error.status_code or str(error).split()[0]


def heap_bytes() -> int:
    """Return the size of all containers and of the objects that they refer to."""
    gc.collect()
    containers = gc.get_objects()
    objects = {id(each): each for each in (*containers, *gc.get_referents(*containers))}
    return sum(sys.getsizeof(each, 0) for each in objects.values())
