"""resplock: a distributed lock server that speaks the Redis protocol.

It works with any Redis client. Every grant is replicated with Raft, is durable on a quorum before the client
gets its reply, and carries an increasing fencing token. The packages, from the outside in:

    testing/      throwaway clusters for the tests of applications             I/O
    cli/          the `resplock` command; config.py defines its settings
    console/      the web console, which is an ordinary client of the cluster  I/O
    client/       the Python client (resplock.Lock etc.), built on redis-py
    server/       sockets, files and the event loop                            I/O
    node/         connects Raft, the state machine and waiting clients         pure
    raft/         consensus                                                    pure
    state/        the replicated state machine                                 pure
    resp/         RESP parsing, command declarations and reply encoding        pure
    redis/        the grammar of Redis commands                                pure
    script/       an interpreter for the Lua that lock libraries use           pure
    acl/          Redis ACL rules and permission checks                        pure
    operations/   the request and answer types that resp and state share       pure
    cluster/      node addresses, and the nodes' combined status               pure
    keys/         glob matching, key patterns and the masking of values        pure
    system/       the installed build, standard streams and text files         I/O

All packages share types.py, errors.py, integers.py, levels.py and limits/. compiled.py selects the compiled
(mypyc) or the pure-Python build. Each package's `__init__.py` lists its modules.

The path of a LOCK.ACQUIRE on the leader:

    server/clients/connection.py  reads the bytes from the socket
    resp/parser.py                splits them into commands, enforcing the size limits
    server/clients/scheduler.py   starts the connection's commands in program order
    resp/readers.py               binds the arguments to an Acquire, as resp/commands/ declares them
    node/leader.py                batches the commands of one event-loop turn into a log entry
    raft/core.py                  returns a Ready: what to persist, and what to send before and after
    node/turn.py                  processes the Ready: send, write, start a sync, apply, reply
    server/engine.py              does the I/O for those steps; server/disk/log.py writes and syncs the entry
    state/table.py                applies the committed entry, and returns Granted or Held
    resp/replies.py               encodes that answer as the reply, which the connection writes

A follower forwards the command to the leader and relays the result. If the client has to wait in the lock's
queue, node/blocking/waiters.py replies when the client's own node applies the entry that ends the wait.
server/clients/messaging/lock_events.py publishes lock events to subscribers.
"""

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
        LockTimeoutError,
        MultiLock,
        RWLock,
        Semaphore,
        current_lock,
        locked,
    )

__version__ = "0.13.0"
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
    "LockTimeoutError",
    "MultiLock",
    "RWLock",
    "Semaphore",
    "current_lock",
    "locked",
    "__version__",
]


def __getattr__(name: str) -> Any:
    """Import the client's names lazily, so that the server does not load redis-py."""
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    value = getattr(import_module("resplock.client"), name)
    globals()[name] = value  # cache it, so later lookups skip this function
    return value


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})
