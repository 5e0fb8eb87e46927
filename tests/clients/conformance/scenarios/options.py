"""Lock types and options."""

from tests.clients.conformance.clients import Feature
from tests.clients.conformance.driver import Driver, Job
from tests.clients.conformance.harness import Trial, wait_until
from tests.clients.conformance.scenarios.steps import (
    LONG_TTL_S,
    SHORT_TTL_S,
    block,
    expect_failure,
    expect_held,
    expect_loss,
    finish,
    hold,
    scenario,
    unblock,
)

DELAY_MS = 600_000


def holder_tokens(trial: Trial) -> set[int]:
    return {holder["version"] for holder in trial.call("LOCK.GET")["holders"]}


def start_waiter(trial: Trial, driver: Driver, **options: object) -> Job:
    """Start a job, and check that it joins the queue."""
    before = len(trial.waiters())
    job = trial.start(driver, ttl_s=LONG_TTL_S, **options)
    wait_until(lambda: job.token or len(trial.waiters()) > before, "the job joins the queue")
    assert job.token is None, "the job did not wait"
    return job


def expect_unavailable(trial: Trial) -> None:
    reply = trial.call("LOCK.ACQUIRE", "prober")
    assert reply["status"] == "held", "another owner got the lock"
    assert reply["owner"] is None, "the client still holds the lock"


@scenario(Feature.SHARED)
def shared_lock(trial: Trial) -> None:
    driver = trial.driver()
    readers = [hold(trial, driver, ttl_s=SHORT_TTL_S, shared=True) for _ in range(2)]
    assert holder_tokens(trial) == {reader.token for reader in readers}
    writer = start_waiter(trial, driver)
    finish(readers[0])
    assert holder_tokens(trial) == {readers[1].token}, "the release affected the other reader"
    wait_until(lambda: len(trial.proxy.commands("LOCK.RENEW")) > 1, "the reader renews its lock")
    assert writer.token is None, "a writer and a reader hold the lock"
    finish(readers[1])
    writer.wait_until_started()
    expect_held(trial, writer)
    finish(writer)


@scenario(Feature.SEMAPHORE)
def semaphore(trial: Trial) -> None:
    driver = trial.driver()
    first, second = (hold(trial, driver, limit=2) for _ in range(2))
    third = start_waiter(trial, driver, limit=2)
    finish(first)
    third.wait_until_started()
    assert holder_tokens(trial) == {second.token, third.token}
    finish(second, third)
    trial.expect_free()


@scenario(Feature.SEMAPHORE)
def semaphore_slots(trial: Trial) -> None:
    driver = trial.driver()
    first, second = (hold(trial, driver, limit=2, slot=True) for _ in range(2))
    third = start_waiter(trial, driver, limit=2, slot=True)
    finish(second)
    third.wait_until_started()
    slots = [job.events["started"].get("slot") for job in (first, second, third)]
    assert slots == [0, 1, 1], f"the slots are {slots}"
    assert holder_tokens(trial) == {first.token, third.token}
    finish(first, third)


@scenario(Feature.PRIORITY)
def priority(trial: Trial) -> None:
    driver = trial.driver()
    block(trial)
    low, normal, high = (
        start_waiter(trial, driver, **options)
        for options in ({"priority": -5}, {}, {"priority": 5})
    )
    queue = [waiter["priority"] for waiter in trial.call("LOCK.GET", "WAITERS")["waiters"]]
    assert queue == [5, 0, -5], f"the priorities in the queue are {queue}"
    unblock(trial)
    for job in (high, normal, low):
        job.wait_until_started()
        finish(job)


@scenario(Feature.LOCK_DELAY)
def lock_delay(trial: Trial) -> None:
    driver = trial.driver()
    finish(hold(trial, driver, delay_ms=DELAY_MS))
    trial.expect_free()
    holder = hold(trial, driver, ttl_s=SHORT_TTL_S, delay_ms=DELAY_MS)
    trial.call("LOCK.BREAK")
    holder.wait_until_stopping()
    expect_unavailable(trial)  # the client's release ends the delay, so it must wait for the work
    expect_loss(holder)


@scenario(Feature.MINIMUM_HOLD_TIME)
def minimum_hold_time(trial: Trial) -> None:
    driver = trial.driver()
    finish(hold(trial, driver, at_least_ms=DELAY_MS))
    expect_unavailable(trial)
    # The reply names no holder, which a client must not mistake for a malformed reply.
    expect_failure(trial.start(driver, ttl_s=LONG_TTL_S, at_least_ms=DELAY_MS), "held")
    waiter = start_waiter(trial, driver, at_least_ms=DELAY_MS, wait_ms=DELAY_MS)
    trial.call("LOCK.BREAK")
    waiter.wait_until_started()
    finish(waiter)


@scenario(Feature.METADATA)
def metadata(trial: Trial) -> None:
    trial.lock += " größe/鍵\r\n🔒"
    fields = {"job": "nightly", "größe": "鍵 🔒\r\n", "empty": ""}
    holder = hold(trial, metadata=fields)
    expect_held(trial, holder)
    stored = trial.call("LOCK.GET")["metadata"]
    assert stored == fields, f"the metadata is {stored}"
    finish(holder)
    trial.expect_free()
