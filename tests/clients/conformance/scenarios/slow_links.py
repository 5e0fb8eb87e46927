"""Links that are slow or silent, on which replies and commands arrive late."""

import contextlib

from redis.exceptions import ResponseError

from tests.clients.conformance.clients import Feature
from tests.clients.conformance.harness import Trial, wait_until
from tests.clients.conformance.scenarios.steps import (
    FAILOVER_TTL_S,
    LONG_TTL_S,
    SHORT_TTL_S,
    TRY,
    block,
    expect_failure,
    expect_held,
    finish,
    hold,
    keep_holding,
    scenario,
    unblock,
)
from tests.framework.proxy import Fault

RETRY_TIMEOUT_S = 10.0
"""The default of all clients. It limits a try-lock, which has no wait limit."""
OVERRUN_S = 5.0
"""How late a call may return. It must cancel its request, and the machine may be loaded."""


def _wait_for_connection(trial: Trial) -> None:
    """Skip the startup of `resplock run`, which is a process per job, and not part of its wait limit."""
    wait_until(lambda: trial.proxy.connections or trial.proxy.commands(), "the client connects")


@scenario(Feature.LATE_REPLIES)
def slow_link(trial: Trial) -> None:
    ttl_s = 5
    trial.proxy.latency_s = ttl_s / 10
    holder = hold(trial, ttl_s=ttl_s)
    keep_holding(trial, holder, 1.5)
    finish(holder)
    trial.expect_free()


@scenario(Feature.MANY_LOCKS, Feature.METADATA, is_exclusive=True, is_secure=True)
def low_bandwidth(trial: Trial) -> None:
    trial.proxy.bytes_per_s = 300_000
    holder = hold(trial, ttl_s=30)
    # These acquires fill the link for about 15 s, which is longer than any of a client's timeouts.
    metadata = {f"field{number}": "x" * 250 for number in range(32)}
    names = [trial.lock] * 100 + [f"{trial.lock}/{number}" for number in range(400)]
    jobs = [trial.start(holder.driver, name=name, ttl_s=30, metadata=metadata) for name in names]
    wait_until(lambda: any(job.token for job in jobs), "the first lock is granted")
    trial.proxy.disconnect()
    for job in jobs[100:]:
        job.wait_until_started()
    trial.wait_for_waiters(100)
    trial.proxy.disconnect()  # the renewals now compete with the returning waiters
    keep_holding(trial, holder, 2 / 3)
    finish(holder, *jobs)
    assert not trial.send("KEYS", f"{trial.lock}*"), "a lock was not released"


@scenario(Feature.WAIT_LIMIT, Feature.TRY_LOCK)
def grants_expire_in_transit(trial: Trial) -> None:
    ttl_s = 0.2
    trial.proxy.latency_s = 1.5 * ttl_s
    driver = trial.driver()
    job = trial.start(driver, ttl_s=ttl_s, wait_ms=1000)
    _wait_for_connection(trial)
    expect_failure(job, "unavailable", timeout_s=1 + OVERRUN_S)
    # The first lock may still be in the lock-delay of a grant that the client never saw.
    job = trial.start(driver, name=f"{trial.lock}/other", ttl_s=ttl_s, **TRY)
    expect_failure(job, "unavailable", timeout_s=RETRY_TIMEOUT_S + OVERRUN_S)


@scenario(Feature.WAIT_LIMIT, Feature.TRY_LOCK)
def wait_limit_with_hung_node(trial: Trial) -> None:
    ports = [trial.proxy.port, trial.nodes[0].port]
    connected = trial.driver(ports)
    finish(hold(trial, connected))
    trial.proxy.inject("", Fault.DROP_COMMAND)
    finish(hold(trial, connected, wait_ms=3000))
    finish(hold(trial, trial.driver(ports), wait_ms=3000))
    finish(hold(trial, trial.driver(ports), **TRY))


