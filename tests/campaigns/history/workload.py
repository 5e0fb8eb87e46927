"""The clients' activities. Each one writes what it does to the journal."""

import itertools
import math
import random
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import redis

from tests.campaigns.history.clients import ERRORS, USER, Client, connect
from tests.campaigns.history.journal import Attempt, Call, Identity, Journal, Span, now
from tests.framework.waiting import eventually

OPERATOR = "operator"
"""The ACL user and the client name that breaks and deletes locks."""
REASON = "stuck <job>"
DEADLINE_S = 60.0
LONG_TTL_MS = 60_000
_SHORT_TTL_MS = 120
_ERROR_BACKOFF_S = 0.1
_PIPELINE_SIZE = 250


def timed(function: Callable[..., object], *arguments: object) -> Call:
    """Call a library."""
    sent = now()
    try:
        succeeded = bool(function(*arguments))
    except ERRORS:
        succeeded = None
    return Call(sent, now(), succeeded)


class Operator:
    """Inspects, breaks and deletes locks, through any node that is up."""

    def __init__(self, ports: Sequence[int]) -> None:
        self._clients = [connect(port, OPERATOR, OPERATOR) for port in ports]

    def call(self, *words: object) -> Any:
        """Send a command once. After an error, switch to the next node."""
        try:
            return self._clients[0].execute_command(*words)
        except ERRORS:
            self._clients.append(self._clients.pop(0))
            raise

    def insist(self, *words: object) -> Any:
        """Send an idempotent command until it gets a reply."""

        deadline = time.monotonic() + DEADLINE_S
        while True:
            try:
                return self.call(*words)
            except ERRORS:
                if time.monotonic() > deadline:
                    raise
                time.sleep(_ERROR_BACKOFF_S)

    def version_of(self, attempt: Attempt) -> int | None:
        """Return the attempt's fencing token, or None if it does not hold its lock."""
        lock = self.insist("LOCK.GET", attempt.key)
        if lock and lock["owner"] == attempt.owner:
            return lock["version"]
        if attempt.is_granted:
            attempt.gone_at = min(attempt.gone_at, now())
        return None

    def wait_until_gone(self, attempt: Attempt) -> None:
        def is_gone() -> bool:
            time.sleep(_SHORT_TTL_MS / 2000)
            return self.version_of(attempt) is None

        eventually(is_gone, f"the end of {attempt}", deadline_s=DEADLINE_S)

    def break_hold(self, attempt: Attempt) -> None:
        """Break the attempt's hold, if there is one."""
        while version := self.version_of(attempt):
            words = ("LOCK.BREAK", attempt.key, "VERSION", version, "REASON", REASON)
            attempt.endings.append(("broken", timed(self.call, *words)))

    def close(self) -> None:
        for client in self._clients:
            client.close()


class Worker:
    """One client, and an operator who interferes with its locks."""

    def __init__(self, client: Client, ports: Sequence[int], journal: Journal, seed: int) -> None:
        self.client = client
        self.operator = Operator(ports)
        self._journal = journal
        self._rng = random.Random(seed)
        self._numbers = itertools.count(1)
        self._fates = itertools.cycle(self._rng.sample(client.fates, len(client.fates)))

    def acquire(self, key: str, ttl_ms: int, wait_ms: int, number: int = 0) -> Attempt:
        number = number or next(self._numbers)
        call = timed(self.client.acquire, key, number, ttl_ms, wait_ms)
        is_overdue = call.replied - call.sent > wait_ms + 1000
        if self.client.identity.retries and is_overdue and not call.succeeded:
            call = call._replace(succeeded=None)  # The library may have given up without a reply.
        attempt = Attempt(self.client.identity, key, f"{self.client.prefix}{number}", ttl_ms, call)
        self._journal.attempts.append(attempt)
        if attempt.is_granted:
            attempt.version = self.client.version or self.operator.version_of(attempt)
        return attempt

    def release(self, attempt: Attempt) -> None:
        """Release the lock. If the outcome is unknown, make sure that the hold ends."""
        call = timed(self.client.release)
        expiry = attempt.acquire.sent + (attempt.ttl_ms or math.inf)
        may_be_lost = min(expiry, attempt.gone_at) < call.replied
        if attempt.client.retries and (may_be_lost or not call.succeeded):
            # The result can be the library's own conclusion: after a lost reply, "not held" is a success.
            call = call._replace(succeeded=None)
        attempt.endings.append(("released", call))
        if call.succeeded:
            attempt.gone_at = min(attempt.gone_at, call.replied)
        else:
            self.operator.break_hold(attempt)

    def churn(self, cycles: int) -> None:
        """Acquire locks that other workers also want, and end the holds in all possible ways."""
        for _ in range(cycles):
            fate = next(self._fates)
            key = self._choose_key(is_private=fate == "deleted")
            ttl_ms = _SHORT_TTL_MS if fate in ("expired", "crashed") else LONG_TTL_MS
            attempt = self.acquire(key, ttl_ms, self._rng.choice((0, 200, 200)))
            if attempt.is_granted:
                self._hold(attempt, fate)
            elif attempt.acquire.succeeded is None:
                time.sleep(_ERROR_BACKOFF_S)
                self.operator.break_hold(attempt)

    def _choose_key(self, *, is_private: bool) -> str:
        team = self._rng.choice(("app", "pay"))
        if is_private:  # DEL cannot name its victim, so no other client may hold this key.
            return f"{team}/job-{self.client.prefix[:12]}{next(self._numbers)}"
        return f"{team}/{self.client.identity.mode}-{self._rng.randrange(2)}"

    def _hold(self, attempt: Attempt, fate: str) -> None:
        time.sleep(self._rng.uniform(0.005, 0.04))
        if self.client.can_renew and self._rng.random() < 0.3:
            attempt.renewals.append(timed(self.client.renew))
        if fate == "broken":
            self.operator.break_hold(attempt)
        elif fate == "deleted":
            attempt.endings.append(("deleted", timed(self.operator.call, "DEL", attempt.key)))
            self.operator.break_hold(attempt)
        elif fate in ("crashed", "disconnected"):
            attempt.closed_at = now()
            self.client.disconnect()
            self.operator.wait_until_gone(attempt)
            return
        elif fate == "expired":
            self.operator.wait_until_gone(attempt)
        self.release(attempt)  # After any other fate, this is a late attempt.

    def wait_behind(self, holder: Attempt, seen_at: list[float]) -> Attempt:
        """Wait for the holder's lock, and release it. A poller adds the time of a rejection to `seen_at`."""
        number = next(self._numbers)
        if self.client.identity.is_native:
            attempt = self.acquire(holder.key, LONG_TTL_MS, LONG_TTL_MS, number)
        else:
            # The library's own attempts are invisible, so make the first one separately.
            attempt = self.acquire(holder.key, LONG_TTL_MS, 0, number)
            if attempt.acquire.succeeded is False:
                seen_at.append(now())
                call = timed(self.client.acquire, holder.key, number, LONG_TTL_MS, LONG_TTL_MS)
                attempt.acquire = call._replace(sent=attempt.acquire.sent)
        if attempt.is_granted:
            self.release(attempt)
        else:
            self.operator.break_hold(attempt)
        return attempt

    def make_others_wait(self, key: str, others: Sequence[Worker], duration_s: float) -> None:
        """Hold a lock for `duration_s` after all of the other workers have started to wait for it."""
        holder = self.acquire(key, LONG_TTL_MS, 0)
        if not holder.is_granted:
            self.operator.break_hold(holder)
            return
        seen_at: list[float] = []
        with ThreadPoolExecutor(len(others)) as pool:
            waits = [pool.submit(other.wait_behind, holder, seen_at) for other in others]

            def all_wait() -> bool:
                lock = self.operator.insist("LOCK.GET", key)
                count = len(seen_at) + (lock["waiter_count"] if lock else 0)
                return count == len(others) or any(each.done() for each in waits)

            eventually(all_wait, f"waiters for {key}", deadline_s=DEADLINE_S)
            is_staged, started = not any(each.done() for each in waits), now()
            time.sleep(duration_s)
            self.release(holder)
        release = holder.endings[0][1]
        for attempt in (each.result() for each in waits):
            if is_staged and attempt.is_granted and release.succeeded:
                attempt.waited, attempt.behind = Span(started, release.sent), holder

    def close(self) -> None:
        self.client.close()
        self.operator.close()


