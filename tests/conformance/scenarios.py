"""The scenarios that every client must pass. docs/other-languages.md lists them.

Some scenarios sleep, because they test that nothing happens while a TTL or a long wait elapses.
"""

from __future__ import annotations

import socket
import time
from collections.abc import Callable
from typing import TypeVar

from resplock.testing import Node
from tests.conformance.driver import GAVE_UP, LOST, RELEASED, TIMEOUT_S, Driver
from tests.conformance.harness import Scenario, Steps, Trial, wait_until
from tests.conformance.proxy import Fault

Play = TypeVar("Play", bound=Callable)

SCENARIOS: dict[str, Scenario] = {}

SHORT_TTL_S = 6.0
FAILOVER_TTL_S = 10.0
LONG_TTL_S = 120.0
"""Longer than a scenario, so that a lock that becomes free was released and did not expire."""
LONG_WAIT_S = 65.0
PROMPTLY_S = 7.0
"""The limit for a cancellation. It is less than the 10 s after which the server cleans up by itself."""
SCHEDULING_SLACK_S = 0.5


def scenario(*, nodes: int = 1) -> Callable[[Play], Play]:
    def register(play: Play) -> Play:
        SCENARIOS[play.__name__] = Scenario(play.__name__, play, nodes)
        return play

    return register


def block(trial: Trial) -> None:
    """Let another owner hold the lock until `unblock`."""
    assert trial.call("LOCK.ACQUIRE", "blocker", "TTL", 0)["status"] == "granted"


def unblock(trial: Trial) -> None:
    trial.call("LOCK.RELEASE", "blocker")


def expect_held(trial: Trial, holder: Driver) -> None:
    assert holder.stopping_at is None, "the work was asked to stop"
    assert trial.holder_token() == holder.token, "the client no longer holds the lock"


def finish(holder: Driver) -> None:
    holder.end_work()
    holder.expect_exit(RELEASED)


def cancel_before_work(driver: Driver) -> None:
    driver.cancel()
    driver.expect_exit(GAVE_UP, PROMPTLY_S)
    assert driver.token is None, "the work started"


# --- waiting and working --------------------------------------------------------------------------


@scenario(nodes=3)
def long_wait(trial: Trial) -> None:
    block(trial)
    with_one_address = trial.start(ttl_s=FAILOVER_TTL_S, ports=[trial.nodes[1].port])
    trial.wait_for_waiters(1)
    with_all_addresses = trial.start(ttl_s=FAILOVER_TTL_S)
    trial.wait_for_waiters(2)
    trial.call("LOCK.ENQUEUE", "latecomer", "WAIT", 600_000)
    queue = trial.waiters()
    time.sleep(LONG_WAIT_S)
    assert trial.waiters() == queue, "a waiter lost its position"
    unblock(trial)
    for driver in (with_one_address, with_all_addresses):
        driver.wait_until_started()
        time.sleep(FAILOVER_TTL_S / 2)  # a deadline that counts from the request is long past
        expect_held(trial, driver)
        finish(driver)


@scenario()
def wait_timeout(trial: Trial) -> None:
    block(trial)
    waiter = trial.start(ttl_s=LONG_TTL_S, timeout_s=5)
    trial.wait_for_waiters(1)
    waiter.expect_exit(GAVE_UP, 5 + PROMPTLY_S)
    assert trial.waiters() == [], "the client is still in the queue"
    unblock(trial)
    trial.expect_free()


@scenario()
def long_work(trial: Trial) -> None:
    holder = trial.start(ttl_s=SHORT_TTL_S)
    holder.wait_until_started()
    time.sleep(2.5 * SHORT_TTL_S)
    expect_held(trial, holder)
    finish(holder)
    trial.expect_free()


# --- cancellation at each stage -------------------------------------------------------------------


@scenario()
def cancel_while_connecting(trial: Trial) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        silent.settimeout(TIMEOUT_S)
        driver = trial.start(ttl_s=LONG_TTL_S, ports=[silent.getsockname()[1]])
        with silent.accept()[0]:
            cancel_before_work(driver)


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
    trial.proxy.inject(trial.lock, "LOCK.ACQUIRE", Fault.DROP_REPLY)
    driver = trial.start(ttl_s=LONG_TTL_S)
    wait_until(trial.holder_token, "the lock is granted")
    cancel_before_work(driver)
    trial.expect_free()


@scenario()
def cancel_during_first_renewal(trial: Trial) -> None:
    ttl_s = 20
    block(trial)
    renewals = trial.proxy.inject(trial.lock, "LOCK.RENEW", Fault.DROP_REPLY)
    waiter = trial.start(ttl_s=ttl_s)
    trial.wait_for_waiters(1)
    time.sleep(ttl_s / 5)  # a client may skip the renewal after a short wait
    unblock(trial)
    wait_until(lambda: renewals.matches, "the client renews the grant")
    cancel_before_work(waiter)
    trial.expect_free()


