"""The procedures of docs/migrating.md, there and back, with the page's own commands and code."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pytest
import redis

from tests.campaigns.drills.migration import page
from tests.campaigns.drills.migration.fleet import (
    DEADLINE_S,
    LIBRARIES,
    Fleet,
    Worker,
    contending,
    run_once,
    wait_for_jobs,
)
from tests.campaigns.drills.migration.site import MigrationSite
from tests.framework.ports import Ports
from tests.framework.redis_process import RedisProcess
from tests.framework.waiting import eventually

pytestmark = [pytest.mark.nightly, pytest.mark.timeout(600)]

CHECK, LOCK_REDIS, COPY, OPEN_RESPLOCK = page.blocks("Cutover")
(CANCEL,) = page.blocks("Canceling a cutover")
CLEAR, LOCK_RESPLOCK, COPY_BACK, OPEN_REDIS = page.blocks("Rolling back a cutover")
RAISE_REDISSON, RAISE_REDIS_PY = page.blocks("Raising the counters")


@pytest.fixture
def site(tmp_path: Path) -> Iterator[MigrationSite]:
    with ExitStack() as stack:
        yield MigrationSite(tmp_path, stack)


@pytest.fixture
def fleet(site: MigrationSite) -> Iterator[Fleet]:
    made = Fleet(site)
    yield made
    print(f"{made.referee.overlaps.total()} of {made.referee.jobs} jobs overlapped")


def assert_safe(fleet: Fleet) -> None:
    assert not fleet.referee.overlaps
    assert not fleet.referee.rejected_writes


def deploy(workers: Sequence[Worker], route: str) -> None:
    """Make a rolling deployment, in which all workers run jobs after each step."""
    for worker in workers:
        worker.route = route
        wait_for_jobs(workers, "short")


def kill_while_holding(workers: Sequence[Worker], job: str) -> None:
    for worker in workers:
        worker.hold(job)
        worker.kill()


def wait_for_renewal(holder: Worker, server: redis.Redis) -> None:
    def expiry_ms() -> int:
        found = server.pexpiretime(holder.key("long"))
        assert found > 0, f"{holder.library} has lost its lock"
        return found

    before_ms = expiry_ms()
    eventually(lambda: holder.renew() and expiry_ms() > before_ms + 1000, deadline_s=DEADLINE_S)


def reclaim(site: MigrationSite, counter: str) -> None:
    """Fill resplock with other data until it reclaims a token key."""
    assert site.resplock.exists(counter)
    while site.resplock.exists(counter):
        site.resplock.rpush("filler", "x" * 50_000)
    site.resplock.delete("filler")


def renew_and_release(holders: Sequence[Worker], server: redis.Redis) -> None:
    for holder in holders:
        wait_for_renewal(holder, server)
        assert holder.release(), holder.reply


def restart_redisson(fleet: Fleet, workers: list[Worker]) -> None:
    for index, worker in enumerate(workers):
        if worker.library == "Redisson":
            worker.kill()
            (workers[index],) = fleet.start("proxy", ["Redisson"])


def test_cutover_and_rollback(site: MigrationSite, fleet: Fleet) -> None:
    workers = fleet.start("proxy", LIBRARIES * 2)
    holders, victims = fleet.start("proxy"), fleet.start("proxy")
    jobs = ("short", "long", "orphaned")
    reclaimed = "redisson_lock_token:{shipping:Redisson/rare}"
    with contending(workers, *jobs):
        wait_for_jobs(workers, "short")
        site.run(CHECK)
        kill_while_holding(victims, "orphaned")
        for holder in holders:
            holder.hold("long")
        site.run(LOCK_REDIS, COPY, OPEN_RESPLOCK)
        site.proxy.ports = site.node_ports
        assert all(site.resplock.exists(victim.key("orphaned")) for victim in victims)
        renew_and_release(holders, site.resplock)
    restart_redisson(fleet, workers)

    with contending(workers, *jobs):
        for job in jobs:
            wait_for_jobs(workers, job)
        run_once(holders, "rare")
        reclaim(site, reclaimed)
        site.run(CLEAR)
        for holder in holders:
            holder.hold("long")
        site.run(LOCK_RESPLOCK, COPY_BACK)
        assert not site.redis.exists(reclaimed)
        assert "newer version" in site.write("shipping:Redisson/rare", 1)
        site.run(RAISE_REDISSON, OPEN_REDIS)
        site.proxy.ports = [site.redis_port]
        renew_and_release(holders, site.redis)
    restart_redisson(fleet, workers)

    run_once(holders, "rare")
    with contending(workers, *jobs):
        for job in jobs:
            wait_for_jobs(workers, job)
    assert_safe(fleet)


def test_libraries_during_the_pause(site: MigrationSite, fleet: Fleet) -> None:
    """Measure the page's table, with a pause that covers one of Redisson's renewals."""
    holders, releasers = fleet.start("proxy"), fleet.start("proxy")
    python, java = holders
    java.hold("long")
    wait_for_renewal(java, site.redis)
    python.hold("long")
    for worker in releasers:
        worker.hold("short")
    site.run(LOCK_REDIS)
    with ThreadPoolExecutor() as pool:  # the libraries retry for seconds
        attempts = [pool.submit(python.renew), *(pool.submit(each.release) for each in releasers)]
        site.run(COPY)
    assert not any(attempt.result() for attempt in attempts)
    print(*(worker.reply for worker in (python, *releasers)), sep="\n")
    eventually(lambda: site.redis.pttl(java.key("long")) < 15_000)
    site.run(OPEN_RESPLOCK)
    site.proxy.ports = site.node_ports
    unreleased = [worker.key("short") for worker in releasers]
    assert site.resplock.exists(*unreleased) == 2
    print(f"the pause ended with {site.redis.pttl(java.key('long'))} ms of the TTL left")
    # The thread whose unlock failed reenters the lock, which restarts the TTL, and leaves it held again.
    run_once(releasers[1:], "short")
    assert site.resplock.hvals(unreleased[1]) == [b"1"]
    assert site.resplock.pttl(unreleased[1]) > 20_000
    for holder in holders:
        wait_for_renewal(holder, site.resplock)
        print(f"{holder.library} renewed with {site.redis.pttl(holder.key('long'))} ms left")
        assert holder.release(), holder.reply
    eventually(lambda: not site.resplock.exists(*unreleased), deadline_s=40)


def test_both_locks_and_rollback(site: MigrationSite, fleet: Fleet) -> None:
    site.run(OPEN_RESPLOCK)
    workers, victims = fleet.start("0", LIBRARIES * 2), fleet.start("1")
    run_once(workers, "rare")
    with contending(workers, "short"):
        deploy(workers[:2], "1")
        # The wait for a victim's resplock lock outlasts the TTL of redis-py's lock.
        kill_while_holding(victims, "short")
        for phase in "123":
            deploy(workers, phase)
    run_once(workers, "rare")
    reclaim(site, "redisson_lock_token:{shipping:Redisson/rare}")
    with contending(workers, "short"):
        deploy(workers, "2")
        site.run(RAISE_REDISSON, RAISE_REDIS_PY)
        for phase in "10":
            deploy(workers, phase)
    run_once(workers, "rare")
    assert_safe(fleet)
    assert not fleet.referee.errors


@pytest.mark.parametrize("library", LIBRARIES)
def test_worker_that_lost_the_resplock_lock_takes_no_token(
    site: MigrationSite, fleet: Fleet, library: str
) -> None:
    """Otherwise, the counter can overtake resplock's tokens, and a phase 3 worker gets a lower one."""
    site.run(OPEN_RESPLOCK)
    (worker,) = fleet.start("2", [library])
    name = worker.key("short")
    site.redis.hset(name, "a phase 0 worker", 1)
    site.redis.expire(name, 60)  # as a real holder does
    with ThreadPoolExecutor() as pool, site.redis.monitor() as monitor:
        attempt = pool.submit(worker.acquire, "short")
        eventually(lambda: name in monitor.next_command()["command"], "the worker waits for Redis")
        assert (site.resplock.delete(name), site.redis.delete(name)) == (1, 1)
        channel = f"redisson_lock__channel:{{{name}}}"
        eventually(lambda: (site.redis.publish(channel, 0), attempt.done())[1])
    assert not attempt.result()
    assert not site.redis.exists(f"{name}:token", f"redisson_lock_token:{{{name}}}")


