"""The steps of a scenario under one fault. They report the client's events to the belief oracles.

The oracles get only what the client told its application, and a slow machine must not cause a violation.
A belief therefore counts only for as long as it is certain:

- It begins with the `started` event, and ends before the suite lets the work return.
- Its deadline counts from the job's request, which precedes any command. After that, it lasts only while the
  client's loss check says so, and the suite asks for that check *after* it has looked at the server.
- A loss is passed on only after the server was checked. The report follows the end of the hold, so it
  cannot excuse that end.
"""

import contextlib
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from redis.exceptions import ResponseError

from tests.clients.conformance.clients import Feature
from tests.clients.conformance.driver import Job
from tests.clients.conformance.faults.mishaps import Mishap, Moment
from tests.clients.conformance.harness import Trial
from tests.framework.beliefs import NEVER, Asked, Beliefs, Hold, Mode, Terms, Violation

TIMEOUT_S = 40.0
_POLL_INTERVAL_S = 0.02
_SERVER_POLL_INTERVAL_S = 0.1
_TTL_FRACTION = 0.97
"""Clients rely on a lock for 98% of its TTL, less 2 ms."""
_BACKGROUND_DELAY_S = 2.0
"""How long to wait for a planned message that follows the last job, such as LOCK.UNWATCH."""
_INSTANT_MS = 0.001
_ATTEMPTS = 3


@dataclass
class Task:
    """A job, and how much the oracles know of it."""

    job: Job
    asked: Asked
    holds: tuple[Hold, ...] = ()
    is_released: bool = False

    @property
    def keys(self) -> list[str]:
        return [self.job.request["name"], *self.job.request.get("also", ())]

    @property
    def error(self) -> str | None:
        return self.job.events["done"].get("error")


