"""The logic shared by all locks: acquire, renew, extend, release, and report a loss.

The public classes in `locks.py` only run the rules (effect generators, see `effects`) defined here.
Everything that differs between threads and asyncio is behind `Runtime`.
"""

from __future__ import annotations

import itertools
import logging
import math
import os
import random
import socket
from collections.abc import Callable
from functools import cache, partial
from typing import Any, Generic, Literal, Protocol, TypeVar

from redis.exceptions import LockError, LockNotOwnedError

from resplock.client.acquisition import Acquisition, DeadlockError, Grant
from resplock.client.commands import AnyTarget, Fields, fields, parse_lock_info, with_options
from resplock.client.effects import Dependencies, Mutex, PushConnection, Steps, clock
from resplock.client.hold import Caller, Hold, HoldRegistry
from resplock.client.loss_listener import LossListener
from resplock.client.options import TTL_MAX_S, Duration, ParsedOptions, to_seconds
from resplock.client.renewal import HoldRules, HoldTimer, Scheduler
from resplock.client.retries import send_with_retries

logger = logging.getLogger("resplock.client")

LostT = TypeVar("LostT")


class Runtime(Scheduler, Protocol[LostT]):
    """The operations that are implemented differently for threads and for asyncio."""

    def enable_discovery(self) -> None:
        """Let all locks of this client fail over to the other members of the cluster."""

    def mutex(self) -> Mutex:
        """Return a new, unlocked mutex."""

    def from_any_thread(self, action: Callable[[], None]) -> Callable[[], None]:
        """Return a thread-safe function that runs `action` in the same context as `call_at` does."""

    def push_connection(self) -> PushConnection:
        """Return a new push connection."""

    def loss_listener(self) -> LossListener:
        """Return the loss listener shared by all locks of this client."""

    def hold_registry(self, *, thread_local: bool) -> HoldRegistry[LostT]:
        """Return a registry for a new lock object. With `thread_local`, threads see only their own holds."""

    def new_lost(self, hold: Hold | None) -> LostT:
        """Return the value of `lock.lost` for `hold`, which is None before the first acquisition."""

    def notify(self, lost: LostT, callbacks: list[Callable[[Any], object]]) -> None:
        """Wake all waiters on `lost`, and run the callbacks without blocking the caller."""


