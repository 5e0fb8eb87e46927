"""The procedures of docs/migrating.md and docs/cutover.md, there and back, with their own commands.

The target is the production checklist's cluster, and the source is a Redis that Sentinel manages.
"""

import re
import subprocess
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pytest
import redis

from tests.campaigns.drills.migration import page
from tests.campaigns.drills.migration.fleet import (
    CUTOVER_LIBRARIES,
    DEADLINE_S,
    LIBRARIES,
    Fleet,
    Worker,
    contending,
    run_once,
    wait_for_jobs,
    working_until_lost,
)
from tests.campaigns.drills.migration.programs import Programs
from tests.campaigns.drills.migration.site import MigrationSite
from tests.campaigns.drills.migration.source import MASTER_NAME, url
from tests.framework.ports import Ports
from tests.framework.process import environment
from tests.framework.redis_process import RedisProcess
from tests.framework.waiting import eventually

pytestmark = [pytest.mark.nightly, pytest.mark.timeout(600)]

_, SETUP, CHECK_SAVE, CONNECT, CHECK, LOCK_REDIS, COPY, OPEN_RESPLOCK = page.blocks("Steps")
(CANCEL,) = page.blocks("Canceling a cutover")
CLEAR, CHECK_BACK, LOCK_RESPLOCK, COPY_BACK, OPEN_REDIS = page.blocks("Rolling back a cutover")
WAIT_FOR_TTL, SET_FLOOR = page.blocks("Rolling back without a quorum")
RAISE_REDISSON, RAISE_REDIS_PY = page.blocks("Raising the counters")


