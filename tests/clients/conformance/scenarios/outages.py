"""Outages of the whole cluster, during which every call must end on time.

The limits are those of "Time limits" in docs/official-clients.md.
"""

import time
from collections.abc import Callable, Sequence
from typing import NamedTuple

from tests.clients.conformance.clients import Feature
from tests.clients.conformance.driver import TIMEOUT_S, Job
from tests.clients.conformance.harness import Steps, Trial, wait_until
from tests.clients.conformance.scenarios.steps import (
    LONG_TTL_S,
    SHORT_TTL_S,
    TRY,
    block,
    expect_held,
    finish,
    hold,
    scenario,
    unblock,
)
from tests.framework.cluster import ClusterNode

RETRY_LIMIT_S = 15.0
"""For a call without a wait limit, with the default retry timeout of 10 s."""
QUEUED_LIMIT_S = 25.0
"""For a waiter without a wait limit, from the start of the outage."""
WAIT_OVERRUN_S = 3.0
CLEANUP_LIMIT_S = 1.0
"""For a cancellation, and for the release of a lost lock."""
CLOSE_LIMIT_S = 5.0
SLACK_S = 2.0
"""Added to every limit, for a loaded machine."""

CALLS_PER_KIND = 3
EXPIRING_TTL_S = 30.0
"""For the locks of a client that closes during the outage, and therefore leaves them to expire."""
NEEDS = (Feature.MANY_LOCKS, Feature.TRY_LOCK, Feature.WAIT_LIMIT)


class Call(NamedTuple):
    """A call in progress, which must end with one of `errors` within `limit_s` of `started_at`."""

    what: str
    job: Job
    started_at: float
    limit_s: float
    errors: Sequence[str | None]

    def is_late(self) -> bool:
        """Wait until the call has ended, or its time is up."""
        job, deadline = self.job, self.started_at + self.limit_s + SLACK_S
        job.driver.wait_until(lambda: job.is_done, deadline - time.monotonic())
        return not job.is_done or job.events["done"]["at"] > deadline


class Application:
    """One driver, its locks, and its calls in progress."""

    def __init__(self, trial: Trial, name: str, ttl_s: float) -> None:
        self.driver = trial.driver()
        self._trial = trial
        self._prefix = f"{trial.lock}/{name}"
        self._ttl_s = ttl_s
        self._count = 0
        self._calls: list[Call] = []

    def start(self, **options: object) -> Job:
        """Start a job, by default for a lock of its own."""
        self._count += 1
        defaults = {"name": f"{self._prefix}/{self._count}", "ttl_s": self._ttl_s}
        return self._trial.start(self.driver, **defaults | options)

    def hold(self, **options: object) -> Job:
        job = self.start(**options)
        job.wait_until_started()
        return job

    def expect(self, what: str, job: Job, limit_s: float, *errors: str | None) -> None:
        """Start the clock for a call. `wait_for_calls` checks it."""
        self._calls.append(Call(what, job, time.monotonic(), limit_s, errors))

    def acquire_in_every_way(self) -> None:
        for _ in range(CALLS_PER_KIND):
            self.expect("a try-lock", self.start(**TRY), RETRY_LIMIT_S, "unavailable")
            self.expect("an acquire", self.start(), RETRY_LIMIT_S, "unavailable")
            job = self.start(wait_ms=2000)
            self.expect("an acquire with a wait limit", job, 2 + WAIT_OVERRUN_S, "unavailable")

    def release(self, *holders: Job) -> None:
        for holder in holders:
            holder.end_work()
            self.expect("a release", holder, RETRY_LIMIT_S, "unavailable")

    def cancel(self, job: Job) -> None:
        job.cancel()
        self.expect("a cancellation", job, CLEANUP_LIMIT_S, "canceled")

    def wait_for_calls(self) -> None:
        calls, self._calls = self._calls, []
        late = {f"{call.what} ({call.limit_s:g} s)" for call in calls if call.is_late()}
        assert not late, f"these calls exceeded their limits: {', '.join(sorted(late))}"
        for call in calls:
            call.job.expect_done(*call.errors)


