"""Clients with the option to prefer the leader. A proxy in front of each node shows where commands go.

A *probe* is the extra connection on which a client asks another node for its role.
"""

import time
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from functools import partial

from tests.clients.conformance.clients import Feature
from tests.clients.conformance.driver import Driver, Job
from tests.clients.conformance.harness import Steps, Trial, wait_until
from tests.clients.conformance.scenarios.addresses import NAME, named_driver, named_nodes
from tests.clients.conformance.scenarios.failover import ports_of, survive
from tests.clients.conformance.scenarios.steps import (
    FAILOVER_TTL_S,
    LONG_TTL_S,
    PASSWORD,
    add_user,
    block,
    expect_loss,
    finish,
    hold,
    scenario,
    unblock,
    wait_for_renewal,
)
from tests.framework.proxy import Fault, Proxy

NEEDS = (Feature.PREFER_LEADER, Feature.MANY_LOCKS)
PREFER = {"prefer_leader": True}

CHECK_INTERVAL_MIN_S = 2.0
CHECK_INTERVAL_MAX_S = 4.0
"""Between two checks for the leader, without a backoff."""
QUIET_S = CHECK_INTERVAL_MAX_S + 1
LATENCY_S = 0.025
"""Of each link, so that commands are in flight, and no CPU load makes the leader look farther away."""
TASKS = 3
CONNECTIONS_MAX = 8
LEADER_CHANGES = 12


def link(trial: Trial, proxies: Sequence[Proxy] = ()) -> Sequence[Proxy]:
    """Return a proxy for each node, in the client's order: the two followers, and then the leader."""
    proxies = proxies or [trial.new_proxy() for _ in trial.nodes]
    for proxy, port in zip(proxies, ports_of(trial, 1, 2, 0), strict=True):
        proxy.ports, proxy.latency_s = [port], LATENCY_S
    return proxies


def preferring_driver(trial: Trial, proxies: Sequence[Proxy]) -> Driver:
    return trial.driver([proxy.port for proxy in proxies], settings=PREFER)


def cycles_lasting(duration_s: float) -> int:
    """Return how many consecutive cycles, of two round trips each, take at least this long."""
    return round(duration_s / (4 * LATENCY_S))


def start_cycles(trial: Trial, driver: Driver, per_task: int = 5) -> Job:
    """Start uncontended cycles, each of which has a lock of its own."""
    count, name = per_task * TASKS, f"{trial.lock}/cycles"
    ttl_ms = round(LONG_TTL_S * 1000)
    return driver.request("cycles", name=name, ttl_ms=ttl_ms, count=count, tasks=TASKS, keys=count)


def work_until(trial: Trial, driver: Driver, condition: Callable[[], object], what: str) -> None:
    wait_until(lambda: start_cycles(trial, driver).expect_done() or condition(), what)


def work_for(trial: Trial, driver: Driver, duration_s: float) -> None:
    end = time.monotonic() + duration_s
    work_until(trial, driver, lambda: time.monotonic() > end, "the cycles end")


def expect_move(trial: Trial, driver: Driver, leader: Proxy) -> None:
    """Run cycles until all of them go to the leader."""

    def has_moved() -> bool:
        before, cycles = len(leader.commands("LOCK.RELEASE")), start_cycles(trial, driver)
        cycles.expect_done()
        return len(leader.commands("LOCK.RELEASE")) - before == cycles.request["count"]

    wait_until(has_moved, "the client moves to the leader")


def has_probe_ended(node: Proxy) -> bool:
    """Return whether a probe has been closed, or has become the command connection."""
    return bool(node.accepted and (not node.connections or node.commands("LOCK.ACQUIRE")))


def expect_no_failover(driver: Driver) -> None:
    records = [line for line in driver.diagnostics.copy() if "failing over" in line]
    assert not records, f"the client logged a failover: {records}"


@scenario(*NEEDS, nodes=3)
def move_to_leader(trial: Trial) -> None:
    proxies = follower, _, leader = link(trial)
    rules = (f"~{trial.lock}/*", f"max-connections={CONNECTIONS_MAX}")
    driver = add_user(trial, *rules, ports=[each.port for each in proxies], settings=PREFER)
    # The user's limit keeps the client off the leader until it has a watch and a wait.
    with ExitStack() as occupants:
        for _ in range(CONNECTIONS_MAX):
            wire = occupants.enter_context(trial.nodes[0].wire())
            login = ("AUTH", f"{trial.client.name}@example", PASSWORD)
            wait_until(lambda: wire.call(*login) == "OK", "the user logs in")  # noqa: B023
        watched = hold(trial, driver, name=f"{trial.lock}/watched")
        block(trial)
        waiter = trial.start(driver, ttl_s=LONG_TTL_S)
        trial.wait_for_waiters(1)
        wait_until(lambda: follower.commands("LOCK.WATCH"), "the client watches its lock")
        work_until(trial, driver, lambda: leader.error_replies, "the leader rejects a probe")
    # One run of cycles outlasts the backoff, so that commands are in flight at the move.
    start_cycles(trial, driver, cycles_lasting(2 * QUIET_S)).expect_done()
    expect_move(trial, driver, leader)

    releases = Counter(tuple(each) for proxy in proxies for each in proxy.commands("LOCK.RELEASE"))
    acquires = Counter(tuple(each) for proxy in proxies for each in proxy.commands("LOCK.ACQUIRE"))
    assert max((releases + acquires).values()) == 1, "the move made the client repeat a command"
    assert not any(b"WAIT" in each for each in leader.commands()), "the wait has moved"
    expect_no_failover(driver)
    trial.send("LOCK.BREAK", watched.request["name"])
    expect_loss(watched)
    unblock(trial)
    finish(waiter)


