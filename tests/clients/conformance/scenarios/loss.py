"""Lost locks and lost replies."""

import contextlib
import time

from tests.clients.conformance.clients import Feature
from tests.clients.conformance.harness import Trial, wait_until
from tests.clients.conformance.scenarios.steps import (
    LONG_TTL_S,
    SHORT_TTL_S,
    expect_held,
    expect_loss,
    finish,
    hold,
    scenario,
)
from tests.framework.proxy import Fault

SCHEDULING_SLACK_S = 0.5
WATCHED_OWNERS_MAX = 256


def take_over(trial: Trial) -> None:
    """Let another owner get the lock when it expires."""
    reply = trial.call("LOCK.ACQUIRE", "successor", "TTL", 0, "WAIT", 25_000)
    assert reply["status"] == "granted", f"the lock did not expire: {reply}"


def expect_successor_undisturbed(trial: Trial) -> None:
    assert trial.call("LOCK.GET")["owner"] == "successor"
    assert trial.waiters() == [], "the client tries to get the lost lock back"


@scenario()
def broken_lock(trial: Trial) -> None:
    holder = hold(trial, ttl_s=SHORT_TTL_S)
    trial.call("LOCK.ENQUEUE", "successor", "TTL", 0, "WAIT", 600_000)
    trial.call("LOCK.BREAK")
    expect_loss(holder)
    wait_until(trial.holder_token, "the next waiter gets the lock")
    expect_successor_undisturbed(trial)


@scenario()
def lost_lock_stays_lost(trial: Trial) -> None:
    holder = hold(trial, ttl_s=SHORT_TTL_S)
    trial.call("LOCK.BREAK")
    holder.wait_until_stopping()
    time.sleep(SHORT_TTL_S / 2)  # longer than the interval of renewals
    assert trial.holder_token() is None, "the client acquired the lost lock again"
    expect_loss(holder)


@scenario(Feature.PROMPT_LOSS)
def prompt_loss(trial: Trial) -> None:
    driver = trial.driver()
    # The first lock is broken before the client can have started to watch it.
    holder = hold(trial, driver)
    trial.call("LOCK.BREAK")
    expect_loss(holder)

    for reconnects in (False, True):
        holder = hold(trial, driver)
        owner = trial.call("LOCK.GET")["owner"].encode()
        wait_until(
            lambda owner=owner: any(owner in each for each in trial.proxy.commands("LOCK.WATCH")),
            "the client watches its owner",
        )
        if reconnects:
            trial.proxy.disconnect()
        trial.call("LOCK.BREAK")
        expect_loss(holder)


@scenario(Feature.PROMPT_LOSS, Feature.MANY_LOCKS, is_exclusive=True)
def prompt_loss_of_many(trial: Trial) -> None:
    driver = trial.driver([trial.nodes[0].port])
    for count in (WATCHED_OWNERS_MAX, 10):  # the second round needs the first one's watches back
        names = [f"{trial.lock}/{count}/{number}" for number in range(count)]
        holders = [hold(trial, driver, name=name, ttl_s=3 * LONG_TTL_S) for name in names]
        time.sleep(2)  # a client may delay the watch, so that short holds do not pay for it
        for name in names:
            trial.send("LOCK.BREAK", name)
        for holder in holders:
            expect_loss(holder)


@scenario()
def partitioned_holder(trial: Trial) -> None:
    holder = hold(trial, ttl_s=SHORT_TTL_S)
    trial.proxy.inject("", Fault.DROP_COMMAND)
    trial.proxy.disconnect()  # or the server could still push a notification
    take_over(trial)
    granted_at = time.monotonic()
    overlap_s = holder.wait_until_stopping() - granted_at
    assert overlap_s < SCHEDULING_SLACK_S, (
        f"the work overlapped the next grant by {overlap_s:.1f} s"
    )
    expect_loss(holder)


@scenario()
def paused_client(trial: Trial) -> None:
    holder = hold(trial, ttl_s=SHORT_TTL_S)
    holder.driver.pause()
    take_over(trial)
    if trial.has(Feature.LOSS_CHECK):
        holder.request_check()
    holder.driver.resume()
    if trial.has(Feature.LOSS_CHECK):
        assert holder.wait_for("checked")["lost"], "the first check after the pause missed the loss"
    # `resplock run` kills work that is past its deadline, without asking it to stop.
    wait_until(lambda: holder.is_stopping or holder.is_done, "the client stops the work")
    holder.end_work()
    holder.expect_done("lost")
    expect_successor_undisturbed(trial)


@scenario(Feature.LOSS_CHECK)
def blocked_event_loop(trial: Trial) -> None:
    holder = hold(trial, ttl_s=SHORT_TTL_S)
    assert not holder.is_lost(), "the check reports a loss that did not happen"
    trial.proxy.inject(
        "", Fault.DROP_COMMAND
    )  # a client with threads could otherwise keep renewing
    assert holder.is_lost(block_s=SHORT_TTL_S), "the check missed the loss"
    expect_loss(holder)


@scenario()
def lost_replies(trial: Trial) -> None:
    rules = [
        trial.proxy.inject(command, Fault.CLOSE_BEFORE_REPLY, once=True)
        for command in ("LOCK.ACQUIRE", "LOCK.RELEASE")
    ]
    holder = hold(trial)
    expect_held(trial, holder)
    finish(holder)
    assert all(rule.matches for rule in rules)
    trial.expect_free()


@scenario()
def malformed_grant(trial: Trial) -> None:
    for substitute in (("GET", "missing"), ("PING",), ("EXISTS", "missing")):
        rule = trial.proxy.replace("LOCK.ACQUIRE", substitute, once=True)
    holder = hold(trial)
    assert rule.matches
    expect_held(trial, holder)
    finish(holder)
    trial.expect_free()


@scenario()
def malformed_renewal(trial: Trial) -> None:
    other = (f"{trial.lock}/other", "other")
    trial.send("LOCK.ACQUIRE", *other, "TTL", 0)
    holders = []
    for substitute in (("GET", "missing"), ("PING",), ("LOCK.RENEW", *other)):
        proxy = trial.new_proxy()
        # Without notifications, only the local deadline can reveal the loss.
        for command in ("LOCK.WATCH", "LOCK.CHECK"):
            proxy.replace(command, ("UNKNOWN",))
        name = f"{trial.lock}/{substitute[0]}"
        holder = hold(trial, trial.driver([proxy.port]), name=name, ttl_s=SHORT_TTL_S)
        holders.append((holder, proxy.replace("LOCK.RENEW", substitute)))
    for holder, rule in holders:
        expect_loss(holder)
        assert len(rule.matches) > 1, f"no retry after the reply to {rule.substitute}"


@scenario()
def renewal_races_release(trial: Trial) -> None:
    ttl_s = 18
    holder = hold(trial, ttl_s=ttl_s)
    renewal = trial.proxy.inject("LOCK.RENEW", Fault.DELAY_COMMAND, once=True)
    wait_until(lambda: renewal.matches, "the client sends a renewal")
    holder.end_work()
    # The release overtakes the renewal, unless the client waits for it or uses the same connection.
    with contextlib.suppress(AssertionError):
        wait_until(lambda: trial.holder_token() is None, "the release", timeout_s=1)
    renewal.resumed.set()
    holder.expect_done()
    sent = len(trial.proxy.commands("LOCK.RENEW"))
    time.sleep(ttl_s / 2)
    assert len(trial.proxy.commands("LOCK.RENEW")) == sent, "the client renews a released lock"
    trial.expect_free()
