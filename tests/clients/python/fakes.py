"""A fake runtime with a virtual clock and scripted server replies.

    runtime = FakeRuntime(granted(), After(2.0, held()), NO_REPLY, ConnectionError())
    lock = FakeLock(runtime)
    assert lock.acquire()
    assert runtime.sent == ["LOCK.ACQUIRE lock me TTL 30000 WAIT 600000 REQUEST r1", ...]

Nothing sleeps: `runtime.advance` moves the clock and runs each timer when it is due.
"""

import heapq
import itertools
import random
import threading
from collections.abc import Callable
from typing import Any

from redis import exceptions

from resplock.client.lock_base import LockBase
from resplock.client.ownership import HoldRegistry
from resplock.client.protocol.commands import Target
from resplock.client.protocol.effects import (
    Args,
    Dependencies,
    LockMutex,
    Receive,
    Send,
    SharedWait,
    Sleep,
)
from resplock.client.protocol.hold import LostBase
from resplock.client.protocol.loss_listener import LossListener
from resplock.client.protocol.options import LockSettings, parse_options
from resplock.client.protocol.retries import Skipped

VERSION = 7


def granted(version: int = VERSION, **more: Any) -> dict[str, Any]:
    return {"status": b"granted", "version": version, "ttl_ms": 30_000, "waiters": 0, **more}


def held(status: str = "held", **more: Any) -> dict[str, Any]:
    return {
        "status": status,
        "owner": b"you",
        "version": 3,
        "ttl_ms": 20_000,
        "waiters": 0,
        "retry_after_ms": 100,
        "backoff_initial_ms": 50,
        "backoff_max_ms": 400,
        "backoff_multiplier": 2.0,
        "backoff_jitter": 0.0,
        **more,
    }


def renewed(ttl_ms: int = 30_000, version: int = VERSION) -> dict[str, Any]:
    return {"version": version, "ttl_ms": ttl_ms}


RELEASED = {"released": 1, "holds": 0, "promoted": None}
TIMED_OUT = held("timeout")


def error_reply(text: str) -> exceptions.ResponseError:
    return exceptions.ResponseError(text)


NOT_HELD = error_reply("NOTHELD the lock 'lock' is not held")
NOT_OWNER = error_reply("NOTOWNER the lock 'lock' is held by 'you' with version 9")
IN_DOUBT = error_reply("INDOUBT the outcome of the command is unknown")
NO_LEADER = exceptions.ClusterDownError("there is no leader; the command was not proposed")
DISCONNECTED = exceptions.ConnectionError("connection closed by server")


class After:
    """A scripted reply that is delayed by `seconds`."""

    def __init__(self, seconds: float, answer: Any) -> None:
        self.seconds = seconds
        self.answer = answer


NO_REPLY = object()
"""A scripted timeout: the server does not reply."""


class FakeMutex:
    """A single-threaded mutex that asserts that it is never contended."""

    def __init__(self) -> None:
        self.is_taken = False

    def acquire(self) -> None:
        assert not self.is_taken
        self.is_taken = True

    def release(self) -> None:
        assert self.is_taken
        self.is_taken = False


class FakeTimer:
    def __init__(self, action: Callable[[], None]) -> None:
        self.action: Callable[[], None] | None = action

    def cancel(self) -> None:
        self.action = None


class FakePushConnection:
    """A push connection that receives the messages passed to `deliver`."""

    is_client_closed = False

    def __init__(self) -> None:
        self.calls: list[str] = []
        self.close_count = 0
        self.listener: Callable[[Any, BaseException | None], None] | None = None

    def receive(self, args: Args, timeout_s: float) -> None:
        raise NotImplementedError("see FakeBackground")

    def close(self, error: Exception | None = None) -> None:
        self.close_count += 1

    def deliver(self, message: Any) -> None:
        """Deliver a message, an error, or None for a timeout."""
        listener, self.listener = self.listener, None
        assert listener is not None, "no rule is waiting for a message"
        is_error = isinstance(message, BaseException)
        listener(*((None, message) if is_error else (message, None)))


class FakeLost(LostBase):
    def __init__(self, hold: Any, told: list[Any]) -> None:
        super().__init__(hold)
        self._told = told

    def set(self) -> None:
        self._told.append(self)


