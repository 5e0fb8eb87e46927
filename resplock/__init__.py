"""resplock: a distributed lock server that speaks the Redis protocol.

Any Redis client connects to it. Raft decides every grant, a majority has it on disk before the client is
told, and it carries a fencing version that only rises. The folders, from the outside in:

    cli/          the `resplock` command; config.py reads its settings
    console/      a web page that shows a cluster, a client as any other          I/O
    client/       resplock.Lock and its relatives, over redis-py
    server/       sockets, files, the event loop                               I/O
    node/         one node: consensus, lock table and waiting clients          pure
    raft/         consensus                                                    pure
    state/        the replicated lock table                                    pure
    resp/         RESP bytes to typed operations, and replies to bytes         pure
    redis/        the grammar of Redis's own commands                          pure
    script/       Lua, as lock libraries use it                                pure
    acl/          what users may do, by Redis's rules                          pure
    operations/   the vocabulary between resp and state                        pure

types.py, errors.py, levels.py, limits.py, glob.py and addresses.py are shared by all of them. streams.py
writes to standard output and error, whose failures do no harm.
cluster_status.py puts together what the nodes say of their cluster. compiled.py decides whether Python runs
the sources or the machine code made of them, and build.py says which build it is. The `__init__.py` of each
package lists its modules.

Follow one LOCK.ACQUIRE through the leader:

    server/clients/connection.py  reads the bytes from the socket
    resp/parser.py                cuts them into commands, within the bounds of limits.py
    resp/commands/                declares LOCK.ACQUIRE, and binds its arguments to an Acquire
    node/leader.py                gathers the commands of one turn of the event loop into one log entry
    raft/core.py                  says in a Ready what must be durable before what may be sent
    server/engine.py              does that, and server/disk/log.py writes and syncs the entry once
    state/table.py                applies the entry once a majority has it: Granted or Held
    resp/replies.py               turns that into the reply, which the connection writes

A follower forwards the command to the leader and passes the result on. When a client has to wait in the
queue, node/waiters.py answers it as soon as its own node applies the end of the wait.
server/clients/lock_events.py tells subscribers what was applied.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Any

from resplock import compiled

compiled.choose()

if TYPE_CHECKING:
    from resplock.client import (
        AsyncElection,
        AsyncLock,
        AsyncMultiLock,
        AsyncRWLock,
        AsyncSemaphore,
        DeadlockError,
        Election,
        Lock,
        LockError,
        LockNotOwnedError,
        MultiLock,
        RWLock,
        Semaphore,
    )

__version__ = "0.5.0"
__all__ = [
    "AsyncElection",
    "AsyncLock",
    "AsyncMultiLock",
    "AsyncRWLock",
    "AsyncSemaphore",
    "DeadlockError",
    "Election",
    "Lock",
    "LockError",
    "LockNotOwnedError",
    "MultiLock",
    "RWLock",
    "Semaphore",
    "__version__",
]


def __getattr__(name: str) -> Any:
    """The client's names. They bring redis-py with them, which the server does without."""
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    value = getattr(import_module("resplock.client"), name)
    globals()[name] = value  # found without this function from now on
    return value


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})