@scenario()
def cancel_while_working(trial: Trial) -> None:
    holder = trial.start(ttl_s=SHORT_TTL_S)
    token = holder.wait_until_started()
    holder.cancel()
    holder.wait_until_stopping()
    time.sleep(1.5 * SHORT_TTL_S)
    assert trial.holder_token() == token, "the lock ended while the work was still running"
    holder.end_work()
    holder.expect_exit(RELEASED | GAVE_UP)
    trial.expect_free()


@scenario()
def cancel_while_releasing(trial: Trial) -> None:
    holder = trial.start(ttl_s=SHORT_TTL_S if trial.client.can_cancel_release else LONG_TTL_S)
    holder.wait_until_started()
    release = trial.proxy.inject(trial.lock, "LOCK.RELEASE", Fault.DROP_COMMAND, once=True)
    holder.end_work()
    wait_until(lambda: release.matches, "the client sends the release")
    holder.cancel()
    holder.expect_exit(RELEASED | GAVE_UP, PROMPTLY_S)
    if trial.client.can_cancel_release:
        wait_until(lambda: trial.holder_token() is None, "the lock expires")
    trial.expect_free()


# --- lost locks and lost replies ------------------------------------------------------------------


@scenario()
def broken_lock(trial: Trial) -> None:
    holder = trial.start(ttl_s=SHORT_TTL_S)
    holder.wait_until_started()
    trial.call("LOCK.ENQUEUE", "successor", "TTL", 0, "WAIT", 600_000)
    trial.call("LOCK.BREAK")
    holder.wait_until_stopping()
    holder.end_work()
    holder.expect_exit(LOST)
    wait_until(trial.holder_token, "the next waiter gets the lock")
    assert trial.call("LOCK.GET")["owner"] == "successor"


@scenario()
def partitioned_holder(trial: Trial) -> None:
    holder = trial.start(ttl_s=SHORT_TTL_S)
    holder.wait_until_started()
    trial.proxy.inject(trial.lock, "", Fault.DROP_COMMAND)
    assert trial.call("LOCK.ACQUIRE", "successor", "WAIT", 25_000)["status"] == "granted"
    granted_at = time.monotonic()
    overlap_s = holder.wait_until_stopping() - granted_at
    assert overlap_s < SCHEDULING_SLACK_S, (
        f"the work overlapped the next grant by {overlap_s:.1f} s"
    )
    holder.end_work()
    holder.expect_exit(LOST)


@scenario()
def lost_replies(trial: Trial) -> None:
    rules = [
        trial.proxy.inject(trial.lock, command, Fault.CLOSE_BEFORE_REPLY, once=True)
        for command in ("LOCK.ACQUIRE", "LOCK.RELEASE")
    ]
    holder = trial.start(ttl_s=LONG_TTL_S)
    holder.wait_until_started()
    expect_held(trial, holder)
    finish(holder)
    assert [rule.matches for rule in rules] == [1, 1]
    trial.expect_free()


# --- node failures --------------------------------------------------------------------------------


def survive(trial: Trial, fault: Callable[[], object], first: Node) -> Steps:
    """Check that a holder keeps its lock through the fault, and that a waiter then gets the lock.

    Both connect to the node `first`.
    """
    ports = [first.port, *(node.port for node in trial.nodes if node is not first)]
    holder = trial.start(ttl_s=FAILOVER_TTL_S, ports=ports)
    token = holder.wait_until_started()
    waiter = trial.start(ttl_s=FAILOVER_TTL_S, ports=ports)
    trial.wait_for_waiters(1)
    yield fault
    time.sleep(1.5 * FAILOVER_TTL_S)
    expect_held(trial, holder)
    assert waiter.token is None, "two clients hold the lock"
    finish(holder)
    assert waiter.wait_until_started() > token, "the fencing token did not increase"
    expect_held(trial, waiter)
    finish(waiter)

    # A new client must get past a failed node at the start of its list.
    newcomer = trial.start(ttl_s=FAILOVER_TTL_S, ports=ports)
    newcomer.wait_until_started()
    finish(newcomer)
    trial.expect_free()


@scenario(nodes=3)
def killed_leader(trial: Trial) -> Steps:
    return survive(trial, trial.nodes[0].kill, first=trial.nodes[0])


@scenario(nodes=3)
def hung_leader(trial: Trial) -> Steps:
    return survive(trial, trial.nodes[0].pause, first=trial.nodes[0])


@scenario(nodes=3)
def hung_follower(trial: Trial) -> Steps:
    return survive(trial, trial.nodes[1].pause, first=trial.nodes[1])


@scenario(nodes=3)
def rolling_restart(trial: Trial) -> Steps:
    def restart_each_node() -> None:
        for node in trial.nodes:
            node.stop()
            time.sleep(FAILOVER_TTL_S / 2)  # long enough for a renewal to find the node down
            node.start()
            trial.cluster.leader()

    return survive(trial, restart_each_node, first=trial.nodes[0])