@pytest.fixture
def site(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[MigrationSite]:
    with ExitStack() as stack:
        yield MigrationSite(tmp_path, stack, users_in=getattr(request, "param", "aclfile"))


@pytest.fixture
def cutover(site: MigrationSite) -> None:
    """Prepare the site for a cutover."""
    site.target.remove_application_from_users_file()


@pytest.fixture(scope="module")
def programs(tmp_path_factory: pytest.TempPathFactory) -> Programs:
    return Programs(tmp_path_factory.mktemp("workers"))


@pytest.fixture
def fleet(site: MigrationSite, programs: Programs) -> Iterator[Fleet]:
    made = Fleet(site, programs)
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


def lose_quorum(site: MigrationSite) -> None:
    """Kill two nodes. The one that the workers and the operator use stays up."""
    for id in ("n2", "n3"):
        site.target.cluster[id].kill9()


def regain_quorum(site: MigrationSite) -> None:
    site.target.cluster.start_nodes(site.target.cluster["n2"])
    site.target.cluster.leader()


def stop_all_nodes(site: MigrationSite) -> None:
    for node in site.target.cluster:
        if node.running:
            node.kill9()


@pytest.mark.usefixtures("cutover")
def test_cutover_and_rollback(site: MigrationSite, fleet: Fleet) -> None:
    workers = fleet.start("proxy", CUTOVER_LIBRARIES * 2)
    holders, victims = fleet.start("proxy"), fleet.start("proxy")
    jobs = ("short", "long", "orphaned")
    reclaimed = "redisson_lock_token:{shipping:Redisson/rare}"
    with contending(workers, *jobs):
        wait_for_jobs(workers, "short")
        site.run(CHECK_SAVE, CONNECT, CHECK)
        kill_while_holding(victims, "orphaned")
        for holder in holders:
            holder.hold("long")
        site.run(LOCK_REDIS, COPY, OPEN_RESPLOCK)
        site.switch_to_resplock()
        assert all(site.resplock.exists(victim.key("orphaned")) for victim in victims)
        renew_and_release(holders, site.resplock)
    restart_redisson(fleet, workers)

    with contending(workers, *jobs):
        for job in jobs:
            wait_for_jobs(workers, job)
        run_once(holders, "rare")
        reclaim(site, reclaimed)
        site.run(CLEAR, CHECK_BACK)
        for holder in holders:
            holder.hold("long")
        site.run(LOCK_RESPLOCK, COPY_BACK)
        assert not site.redis.exists(reclaimed)
        assert "newer version" in site.write("shipping:Redisson/rare", 1)
        site.run(RAISE_REDISSON)
        site.switch_to_redis()
        site.run(OPEN_REDIS)
        renew_and_release(holders, site.redis)
    restart_redisson(fleet, workers)

    run_once(holders, "rare")
    with contending(workers, *jobs):
        for job in jobs:
            wait_for_jobs(workers, job)
    assert_safe(fleet)


@pytest.mark.usefixtures("cutover")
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
    site.switch_to_resplock()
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
    workers, victims = fleet.start("0", LIBRARIES * 2), fleet.start("1", ["redis-py"])
    first, second = workers[: len(LIBRARIES)], workers[len(LIBRARIES) :]
    run_once(workers, "rare")

    def roll_out(phase: str) -> None:
        for half in (first, second):
            for worker in half:
                worker.route = phase
            wait_for_jobs(workers, "short")

    with contending(workers, "short"):
        for worker in first:
            worker.route = "1"
        # The wait for a victim's resplock lock outlasts the TTL of redis-py's lock.
        kill_while_holding(victims, "short")
        for phase in "123":
            roll_out(phase)
    run_once(workers, "rare")
    with contending(workers, "short"):
        roll_out("2")
        site.run(RAISE_REDISSON, RAISE_REDIS_PY)
        for phase in "10":
            roll_out(phase)
    run_once(workers, "rare")
    assert_safe(fleet)
    assert not fleet.referee.errors


def test_worker_that_lost_the_resplock_lock_takes_no_token(
    site: MigrationSite, fleet: Fleet
) -> None:
    """Otherwise, the counter can overtake resplock's tokens, and a phase 3 worker gets a lower one."""
    workers = fleet.start("2", LIBRARIES)
    # A phase 0 worker holds each lock for longer than a renewal interval, so every client sees its loss.
    for worker in workers:
        key = worker.redis_key("short")
        if worker.library == "Redisson":
            site.redis.hset(key, "a phase 0 worker", 1)
        else:
            site.redis.set(key, "a phase 0 worker")
        site.redis.expire(key, 15)
    with ThreadPoolExecutor(len(workers)) as pool:
        attempts = [pool.submit(worker.acquire, "short") for worker in workers]
        for worker in workers:
            name = worker.key("short")
            eventually(lambda name=name: site.resplock.execute_command("LOCK.BREAK", name), name)
    assert not any(attempt.result() for attempt in attempts)
    for worker in workers:
        assert re.search("lost|LockNotOwnedError", worker.reply), worker.reply
    assert not site.redis.keys("*short*token") + site.redis.keys("*token*short*")


def test_both_locks_rolls_back_without_quorum(site: MigrationSite, fleet: Fleet) -> None:
    holders, workers = fleet.start("3", LIBRARIES), fleet.start("3", LIBRARIES)
    run_once(workers, "rare")
    lose_quorum(site)
    # The quorum returns before the operator has stopped the nodes, and grants locks with a full TTL.
    regain_quorum(site)
    for holder in holders:
        holder.hold("long")
    stalled = site.resplock.execute_command("LOCK.ACQUIRE", workers[0].key("rare"), "stalled")
    with working_until_lost(holders):
        stop_all_nodes(site)
        site.run(WAIT_FOR_TTL)
        assert "newer version" in site.write(workers[0].key("rare"), 1)
        site.run(SET_FLOOR, RAISE_REDISSON, RAISE_REDIS_PY)
        for worker in workers:
            worker.route = "0"
        for job in ("long", "rare"):
            run_once(workers, job)
    assert "newer version" in site.write(workers[0].key("rare"), stalled[b"version"])
    assert_safe(fleet)


def test_phase_2_rolls_back_without_quorum_or_wait(site: MigrationSite, fleet: Fleet) -> None:
    workers = fleet.start("2", ["redis-py"] * 2)
    with contending(workers, "short"):
        wait_for_jobs(workers, "short")
        lose_quorum(site)
        workers += fleet.start("0", ["redis-py"])
        with contending(workers[2:], "short"):
            wait_for_jobs(workers[2:], "short")
            regain_quorum(site)
            wait_for_jobs(workers, "short")
    assert_safe(fleet)


@pytest.mark.usefixtures("cutover")
def test_cutover_rolls_back_without_quorum(site: MigrationSite, fleet: Fleet) -> None:
    workers = fleet.start("proxy", CUTOVER_LIBRARIES * 2)
    site.redis.set(workers[0].key("rare"), "a holder without a TTL")
    site.run(LOCK_REDIS, COPY, OPEN_RESPLOCK)
    site.switch_to_resplock()
    site.resplock.delete(workers[0].key("rare"))
    run_once(workers, "rare")
    with contending(workers, "short"):
        wait_for_jobs(workers, "short")
        lose_quorum(site)
        with pytest.raises(AssertionError, match=r"CLUSTERDOWN|closed"):
            site.run(LOCK_RESPLOCK)
        regain_quorum(site)
        run_once(fleet.start("proxy"), "rare")
        stop_all_nodes(site)
        site.run(WAIT_FOR_TTL, CLEAR, SET_FLOOR, RAISE_REDISSON, RAISE_REDIS_PY)
        site.switch_to_redis()
        site.run(OPEN_REDIS)
        wait_for_jobs(workers, "short")
    run_once(workers, "rare")
    assert_safe(fleet)


@pytest.mark.parametrize(
    "steps",
    [[CANCEL], [OPEN_RESPLOCK, CLEAR, CHECK_BACK, LOCK_RESPLOCK, COPY_BACK, OPEN_REDIS]],
    ids=["canceled", "rolled_back"],
)
@pytest.mark.usefixtures("cutover")
def test_redis_admits_applications_after_failover_and_restart(
    site: MigrationSite, fleet: Fleet, steps: list[str]
) -> None:
    holder, other = fleet.start("proxy", ["redis-py"] * 2)
    holder.hold("long")
    site.run(LOCK_REDIS, COPY, *steps)
    assert holder.renew(), holder.reply
    site.source.fail_over()
    eventually(holder.renew)
    assert not other.acquire("long")
    assert holder.release(), holder.reply
    run_once([other], "long")
    site.source.start(site.source.replica)
    assert site.source.client(site.source.replica, "shipping").ping()
    assert_safe(fleet)


@pytest.mark.usefixtures("cutover")
def test_redis_stays_locked_and_former_primary_is_not_copied(site: MigrationSite) -> None:
    source = site.source
    site.redis.set("shipping:held", "me")
    site.run(LOCK_REDIS)
    source.fail_over()
    source.sentinel.kill9()  # it would soon make the former primary a replica
    source.start(source.replica)
    for server in (source.primary, source.replica):
        with pytest.raises(redis.AuthenticationError):
            source.client(server, "shipping").ping()
    assert not source.client(source.replica).dbsize()
    with pytest.raises(AssertionError, match="is a master, not a slave"):
        site.run(COPY)
    site.run(f"REDIS={url(source.primary.port)} REPLICAS=", COPY)
    assert site.resplock.get("shipping:held") == b"me"


def admitting(site: MigrationSite) -> list[bool]:
    """Return whether the primary and the replica admit the applications."""
    servers = (site.source.primary, site.source.replica)
    return [site.source.client(each).acl_getuser("shipping")["enabled"] for each in servers]


@pytest.mark.parametrize("site", ["arguments"], indirect=True)
@pytest.mark.usefixtures("cutover")
def test_cutover_from_redis_that_can_save_nothing(site: MigrationSite) -> None:
    site.redis.set("shipping:held", "me")
    with pytest.raises(AssertionError, match=r"(?s)(cannot save its users.*){2}SAVE_USERS=no"):
        site.run(CHECK_SAVE, CONNECT, CHECK, LOCK_REDIS)
    assert admitting(site) == [True, True]

    # An operator who skips the check gets errors, but each step reaches all servers.
    with pytest.raises(AssertionError, match="cannot save"):
        site.run(LOCK_REDIS)
    assert admitting(site) == [False, False]
    site.run(COPY)
    with pytest.raises(AssertionError, match="cannot save"):
        site.run(CANCEL)
    assert (admitting(site), site.resplock.keys()) == ([True, True], [])

    site.run("SAVE_USERS=no", CHECK_SAVE, CONNECT, CHECK, LOCK_REDIS, COPY, CANCEL)
    assert (admitting(site), site.resplock.keys()) == ([True, True], [])
    site.run("SAVE_USERS=no", LOCK_REDIS, COPY, OPEN_RESPLOCK)
    assert (admitting(site), site.resplock.get("shipping:held")) == ([False, False], b"me")

    site.source.replica.kill9()
    site.source.start(site.source.replica)
    assert admitting(site) == [False, True], "as the page warns"
    site.run("SAVE_USERS=no", LOCK_REDIS, CLEAR, CHECK_BACK, LOCK_RESPLOCK, COPY_BACK, OPEN_REDIS)
    assert (admitting(site), site.redis.get("shipping:held")) == ([True, True], b"me")


@pytest.mark.parametrize("site", ["config"], indirect=True)
def test_redis_without_aclfile_stays_locked_after_restart(site: MigrationSite) -> None:
    site.run(CHECK_SAVE, LOCK_REDIS)
    site.source.replica.kill9()
    site.source.start(site.source.replica)
    assert admitting(site) == [False, False]


def test_first_step_detects_aclfile_that_cannot_be_written(site: MigrationSite) -> None:
    """CONFIG REWRITE would succeed, but save no users."""
    file = Path(site.redis.config_get("aclfile")["aclfile"])
    file.unlink()
    file.mkdir()  # permissions do not stop root
    with pytest.raises(AssertionError, match=f"{site.source.primary.port} cannot save its users"):
        site.run(CHECK_SAVE)


def test_failed_server_does_not_keep_step_from_the_others(site: MigrationSite) -> None:
    source = site.source
    source.primary.kill9()
    for step, is_admitted in ((LOCK_REDIS, False), (CANCEL, True)):
        with pytest.raises(AssertionError, match=f"failed on 127.0.0.1:{source.primary.port}"):
            site.run(step)
        assert source.client(source.replica).acl_getuser("shipping")["enabled"] == is_admitted


def test_client_without_a_password_cuts_over_and_back(tmp_path: Path, programs: Programs) -> None:
    with ExitStack() as stack:
        site = MigrationSite(tmp_path, stack, has_users_file=False)

        def run(*steps: str) -> None:
            script = re.sub("(USER[ =]|--user )shipping", r"\1default", "\n".join([SETUP, *steps]))
            site.run(script.replace('">${PASSWORD:?}"', "nopass"))

        site.redis.execute_command("ACL SETUSER default on nopass ~* &* +@all")
        client = subprocess.Popen(
            programs.command("node-redis"),
            env=environment(site.worker_variables),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        stack.enter_context(client)
        stack.callback(client.kill)

        def acquire(job: str) -> str:
            print(f"shipping:{job}", file=client.stdin, flush=True)
            return client.stdout.readline().strip()

        assert acquire("first") == "granted"
        site.target.remove_requirepass()
        run(CONNECT, CHECK, LOCK_REDIS)
        eventually(lambda: "NOAUTH" in acquire("first"), "the client has reconnected to Redis")
        run(COPY, OPEN_RESPLOCK)
        site.switch_to_resplock()
        assert "NOAUTH" in acquire("first")
        run(LOCK_REDIS)
        eventually(lambda: acquire("first") == "busy", "the client has moved to resplock")
        assert acquire("second") == "granted"
        assert not site.redis.exists("shipping:second")

        run(CLEAR, CHECK_BACK)
        site.resplock.execute_command("ACL SETUSER default reset")
        assert acquire("third").startswith("failed")
        run(COPY_BACK)
        site.switch_to_redis()
        run(OPEN_REDIS)
        for port in site.target.ports:
            site.run(f"redis-cli -e -u {url(port)} CLIENT KILL USER default")
        eventually(lambda: acquire("second") == "busy", "the client has moved to Redis")
        assert acquire("third") == "granted"
        assert site.redis.exists("shipping:third")


def test_checklist_user_finds_the_leader_like_valkey_go(site: MigrationSite) -> None:
    """In Sentinel mode, valkey-go confirms the reported address with ROLE."""
    login = f"redis-cli -e -u {url(site.target.cluster.leader().port, 'shipping')}"
    site.run(f"{login} SENTINEL GET-MASTER-ADDR-BY-NAME {MASTER_NAME} | grep -x 127.0.0.1")
    site.run(f"{login} ROLE | grep -x master")


def test_first_step_detects_what_a_dns_switch_cannot_change(site: MigrationSite) -> None:
    with pytest.raises(AssertionError, match="users file"):
        site.run(CONNECT)
    site.target.remove_application_from_users_file()
    site.run(CONNECT)
    for change, error in (
        (f"APP_CACERT={site.source.certificates.client_files.authority}", "verify failed"),
        ("APP_HOST=redis.example.com", "hostname mismatch"),
    ):
        with pytest.raises(AssertionError, match=error):
            site.run(change, CONNECT)
    with pytest.raises(AssertionError, match=r"reset|closed"):
        site.run(CONNECT.replace("--tls", ""))
    with pytest.raises(AssertionError, match="NOPERM"):
        site.run(f"redis-cli -e -u {url(site.target.ports[0], 'shipping')} SET shipping:early 1")


@pytest.mark.usefixtures("cutover")
def test_drained_applications_cut_over_beside_other_keys(site: MigrationSite) -> None:
    site.redis.set("cache:page", 1)
    site.run(LOCK_REDIS, COPY, OPEN_RESPLOCK)
    assert (site.redis.keys(), site.resplock.keys()) == ([b"cache:page"], [])


def test_rollback_deletes_outdated_keys_in_a_few_scans(site: MigrationSite) -> None:
    site.redis.mset({f"cache:{number}": 1 for number in range(50_000)})
    site.redis.mset({f"shipping:{number}": 1 for number in range(200)})
    site.run(LOCK_REDIS, CLEAR)
    calls = site.redis.info("commandstats")
    assert "cmdstat_keys" not in calls, "KEYS blocks a large Redis"
    assert calls["cmdstat_scan"]["calls"] < 20
    assert site.redis.dbsize() == 50_000


@pytest.mark.usefixtures("cutover")
def test_canceled_cutover_can_be_repeated(site: MigrationSite) -> None:
    names = ["shipping:it's a job", "redisson_lock_token:{shipping:job}"]
    site.redis.mset(dict.fromkeys(names, 1))
    site.run(LOCK_REDIS, COPY, CANCEL)
    assert site.redis.acl_getuser("shipping")["enabled"]
    site.redis.mset(dict.fromkeys(names, 2))
    site.run(LOCK_REDIS, COPY)
    assert site.resplock.mget(names) == [b"2", b"2"]


@pytest.mark.usefixtures("cutover")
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
    site.run(f"seq 20 | REDIS=redis://127.0.0.1:{first[0]} python examples/raise_counters.py")
    counters = [int(shard.get(name)) for shard in shards for name in shard.scan_iter()]
    assert len(counters) == 20
    assert min(counters) > 10**10


@pytest.mark.usefixtures("cutover")
def test_control_rolling_address_change_overlaps(site: MigrationSite, fleet: Fleet) -> None:
    site.run(OPEN_RESPLOCK)
    workers = fleet.start("0", CUTOVER_LIBRARIES * 2)
    with contending(workers, "short"):
        for route in ("resplock", "0"):
            before = fleet.referee.overlaps.copy()
            deploy(workers[:2], route)
            eventually(
                lambda before=before: set(fleet.referee.overlaps - before) == set(CUTOVER_LIBRARIES)
            )
            deploy(workers[2:], route)
    assert fleet.referee.rejected_writes


def test_control_rollback_without_the_wait_overlaps(site: MigrationSite, fleet: Fleet) -> None:
    holders, workers = fleet.start("3", LIBRARIES), fleet.start("0", LIBRARIES)
    for holder in holders:
        holder.hold("long")
    stop_all_nodes(site)
    run_once(workers, "long")
    assert all(holder.renew() for holder in holders)
    assert set(fleet.referee.overlaps) == set(LIBRARIES)
    assert fleet.referee.rejected_writes
