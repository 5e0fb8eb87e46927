"""Connection pools that override `get_connection`."""

import contextvars
from typing import Any

import redis
import redis.asyncio

from tests.clients.python.programs import Program, maybe_await

DATABASE = contextvars.ContextVar("DATABASE", default=0)
"""The database that the connections of a `selecting_pool` use."""


def selecting_pool(program: Program, **settings: Any) -> Any:
    """Return a pool that selects `DATABASE` at each checkout."""

    class SyncPool(redis.ConnectionPool):
        def get_connection(self) -> Any:
            connection = super().get_connection()
            connection.send_command("SELECT", DATABASE.get())
            connection.read_response()
            return connection

    class AsyncPool(redis.asyncio.ConnectionPool):
        async def get_connection(self) -> Any:
            connection = await super().get_connection()
            await connection.send_command("SELECT", DATABASE.get())
            await connection.read_response()
            return connection

    return (AsyncPool if program.is_async else SyncPool)(**settings)


def wrapping_pool(program: Program, **settings: Any) -> Any:
    """Return a pool whose override only counts its checkouts."""

    class Pool(program.module.ConnectionPool):
        checkouts = 0

        def get_connection(self) -> Any:
            self.checkouts += 1
            return super().get_connection()

    return Pool(**settings)


async def fill_pool(pool: Any, count: int) -> None:
    """Make the pool open `count` connections, and leave them idle."""
    for each in [await maybe_await(pool.get_connection()) for _ in range(count)]:
        await maybe_await(pool.release(each))
