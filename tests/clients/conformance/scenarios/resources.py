"""What a client costs: commands, connections, tasks and memory."""

import os
import time
from collections import Counter

from tests.clients.conformance.clients import Feature
from tests.clients.conformance.driver import TIMEOUT_S, Driver
from tests.clients.conformance.harness import Trial, wait_until
from tests.clients.conformance.scenarios.steps import (
    LONG_TTL_S,
    SHARED_CONNECTIONS_MAX,
    cancel_before_work,
    connections,
    expect_held,
    expect_loss,
    finish,
    hold,
    keep_holding,
    scenario,
)

CYCLES_TIMEOUT_S = 900.0
GROWTH_MAX = {"tasks": 16, "connections": 16, "descriptors": 16, "heap_bytes": 1_000_000}
"""What 10,000 cycles may add to a warm client. A leak of 100 bytes per cycle exceeds it."""


def run_cycles(
    trial: Trial, driver: Driver, *, count: int, tasks: int, keys: int, **options: str
) -> None:
    before = trial.send("LOCK.STATS")["acquisitions"]
    job = driver.request(
        "cycles",
        name=trial.lock,
        ttl_ms=int(LONG_TTL_S * 1000),
        count=count,
        tasks=tasks,
        keys=keys,
        **options,
    )
    job.expect_done(timeout_s=CYCLES_TIMEOUT_S)
    granted = trial.send("LOCK.STATS")["acquisitions"] - before
    assert granted == count, f"{count} cycles were granted {granted} locks"
    assert not trial.send("KEYS", f"{trial.lock}/*"), "a lock was not released"


def usage(trial: Trial, driver: Driver) -> dict[str, int]:
    stats = driver.request("stats").wait_for("stats")
    descriptors = len(os.listdir(f"/proc/{driver.pid}/fd"))
    return {**stats, "connections": len(connections(trial)), "descriptors": descriptors}


def expect_no_leak(
    trial: Trial, driver: Driver, baseline: dict[str, int], **growth_max: int
) -> None:
    deadline = time.monotonic() + TIMEOUT_S  # idle connections and threads may linger
    while True:
        now = usage(trial, driver)
        growth = {name: now[name] - baseline[name] for name in growth_max}
        leaks = {name: count for name, count in growth.items() if count > growth_max[name]}
        if not leaks:
            return
        assert time.monotonic() < deadline, f"the cycles leaked {leaks}"
        time.sleep(2)  # each poll collects garbage


@scenario(Feature.MANY_LOCKS, is_exclusive=True)
def cycle_cost(trial: Trial) -> None:
    count = 100
    run_cycles(trial, trial.driver(), count=count, tasks=1, keys=1)
    sent = Counter(command[0].decode().upper() for command in trial.proxy.commands())
    # A stalled machine can cause a few retries.
    for name in ("LOCK.ACQUIRE", "LOCK.RELEASE"):
        assert sent[name] <= count + 5, f"{count} cycles sent {sent}"
    for name in ("LOCK.RENEW", "LOCK.CANCEL", "HELLO"):
        assert sent[name] <= 5, f"{count} cycles sent {sent}"


@scenario(Feature.CLIENT_NAME, is_exclusive=True)
def client_name(trial: Trial) -> None:
    driver = trial.driver()
    holder = hold(trial, driver)
    assert trial.call("LOCK.GET")["client_name"], "the lock's holder has no client name"
    waiter = trial.start(driver, ttl_s=LONG_TTL_S)
    trial.wait_for_waiters(1)
    wait_until(
        lambda: all(each["name"] for each in connections(trial)), "every connection has a name"
    )
    cancel_before_work(waiter)
    finish(holder)


@scenario(Feature.MANY_LOCKS, is_exclusive=True)
def thousand_locks(trial: Trial) -> None:
    ttl_s = 60
    driver = trial.driver([trial.nodes[0].port])
    names = [f"{trial.lock}/{number}" for number in range(1000)]
    holders = [trial.start(driver, name=name, ttl_s=ttl_s) for name in names]
    tokens = {holder.wait_until_started() for holder in holders}
    assert len(tokens) == len(holders), "two locks have the same fencing token"
    keep_holding(trial, max(holders, key=lambda holder: holder.token))
    if trial.has(Feature.SHARED_CONNECTION):
        count = len(connections(trial))
        assert count <= SHARED_CONNECTIONS_MAX, f"the client has {count} connections"
    for holder in holders:
        expect_held(trial, holder)

    # These are more than LOCK.WATCH covers, so the client learns of some losses only from a renewal.
    broken = holders[::3]
    for holder in broken:
        trial.send("LOCK.BREAK", holder.request["name"])
    for holder in broken:
        expect_loss(holder)
    finish(*holders[1::3], *holders[2::3])
    assert not trial.send("KEYS", f"{trial.lock}/*"), "a lock was not released"


@scenario(Feature.MANY_LOCKS, is_exclusive=True)
def no_leak(trial: Trial) -> None:
    driver = trial.driver([trial.nodes[0].port])

    def run(count: int) -> None:
        contended = count // 20
        run_cycles(trial, driver, count=contended, tasks=10, keys=1)
        run_cycles(trial, driver, count=count - contended, tasks=10, keys=count)

    run(1000)
    warm = usage(trial, driver)
    run(10_000)
    expect_no_leak(trial, driver, warm, **GROWTH_MAX)


@scenario(Feature.MANY_LOCKS, is_exclusive=True)
def client_per_request(trial: Trial) -> None:
    driver = trial.driver([trial.nodes[0].port])
    unused = usage(trial, driver)
    for fate in ("closed", "dropped"):
        run_cycles(trial, driver, count=30, tasks=3, keys=1, clients=fate)
        # A process may keep a poller and a few threads for all of its clients.
        expect_no_leak(trial, driver, unused, connections=0, tasks=3, descriptors=4)