class Flood:
    """Pipelines redis-py's lock commands, at rates far above the sampling thresholds."""

    def __init__(self, port: int, operator: Operator, journal: Journal) -> None:
        self._identity = Identity("flood", USER, "flood", "exclusive", False)
        self._client = connect(port, USER, "flood")
        self._operator = operator
        self._journal = journal
        self._numbers = itertools.count(1)

    def release_many(self, count: int) -> None:
        """Acquire and release locks. One in a hundred is held until the end, to outlast the sampling."""
        kept: list[Attempt] = []
        for _ in range(count // _PIPELINE_SIZE):
            attempts = self._acquire(("app/order", "pay/order"), LONG_TTL_MS)
            kept += attempts[::100]
            del attempts[::100]
            self._release(attempts)
        self._release(kept)

    def expire_many(self, count: int) -> None:
        """Set keys of one pattern and let them expire, as deduplication does."""
        for _ in range(count // _PIPELINE_SIZE):
            attempts = self._acquire(("app/dedupe",), 1)
            keys = [each.key for each in attempts]
            eventually(lambda keys=keys: not self._operator.insist("EXISTS", *keys), "the expiry")
            for attempt in attempts:
                if attempt.is_granted:
                    attempt.gone_at = now()

    def _acquire(self, stems: Sequence[str], ttl_ms: int) -> list[Attempt]:
        numbers = list(itertools.islice(self._numbers, _PIPELINE_SIZE))
        names = [(f"{stems[n % len(stems)]}-{n}", f"flood-0123456789-{n}") for n in numbers]
        calls = self._pipeline([("SET", key, owner, "NX", "PX", ttl_ms) for key, owner in names])
        attempts = [
            Attempt(self._identity, key, owner, ttl_ms, call)
            for (key, owner), call in zip(names, calls, strict=True)
        ]
        self._journal.attempts += attempts
        return attempts

    def _release(self, attempts: Sequence[Attempt]) -> None:
        script = redis.lock.Lock.LUA_RELEASE_SCRIPT
        calls = self._pipeline([("EVAL", script, 1, each.key, each.owner) for each in attempts])
        for attempt, call in zip(attempts, calls, strict=True):
            attempt.endings.append(("released", call))
            if call.succeeded:
                attempt.gone_at = call.replied
            else:
                self._operator.break_hold(attempt)

    def _pipeline(self, commands: Sequence[tuple[object, ...]]) -> list[Call]:
        pipeline = self._client.pipeline(transaction=False)
        for words in commands:
            pipeline.execute_command(*words)
        sent = now()
        try:
            replies = pipeline.execute(raise_on_error=False)
        except ERRORS as error:
            replies = [error] * len(commands)
        replied = now()
        return [
            Call(sent, replied, None if isinstance(each, Exception) else bool(each))
            for each in replies
        ]

    def close(self) -> None:
        self._client.close()
