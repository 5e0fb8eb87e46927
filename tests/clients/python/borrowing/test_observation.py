"""Locks notice what the application does with its pool, cheaply and without disturbing it."""

from __future__ import annotations

import functools
from typing import Any
from unittest.mock import patch

import pytest
import wrapt

from tests.clients.python.identities import as_user, holder_identities, observer_of
from tests.clients.python.pools import DATABASE, fill_pool, selecting_pool
from tests.clients.python.programs import Program, maybe_await
from tests.framework.process import ServerProcess
from tests.framework.proxy import Proxy

pytestmark = pytest.mark.e2e


async def test_client_per_request_needs_one_comparison(
    server: ServerProcess, program: Program, name: str
) -> None:
    server.call("ACL", "SETUSER", "web", "on", ">secret", "~*", "+@all")
    with Proxy([server.port]) as link:
        pool = program.client(link.port, db=1, username="web", password="secret").connection_pool
        for count in range(1, 5):
            await fill_pool(pool, count)  # the handshake of a new connection is not a change
            async with program.lock(program.module.Redis(connection_pool=pool), name):
                pass
        assert link.commands().count([b"CLIENT", b"INFO"]) == 2


async def test_select_of_new_client_of_wrapped_pool_applies(
    server: ServerProcess, program: Program, r: Any, name: str
) -> None:
    class Wrapper:
        def __getattr__(self, attribute: str) -> Any:
            return getattr(r.connection_pool, attribute)

    pool = Wrapper()
    await program.lock(program.module.Redis(connection_pool=pool), name).locked()
    for db in (0, 3):
        client = program.module.Redis(connection_pool=pool)
        await maybe_await(client.select(db))
        assert await holder_identities(program, client, name, observer_of(server, db)) == as_user(
            "default"
        )
    await maybe_await(pool.disconnect())


@pytest.mark.parametrize("is_late", [False, True], ids=["before_first_lock", "after_first_lock"])
@pytest.mark.parametrize("tool", ["wrapt", "mock"])
async def test_patch_of_send_command_applies_until_it_is_undone(
    program: Program, r: Any, name: str, tool: str, is_late: bool
) -> None:
    seen, send = [], program.module.Connection.send_command

    def trace(wrapped: Any, _: Any, args: Any, options: Any) -> Any:
        seen.extend(args)
        return wrapped(*args, **options)

    def spy(*args: Any, **options: Any) -> Any:
        return trace(send, None, args, options)

    await maybe_await(r.ping())
    if is_late:
        await program.lock(r, name).locked()
    replacement = wrapt.FunctionWrapper(send, trace) if tool == "wrapt" else spy
    with patch.object(program.module.Connection, "send_command", replacement):
        await program.lock(r, name).locked()
        await maybe_await(r.echo("inside"))
    await maybe_await(r.echo("outside"))
    assert "inside" in seen
    assert "outside" not in seen


@pytest.mark.parametrize("tool", ["wrapt", "functools"])
async def test_override_with_metadata_of_original_applies(
    server: ServerProcess, program: Program, name: str, tool: str
) -> None:
    pool = selecting_pool(program, port=server.port)
    original, select = program.module.ConnectionPool.get_connection, type(pool).get_connection
    if tool == "wrapt":
        type(pool).get_connection = wrapt.FunctionWrapper(original, lambda _, it, *__: select(it))
    else:
        functools.update_wrapper(select, original)
    DATABASE.set(3)
    client = program.keep(program.module.Redis.from_pool(pool))
    assert await holder_identities(program, client, name, observer_of(server, 3)) == as_user(
        "default"
    )
