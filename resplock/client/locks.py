"""Lock, Semaphore, RWLock, MultiLock and their asyncio versions. The logic is in `lock_base`."""

from collections.abc import Callable, Coroutine, Sequence
from functools import partial
from types import TracebackType
from typing import Any, Literal, Self, Unpack

from resplock.client.lock_base import LockBase
from resplock.client.protocol.commands import Name, Target
from resplock.client.protocol.options import Duration, LockOptions, parse_options
from resplock.client.runtime.async_runtime import AsyncLost, AsyncRuntime
from resplock.client.runtime.sync_runtime import Lost, SyncRuntime


class SyncLock(LockBase[Lost]):
    """The base class of all sync locks. `RWLock.reader` and `RWLock.writer` return instances of it."""

    def __init__(
        self, redis: Any, target: Target, ttl: Duration | None, options: LockOptions
    ) -> None:
        """Initialize the lock. See Lock for the arguments."""
        self._sync = SyncRuntime(redis)
        super().__init__(self._sync, target, parse_options(ttl, options))

    def acquire(
        self,
        blocking: bool | None = None,
        blocking_timeout: Duration | None = None,
        token: str | bytes | None = None,
        *,
        sleep: Duration | None = None,
    ) -> bool:
        """Acquire the lock. Return True on success, or False if it was not granted in time.

        Args:
            blocking: Whether to wait for the lock. None uses the constructor's option.
            blocking_timeout: The maximum wait in seconds. None uses the constructor's option.
            token: The owner ID to use instead of a generated one. No other client may use the same ID.
            sleep: The maximum delay between attempts with `queue=False`. None uses the constructor's option.

        Raises:
            DeadlockError: Waiting would deadlock. This is a subclass of LockError.
            LockTimeoutError: The lock is taken, and has the option `at_least` but no blocking timeout.
            LockError: An operator ended the wait with CLIENT UNBLOCK, or the caller already holds this
                semaphore or read lock through this object.
            redis.RedisError: The server rejected the command, or no server replied.
        """
        return self._sync.run(self._acquire(self._caller, blocking, blocking_timeout, token, sleep))

    def release(self) -> None:
        """Release the lock.

        If no server is available, this raises redis-py's error, and the client retries in the background,
        except for an owner that was passed as `token`, or in a uWSGI master. After an error or a
        cancellation, the lock is no longer renewed, and calling this again frees it sooner.

        Raises:
            LockNotOwnedError: The lock was lost before the release.
            LockError: The lock was not acquired, was already released, or belongs to another thread.
        """
        self._sync.run(self._release(self._caller))

    def extend(self, additional_time: Duration, replace_ttl: bool = False) -> Literal[True]:
        """Add `additional_time` seconds to the lock's remaining time, and return True.

        With `replace_ttl`, set the remaining time to `additional_time` instead. Automatic renewal never
        shortens the remaining time, and resumes when most of it has elapsed. Like a renewal, this call is
        retried until the lock's local deadline, regardless of `retry_timeout`.

        Raises:
            LockNotOwnedError: The lock was lost.
            LockError: The lock is not acquired, or has no TTL.
        """
        return self._sync.run(self._extend(self._caller, additional_time, replace_ttl))

    def reacquire(self) -> Literal[True]:
        """Reset the remaining time to the full TTL, and return True. Raises the same exceptions as
        `extend`."""
        return self._sync.run(self._reacquire(self._caller))

    def locked(self) -> bool:
        """Ask the server whether any client holds the lock (for a MultiLock, any of the locks)."""
        return self._sync.run(self._locked())

    def owned(self) -> bool:
        """Return whether the caller still holds the lock through this object, as confirmed by the server."""
        return self._sync.run(self._owned(self._caller))

    def info(self) -> dict[str, Any] | None:
        """Return the LOCK.GET reply as a dict: the owner, fencing token, remaining time and other fields.

        Return None if the lock has no holder and no waiter. For a MultiLock, describe the first lock.
        """
        return self._sync.run(self._info())

    def __enter__(self) -> Self:
        self._enter_block(self.acquire())
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self._sync.run(self._exit_block(self._caller))