class FakeRuntime:
    """Runs rules in virtual time. Commands get the scripted `answers` in order, and then `otherwise`.

    An answer is a reply, an exception to raise, or a function that computes either from the command.
    Unless the runtime `tries_first`, a blocking acquire skips its first try, as behind another waiter.
    """

    def __init__(self, *answers: Any, otherwise: Any = None, tries_first: bool = False) -> None:
        self.tries_first = tries_first
        self.nodes = 1
        self.wait_resets = 0
        self.now = 1000.0
        self.answers = list(answers)
        self.otherwise = otherwise
        self.calls: list[tuple[float, Send]] = []
        self.slept: list[float] = []
        self.told: list[Any] = []
        self.pushes = FakePushConnection()
        self.listener = LossListener()
        self._shared: dict[Any, Any] = {}
        self._heap: list[tuple[float, int, FakeTimer]] = []
        self._sequence = itertools.count()

    # --- observations ---

    @property
    def sent(self) -> list[str]:
        """The commands, as text."""
        return [_format_command(call.args) for _, call in self.calls]

    @property
    def sent_at(self) -> list[float]:
        """When each command was sent, in seconds since the start."""
        return [round(when - 1000.0, 3) for when, _ in self.calls]

    @property
    def timeouts(self) -> list[float]:
        """The timeout of each command, in seconds."""
        return [round(call.timeout_s, 3) for _, call in self.calls]

    @property
    def timers(self) -> int:
        """How many timers are set."""
        return sum(timer.action is not None for _, _, timer in self._heap)

    def advance(self, seconds: float) -> None:
        """Advance the clock, and run the timers that are due."""
        until = self.now + seconds
        while self._heap and self._heap[0][0] <= until:
            when, _, timer = heapq.heappop(self._heap)
            self.now = max(self.now, when)
            action, timer.action = timer.action, None
            if action is not None:
                action()
        self.now = max(self.now, until)

    def freeze(self, seconds: float) -> None:
        """Advance the clock without running anything, as SIGSTOP does."""
        self.now += seconds

    # --- driving ---

    def run(self, steps: Any) -> Any:
        """Run a rule in virtual time."""
        answer, error = None, None
        while True:
            try:
                effect = steps.send(answer) if error is None else steps.throw(error)
            except StopIteration as end:
                return end.value
            answer, error = None, None
            if isinstance(effect, Sleep):
                self.slept.append(round(effect.seconds, 4))
                self.advance(effect.seconds)
            elif isinstance(effect, LockMutex):
                effect.mutex.acquire()
            else:
                try:
                    answer = self._answer(self._accept(effect))
                except BaseException as raised:  # noqa: BLE001 - thrown into the rule
                    error = raised

    def _accept(self, effect: Send | SharedWait) -> Send:
        if isinstance(effect, SharedWait):
            return effect.command(self.now)
        if effect.try_for and not self.tries_first:
            raise Skipped
        return effect

    def _answer_all(self, call: Send) -> list[Any]:
        """Use one scripted answer for each pipelined command. A connection error ends them all."""
        replies, start, end = [], self.now, self.now
        for args in (call.args, *call.more):
            self.now = start  # their delays overlap
            try:
                replies.append(self._answer(call._replace(args=args, more=())))
            except exceptions.ResponseError as error:
                replies.append(error)
            finally:
                self.now = end = max(end, self.now)
        return replies

    def _answer(self, call: Send) -> Any:
        if call.more:
            return self._answer_all(call)
        self.calls.append((self.now, call))
        answer = self.answers.pop(0) if self.answers else self.otherwise
        if isinstance(answer, After):
            self.advance(answer.seconds)
            answer = answer.answer
        if callable(answer):
            answer = answer(call.args)
        if answer is NO_REPLY:
            self.advance(max(min(call.timeout_s, call.deadline - self.now), 0.001))
            raise exceptions.TimeoutError("no reply")
        if isinstance(answer, BaseException):
            raise answer
        return answer

    # --- Runtime ---

    def clock(self) -> float:
        return self.now

    def node_count(self) -> int:
        return self.nodes

    def reset_waits(self) -> None:
        self.wait_resets += 1

    def may_poll(self) -> bool:
        return True

    def mutex(self) -> FakeMutex:
        return FakeMutex()

    def call_at(self, when: float, action: Callable[[], None]) -> FakeTimer:
        timer = FakeTimer(action)
        heapq.heappush(self._heap, (when, next(self._sequence), timer))
        return timer

    def from_any_thread(self, action: Callable[[], None]) -> Callable[[], None]:
        return action

    def start(self, steps: Any) -> FakeBackground:
        return FakeBackground(self, steps, lambda: None)

    def start_task(self, steps: Any, then: Callable[[], None]) -> FakeBackground:
        return FakeBackground(self, steps, then)

    def push_connection(self) -> FakePushConnection:
        return self.pushes

    def shared(self, kind: Any) -> Any:
        return self.listener if kind is LossListener else self._shared.setdefault(kind, kind())

    def hold_registry(self, *, thread_local: bool) -> HoldRegistry[Any]:
        return HoldRegistry(threading.current_thread, is_shared=not thread_local)

    def new_lost(self, hold: Any) -> LostBase:
        return FakeLost(hold, self.told)

    def run_callbacks(self, callbacks: Any, argument: Any) -> None:
        for callback in callbacks:
            callback(argument)


