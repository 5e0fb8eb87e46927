"""Observe the user, name and database of a lock's connections, as the server sees them."""

import asyncio
from typing import Any

import redis

from resplock.client.runtime import naming
from tests.clients.python.programs import Program
from tests.clients.python.waiters import acquire_in_background
from tests.framework.process import ServerProcess
from tests.framework.waiting import eventually


def connections_named(server: ServerProcess, name: str) -> list[str]:
    """Return the IDs of the connections that have this name."""
    lines = server.call("CLIENT", "LIST").decode().splitlines()
    return [line.split()[0].removeprefix("id=") for line in lines if f" name={name} " in line]


def observer_of(server: ServerProcess, db: int, **options: Any) -> Any:
    """Return a sync client of database `db` that decodes replies."""
    return redis.Redis(port=server.port, db=db, protocol=3, decode_responses=True, **options)


async def holder_identities(
    program: Program, client: Any, name: str, observer: Any
) -> list[tuple[str, str]]:
    """Acquire directly and after a wait. Return each holder's user and name, as `observer` sees them."""
    found = []

    def describe() -> Any:
        return observer.execute_command("LOCK.GET", name)

    with observer:
        async with program.lock(client, name) as lock:
            assert await lock.reacquire(), "the renewal failed"
            found.append(describe())
        observer.execute_command("LOCK.ACQUIRE", name, "other", "TTL", 0)
        lock = program.lock(client, name, thread_local=False)
        waiting = asyncio.create_task(acquire_in_background(program, lock))
        await asyncio.to_thread(eventually, lambda: describe()["waiter_count"])
        observer.execute_command("LOCK.RELEASE", name, "other")
        assert await waiting, "the waiter was not granted the lock"
        found.append(describe())
        await lock.release()
        assert describe() is None, "the lock is still held after its release"
    return [(each["user"], each["client_name"]) for each in found]


def as_user(user: str) -> list[tuple[str, str]]:
    """Return what `holder_identities` finds for a client of this user with the default name."""
    return [(user, naming.default_name())] * 2


def login_without_client_info(server: ServerProcess) -> dict[str, str]:
    """Create a user that may not run CLIENT INFO, and return its login as client options."""
    server.call("ACL", "SETUSER", "blind", "on", ">secret", "~*", "+@lock", "+select", "+ping")
    return {"username": "blind", "password": "secret"}