class AsyncLockBase(LockBase[AsyncLost]):
    """The base class of all asyncio locks. It has the same methods as the sync locks, but awaitable.

    Methods that depend on the caller's acquisition are plain functions that return a coroutine, so that they
    identify the task that calls them rather than the task that awaits them.
    """

    def __init__(
        self, redis: Any, target: Target, ttl: Duration | None, options: LockOptions
    ) -> None:
        """Initialize the lock with a redis.asyncio client. See Lock for the arguments."""
        self._async = AsyncRuntime(redis)
        super().__init__(self._async, target, parse_options(ttl, options))

    def acquire(
        self,
        blocking: bool | None = None,
        blocking_timeout: Duration | None = None,
        token: str | bytes | None = None,
        *,
        sleep: Duration | None = None,
    ) -> Coroutine[Any, Any, bool]:
        """Acquire the lock, and return whether it was granted in time. See `Lock.acquire`.

        If the task is canceled while waiting, it leaves the server's queue first.
        """
        return self._async.run(
            self._acquire(self._caller, blocking, blocking_timeout, token, sleep)
        )

    def release(self) -> Coroutine[Any, Any, None]:
        """Release the lock. Raises LockNotOwnedError if it was lost. See `Lock.release`."""
        return self._async.run(self._release(self._caller))

    def extend(
        self, additional_time: Duration, replace_ttl: bool = False
    ) -> Coroutine[Any, Any, Literal[True]]:
        """Add to the remaining time, in seconds, or replace it. See `Lock.extend`."""
        return self._async.run(self._extend(self._caller, additional_time, replace_ttl))

    def reacquire(self) -> Coroutine[Any, Any, Literal[True]]:
        """Reset the remaining time to the full TTL. See `Lock.reacquire`."""
        return self._async.run(self._reacquire(self._caller))

    async def locked(self) -> bool:
        """Ask the server whether any client holds the lock. See `Lock.locked`."""
        return await self._async.run(self._locked())

    def owned(self) -> Coroutine[Any, Any, bool]:
        """Return whether the caller still holds the lock, as confirmed by the server."""
        return self._async.run(self._owned(self._caller))

    async def info(self) -> dict[str, Any] | None:
        """Return the LOCK.GET reply as a dict, or None. See `Lock.info`."""
        return await self._async.run(self._info())

    async def __aenter__(self) -> Self:
        self._enter_block(await self.acquire())
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        await self._async.run(self._exit_block(self._caller))


class Lock(SyncLock):
    """An exclusive distributed lock.

        with resplock.Lock(redis.Redis(port=7379), "orders/42", ttl=30.0) as lock:
            write(order, version=lock.fencing_token)

    The API follows redis-py's Lock, and redis-py can create this class with `client.lock(name, timeout=30,
    lock_class=resplock.Lock)`. It adds a `fencing_token`, server-side queuing, automatic renewal
    until the release, and lost-lock notifications (`lost` and `on_lost`).

    Each thread or task that shares this object has its own acquisition; `resplock.client.ownership` has the
    rules. Pass `lock.lost` to helpers: it keeps describing the same acquisition. A holder that waits again
    through the same object gets DeadlockError. To detect deadlocks among several locks, acquire them with
    the same `token`. An owner holds a lock only once, so a release through one object ends it for all.
    """

    def __init__(
        self, redis: Any, name: Name, ttl: Duration | None = 30.0, **options: Unpack[LockOptions]
    ) -> None:
        """Create the lock object without acquiring the lock.

        Args:
            redis: A redis.Redis (also from Sentinel), a redis.RedisCluster, or a list of clients, one for
                each node.
            name: The lock's key.
            ttl: How long the lock lasts without a renewal, in seconds or as a timedelta. None means no
                expiry.
            **options: See LockOptions.

        Raises:
            TypeError: An option is unknown, or an argument has the wrong type.
            ValueError: `ttl` is not positive, a duration exceeds 24 hours, or the list of clients is empty.
        """
        super().__init__(redis, Target((name,)), ttl, options)


class AsyncLock(AsyncLockBase):
    """The asyncio version of Lock. Use `async with`, and await its methods.

    It has the same arguments, properties and behavior as Lock, but takes a redis.asyncio client.
    """

    def __init__(
        self, redis: Any, name: Name, ttl: Duration | None = 30.0, **options: Unpack[LockOptions]
    ) -> None:
        """Create the lock object with a redis.asyncio client. See Lock for the arguments."""
        super().__init__(redis, Target((name,)), ttl, options)


class Semaphore(SyncLock):
    """A distributed semaphore with `limit` permits. Each holder takes one or more permits.

        with resplock.Semaphore(client, "gpu", limit=4) as permit:
            ...

    Threads can share one object, because each thread has its own acquisition. Otherwise, create one object
    for each concurrent holder. All clients of a semaphore must use the same limit, unless they use slots.

    With `slot=True`, each holder also gets a unique slot number:

        with resplock.Semaphore(client, "workers", limit=10, slot=True) as worker:
            connect(f"account-{worker.slot}")
    """

    def __init__(
        self,
        redis: Any,
        name: Name,
        limit: int,
        permits: int = 1,
        ttl: Duration | None = 30.0,
        *,
        slot: bool = False,
        **options: Unpack[LockOptions],
    ) -> None:
        """Create the semaphore object without acquiring permits. See Lock for the other arguments.

        Args:
            limit: The total number of permits.
            permits: How many permits `acquire` takes, atomically.
            slot: Whether to assign each holder a unique number (the `slot` property). Holders may then use
                different limits.

        Raises:
            ValueError: `permits` is not between 1 and `limit`, or exceeds 1 with `slot=True`.
        """
        super().__init__(redis, _semaphore(name, limit, permits, slot), ttl, options)


