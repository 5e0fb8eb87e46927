"""The maximum hold time, after which a client treats its lock as lost."""

import time

from tests.clients.conformance.clients import Feature
from tests.clients.conformance.driver import Job
from tests.clients.conformance.harness import Trial, wait_until
from tests.clients.conformance.scenarios.steps import (
    LONG_TTL_S,
    SHORT_TTL_S,
    block,
    finish,
    hold,
    scenario,
    unblock,
)

SLACK_S = 1.5
"""For a loaded machine. It is less than the interval of renewals, so that a late report is noticed."""


def expect_stop_at_limit(holder: Job, granted_after: float) -> float:
    """Check that the work is asked to stop at the limit, and return when that happened."""
    limit_s = holder.request["max_hold_ms"] / 1000
    stopped_at = holder.wait_until_stopping(limit_s + SLACK_S)
    assert stopped_at - granted_after >= limit_s, "the work was stopped before the limit"
    held_s = stopped_at - holder.events["started"]["at"]
    assert held_s < limit_s + SLACK_S, f"the work was stopped only after {held_s:.1f} s"
    return stopped_at


def expect_loss_by_limit(holder: Job) -> None:
    holder.end_work()
    holder.expect_done("lost")
    cause = holder.events["done"]["cause"]
    assert "maximum hold time" in cause, f"the reason does not name the limit: {cause}"


@scenario(Feature.MAXIMUM_HOLD_TIME)
def maximum_hold_time(trial: Trial) -> None:
    block(trial)
    # The limit is longer than the TTL, and passes just after a renewal.
    holder = trial.start(ttl_s=SHORT_TTL_S, max_hold_ms=6300)
    trial.wait_for_waiters(1)
    time.sleep(2)  # the wait must not count
    unblocked_at = time.monotonic()
    unblock(trial)
    holder.wait_until_started()
    stopped_at = expect_stop_at_limit(holder, unblocked_at)
    assert holder.is_lost(), "the check missed the loss"
    time_left_s = stopped_at + SHORT_TTL_S + SLACK_S - time.monotonic()
    wait_until(lambda: trial.holder_token() is None, "the lock expires", time_left_s)
    assert not trial.proxy.commands("LOCK.RELEASE", "LOCK.CANCEL"), "the limit released the lock"
    expect_loss_by_limit(holder)
    trial.expect_free()


@scenario(Feature.MAXIMUM_HOLD_TIME)
def release_after_maximum_hold_time(trial: Trial) -> None:
    driver = trial.driver()
    finish(hold(trial, driver, max_hold_ms=round(LONG_TTL_S * 1000)))
    requested_at = time.monotonic()
    holder = hold(trial, driver, max_hold_ms=1000)
    expect_stop_at_limit(holder, requested_at)
    time.sleep(1)
    assert trial.holder_token() == holder.token, "the limit released the lock"
    expect_loss_by_limit(holder)
    wait_until(lambda: trial.holder_token() is None, "the client releases the lock")
    release = trial.proxy.commands("LOCK.RELEASE")[-1]
    assert release[3:] == [b"VERSION", b"%d" % holder.token], "the release has no fencing token"


@scenario(Feature.MAXIMUM_HOLD_TIME, Feature.EXTEND)
def extension_keeps_maximum_hold_time(trial: Trial) -> None:
    driver = trial.driver()
    requested_at = time.monotonic()
    holder = hold(trial, driver, ttl_s=SHORT_TTL_S, max_hold_ms=6000, extendable=True)
    time.sleep(2 * SLACK_S)  # so that a limit that restarts is too late
    assert holder.extend(LONG_TTL_S) is None, "the extension failed"
    assert trial.call("PTTL") > SHORT_TTL_S * 1000, "the lock was not extended"
    expect_stop_at_limit(holder, requested_at)
    assert holder.extend(LONG_TTL_S) == "lost", "the lock was extended after the limit"
    expect_loss_by_limit(holder)
    wait_until(lambda: trial.holder_token() is None, "the client releases the lock")
