"""Identify the operations whose effect is tied to their client's connection.

Pure. This is a module of its own so that the compiled build can call it directly for every command.
"""

from typing import cast

from resplock.operations.locks import Acquire, AcquireAll, AcquireExtended
from resplock.operations.transactions import Operation


def is_connection_bound(operation: Operation) -> bool:
    """Return whether the operation ties a hold or a queue entry to its connection.

    If so, `options.client` must identify the connection.
    """
    kind = type(operation)
    if kind is not Acquire and kind is not AcquireExtended and kind is not AcquireAll:
        return False
    options = cast("Acquire", operation).options
    # ONCLOSE holds and blocking waits end with the connection; a LOCK.ENQUEUE entry alone does not.
    return options is not None and (options.on_close or (options.blocking and options.wait_ms > 0))