@scenario(Feature.WAIT_LIMIT)
def short_wait_with_hung_node(trial: Trial) -> None:
    ports = [trial.proxy.port, trial.nodes[0].port]
    connected = trial.driver(ports)
    block(trial)
    # This also opens the connection for waits.
    expect_failure(trial.start(connected, ttl_s=LONG_TTL_S, wait_ms=1000), "held")
    trial.proxy.freeze()
    for _ in range(2):
        expect_failure(trial.start(connected, ttl_s=LONG_TTL_S, wait_ms=100), "held")
    unblock(trial)
    finish(hold(trial, trial.driver(ports), wait_ms=100))


@scenario(Feature.MANY_LOCKS)
def stale_connections(trial: Trial) -> None:
    driver = trial.driver()
    trial.proxy.latency_s = 0.1  # so that the jobs overlap, and fill any pool
    names = [f"{trial.lock}/{number}" for number in range(8)]
    finish(*[trial.start(driver, name=name, ttl_s=LONG_TTL_S) for name in names])
    trial.proxy.latency_s = 0
    holder = hold(trial, driver, ttl_s=FAILOVER_TTL_S)
    expect_failure(trial.start(driver, ttl_s=LONG_TTL_S, wait_ms=1000), "held")
    trial.proxy.forget_connections()
    finish(hold(trial, driver, name=names[0]))
    expect_failure(trial.start(driver, ttl_s=LONG_TTL_S, wait_ms=100), "held")
    keep_holding(trial, holder)
    finish(holder)


@scenario(Feature.MANY_LOCKS)
def busy_client_on_hung_node(trial: Trial) -> None:
    driver = trial.driver([trial.proxy.port, trial.nodes[0].port])
    workers = [hold(trial, driver, name=f"{trial.lock}/{number}") for number in range(32)]
    holder = hold(trial, driver, ttl_s=5)
    trial.proxy.freeze()
    finish(*workers)  # their hung releases must not hold up the renewal
    keep_holding(trial, holder)
    finish(holder)
    assert not trial.send("KEYS", f"{trial.lock}/*"), "a lock was not released"


@scenario(Feature.WAIT_LIMIT)
def wait_limit_with_hung_cluster(trial: Trial) -> None:
    trial.proxy.inject("", Fault.DROP_COMMAND)
    job = trial.start(trial.driver([trial.proxy.port] * 5), ttl_s=LONG_TTL_S, wait_ms=1000)
    _wait_for_connection(trial)
    expect_failure(job, "unavailable", timeout_s=1 + OVERRUN_S)


@scenario()
def late_commands(trial: Trial) -> None:
    # The first grant ends before the client learns of it, so the client must acquire the lock again.
    acquires = trial.proxy.inject("LOCK.ACQUIRE", Fault.DROP_REPLY, once=True)
    holder = trial.start(ttl_s=SHORT_TTL_S)
    wait_until(lambda: acquires.matches and trial.holder_token(), "the lock is granted")
    trial.call("LOCK.BREAK")
    trial.proxy.disconnect()
    holder.wait_until_started()
    for command in trial.proxy.commands():
        if command[0].upper().startswith(b"LOCK.") and trial.lock.encode() in command:
            with contextlib.suppress(ResponseError):
                trial.send(*command)
            assert trial.holder_token() == holder.token, f"a late copy of {command} ended the hold"
    expect_held(trial, holder)
    finish(holder)
    trial.expect_free()


@scenario(Feature.WAIT_LIMIT, Feature.TRY_LOCK)
def late_copy_of_rejected_acquire(trial: Trial) -> None:
    block(trial)
    driver = trial.driver()
    trial.proxy.inject("LOCK.ACQUIRE", Fault.DROP_COMMAND, once=True)
    expect_failure(trial.start(driver, ttl_s=LONG_TTL_S, **TRY), "held")
    waiter = trial.start(driver, ttl_s=LONG_TTL_S, wait_ms=5000)
    trial.wait_for_waiters(1)
    trial.proxy.disconnect()
    expect_failure(waiter, "held")
    unblock(trial)
    for command in trial.proxy.commands("LOCK.ACQUIRE"):
        with contextlib.suppress(ResponseError):
            trial.send(*command)
        assert trial.holder_token() is None, f"a late copy of {command} got the lock"