class FakeBackground:
    """A rule that runs in the background. Its sleeps are implemented as timers."""

    def __init__(self, runtime: FakeRuntime, steps: Any, then: Callable[[], None]) -> None:
        self._runtime = runtime
        self._steps = steps
        self._then = then
        self._is_cancelled = False
        runtime.call_at(runtime.now, lambda: self._resume(None, None))

    def cancel(self) -> None:
        self._is_cancelled = True

    def _resume(self, answer: Any, error: BaseException | None) -> None:
        runtime = self._runtime
        while not self._is_cancelled:
            try:
                steps = self._steps
                effect = steps.send(answer) if error is None else steps.throw(error)
            except StopIteration:
                self._then()
                return
            answer, error = None, None
            if isinstance(effect, Sleep):
                runtime.call_at(runtime.now + effect.seconds, lambda: self._resume(None, None))
                return
            elif isinstance(effect, LockMutex):
                effect.mutex.acquire()
            elif isinstance(effect, Receive):
                effect.connection.calls += [_format_command(effect.args)] if effect.args else []
                effect.connection.listener = self._resume
                return
            elif isinstance(effect, Send):
                try:
                    answer = runtime._answer(effect)
                except BaseException as raised:  # noqa: BLE001 - thrown into the rule
                    error = raised


class FakeLock(LockBase[LostBase]):
    """A lock that runs on a FakeRuntime. Its owner ID is `me`."""

    def __init__(
        self,
        runtime: FakeRuntime,
        target: Target | None = None,
        ttl: float | None = 30.0,
        **options: Any,
    ) -> None:
        parsed = parse_options(ttl, options)
        super().__init__(runtime, target or Target(("lock",)), parsed, dependencies(runtime))
        self.runtime = runtime

    def acquire(
        self,
        blocking: bool | None = None,
        blocking_timeout: float | None = None,
        token: bytes | None = b"me",
    ) -> bool:
        return self.runtime.run(self._acquire(self._caller, blocking, blocking_timeout, token))

    def release(self) -> None:
        self.runtime.run(self._release(self._caller))

    def leave(self) -> None:
        self.runtime.run(self._exit_block(self._caller))

    def extend(self, seconds: float, replace_ttl: bool = False) -> bool:
        return self.runtime.run(self._extend(self._caller, seconds, replace_ttl))

    def reacquire(self) -> bool:
        return self.runtime.run(self._reacquire(self._caller))

    def locked(self) -> bool:
        return self.runtime.run(self._locked())

    def owned(self) -> bool:
        return self.runtime.run(self._owned(self._caller))


def dependencies(runtime: FakeRuntime) -> Dependencies:
    """Return deterministic dependencies: the virtual clock, no jitter, and the ids r1, r2, and so on."""
    numbers = itertools.count(1)
    return Dependencies(runtime.clock, NoJitter(), lambda: f"r{next(numbers)}")


def settings(ttl: float | None = 30.0, **options: Any) -> LockSettings:
    return parse_options(ttl, options)


class NoJitter(random.Random):
    def random(self) -> float:
        return 0.0


def _format_command(args: Args) -> str:
    return " ".join(word.decode() if isinstance(word, bytes) else str(word) for word in args)