class Story:
    """One run of a scenario by one driver. `mishap` happens to the first message of `shape`, if any."""

    def __init__(
        self, trial: Trial, ttl_s: float, shape: str = "", mishap: Mishap | None = None
    ) -> None:
        self.trial, self.proxy, self.ttl_s = trial, trial.proxy, ttl_s
        self.rule = mishap and trial.proxy.inject(
            shape, mishap.fault, once=True, freezes=mishap.freezes
        )
        self._arrives = [*mishap.arrives] if mishap else []
        self._driver = trial.driver()
        self._beliefs = Beliefs()
        self._tasks: list[Task] = []
        self._rival: Hold | None = None

    # The application

    def start(self, **options: Any) -> Task:
        asked = self._beliefs.asking(_now_ms())
        self._tasks.append(Task(self.trial.start(self._driver, ttl_s=self.ttl_s, **options), asked))
        return self._tasks[-1]

    def wait_for_work(self, task: Task) -> bool:
        """Wait until the work has started or the job has failed. Return whether it has started."""
        job = task.job
        self.wait_until(lambda: job.token or job.is_done, f"job {job.id} starts or ends")
        if job.token:
            self.reach(Moment.HOLDING)
        return bool(job.token)

    def hold(self, **options: Any) -> Task:
        """Acquire the lock. Like an application, try again if the client reports a failure."""
        for _ in range(_ATTEMPTS):
            if self.wait_for_work(task := self.start(**options)):
                return task
            self.finish(task)
        raise AssertionError(f"{_ATTEMPTS} jobs in a row failed, the last with {task.error}")

    def finish(self, task: Task) -> None:
        """Let the work return, and wait for the end of the job."""
        self.check()
        job = task.job
        self._release(task)
        job.end_work()
        self.wait_until(lambda: job.is_done, f"job {job.id} ends")
        assert task.error not in ("other", "rejected"), (
            f"job {job.id} ended with {job.events['done']}"
        )
        if job.request.get("leftover") and task.holds and not job.is_stopping:
            for (
                hold
            ) in task.holds:  # the remaining work was never told to stop, so it still believes
                self._begin(task, hold, _now_ms())
            self.check()

    def cancel(self, task: Task) -> None:
        self._release(task)
        task.job.cancel()
        # A cancellation that interrupts the release may leave the lock to expire.
        self.wait_until(
            lambda: task.job.is_stopping or task.job.is_done, "the cancellation takes effect"
        )
        self.finish(task)

    # Other owners, and the operator

    def rival_acquires(self) -> bool:
        """Let another owner try to acquire the lock, and return whether it holds it."""
        if self._rival is None:
            asked = self._beliefs.asking(_now_ms())
            reply = self.trial.call("LOCK.ACQUIRE", "rival", "TTL", 0)
            if reply["status"] == "granted":
                self._report_starts()
                self._rival = Hold("rival", self.trial.lock, reply["version"])
                self._beliefs.began(_now_ms(), self._rival, asked, NEVER, Terms())
        return self._rival is not None

    def rival_releases(self) -> None:
        if self._rival is not None:
            self.check()
            self._beliefs.released(self._rival)
            self._rival = None
            self.trial.call("LOCK.RELEASE", "rival")

    def break_lock(self) -> None:
        """Break the lock's present holds, and no later ones."""
        for key, token, _ in self.server_holds():
            self._beliefs.broken(_now_ms(), key, token)
            with contextlib.suppress(ResponseError):  # the hold has ended in the meantime
                self.trial.send("LOCK.BREAK", key, "VERSION", token)

    def end_minimum_hold_time(self) -> None:
        self._beliefs.erased(_now_ms(), self.trial.lock)
        self.trial.call("LOCK.BREAK")

    def server_holds(self) -> list[tuple[str, int, int]]:
        """Return the key, token and reentry count of each hold. No client here is reentrant."""
        keys = {self.trial.lock, *(key for task in self._tasks for key in task.keys)}
        found = []
        for key in sorted(keys):
            if info := self.trial.send("LOCK.GET", key):
                found += [
                    (key, each["version"], 1)
                    for each in info.get("holders") or [info]
                    if each["owner"]
                ]
        return found

    # Time, and the late messages

    @property
    def is_delaying(self) -> bool:
        """Whether the fault is holding a message back."""
        return bool(self._arrives) and self.rule.fired.is_set() and not self.rule.send_copy

    def wait_until(
        self, condition: Callable[[], object], what: str, *, asks_server: bool = False
    ) -> None:
        deadline = time.monotonic() + TIMEOUT_S
        while not condition():
            assert time.monotonic() < deadline, f"not within {TIMEOUT_S:g} s: {what}"
            self._handle_fault()
            time.sleep(_SERVER_POLL_INTERVAL_S if asks_server else _POLL_INTERVAL_S)

    def let_pass(self, duration_s: float) -> None:
        end = time.monotonic() + duration_s
        self.wait_until(lambda: time.monotonic() >= end, "time passes")

    def reach(self, moment: Moment) -> None:
        """Deliver the message that is due at this moment, with a check before and after."""
        self._handle_fault()
        self.check()
        if self._is_due(moment):
            self._deliver()
            self.check()

    def end(self) -> None:
        """Acquire the lock once more, so that every late message meets a later hold, and look for orphans."""
        self.rival_releases()
        self.finish(self.hold())
        self.reach(Moment.IDLE)
        deadline = time.monotonic() + TIMEOUT_S / 2
        while True:  # a client may still be canceling in the background
            try:
                self._beliefs.check_no_orphans(self.server_holds())
                break
            except Violation:
                if time.monotonic() > deadline:
                    raise
                time.sleep(_SERVER_POLL_INTERVAL_S)
        if self.rule:
            self.rule.fired.wait(_BACKGROUND_DELAY_S)
        self._driver.expect_clean_exit()

    def _is_due(self, moment: Moment) -> bool:
        return moment in self._arrives and self.rule.fired.is_set()

    def _handle_fault(self) -> None:
        """Act on a fault that has just fired, whatever the scenario is waiting for."""
        if self._is_due(Moment.SOON):
            self._arrives.remove(Moment.SOON)
            self._deliver()
        if self._is_due(Moment.TAKEN_OVER):
            self._arrives.clear()
            had_rival = self._rival is not None
            self.wait_until(self.rival_acquires, "the lock expires", asks_server=True)
            self.check()
            self.proxy.thaw()
            self._deliver()
            self.let_pass(self.ttl_s / 10)  # for the client to act on the late reply
            self.check()
            if not had_rival:
                self.rival_releases()

    def _deliver(self) -> None:
        rule = self.rule
        if rule.send_copy:
            rule.send_copy()
        else:
            self._arrives.clear()
            rule.resumed.set()
            assert rule.settled.wait(TIMEOUT_S), "the server does not answer the delayed command"
        # A read does not wait for a disconnect that is not committed yet, but a later write does.
        self.trial.send("SET", "barrier", "")

    # The oracles

    def check(self) -> None:
        """Check all beliefs against each other and against the server."""
        self._report_starts()
        existing = {(key, token) for key, token, _ in self.server_holds()}
        now_ms = _now_ms()
        working = [task for task in self._tasks if task.holds and not task.is_released]
        for task in working:
            is_past_deadline = now_ms >= self._deadline_ms(task)
            if is_past_deadline and self.trial.has(Feature.LOSS_CHECK) and not task.job.is_lost():
                for hold in task.holds:
                    self._beliefs.extended(now_ms, hold, now_ms + _INSTANT_MS)
        self._beliefs.check_holds_exist(now_ms, lambda hold: (hold.key, hold.token) in existing)
        for task in working:
            for hold in task.holds if task.job.is_stopping else ():
                self._beliefs.lost(hold)

    def _deadline_ms(self, task: Task) -> float:
        return task.asked.at_ms + _TTL_FRACTION * task.job.request["ttl_ms"]

    def _report_starts(self) -> None:
        started = [task for task in self._tasks if task.job.token and not task.holds]
        for task in sorted(started, key=lambda task: task.job.events["started"]["at"]):
            task.holds = tuple(Hold(f"job {task.job.id}", key, task.job.token) for key in task.keys)
            for hold in task.holds:
                self._begin(task, hold, 1000 * task.job.events["started"]["at"])
                if task.is_released:
                    self._beliefs.released(hold)

    def _begin(self, task: Task, hold: Hold, at_ms: float) -> None:
        request = task.job.request
        terms = Terms(
            Mode.SEMAPHORE
            if "limit" in request
            else Mode.SHARED
            if "shared" in request
            else Mode.EXCLUSIVE,
            limit=request.get("limit", 0),
            slot=task.job.events["started"].get("slot"),
            delay_ms=request.get("delay_ms", self.trial.client.delay_ms),
            at_least_ms=request.get("at_least_ms", 0),
        )
        # However late it is, the client has just told its application that it holds the lock.
        deadline_ms = max(self._deadline_ms(task), at_ms + _INSTANT_MS)
        self._beliefs.began(at_ms, hold, task.asked, deadline_ms, terms)

    def _release(self, task: Task) -> None:
        if not task.is_released:
            task.is_released = True
            for hold in task.holds:
                self._beliefs.released(hold)


def _now_ms() -> float:
    return 1000 * time.monotonic()