def endure(trial: Trial, fault: Callable[[ClusterNode], object], survivors: int = 0) -> Steps:
    """Make two rounds of concurrent calls while all nodes but the first `survivors` have the fault.

    The second round competes with the cancellations and releases that the first has left in the background.
    """

    def start_outage() -> None:
        for node in trial.nodes[survivors:]:
            fault(node)

    def end_outage() -> None:
        for node in trial.nodes:
            if node.paused:
                node.resume()
        trial.servers.cluster.start_nodes(*trial.nodes)
        trial.servers.cluster.wait_until_healthy(TIMEOUT_S)

    staying = Application(trial, "staying", LONG_TTL_S)
    closing = Application(trial, "closing", EXPIRING_TTL_S)
    block(trial)
    # The Python driver can cancel only the first of its concurrent jobs.
    canceled = staying.start(name=trial.lock)
    waiters = [each.start(name=trial.lock) for each in (staying, closing)]
    trial.wait_for_waiters(3)
    early, late = ([staying.hold() for _ in range(CALLS_PER_KIND)] for _ in range(2))
    survivor, renewed, left = staying.hold(), staying.hold(ttl_s=SHORT_TTL_S), closing.hold()
    yield lambda: None  # the next wait limit must not pass while other clients are still starting
    impatient = staying.start(name=trial.lock, wait_ms=8000)
    staying.expect("a waiter with a limit", impatient, 8 + WAIT_OVERRUN_S, "unavailable", "held")
    trial.wait_for_waiters(4)
    yield start_outage

    staying.cancel(canceled)
    staying.release(*early)
    closing.release(left)
    for application, waiter in zip((staying, closing), waiters, strict=True):
        application.acquire_in_every_way()
        application.expect("a waiter", waiter, QUEUED_LIMIT_S, "unavailable")
    renewed.wait_until_stopping(SHORT_TTL_S + SLACK_S)
    staying.wait_for_calls()
    closing.wait_for_calls()

    canceled = staying.start()
    staying.acquire_in_every_way()
    staying.release(*late)
    renewed.end_work()
    staying.expect("the release of a lost lock", renewed, CLEANUP_LIMIT_S, "lost")
    interrupted = [closing.start(), closing.start(**TRY)] if trial.has(Feature.CLOSE) else []
    time.sleep(1)  # no event shows that these acquires are in progress
    staying.cancel(canceled)
    for job in interrupted:
        closing.expect("an acquire of a closed client", job, CLOSE_LIMIT_S, "closed")
    if trial.has(Feature.CLOSE):
        closing.expect("closing the client", closing.driver.request("close"), CLOSE_LIMIT_S, None)
    closing.wait_for_calls()
    closing.driver.expect_clean_exit()  # background retries must not keep the process alive
    staying.wait_for_calls()
    yield end_outage

    # A waiter that the client has not canceled would get the lock now.
    trial.observer.connection_pool.disconnect()
    unblock(trial)
    finish(staying.hold(name=trial.lock))
    expect_only_lock(trial, survivor)
    finish(survivor)


def expect_only_lock(trial: Trial, holder: Job) -> None:
    """Wait until the holder's lock is the trial's only one."""

    def others() -> set[str]:
        return {*trial.send("KEYS", f"{trial.lock}*")} - {holder.request["name"]}

    try:
        wait_until(lambda: not others(), "all other locks end")
    except AssertionError:
        raise AssertionError(f"no application holds the locks {sorted(others())}") from None
    expect_held(trial, holder)


@scenario(*NEEDS, nodes=3)
def silent_cluster(trial: Trial) -> Steps:
    return endure(trial, ClusterNode.pause)


@scenario(*NEEDS, nodes=3)
def stopped_cluster(trial: Trial) -> Steps:
    return endure(trial, ClusterNode.kill9)


@scenario(*NEEDS, nodes=3)
def cluster_without_quorum(trial: Trial) -> Steps:
    # The leader survives, so the first writes reach its log, and may commit after the outage.
    return endure(trial, ClusterNode.kill9, survivors=1)


@scenario(Feature.MANY_LOCKS)
def background_release(trial: Trial) -> None:
    holder = hold(trial)
    expired = hold(trial, holder.driver, name=f"{trial.lock}/expired", ttl_s=SHORT_TTL_S)
    trial.proxy.ports = [trial.servers.unused_port]
    trial.proxy.disconnect()
    holder.end_work()
    expired.end_work()
    holder.expect_done("unavailable")
    expired.expect_done("unavailable", "lost")
    wait_until(lambda: trial.holder_token(expired.request["name"]) is None, "the lock expires")
    time.sleep(SLACK_S)  # a client may notice the deadline only after a backoff
    assert trial.holder_token() == holder.token, "the release got past the outage"

    trial.proxy.ports = [trial.nodes[0].port]
    wait_until(lambda: trial.holder_token() is None, "the client retries the release")
    for _, name, _, *options in trial.proxy.commands("LOCK.RELEASE"):
        assert name.decode() == trial.lock, "the client retries a release after the lock's deadline"
        assert options == [b"VERSION", b"%d" % holder.token], "the release has no fencing token"
    finish(hold(trial, holder.driver))
