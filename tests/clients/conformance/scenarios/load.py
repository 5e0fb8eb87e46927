"""Many tasks in one process, which must not starve its renewals or exhaust its user's limits."""

from tests.clients.conformance.clients import Feature
from tests.clients.conformance.driver import Job
from tests.clients.conformance.harness import Trial, wait_until
from tests.clients.conformance.scenarios.steps import (
    FAILOVER_TTL_S,
    LONG_TTL_S,
    SHARED_CONNECTIONS_MAX,
    SHORT_TTL_S,
    add_user,
    connections,
    finish,
    hold,
    scenario,
    wait_for_renewal,
)

HANDSHAKES_MAX = 2 * SHARED_CONNECTIONS_MAX


def queue_behind(trial: Trial, holder: Job, count: int) -> list[Job]:
    """Start waiters in the holder's process, and check that all of them queue while it keeps its lock."""
    waiters = [trial.start(holder.driver, ttl_s=LONG_TTL_S) for _ in range(count)]

    def have_queued() -> bool:
        assert not holder.is_stopping, "the holder lost its lock"
        failed = [each.events["done"] for each in waiters if each.is_done]
        assert not failed, f"{len(failed)} waiters failed, the first with {failed[0]}"
        return (trial.call("LOCK.GET") or {}).get("waiter_count") == count

    wait_until(have_queued, f"the queue has {count} waiters")
    return waiters


def accepted_connections(trial: Trial) -> int:
    return trial.observer.info("stats")["total_connections_received"]


@scenario(Feature.MANY_LOCKS, is_exclusive=True, is_secure=True)
def thousand_waiters(trial: Trial) -> None:
    before = accepted_connections(trial)
    holder = hold(trial, trial.driver([trial.nodes[0].port]), ttl_s=FAILOVER_TTL_S)
    waiters = queue_behind(trial, holder, 1000)
    wait_for_renewal(trial, holder)
    count = len(connections(trial))
    finish(holder, *waiters)
    assert len({each.token for each in waiters}) == len(waiters), "two waiters got the same token"
    handshakes = accepted_connections(trial) - before
    assert count <= SHARED_CONNECTIONS_MAX, f"the client had {count} connections"
    assert handshakes <= HANDSHAKES_MAX, f"the client connected {handshakes} times"
    trial.expect_free()
    holder.driver.expect_clean_exit()  # or its connections would count for the next client


@scenario(Feature.MANY_LOCKS)
def waiters_at_connection_limit(trial: Trial) -> None:
    holder = hold(trial, add_user(trial, "max-connections=4"), ttl_s=SHORT_TTL_S)
    waiters = queue_behind(trial, holder, 30)
    wait_for_renewal(trial, holder)
    trial.proxy.disconnect()  # the waiters and the renewal now compete for new connections
    for _ in range(3):  # a whole TTL, since clients renew after a third of it
        wait_for_renewal(trial, holder)
    finish(holder, *waiters)
    trial.expect_free()


@scenario(Feature.MANY_LOCKS, is_exclusive=True)
def rate_limit(trial: Trial) -> None:
    driver = add_user(trial, f"~{trial.lock}/*", "max-commands=50")
    holder = hold(trial, driver, ttl_s=SHORT_TTL_S)
    before = {*trial.proxy.connections}
    jobs = [trial.start(driver, name=f"{trial.lock}/{n}", ttl_s=LONG_TTL_S) for n in range(200)]
    finish(*jobs)
    rejections = [each for each in trial.proxy.error_replies if each.startswith(b"-BUSY")]
    assert rejections, "the client did not reach the limit"
    assert before <= trial.proxy.connections, "the client closed a connection after BUSY"
    wait_for_renewal(trial, holder)
    finish(holder)
