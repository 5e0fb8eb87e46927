"""A failed assertion exits the process, or makes the node stuck if it is applying a command."""

import asyncio
import contextlib
import threading
from collections.abc import Callable
from typing import Any

import pytest

from resplock.node import Node
from resplock.node.submissions import Submission
from resplock.operations import Append
from resplock.server.clients.connection import Connection
from resplock.server.handlers.context import ServerContext
from resplock.state import queries
from resplock.state.redis.keys import key_commands
from tests.framework.fixtures import MakeServer
from tests.framework.mutation import with_patches
from tests.framework.process import ServerProcess
from tests.framework.wire import ConnectionClosed, ErrorReply

MESSAGE = "injected assertion"


def fail(*_: object) -> None:
    raise AssertionError(MESSAGE)


def after_submit(action: Callable[[], object]) -> None:
    """Run `action` whenever a client submits a command."""
    real = Node.submit

    def submit(node: Node, client: Any, operations: Any) -> None:
        real(node, client, operations)
        if isinstance(client, Submission):
            action()

    Node.submit = submit


def in_protocol() -> None:
    after_submit(fail)


def in_callback() -> None:
    after_submit(lambda: asyncio.get_running_loop().call_soon(fail))


def in_thread() -> None:
    after_submit(lambda: threading.Thread(target=fail).start())


def in_tick() -> None:
    after_submit(lambda: setattr(Node, "max_idle_ms", fail))


def in_delivery() -> None:
    Connection.deliver = fail


def in_task() -> None:
    """The task is started by the server's own code, and waits for a worker thread."""
    real = ServerContext.__init__

    def init(context: ServerContext, *arguments: Any, **options: Any) -> None:
        real(context, *arguments, **options)
        after_submit(lambda: context.run_in_background(asyncio.to_thread(fail)))

    ServerContext.__init__ = init


def in_apply() -> None:
    key_commands.HANDLERS[Append] = fail


def in_query() -> None:
    queries.evaluate = fail


def wait_for_log(server: ServerProcess, text: str) -> None:
    server.wait_until(lambda: text in server.log())


def accept_traceback(server: ServerProcess) -> None:
    """Check for the assertion's traceback, and hide it from the fixture's check of the log."""
    assert f"AssertionError: {MESSAGE}" in server.log()
    server.log_file.write_text(server.log().replace("Traceback", "traceback"))


@pytest.mark.slow
@pytest.mark.parametrize(
    "patch", [in_protocol, in_callback, in_thread, in_tick, in_delivery, in_task]
)
def test_failed_assertion_exits_process(make_server: MakeServer, patch: Callable[[], None]) -> None:
    server = make_server(through=with_patches(patch)).start()
    with contextlib.suppress(ConnectionClosed):  # the process may exit before it replies
        server.call("APPEND", "a", "b")
    assert server.wait() == 1
    accept_traceback(server)


def test_failed_assertion_in_apply_or_query_fails_only_that_command(
    make_server: MakeServer,
) -> None:
    server = make_server(through=with_patches(in_apply, in_query)).start()
    assert "skipped" in str(server.call("APPEND", "a", "b"))
    wait_for_log(server, "failed to apply command")
    reply = server.call("GET", "a")
    assert isinstance(reply, ErrorReply)
    assert "internal error" in str(reply)
    wait_for_log(server, "query failed")
    assert server.call("SET", "a", "b") == "OK"
    assert server.terminate() == 0
    accept_traceback(server)