class AsyncSemaphore(AsyncLockBase):
    """The asyncio version of Semaphore. Create one object for each task that holds permits concurrently."""

    def __init__(
        self,
        redis: Any,
        name: Name,
        limit: int,
        permits: int = 1,
        ttl: Duration | None = 30.0,
        *,
        slot: bool = False,
        **options: Unpack[LockOptions],
    ) -> None:
        """Create the semaphore object with a redis.asyncio client. See Semaphore for the arguments."""
        super().__init__(redis, _semaphore(name, limit, permits, slot), ttl, options)


class _RWLockBase[AnyLock: (SyncLock, AsyncLockBase)]:
    """The base class of RWLock and AsyncRWLock, which differ only in the lock class that they create."""

    _lock_class: Callable[..., AnyLock]

    def __init__(
        self, redis: Any, name: Name, ttl: Duration | None = 30.0, **options: Unpack[LockOptions]
    ) -> None:
        """Create a read-write lock. See Lock for the arguments, which apply to both readers and writers."""
        self._name = name
        self._new_lock: Callable[[Target], AnyLock] = partial(
            type(self)._lock_class, redis, ttl=ttl, options=options
        )

    def reader(self) -> AnyLock:
        """Return a new lock object for shared (read) access."""
        return self._new_lock(_shared(self._name))

    def writer(self) -> AnyLock:
        """Return a new lock object for exclusive (write) access."""
        return self._new_lock(Target((self._name,)))


class RWLock(_RWLockBase[SyncLock]):
    """A distributed read-write lock, held by any number of readers or by one writer.

        library = resplock.RWLock(client, "catalog")
        with library.reader() as lock:
            ...
        with library.writer() as lock:
            write(entry, version=lock.fencing_token)

    New readers do not overtake a waiting writer, so writers are not starved.
    """

    _lock_class = SyncLock


class AsyncRWLock(_RWLockBase[AsyncLockBase]):
    """The asyncio version of RWLock. Use `async with library.reader() as lock`."""

    _lock_class = AsyncLockBase


class MultiLock(SyncLock):
    """Several exclusive locks that are acquired atomically, with one fencing token.

        with resplock.MultiLock(client, ["account/1", "account/2"]) as locks:
            transfer(version=locks.fencing_token)

    The server grants all of the locks or none, so the order of the names does not matter, and two MultiLocks
    cannot deadlock by each acquiring part of a set.
    """

    def __init__(
        self,
        redis: Any,
        names: list[Name] | tuple[Name, ...],
        ttl: Duration | None = 30.0,
        **options: Unpack[LockOptions],
    ) -> None:
        """Create the lock object for the keys in `names`. See Lock for the other arguments.

        Raises:
            ValueError: `names` is empty, is a single string or has duplicates, or one of the unsupported
                options `delay`, `at_least` and `metadata` is set.
        """
        super().__init__(redis, _multi_target(names, options), ttl, options)


class AsyncMultiLock(AsyncLockBase):
    """The asyncio version of MultiLock."""

    def __init__(
        self,
        redis: Any,
        names: list[Name] | tuple[Name, ...],
        ttl: Duration | None = 30.0,
        **options: Unpack[LockOptions],
    ) -> None:
        """Create the lock object with a redis.asyncio client. See MultiLock for the arguments."""
        super().__init__(redis, _multi_target(names, options), ttl, options)


def _shared(name: Name) -> Target:
    return Target((name,), ("SHARED",), is_shared=True)


def _semaphore(name: Name, limit: int, permits: int, slot: bool) -> Target:
    if not 1 <= permits <= limit:
        raise ValueError(f"permits must be between 1 and the limit of {limit}, got {permits}")
    if slot:
        if permits > 1:
            raise ValueError(f"permits must be 1 with slot=True, got {permits}")
        return Target((name,), ("LIMIT", limit, "SLOT"), is_shared=True)
    return Target((name,), ("LIMIT", limit, "PERMITS", permits), is_shared=True)


def _multi_target(names: Sequence[Name] | Name, options: LockOptions) -> Target:
    """Validate a MultiLock's arguments. A bare string is rejected: it would iterate as characters."""
    for option in ("delay", "at_least", "metadata"):
        if options.get(option):
            raise ValueError(f"a MultiLock does not support {option}")
    if isinstance(names, (str, bytes)) or not names or len(set(names)) < len(names):
        raise ValueError(
            f"names must be a list of at least one name, without duplicates, got {names!r}"
        )
    return Target(tuple(names), is_multi=True)
