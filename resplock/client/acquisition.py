"""Acquire a lock despite lost replies, failovers and long waits.

Pure: see `effects`. The REQUEST id makes an attempt idempotent, however often its command is resent. After a
client disconnects, the server keeps its queue entry for a few seconds. A request with the same owner and
REQUEST id resumes that entry, or receives the grant that was made in the meantime.

A wait is therefore split into slices: after each slice, the client closes the connection and resends the
request on another. The server caches a final reply (held, timed out) by REQUEST id, so a new attempt needs a
new id.

Invariant: an attempt that ends without a hold, for any reason, gives up its queue entry and any grant.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import NamedTuple

from redis.exceptions import LockError, TimeoutError

from resplock import limits
from resplock.client.commands import AnyTarget, Fields, Name, fields, renew
from resplock.client.effects import (
    REPLY_TIMEOUT_S,
    Dependencies,
    Send,
    Sleep,
    Steps,
    Words,
)
from resplock.client.options import LockSettings
from resplock.client.retries import (
    COMMAND_ERRORS,
    AdvisedPauses,
    ErrorKind,
    RetryPauses,
    ask,
    cause_of,
    kind_of,
)

SLICE_S = 15.0
"""The maximum duration of a slice, which bounds the time to detect an unresponsive server."""
FIRST_SLICE_S = 2.0
"""The duration of the first slice; each later slice doubles it. A short first slice gives a quick failover
from a server that does not reply even though the lock is free.
"""
_WAIT_LEAST_S = 0.001
"""The WAIT to request if the deadline has passed but the last request got no reply."""
_WAIT_MOST_S = limits.WAIT_MS_MAX / 1000
_REPLY_SLACK_S = 1.0
"""How long after the end of its WAIT a reply may still arrive."""
_CONFIRMED_AFTER_PART = 0.1
"""A fraction of the TTL. A grant that may be older than this is renewed once before it is used, because only
the server knows when during the wait it was made.
"""
_CLEAN_UP_TIMEOUT_S = 1.0
"""The reply timeout of each command that cleans up an abandoned attempt."""


class DeadlockError(LockError):
    """Waiting for the lock would deadlock. The message describes the cycle of owners."""


class Grant(NamedTuple):
    """A granted lock.

    version: the fencing token.
    sent_at: a local time no later than the start of the TTL.
    slot: the semaphore slot, if one was requested.
    """

    version: int
    sent_at: float
    ttl_ms: int
    slot: int | None = None


class Acquisition:
    """The state of one `acquire` call, which sends LOCK.ACQUIRE or LOCK.MACQUIRE."""

    def __init__(
        self,
        target: AnyTarget,
        token: bytes,
        settings: LockSettings,
        dependencies: Dependencies,
        *,
        until: float,
    ) -> None:
        """Prepare to wait until the local time `until`. A nonblocking attempt waits for its reply regardless
        of `until`.
        """
        self._target = target
        self._token = token
        self._settings = settings
        self._ttl_ms = settings.ttl_ms
        self._dependencies = dependencies
        self._clock = dependencies.clock
        self._until = until
        self._blocks = settings.blocking and (until == math.inf or until > self._clock())
        self._waits = self._blocks and settings.queues
        self._advised: AdvisedPauses | None = None
        self._slice_s = FIRST_SLICE_S
        self._new_request()

    def steps(self, on_grant: Callable[[Grant], None]) -> Steps[bool]:
        """Acquire the lock, and return whether it was granted before the deadline.

        `on_grant` receives the grant, and becomes responsible for releasing it.

        Raises DeadlockError if waiting would deadlock, LockError after CLIENT UNBLOCK, and redis-py's
        exceptions if the command is rejected or no server replies for `patience_s`.
        """
        try:
            grant = yield from self._run()
            if grant is not None:
                on_grant(grant)
                self._in_doubt = False
            return grant is not None
        except GeneratorExit:
            raise
        except BaseException:
            if self._in_doubt:
                yield from self._cancel()
            raise

    def _run(self) -> Steps[Grant | None]:
        while True:
            reply = yield from self._send()
            status = reply["status"]
            if status == "granted":
                version, slot = int(reply["version"]), reply.get("slot")
                grant = Grant(version, self._first_sent_at, self._ttl_ms, slot)
                if self._is_recent(grant):
                    return grant
                if confirmed := (yield from self._confirm(grant)):
                    return confirmed
                yield from self._start_over()
            elif status == "lost":
                yield from self._start_over()
            elif status == "held":
                if not (yield from self._pause_before_retry(reply)):
                    return None
                self._new_request()
            else:
                if not self._may_wait_longer:
                    return None
                self._new_request()

    # --- one request -----------------------------------------------------------------------------

    def _new_request(self) -> None:
        self._request = self._dependencies.new_id()
        self._first_sent_at = math.inf
        self._in_doubt = False
        """Whether the server may have a queue entry or a hold that this attempt must clean up."""

    def _start_over(self) -> Steps[None]:
        """Start a new request because the grant was lost.

        With several locks, release them all first: the server does not grant the set again while this owner
        still holds part of it.
        """
        if len(self._target.names) > 1:
            self._in_doubt = True
            for name in self._target.names:
                yield from self._release(name)
        self._new_request()

    def _release(self, name: Name) -> Steps[None]:
        words = ("LOCK.RELEASE", name, self._token)
        try:
            yield from ask(words, self._dependencies, self._settings.patience_s)
        except COMMAND_ERRORS as error:
            if kind_of(error) is not ErrorKind.HOLD_GONE:
                raise

    def _send(self) -> Steps[Fields]:
        """Send the request, retrying until the server replies."""
        pauses: RetryPauses | None = None
        while True:
            began = self._clock()
            try:
                reply = yield (command := self._command(began))
            except COMMAND_ERRORS as error:
                pauses = pauses or self._retry_pauses()
                if self._is_end_of_slice(error, command, began):
                    pauses.reset()
                    self._slice_s = min(2 * self._slice_s, SLICE_S)
                    continue
                if self._clock() - began > REPLY_TIMEOUT_S:
                    pauses.reset()  # the connection was healthy until this error
                yield from self._pause_or_raise(error, pauses)
            else:
                answer = fields(reply)
                self._in_doubt = answer["status"] == "granted"
                return answer

    def _command(self, now: float) -> Send:
        if self._first_sent_at == math.inf:
            self._first_sent_at = now
        wait_s, timeout_s = 0.0, REPLY_TIMEOUT_S
        if self._waits:
            # WAIT covers all remaining time, not just this slice: the queue entry outlives the slice.
            wait_s = min(max(self._until - now, _WAIT_LEAST_S), _WAIT_MOST_S)
            timeout_s = min(wait_s + _REPLY_SLACK_S, self._slice_s)
        self._asked_until = now + wait_s
        self._in_doubt = True  # until a reply arrives, even if this thread is interrupted
        waiting: Words = ("WAIT", math.ceil(wait_s * 1000)) if wait_s else ()
        arguments = (self._token, "TTL", self._ttl_ms, *waiting, "REQUEST", self._request)
        return Send(self._target.acquire(arguments), timeout_s, self._waits)

    def _is_end_of_slice(self, error: Exception, command: Send, began: float) -> bool:
        """Return whether the error only means that a slice ended without a reply, which is normal."""
        return (
            isinstance(error, TimeoutError)
            and command.waits
            and began < self._until
            and self._clock() - began > command.timeout_s * 0.9
        )

    def _retry_pauses(self) -> RetryPauses:
        return RetryPauses(self._dependencies.rng, patience_s=self._settings.patience_s)

    def _pause_or_raise(self, error: Exception, pauses: RetryPauses) -> Steps[None]:
        """Back off before resending the request, or raise if the error is fatal or time is up."""
        cause, kind = cause_of(error), kind_of(error)
        if kind is ErrorKind.QUEUE_FULL:
            self._new_request()
        elif kind not in (ErrorKind.NOT_EXECUTED, ErrorKind.IN_DOUBT):
            self._in_doubt = False
            if kind is ErrorKind.DEADLOCK:
                raise DeadlockError(str(cause), self._target.title) from cause
            if kind is ErrorKind.UNBLOCKED:
                text = "The wait was ended by CLIENT UNBLOCK"
                raise LockError(text, self._target.title) from cause
            raise cause
        now = self._clock()
        pause_s = pauses.next_s(now)
        if pause_s == math.inf or now + pause_s >= self._last_try_at:
            raise cause
        yield Sleep(pause_s)

    @property
    def _last_try_at(self) -> float:
        """The local time at which retries stop. Only `patience_s` limits a nonblocking attempt."""
        return self._until if self._blocks else math.inf

    # --- replies ---------------------------------------------------------------------------------

    def _is_recent(self, grant: Grant) -> bool:
        """Return whether the grant is recent enough to use without a confirming renewal."""
        age_ms = (self._clock() - grant.sent_at) * 1000
        return not grant.ttl_ms or age_ms <= grant.ttl_ms * _CONFIRMED_AFTER_PART

    def _confirm(self, grant: Grant) -> Steps[Grant | None]:
        """Renew the grant so that its TTL has a known start. Return the updated grant, or None if the hold
        was lost.
        """
        version, ttl_ms = grant.version, grant.ttl_ms
        pauses = self._retry_pauses()
        while True:
            sent_at = self._clock()
            try:
                for name in self._target.names:
                    yield Send(renew(name, self._token, version, ttl_ms), REPLY_TIMEOUT_S)
            except COMMAND_ERRORS as error:
                if kind_of(error) is ErrorKind.HOLD_GONE:
                    return None
                yield from self._pause_or_raise(error, pauses)
            else:
                return Grant(version, sent_at, ttl_ms, grant.slot)

    def _pause_before_retry(self, refusal: Fields) -> Steps[bool]:
        """Back off as the server advises. Return False immediately if there is no time for another
        attempt."""
        if not self._blocks:
            return False
        left_s = self._until - self._clock()
        if self._advised is None:
            self._advised = AdvisedPauses(self._dependencies.rng, self._settings.pause_most_s)
        pause_s = self._advised.next_s(refusal)
        if pause_s > left_s:
            return False
        yield Sleep(pause_s)
        return True

    @property
    def _may_wait_longer(self) -> bool:
        """Whether the wait timed out only because of the server's limit on WAIT, and not because the deadline
        passed or an operator sent CLIENT UNBLOCK.
        """
        now = self._clock()
        return now < self._until and now >= self._asked_until

    # --- cancellation ----------------------------------------------------------------------------

    def _cancel(self) -> Steps[None]:
        """Leave the queue, and release any grant that was made in the meantime.

        Errors are ignored because both expire anyway: a queue entry shortly after its connection closes, and
        a hold at the end of its TTL.
        """
        first, *_ = self._target.names
        commands: list[Words] = [("LOCK.CANCEL", first, self._token)] if self._waits else []
        commands += [("LOCK.RELEASE", name, self._token) for name in self._target.names]
        for words in commands:
            try:
                yield Send(words, _CLEAN_UP_TIMEOUT_S)
            except COMMAND_ERRORS as error:
                if kind_of(error) in (ErrorKind.NOT_EXECUTED, ErrorKind.IN_DOUBT):
                    return
