"""Waiting for a lock, and holding it."""

import time

from resplock import limits
from tests.clients.conformance.clients import Feature
from tests.clients.conformance.harness import Steps, Trial, wait_until
from tests.clients.conformance.scenarios.steps import (
    FAILOVER_TTL_S,
    GRACE_S,
    LONG_TTL_S,
    PROMPTLY_S,
    SHORT_TTL_S,
    block,
    cancel_before_work,
    connections,
    expect_failure,
    expect_held,
    finish,
    hold,
    keep_holding,
    scenario,
    unblock,
    wait_for_renewal,
)

LONG_WAIT_S = 65.0


@scenario(nodes=3)
def long_wait(trial: Trial) -> None:
    block(trial)
    with_one_address = trial.start(trial.driver([trial.nodes[1].port]), ttl_s=FAILOVER_TTL_S)
    trial.wait_for_waiters(1)
    with_all_addresses = trial.start(ttl_s=FAILOVER_TTL_S)
    trial.wait_for_waiters(2)
    trial.call("LOCK.ENQUEUE", "latecomer", "WAIT", 600_000)
    queue = trial.waiters()
    time.sleep(LONG_WAIT_S)
    assert trial.waiters() == queue, "a waiter lost its position"
    unblock(trial)
    for job in (with_one_address, with_all_addresses):
        job.wait_until_started()
        wait_for_renewal(trial, job)  # a deadline that counts from the request is long past
        finish(job)


@scenario()
def wait_timeout(trial: Trial) -> None:
    block(trial)
    waiter = trial.start(ttl_s=LONG_TTL_S, wait_ms=5000)
    trial.wait_for_waiters(1)
    expect_failure(waiter, "held", holder="blocker", timeout_s=5 + PROMPTLY_S)
    assert trial.waiters() == [], "the client is still in the queue"
    unblock(trial)
    trial.expect_free()


@scenario()
def long_work(trial: Trial) -> None:
    holder = hold(trial, ttl_s=SHORT_TTL_S)
    keep_holding(trial, holder, 2.5)
    finish(holder)
    trial.expect_free()


@scenario(Feature.TRY_LOCK)
def try_lock(trial: Trial) -> None:
    driver = trial.driver()
    block(trial)
    expect_failure(trial.start(driver, ttl_s=LONG_TTL_S, **{"try": True}), "held", holder="blocker")
    acquires = trial.proxy.commands("LOCK.ACQUIRE")
    assert not trial.proxy.commands("LOCK.ENQUEUE"), "the try-lock joined the queue"
    waits = [each[each.index(b"WAIT") + 1] for each in acquires if b"WAIT" in each]
    assert set(waits) <= {b"0"}, "the try-lock joined the queue"
    unblock(trial)
    holder = hold(trial, driver, **{"try": True})
    expect_held(trial, holder)
    finish(holder)
    trial.expect_free()


@scenario()
def two_tasks_one_key(trial: Trial) -> None:
    driver = trial.driver()
    first = hold(trial, driver)
    second = trial.start(driver, ttl_s=LONG_TTL_S)
    wait_until(lambda: second.token or trial.waiters(), "the second task waits")
    assert second.token is None, "two tasks hold the lock"
    finish(first)
    assert second.wait_until_started() > first.token, "the fencing token did not increase"
    expect_held(trial, second)
    finish(second)
    trial.expect_free()


@scenario()
def waiter_beside_holder(trial: Trial) -> None:
    driver = trial.driver()
    block(trial)
    waiter = trial.start(driver, ttl_s=LONG_TTL_S)
    trial.wait_for_waiters(1)
    holder = hold(trial, driver, name=f"{trial.lock}/other", ttl_s=SHORT_TTL_S)
    keep_holding(trial, holder)
    finish(holder)
    cancel_before_work(waiter)


@scenario(is_exclusive=True)
def wait_ended_by_operator(trial: Trial) -> None:
    driver = trial.driver()
    block(trial)
    for uses_unblock in (True, False):
        waiter = trial.start(driver, ttl_s=LONG_TTL_S)
        trial.wait_for_waiters(1)
        if uses_unblock:
            # Repeated, because a client may be moving its wait to another connection.
            wait_until(
                lambda: any(
                    trial.send("CLIENT", "UNBLOCK", each["id"]) for each in connections(trial)
                ),
                "CLIENT UNBLOCK ends the wait",
            )
        else:
            trial.call("LOCK.CANCEL", *trial.waiters())
        expect_failure(waiter, "held", "rejected", timeout_s=GRACE_S + PROMPTLY_S)
        assert trial.waiters() == [], "the client joined the queue again"


@scenario()
def dead_waiter(trial: Trial) -> None:
    block(trial)
    waiter = trial.start(ttl_s=LONG_TTL_S)
    trial.wait_for_waiters(1)
    waiter.driver.close()
    # A grant that the server sends before it sees the disconnect may be in use, so it lasts for its TTL.
    wait_until(lambda: not trial.proxy.connections, "the proxy has passed on the disconnect")
    unblock(trial)  # the dead client may get a grant, which must not last for its TTL
    reply = trial.call("LOCK.ACQUIRE", "successor", "WAIT", round((GRACE_S + PROMPTLY_S) * 1000))
    assert reply["status"] == "granted", f"a dead client blocks the queue: {reply}"


@scenario()
def full_queue(trial: Trial) -> Steps:
    trial.lock = "crowded"  # all clients share it, because filling a queue is slow

    def fill_queue() -> None:
        block(trial)
        for start in range(0, limits.WAITERS_PER_LOCK, 500):
            pipeline = trial.observer.pipeline(transaction=False)
            for number in range(start, start + 500):
                pipeline.execute_command(
                    "LOCK.ENQUEUE", trial.lock, number, "WAIT", limits.WAIT_MS_MAX
                )
            pipeline.execute()

    def rejections() -> int:
        return sum(reply.startswith(b"-QUEUEFULL") for reply in trial.proxy.error_replies)

    yield fill_queue
    job = trial.start(ttl_s=LONG_TTL_S)
    wait_until(rejections, "the server rejects the client")
    time.sleep(3)
    assert rejections() <= 30, f"the client retried {rejections()} times in 3 s"
    job.cancel()
    expect_failure(job, "rejected", "canceled", code="QUEUEFULL")


@scenario(last_token=limits.VERSION_MAX - 1001)
def large_tokens(trial: Trial) -> None:
    driver = trial.driver()
    holder = hold(trial, driver, ttl_s=SHORT_TTL_S)
    expect_held(trial, holder)
    assert holder.token >= limits.VERSION_MAX - 1000
    wait_for_renewal(trial, holder)
    finish(holder)
    trial.expect_free()
