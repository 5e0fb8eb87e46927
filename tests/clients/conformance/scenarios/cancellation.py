"""Cancellation at each stage, and closing the client."""

import contextlib
import socket
import time

from redis.exceptions import ResponseError

from tests.clients.conformance.clients import Feature
from tests.clients.conformance.driver import TIMEOUT_S
from tests.clients.conformance.harness import Trial, wait_until
from tests.clients.conformance.scenarios.steps import (
    LONG_TTL_S,
    PROMPTLY_S,
    SHORT_TTL_S,
    block,
    cancel_before_work,
    expect_failure,
    hold,
    keep_holding,
    scenario,
    unblock,
    wait_for_renewal,
)
from tests.framework.proxy import Fault


@scenario()
def cancel_while_connecting(trial: Trial) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        silent.settimeout(TIMEOUT_S)
        job = trial.start(trial.driver([silent.getsockname()[1]]), ttl_s=LONG_TTL_S)
        with silent.accept()[0]:
            cancel_before_work(job)


@scenario()
def cancel_while_waiting(trial: Trial) -> None:
    block(trial)
    waiter = trial.start(ttl_s=LONG_TTL_S)
    trial.wait_for_waiters(1)
    cancel_before_work(waiter)
    assert trial.waiters() == [], "the client is still in the queue"
    unblock(trial)
    trial.expect_free()


@scenario()
def cancel_during_grant(trial: Trial) -> None:
    trial.proxy.inject("LOCK.ACQUIRE", Fault.DROP_REPLY)
    job = trial.start(ttl_s=LONG_TTL_S)
    wait_until(trial.holder_token, "the lock is granted")
    cancel_before_work(job)
    # The client may finish its cleanup in the background. The lock would expire much later.
    wait_until(lambda: trial.holder_token() is None, "the client undoes the grant")
    trial.expect_free()


@scenario()
def delayed_acquire(trial: Trial) -> None:
    acquires = trial.proxy.inject("LOCK.ACQUIRE", Fault.DROP_COMMAND)
    job = trial.start(ttl_s=LONG_TTL_S)
    wait_until(lambda: acquires.matches, "the client sends the acquire")
    cancel_before_work(job)
    undoing = {"LOCK.CANCEL", "LOCK.RELEASE"}
    wait_until(lambda: undoing & {*trial.proxy.answered}, "the server gets a cancellation")
    for command in acquires.matches:
        with contextlib.suppress(ResponseError):
            trial.send(*command)
        assert trial.holder_token() is None, "the delayed acquire got the lock"
    trial.expect_free()


@scenario()
def cancel_during_first_renewal(trial: Trial) -> None:
    ttl_s = 20
    block(trial)
    renewals = trial.proxy.inject("LOCK.RENEW", Fault.DROP_REPLY)
    waiter = trial.start(ttl_s=ttl_s)
    trial.wait_for_waiters(1)
    time.sleep(ttl_s / 5)  # a client may skip the renewal after a short wait
    unblock(trial)
    wait_until(lambda: renewals.matches, "the client renews the grant")
    cancel_before_work(waiter)
    wait_until(lambda: trial.holder_token() is None, "the client undoes the grant", PROMPTLY_S)
    trial.expect_free()


@scenario()
def cancel_while_working(trial: Trial) -> None:
    holder = hold(trial, ttl_s=SHORT_TTL_S)
    holder.cancel()
    holder.wait_until_stopping()
    keep_holding(trial, holder, 1.5, is_canceled=True)
    holder.end_work()
    holder.expect_done(None, "canceled")
    trial.expect_free()


@scenario()
def cancel_while_releasing(trial: Trial) -> None:
    must_release = trial.has(Feature.UNCANCELABLE_RELEASE)
    holder = hold(trial, ttl_s=LONG_TTL_S if must_release else SHORT_TTL_S)
    release = trial.proxy.inject("LOCK.RELEASE", Fault.DROP_COMMAND, once=True)
    holder.end_work()
    wait_until(lambda: release.matches, "the client sends the release")
    holder.cancel()
    holder.expect_done(None, "canceled")
    if not must_release:
        wait_until(lambda: trial.holder_token() is None, "the lock expires")
    trial.expect_free()


@scenario(Feature.CLOSE)
def close(trial: Trial) -> None:
    driver, other = trial.driver(), f"{trial.lock}/other"
    holder = hold(trial, driver, name=other)
    block(trial)
    waiter = trial.start(driver, ttl_s=LONG_TTL_S)
    trial.wait_for_waiters(1)
    closing = driver.request("close")
    wait_until(lambda: not trial.waiters(), "the client leaves the queue", PROMPTLY_S)
    expect_failure(waiter, "closed")
    time.sleep(1)
    if trial.holder_token(other) != holder.token:
        holder.wait_until_stopping(PROMPTLY_S)
    holder.end_work()
    holder.expect_done(None, "closed", "lost")
    closing.expect_done()
    assert trial.holder_token(other) is None, "the lock outlived the client"
    unblock(trial)
    expect_failure(trial.start(driver, ttl_s=LONG_TTL_S), "closed")
    wait_until(lambda: not trial.proxy.connections, "the client closes its connections")
    trial.expect_free()


@scenario(Feature.CLOSE)
def close_with_forgotten_lock(trial: Trial) -> None:
    job = hold(trial, ttl_s=SHORT_TTL_S, unscoped=True)
    job.expect_done()
    driver = job.driver
    closing = driver.request("close")
    wait_until(
        lambda: closing.is_done or any(trial.lock in line for line in [*driver.diagnostics]),
        "`close` returns, or names the lock that it waits for",
        timeout_s=2 * PROMPTLY_S,
    )
    # The client cannot know whether the work is still running.
    wait_for_renewal(trial, job)
    driver.expect_clean_exit(pending=[closing])