@scenario(*NEEDS, nodes=3)
def unusable_leader(trial: Trial) -> None:
    for problem in ("unreachable", "silent", "distant"):
        proxies = follower, other, leader = link(trial)
        follower.latency_s = 0
        if problem == "unreachable":
            leader.ports = [trial.servers.unused_port]
        elif problem == "silent":
            leader.inject("", Fault.DROP_COMMAND)
        else:
            leader.latency_s = 0.075  # near enough for the probe to end within its 2 seconds
        driver = preferring_driver(trial, proxies)
        # No lock stays held, because a client may end its probe to open a connection for the watch.
        finish(hold(trial, driver))
        connections = {*follower.connections}
        work_until(trial, driver, partial(has_probe_ended, leader), "the probe ends")
        work_for(trial, driver, 1)
        for proxy in (other, leader):
            assert not proxy.commands("LOCK.ACQUIRE"), f"it moved, although the leader is {problem}"
        assert connections <= follower.connections, f"a {problem} leader cost a connection"
        expect_no_failover(driver)


@scenario(*NEEDS, nodes=3)
def no_needless_probes(trial: Trial) -> None:
    # This client starts on the leader, so it has no backoff. Its last command may cause one more check.
    idle_proxies = link(trial)[::-1]
    finish(hold(trial, preferring_driver(trial, idle_proxies)))

    follower, *others = link(trial)
    work_for(trial, trial.driver([each.port for each in (follower, *others)]), QUIET_S)
    assert not any(each.accepted for each in others), "the client probes without the option"

    def idle_traffic() -> list[tuple[int, int]]:
        return [(each.accepted, len(each.commands())) for each in idle_proxies]

    before = idle_traffic()
    balancer = trial.proxy
    balancer.ports, balancer.latency_s = ports_of(trial, 1, 0, 2), LATENCY_S
    work_for(trial, preferring_driver(trial, [balancer]), QUIET_S)
    assert balancer.accepted == follower.accepted, "the client probes its only address"
    assert idle_traffic() == before, "an idle client sends commands"


@scenario(*NEEDS, Feature.NAME_WITH_MANY_ADDRESSES, nodes=3)
def leader_changes_every_second(trial: Trial) -> Steps:
    def change_leaders() -> None:
        for change in range(1, LEADER_CHANGES + 1):
            started_at = time.monotonic()
            trial.servers.cluster.move_leadership(trial.nodes[change % 3].id)
            time.sleep(max(started_at + 1 - time.monotonic(), 0))

    with named_nodes(trial, NAME) as named:
        proxies = first, _, leader = link(trial, named)
        driver = named_driver(trial, **PREFER)
        holder = hold(trial, driver, ttl_s=FAILOVER_TTL_S)
        waiter = trial.start(driver, ttl_s=LONG_TTL_S)
        trial.wait_for_waiters(1)
        expect_move(trial, driver, leader)
        yield lambda: None  # the cycles must not end while other clients are still starting

        started_at, before = time.monotonic(), sum(each.accepted for each in proxies)
        cycles = start_cycles(trial, driver, cycles_lasting(LEADER_CHANGES))
        yield change_leaders
        cycles.expect_done()
        checks_max = 1 + (time.monotonic() - started_at) // CHECK_INTERVAL_MIN_S
        opened = sum(each.accepted for each in proxies) - before
        assert opened <= 2 * checks_max, f"the client opened {opened} connections"

        yield lambda: trial.servers.cluster.move_leadership(trial.nodes[1].id)
        expect_move(trial, driver, first)
        wait_for_renewal(trial, holder)
        assert waiter.token is None, "two tasks hold the lock"
        finish(holder, waiter)


@scenario(*NEEDS, nodes=3, options=("--on-follower=redirect",))
def redirects_with_preference(trial: Trial) -> Steps:
    def move_leadership() -> None:
        trial.servers.cluster.move_leadership(trial.nodes[2].id)

    return survive(trial, move_leadership, ports_of(trial, 1, 2, 0), PREFER)


@scenario(*NEEDS, nodes=3, has_slow_disks=True)
def slow_first_node(trial: Trial) -> Steps:
    proxies = link(trial)
    driver = preferring_driver(trial, proxies)
    yield lambda: trial.servers.disks[trial.nodes[1].id].delay(0.6)

    def cycle_has_moved() -> bool:
        finish(hold(trial, driver))
        return bool(proxies[-1].commands("LOCK.RELEASE"))

    # This allows for one failed probe, or for a failover, since even a handshake is slow on that node.
    wait_until(cycle_has_moved, "the client moves to the leader", 4 * CHECK_INTERVAL_MAX_S)
