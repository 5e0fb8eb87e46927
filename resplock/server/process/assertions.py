"""Exit the process if an assertion fails, wherever the error would otherwise only be logged.

I/O layer. A failed assertion means that this node's memory is no longer what its code expects, so the node
must not continue. It restarts from its disk, and the other nodes take over.

The event loop's callbacks and protocols are covered here, and threads in `reporting.logs`. Other code has to
let the error get this far, which `tests/unit/server/process/test_assertions.py` checks:

- A handler that survives any exception re-raises `AssertionError` first.
- A task that is not awaited has `raise_task_error` as a done callback, which `start_task` adds.

The exception is code that reads or changes the state machine. Its assertions would fail on every replica, so
an exit would stop the whole cluster. Applying an entry makes the node stuck instead (`node.recovery`), a
query gets an error reply, and the lock history records a gap. All of them log the traceback.
"""

import asyncio
import socket
import sys
from typing import Any

import structlog

from resplock.server.reporting import logs

logger = structlog.get_logger()


def exit_on_failed_assertion(loop: asyncio.AbstractEventLoop) -> None:
    """Make an `AssertionError` that reaches the event loop fatal. Warn if assertions are disabled."""
    loop.set_exception_handler(_handle_exception)
    # Not an error, because a base image may set PYTHONOPTIMIZE. No assertion has a side effect.
    if sys.flags.optimize:
        logger.warning(
            "assertions are disabled, so this node may continue after an internal error",
            hint="unset PYTHONOPTIMIZE, and run Python without -O",
        )


def _handle_exception(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    error = context.get("exception")
    if isinstance(error, AssertionError):
        logs.exit_with_error(error)
    # uvloop abandons the name lookup of a dial that times out, and the dialer has reported that timeout.
    if isinstance(error, socket.gaierror) and type(context.get("future")) is asyncio.Future:
        return
    loop.default_exception_handler(context)
