"""Acquire a lock despite lost replies, failovers and long waits.

Pure: see `effects`. The REQUEST id makes an attempt idempotent, however often its command is resent. After a
client disconnects, the server keeps its queue entry for a few seconds. A request with the same owner and
REQUEST id resumes that entry, or receives the grant that was made in the meantime.

A wait is therefore split into slices: after each slice, the client closes the connection and resends the
request on another. The server caches a final reply (held, timed out) by REQUEST id, so a new attempt needs a
new id.

Invariants:

- An attempt that ends without a hold, for any reason, gives up its queue entry and any grant; see
  `abandoned`.
- A grant is given up by its fencing token, and the next request is sent only after a server has replied to
  that release. Until then, the server would grant the same token again, and a late release would end it.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import NamedTuple

from redis.exceptions import LockError, TimeoutError

from resplock import limits
from resplock.client.protocol.abandoned import Cancellation
from resplock.client.protocol.commands import AnyTarget, Fields, fields, release, renew, text
from resplock.client.protocol.effects import (
    REPLY_TIMEOUT_S,
    Args,
    Dependencies,
    Send,
    Sleep,
    Steps,
)
from resplock.client.protocol.named_owners import NamedOwners
from resplock.client.protocol.options import LockSettings
from resplock.client.protocol.retries import (
    COMMAND_ERRORS,
    AdvisedBackoff,
    ErrorKind,
    RetryBackoff,
    Unsent,
    classify,
    send_with_retries,
    unwrap,
)

SLICE_S = 15.0
"""The maximum duration of a slice, which bounds the time to detect an unresponsive server."""
FIRST_SLICE_S = 2.0
"""The duration of the first slice; each later slice doubles it. A short first slice gives a quick failover
from a server that does not reply even though the lock is free.
"""
_WAIT_MIN_S = 0.001
"""The WAIT to request if the deadline has passed but the last request got no reply."""
_WAIT_MAX_S = limits.WAIT_MS_MAX / 1000
_REPLY_SLACK_S = 1.0
"""How long after the end of its WAIT a reply may still arrive."""
_CONFIRM_AFTER_FRACTION = 0.1
"""A fraction of the TTL. A grant that may be older than this is renewed once before it is used, because only
the server knows when during the wait it was made.
"""


class DeadlockError(LockError):
    """Waiting for the lock would deadlock. The message describes the cycle of owners."""


class LockTimeoutError(LockError):
    """A `with` statement or a decorated function did not get its lock within the blocking timeout."""

    holder: str | None = None
    """The owner that held the lock at that time, or None if it had no holder or the server named none."""


def timeout_error(target: AnyTarget, rejection: Fields | None) -> LockTimeoutError:
    """Return the exception for a lock that was not granted. `rejection` is the server's last reply."""
    subject = f"one of {target.title!r}" if len(target.names) > 1 else repr(target.title)
    holder = None
    if rejection is None or "owner" not in rejection:
        state = "is not available"
    elif rejection["owner"] is None:
        state = "is in its lock-delay or minimum hold time"
    elif rejection["version"]:
        holder = text(rejection["owner"])
        state = f"is held by {holder!r}"
    else:
        state = f"is reserved for the waiter {text(rejection['owner'])!r}"
    message = f"Unable to acquire lock within the time specified: {subject} {state}"
    error = LockTimeoutError(message, lock_name=target.title)
    error.holder = holder
    return error


class Grant(NamedTuple):
    """A granted lock.

    version: the fencing token.
    sent_at: a local time no later than the start of the TTL.
    slot: the semaphore slot, if one was requested.
    waiters: the length of the lock's queue at the grant.
    is_renewal_in_doubt: whether a confirming renewal got no reply, and may still arrive.
    """

    version: int
    sent_at: float
    ttl_ms: int
    slot: int | None = None
    waiters: int = 0
    is_renewal_in_doubt: bool = False


