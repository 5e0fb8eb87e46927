"""Nodes that fail, redirect, or reject connections."""

import time
from collections.abc import Callable, Mapping, Sequence

from tests.clients.conformance.clients import Feature
from tests.clients.conformance.driver import TIMEOUT_S
from tests.clients.conformance.harness import Steps, Trial, wait_until
from tests.clients.conformance.scenarios.steps import (
    FAILOVER_TTL_S,
    GRACE_S,
    LONG_TTL_S,
    block,
    expect_failure,
    expect_held,
    finish,
    hold,
    keep_holding,
    scenario,
    unblock,
    wait_for_renewal,
)

HUNG_NODE_DETECTION_S = 5.0
"""The longest time after which the cluster treats the clients of a hung node as disconnected."""


def survive(
    trial: Trial,
    fault: Callable[[], object],
    ports: Sequence[int],
    settings: Mapping[str, object] | None = None,
) -> Steps:
    """Check that a holder keeps its lock through the fault, and that a waiter then gets the lock."""
    holder = hold(trial, trial.driver(ports, settings=settings), ttl_s=FAILOVER_TTL_S)
    waiter = trial.start(trial.driver(ports, settings=settings), ttl_s=FAILOVER_TTL_S)
    trial.wait_for_waiters(1)
    yield fault
    keep_holding(trial, holder, 1.5)
    assert waiter.token is None, "two clients hold the lock"
    finish(holder)
    assert waiter.wait_until_started() > holder.token, "the fencing token did not increase"
    expect_held(trial, waiter)
    finish(waiter)

    # A new client must get past a failed node at the start of its list.
    finish(hold(trial, trial.driver(ports, settings=settings), ttl_s=FAILOVER_TTL_S))
    trial.expect_free()


def ports_of(trial: Trial, *order: int) -> list[int]:
    """Return the ports of the nodes in this order. Node 0 is the initial leader."""
    return [trial.nodes[index].port for index in order]


@scenario(nodes=3)
def killed_leader(trial: Trial) -> Steps:
    return survive(trial, trial.nodes[0].kill9, ports_of(trial, 0, 1, 2))


@scenario(nodes=3)
def hung_leader(trial: Trial) -> Steps:
    return survive(trial, trial.nodes[0].pause, ports_of(trial, 0, 1, 2))


@scenario(nodes=3)
def hung_follower(trial: Trial) -> Steps:
    return survive(trial, trial.nodes[1].pause, ports_of(trial, 1, 0, 2))


@scenario(nodes=3)
def waiter_on_hung_node(trial: Trial) -> Steps:
    block(trial)
    waiter = trial.start(trial.driver(ports_of(trial, 1, 0, 2)), ttl_s=FAILOVER_TTL_S)
    trial.wait_for_waiters(1)
    trial.call("LOCK.ENQUEUE", "latecomer", "TTL", 0, "WAIT", 600_000)
    queue = trial.waiters()
    yield trial.nodes[1].pause
    deadline = time.monotonic() + HUNG_NODE_DETECTION_S + GRACE_S + 2
    while time.monotonic() < deadline:
        assert trial.waiters() == queue, "the waiter lost its position"
        time.sleep(0.5)
    unblock(trial)
    waiter.wait_until_started()
    expect_held(trial, waiter)
    finish(waiter)


@scenario(nodes=3)
def rolling_restart(trial: Trial) -> Steps:
    def restart_each_node() -> None:
        for node in trial.nodes:
            node.terminate()
            time.sleep(FAILOVER_TTL_S / 2)  # long enough for a renewal to find the node down
            node.start()
            trial.servers.cluster.wait_until_healthy(TIMEOUT_S)

    return survive(trial, restart_each_node, ports_of(trial, 0, 1, 2))


@scenario(nodes=3)
def load_balancer(trial: Trial) -> Steps:
    return survive(trial, trial.nodes[0].kill9, [trial.proxy.port])


@scenario(nodes=3, options=("--on-follower=redirect",))
def redirects(trial: Trial) -> Steps:
    def move_leadership() -> None:
        trial.servers.cluster.move_leadership(trial.nodes[2].id)

    return survive(trial, move_leadership, ports_of(trial, 1, 2, 0))


@scenario(nodes=3)
def max_clients(trial: Trial) -> Steps:
    leader, full, _ = trial.nodes
    with full.wire() as occupant:
        yield lambda: occupant.call("CONFIG", "SET", "maxclients", 1)

        def rejections() -> int:
            return sum(b"max number of clients" in each for each in trial.proxy.error_replies)

        # A new client moves on to the next node.
        trial.proxy.ports = [full.port]
        finish(hold(trial, trial.driver([trial.proxy.port, leader.port])))
        assert rejections(), "the client did not try the first node"

        # A holder whose only address is full for a moment keeps its lock.
        trial.proxy.ports = [leader.port]
        holder = hold(trial, trial.driver([trial.proxy.port]), ttl_s=2 * FAILOVER_TTL_S)
        before, expires_at = rejections(), trial.call("LOCK.GET")["expires_at"]
        trial.proxy.ports = [full.port]
        trial.proxy.disconnect()
        # Wait until a renewal is due, because earlier connections may serve only notifications.
        time.sleep(2 * FAILOVER_TTL_S * 0.4)
        wait_until(
            lambda: rejections() > before or trial.call("LOCK.GET")["expires_at"] != expires_at,
            "the client is rejected, or renews through a node that it has discovered",
        )
        trial.proxy.ports = [leader.port]
        wait_for_renewal(trial, holder)
        finish(holder)
        yield lambda: None  # the node stays full until all clients are done
    trial.expect_free()


@scenario(Feature.WAIT_LIMIT)
def unreachable_server(trial: Trial) -> None:
    driver = trial.driver([trial.servers.unused_port])
    expect_failure(trial.start(driver, ttl_s=LONG_TTL_S, wait_ms=3000), "unavailable")
