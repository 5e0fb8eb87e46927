"""The Python client: distributed locks, semaphores and leader election on top of redis-py.

    decorator/     the `locked` decorator and `current_lock`
    elections.py   Election
    locks.py       Lock, Semaphore, RWLock and MultiLock: thin wrappers that run rules
    lock_base.py   the base class of all locks
    supervision.py the background work for a held lock
    runtime/       connections, threads and tasks: the I/O that rules request
    runtime_api.py the interface that the threads and asyncio runtimes implement
    ownership.py   which thread, task or `with` block may use and release a hold
    call_sites.py  identifying a `with` block by its stack frame
    protocol/      the rules: which commands to send, and what their replies mean
    process.py     detecting forks
    uwsgi.py       detecting uWSGI's master

A hold is one owner's claim on a lock. A rule is a generator that yields effects (send a command, sleep) and
is resumed with their results. The sync and asyncio classes therefore share all logic, and tests need neither
a server nor a clock.

The client depends only on the server's commands. Applications use `resplock.Lock` and the related classes,
which import this package and redis-py on first use.
"""

from redis.exceptions import LockError, LockNotOwnedError

from resplock.client.decorator.decorators import current_lock, locked
from resplock.client.elections import AsyncElection, Election, Leader
from resplock.client.locks import (
    AsyncLock,
    AsyncMultiLock,
    AsyncRWLock,
    AsyncSemaphore,
    Lock,
    MultiLock,
    RWLock,
    Semaphore,
)
from resplock.client.protocol.acquisition import DeadlockError, LockTimeoutError
from resplock.client.protocol.options import LockOptions
from resplock.client.runtime.async_runtime import AsyncLost
from resplock.client.runtime.sync_runtime import Lost

__all__ = [
    "AsyncElection",
    "AsyncLock",
    "AsyncLost",
    "AsyncMultiLock",
    "AsyncRWLock",
    "AsyncSemaphore",
    "DeadlockError",
    "Election",
    "Leader",
    "Lock",
    "LockError",
    "LockNotOwnedError",
    "LockOptions",
    "LockTimeoutError",
    "Lost",
    "MultiLock",
    "RWLock",
    "Semaphore",
    "current_lock",
    "locked",
]