def test_canceled_cutover_can_be_repeated(site: MigrationSite) -> None:
    names = ["shipping:it's a job", "redisson_lock_token:{shipping:job}"]
    site.redis.mset(dict.fromkeys(names, 1))
    site.run(LOCK_REDIS, COPY, CANCEL)
    assert site.redis.acl_getuser("shipping")["enabled"]
    site.redis.mset(dict.fromkeys(names, 2))
    site.run(LOCK_REDIS, COPY)
    assert site.resplock.mget(names) == [b"2", b"2"]


def test_unset_password_creates_no_user(site: MigrationSite) -> None:
    with pytest.raises(AssertionError, match="PASSWORD"):
        site.run("set +u; unset PASSWORD", OPEN_RESPLOCK)
    assert site.resplock.acl_getuser("shipping") is None


def test_rollback_deletes_nothing_from_an_open_redis(site: MigrationSite) -> None:
    site.redis.set("shipping:held", "me")
    with pytest.raises(AssertionError, match="not locked"):
        site.run(CLEAR)
    assert site.redis.exists("shipping:held")


def test_raises_counters_on_redis_cluster(site: MigrationSite) -> None:
    ports = Ports()
    site.stack.callback(ports.release)
    first, second = [(ports.take(), ports.take()) for _ in range(2)]
    shards = []
    for (port, bus_port), slots in ((first, (0, 8191)), (second, (8192, 16383))):
        process = RedisProcess("cluster-enabled yes", f"cluster-port {bus_port}", port=port)
        site.stack.callback(process.stop)
        shards.append(site.stack.enter_context(redis.Redis("127.0.0.1", port)))
        shards[-1].execute_command("CLUSTER", "ADDSLOTSRANGE", *slots)
    shards[0].execute_command("CLUSTER", "MEET", "127.0.0.1", *second)
    eventually(lambda: all(shard.cluster("INFO")["cluster_state"] == "ok" for shard in shards))
    site.run(f"seq 20 | REDIS=redis://127.0.0.1:{first[0]} python raise_counters.py")
    counters = [int(shard.get(name)) for shard in shards for name in shard.scan_iter()]
    assert len(counters) == 20
    assert min(counters) > 10**15


def test_control_rolling_address_change_overlaps(site: MigrationSite, fleet: Fleet) -> None:
    site.run(OPEN_RESPLOCK)
    workers = fleet.start("0", LIBRARIES * 2)
    with contending(workers, "short"):
        for route in ("resplock", "0"):
            before = fleet.referee.overlaps.copy()
            deploy(workers[:2], route)
            eventually(lambda before=before: set(fleet.referee.overlaps - before) == set(LIBRARIES))
            deploy(workers[2:], route)
    assert fleet.referee.rejected_writes