class LockBase(Generic[LostT]):
    """The base class of all locks, sync and asyncio."""

    def __init__(
        self,
        runtime: Runtime[LostT],
        target: AnyTarget,
        options: ParsedOptions,
        dependencies: Dependencies | None = None,
    ) -> None:
        """Initialize the lock. `dependencies` defaults to the real clock and randomness."""
        self._runtime = runtime
        self._target = with_options(target, options.args) if options.args else target
        self._settings = options.settings
        self._raise_on_release_error = options.raise_on_release_error
        self._dependencies = dependencies or DEFAULT_DEPENDENCIES
        self._rules = HoldRules(self._target, options.settings, self._dependencies)
        self._callbacks: list[Callable[[Any], object]] = []
        self._registry = runtime.hold_registry(thread_local=options.thread_local)
        if options.discover_nodes:
            runtime.enable_discovery()

    # --- properties of the hold ------------------------------------------------------------------

    @property
    def name(self) -> str | bytes:
        """The lock's key, as passed to the constructor. For a MultiLock, the first key."""
        return self._target.names[0]

    @property
    def title(self) -> str:
        """The lock's key as a str. For a MultiLock, all keys, separated by commas."""
        return self._target.title

    @property
    def retry_timeout(self) -> float:
        """The seconds for which commands are retried while there is no connection or no leader."""
        return self._settings.retry_timeout_s

    patience = retry_timeout
    """The former name of `retry_timeout`."""

    @property
    def version(self) -> int | None:
        """The fencing token, available from the grant until the release; otherwise None.

        Send it with every write to the protected resource, and have the resource reject a token lower than
        the highest that it has seen. Only this check keeps writes safe if this process is paused or
        disconnected.
        """
        hold = self._hold(self._caller)
        return None if hold is None else hold.version

    @property
    def slot(self) -> int | None:
        """The slot number, from 0 to `limit` - 1, of an acquired Semaphore with `slot=True`; otherwise None.

        No other holder has the same slot at the same time.
        """
        hold = self._hold(self._caller)
        return None if hold is None else hold.slot

    @property
    def token(self) -> bytes | None:
        """The owner ID that the server sees, or None if the lock is not acquired.

        This is not the fencing token; for that, see `version`.
        """
        hold = self._hold(self._caller)
        return None if hold is None else hold.token

    @property
    def lost(self) -> LostT:
        """A flag that is false until the lock is lost, and then permanently true. See `Lost`.

        The flag describes the most recent acquisition, even after its release. Each successful `acquire`
        creates a new flag.
        """
        record = self._registry.of(self._caller)
        return self._runtime.new_lost(None) if record is None else record.lost

    @property
    def remaining(self) -> float:
        """The seconds for which the lock is guaranteed to last without another renewal.

        The value is infinite for a lock without a TTL, and 0 if the lock is not held.
        """
        hold = self._hold(self._caller)
        return max(hold.remaining_s, 0.0) if hold is not None and hold.is_held else 0.0

    def on_lost(self, callback: Callable[[LostT], object]) -> None:
        """Register `callback(lost)`, to be called once each time this lock is lost.

        The lock is lost when the server reports the loss, or when the local deadline passes without a
        renewal. The callback runs in its own thread. With the asyncio classes, it runs in the event loop and
        may be a coroutine function.
        """
        self._callbacks.append(callback)

    # --- rules: generators, see `effects` --------------------------------------------------------

    @property
    def _caller(self) -> Caller | None:
        """The calling thread or task, which may differ from the task that runs the rule."""
        return self._registry.caller()

    def _acquire(
        self,
        caller: Caller | None,
        blocking: bool | None,
        blocking_timeout: Duration | None,
        token: str | bytes | None,
    ) -> Steps[bool]:
        settings = self._settings
        blocking = settings.blocking if blocking is None else blocking
        seconds = (
            settings.blocking_timeout if blocking_timeout is None else to_seconds(blocking_timeout)
        )
        deadline = self._dependencies.deadline(seconds) if blocking else 0.0
        if (own := self._registry.own(caller)) is not None:
            self._reject_second_hold(own.hold, deadline)
        owner = new_token() if token is None else _encode(token)
        attempt = Acquisition(self._target, owner, settings, self._dependencies, deadline=deadline)
        return (yield from attempt.steps(partial(self._register_hold, caller, owner)))

    def _reject_second_hold(self, own: Hold | None, deadline: float) -> None:
        """Raise LockError if the caller already has the hold `own` and a second one cannot work: the lock is
        shared, or the caller would wait for itself forever.
        """
        if own is None or not own.is_held:
            return
        if self._target.is_shared:
            raise LockError(
                f"The caller already holds {self.title!r} through this object; create one object per holder",
                self.title,
            )
        if deadline == math.inf and (self._settings.renews or not own.ttl_s):
            raise DeadlockError(
                f"The caller already holds {self.title!r} and would wait for itself; locks are not reentrant",
                self.title,
            )

    def _release(self, caller: Caller | None) -> Steps[None]:
        record = self._registry.of(caller)
        if record is None or record.hold is None:
            text = "Cannot release a lock that's not owned or is already unlocked."
            raise LockError(text, self.title)
        try:
            yield from self._rules.release(record.hold)
        except LockNotOwnedError:
            record.hold = None
            raise
        self._runtime.loss_listener().record_release(record.hold)
        record.hold = None

    def _exit_block(self, caller: Caller | None) -> Steps[None]:
        """Release the lock at the end of a `with` block."""
        if self._registry.is_forked_copy(caller):
            return  # this process was forked inside the block
        try:
            yield from self._release(caller)
        except LockError as error:
            if self._raise_on_release_error:
                raise
            logger.warning(
                "failed to release lock %r on leaving its with block: %s", self.title, error
            )

    def _extend(
        self, caller: Caller | None, additional_time: Duration, replace_ttl: bool
    ) -> Steps[Literal[True]]:
        hold = self._require_hold(caller, "Cannot extend an unlocked lock")
        if not hold.ttl_s:
            raise LockError("Cannot extend a lock with no timeout", hold.title)
        seconds = to_seconds(additional_time)
        total_s = seconds if replace_ttl else seconds + hold.remaining_s
        if not total_s <= TTL_MAX_S:
            text = f"Cannot extend a lock to {total_s:.0f} seconds; the maximum is {TTL_MAX_S} (24 hours)"
            raise LockError(text, hold.title)
        yield from self._rules.extend(hold, seconds, replaces=replace_ttl)
        return True

    def _reacquire(self, caller: Caller | None) -> Steps[Literal[True]]:
        hold = self._require_hold(caller, "Cannot reacquire an unlocked lock")
        if not hold.ttl_s:
            raise LockError("Cannot reacquire a lock with no timeout", hold.title)
        yield from self._rules.extend(hold, hold.ttl_s, replaces=True)
        return True

    def _locked(self) -> Steps[bool]:
        for name in self._target.names:
            reply = yield from self._query("LOCK.GET", name)
            if reply is not None and _has_holder(fields(reply)):
                return True
        return False

    def _info(self) -> Steps[Fields | None]:
        reply = yield from self._query("LOCK.GET", self.name)
        return None if reply is None else parse_lock_info(reply)

    def _owned(self, caller: Caller | None) -> Steps[bool]:
        hold = self._hold(caller)
        if hold is None or not hold.is_held:
            return False
        for name in self._target.names:
            if not (yield from self._query("LOCK.CHECK", name, hold.version)):
                return False
        return True

    def _query(self, *args: Any) -> Steps[Any]:
        return (
            yield from send_with_retries(args, self._dependencies, self._settings.retry_timeout_s)
        )

    # --- hold lifecycle --------------------------------------------------------------------------

    def _register_hold(self, caller: Caller | None, owner: bytes, grant: Grant) -> None:
        """Register the new hold for the caller. If interrupted, abandon the hold."""
        hold = Hold(
            title=self._target.title,
            token=owner,
            version=grant.version,
            ttl_s=grant.ttl_ms / 1000,
            sent_at=grant.sent_at,
            clock=self._runtime.clock,
            mutex=self._runtime.mutex(),
            slot=grant.slot,
        )
        try:
            lost = self._runtime.new_lost(hold)
            self._start_timer(hold, lost)
            self._registry.add(caller, hold, lost)
        except BaseException:
            hold.end()
            raise

    def _start_timer(self, hold: Hold, lost: LostT) -> None:
        """Schedule the hold's renewals and loss notification."""
        renew = self._rules.renew if self._settings.renews else None
        timer = HoldTimer(hold, self._runtime, renew, self._listen)

        def on_end() -> None:
            timer.stop()
            if not hold.is_ended:
                self._runtime.notify(lost, list(self._callbacks))

        hold.on_end = self._runtime.from_any_thread(on_end)
        hold.on_shortened = timer.reset

    def _listen(self, hold: Hold) -> None:
        """Add the hold to the client's loss listener, and start the listener if necessary."""
        runtime, listener = self._runtime, self._runtime.loss_listener()
        if listener.add(hold, self._target.names):
            runtime.start(
                listener.listen(runtime.push_connection(), self._dependencies), lambda: None
            )

    def _hold(self, caller: Caller | None) -> Hold | None:
        record = self._registry.of(caller)
        hold = None if record is None else record.hold
        return None if hold is None or hold.is_ended else hold

    def _require_hold(self, caller: Caller | None, text: str) -> Hold:
        hold = self._hold(caller)
        if hold is None:
            raise LockError(text, self.title)
        return hold


def new_id() -> str:
    """Return a globally unique id: a random per-process prefix and a counter."""
    return f"{_id_prefix()}{next(_sequence):08x}"


@cache
def _id_prefix() -> str:
    return os.urandom(8).hex()


_sequence = itertools.count()


DEFAULT_DEPENDENCIES = Dependencies(clock, random.SystemRandom(), new_id)
"""The default dependencies. `SystemRandom` has no state that a fork would duplicate."""


def new_token() -> bytes:
    """Return a unique owner ID that includes the host name and process ID, for operators."""
    return b"%b:%b" % (_host_and_pid(), new_id().encode())


@cache
def _host_and_pid() -> bytes:
    return f"{socket.gethostname()}:{os.getpid()}".encode()


for _per_process_cache in (_host_and_pid, _id_prefix):
    os.register_at_fork(after_in_child=_per_process_cache.cache_clear)


def _encode(token: str | bytes) -> bytes:
    return token.encode() if isinstance(token, str) else token


def _has_holder(info: Fields) -> bool:
    return bool(info.get("owner") or info.get("holders"))