class Acquisition:
    """The state of one `acquire` call, which sends LOCK.ACQUIRE or LOCK.MACQUIRE."""

    def __init__(
        self,
        target: AnyTarget,
        token: bytes,
        settings: LockSettings,
        dependencies: Dependencies,
        *,
        deadline: float,
        named_owners: NamedOwners | None = None,
    ) -> None:
        """Prepare to wait until the local time `deadline`. If it has passed, the attempt is nonblocking.

        `named_owners` is None if the owner `token` was generated for this attempt.
        """
        self._named_owners = named_owners
        self._target = target
        self._token = token
        self._settings = settings
        self._ttl_ms = settings.ttl_ms
        self._dependencies = dependencies
        self._clock = dependencies.clock
        self._deadline = deadline
        self._blocks = deadline > self._clock()
        self._waits = self._blocks and settings.queues
        self._poll_backoff: AdvisedBackoff | None = None
        self._slice_s = FIRST_SLICE_S
        self.last_reply: Fields | None = None
        self.unconfirmed_cancellation: Cancellation | None = None
        """The cancellation of this attempt, if no server has replied to it. The caller must retry it."""
        self._new_request()

    def steps(self, on_grant: Callable[[Grant], None]) -> Steps[bool]:
        """Acquire the lock, and return whether it was granted before the deadline.

        `on_grant` receives the grant, and becomes responsible for releasing it.

        Raises DeadlockError if waiting would deadlock, LockError after CLIENT UNBLOCK, and redis-py's
        exceptions if the command is rejected or no server replies for `retry_timeout_s`.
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

    def _cancel(self) -> Steps[None]:
        cancellation = Cancellation(self._target.names, self._token, self._request)
        if self._may_have_executed:  # set first, in case a second interrupt ends the command
            self.unconfirmed_cancellation = cancellation
        if (yield from cancellation.steps(self._named_owners, was_queued=self._waits)):
            self.unconfirmed_cancellation = None

    def _run(self) -> Steps[Grant | None]:
        while True:
            reply = self.last_reply = yield from self._send()
            status = reply["status"]
            if status == "granted":
                version, slot = int(reply["version"]), reply.get("slot")
                grant = Grant(
                    version, self._first_sent_at, self._ttl_ms, slot, int(reply["waiters"])
                )
                if self._is_retired(version):
                    yield from self._release(version)
                    self._new_request()
                elif self._is_recent(grant):
                    return grant
                elif confirmed := (yield from self._confirm(grant)):
                    return confirmed
                else:
                    yield from self._restart_after_loss(version)
            elif status == "lost":
                yield from self._restart_after_loss(int(reply["version"]))
            elif status == "held":
                if not (yield from self._backoff_before_poll(reply)):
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
        self._may_have_executed = False
        """Whether an earlier send of this request may have taken effect."""

    def _restart_after_loss(self, version: int) -> Steps[None]:
        """Start a new request because the grant was lost.

        With several locks, release them all first: the server does not grant the set again while this owner
        still holds part of it.
        """
        if len(self._target.names) > 1:
            yield from self._release(version)
        self._new_request()

    def _is_retired(self, version: int) -> bool:
        owners = self._named_owners
        return owners is not None and owners.is_retired(self._target.names, self._token, version)

    def _release(self, version: int) -> Steps[None]:
        """Release the grant with this fencing token. Returns only after a server has replied."""
        self._in_doubt = True
        owners, retry_timeout_s = self._named_owners, self._settings.retry_timeout_s
        if owners is not None:
            owners.retire(self._target.names, self._token, version)
        for name in self._target.names:
            args = release(name, self._token, version)
            try:
                yield from send_with_retries(args, self._dependencies, retry_timeout_s)
            except COMMAND_ERRORS as error:
                if classify(error) is not ErrorKind.HOLD_GONE:
                    raise
            if owners is not None:
                owners.forget(name, self._token, version)

    def _send(self) -> Steps[Fields]:
        """Send the request, retrying until the server replies."""
        backoff: RetryBackoff | None = None
        while True:
            started_at = self._clock()
            try:
                reply = yield (command := self._command(started_at))
            except COMMAND_ERRORS as error:
                backoff = backoff or self._new_backoff()
                self._may_have_executed |= classify(error) is ErrorKind.IN_DOUBT
                if self._is_end_of_slice(error, command, started_at):
                    backoff.reset()
                    self._slice_s = min(2 * self._slice_s, SLICE_S)
                    continue
                if self._clock() - started_at > REPLY_TIMEOUT_S and not isinstance(error, Unsent):
                    backoff.reset()  # the connection was healthy until this error
                yield from self._backoff_or_raise(error, backoff)
            except (
                BaseException
            ):  # an interrupt or a cancellation, possibly after the command was written
                self._may_have_executed = True
                raise
            else:
                parsed = fields(reply)
                self._in_doubt = self._may_have_executed = parsed["status"] == "granted"
                return parsed

    def _command(self, now: float) -> Send:
        if self._first_sent_at == math.inf:
            self._first_sent_at = now
        wait_s, timeout_s = 0.0, REPLY_TIMEOUT_S
        if self._waits:
            # WAIT covers all remaining time, not just this slice: the queue entry outlives the slice.
            wait_s = min(max(self._deadline - now, _WAIT_MIN_S), _WAIT_MAX_S)
            timeout_s = min(wait_s + _REPLY_SLACK_S, self._slice_s)
        self._wait_ends_at = now + wait_s
        self._in_doubt = True  # until a reply arrives, even if this thread is interrupted
        waiting: Args = ("WAIT", math.ceil(wait_s * 1000)) if wait_s else ()
        arguments = (self._token, "TTL", self._ttl_ms, *waiting, "REQUEST", self._request)
        return Send(self._target.acquire(arguments), timeout_s, self._waits)

    def _is_end_of_slice(self, error: Exception, command: Send, started_at: float) -> bool:
        """Return whether the error only means that a slice ended without a reply, which is normal."""
        return (
            isinstance(error, TimeoutError)
            and command.waits
            and started_at < self._deadline
            and self._clock() - started_at > command.timeout_s * 0.9
        )

    def _new_backoff(self) -> RetryBackoff:
        return RetryBackoff(self._dependencies.rng, retry_timeout_s=self._settings.retry_timeout_s)

    def _backoff_or_raise(self, error: Exception, backoff: RetryBackoff) -> Steps[None]:
        """Back off before resending the request, or raise if the error is fatal or time is up."""
        cause, kind = unwrap(error), classify(error)
        if kind is ErrorKind.QUEUE_FULL:
            # The server does not cache this reply. An earlier copy that is still in transit must keep its
            # ID, or no cancellation would cover it.
            if not self._may_have_executed:
                self._new_request()
        elif kind not in (ErrorKind.NOT_EXECUTED, ErrorKind.IN_DOUBT):
            # A rejected command changes nothing, so it leaves the effects of earlier sends in place.
            self._in_doubt = kind is ErrorKind.FINAL and self._may_have_executed
            if kind is ErrorKind.DEADLOCK:
                raise DeadlockError(str(cause), lock_name=self._target.title) from cause
            if kind is ErrorKind.UNBLOCKED:
                message = f"The wait for {self._target.title!r} was canceled by CLIENT UNBLOCK"
                raise LockError(message, lock_name=self._target.title) from cause
            raise cause
        now = self._clock()
        delay_s = backoff.next_s(now)
        if delay_s == math.inf or now + delay_s >= self._retry_deadline:
            raise cause
        yield Sleep(delay_s)

    @property
    def _retry_deadline(self) -> float:
        """The local time at which retries stop. Only `retry_timeout_s` limits a nonblocking attempt."""
        return self._deadline if self._blocks else math.inf

    # --- replies ---------------------------------------------------------------------------------

    def _is_recent(self, grant: Grant) -> bool:
        """Return whether the grant is recent enough to use without a confirming renewal."""
        age_ms = (self._clock() - grant.sent_at) * 1000
        return not grant.ttl_ms or age_ms <= grant.ttl_ms * _CONFIRM_AFTER_FRACTION

    def _confirm(self, grant: Grant) -> Steps[Grant | None]:
        """Renew the grant so that its TTL has a known start. Return the updated grant, or None if the hold
        was lost.
        """
        version, ttl_ms = grant.version, grant.ttl_ms
        backoff = self._new_backoff()
        while True:
            sent_at = self._clock()
            try:
                for name in self._target.names:
                    yield Send(renew(name, self._token, version, ttl_ms), REPLY_TIMEOUT_S)
            except COMMAND_ERRORS as error:
                if classify(error) is ErrorKind.HOLD_GONE:
                    return None
                if classify(error) is ErrorKind.IN_DOUBT:
                    grant = grant._replace(is_renewal_in_doubt=True)
                yield from self._backoff_or_raise(error, backoff)
            else:
                return grant._replace(sent_at=sent_at)

    def _backoff_before_poll(self, rejection: Fields) -> Steps[bool]:
        """Back off as the server advises. Return False immediately if there is no time for another
        attempt."""
        if not self._blocks:
            return False
        left_s = self._deadline - self._clock()
        if self._poll_backoff is None:
            self._poll_backoff = AdvisedBackoff(
                self._dependencies.rng, self._settings.poll_interval_max_s
            )
        delay_s = self._poll_backoff.next_s(rejection)
        if delay_s > left_s:
            return False
        yield Sleep(delay_s)
        return True

    @property
    def _may_wait_longer(self) -> bool:
        """Whether the wait timed out only because of the server's limit on WAIT, and not because the deadline
        passed or an operator sent CLIENT UNBLOCK.
        """
        now = self._clock()
        return now < self._deadline and now >= self._wait_ends_at
