"""The registry of scenarios, and the steps that they share."""

from collections.abc import Callable
from typing import Any

from tests.clients.conformance.clients import Feature
from tests.clients.conformance.driver import TIMEOUT_S, Driver, Job
from tests.clients.conformance.harness import Scenario, Trial, wait_until
from tests.clients.conformance.servers import Setup

SCENARIOS: dict[str, Scenario] = {}

SHORT_TTL_S = 6.0
FAILOVER_TTL_S = 10.0
LONG_TTL_S = 600.0
"""So long that no renewal is due during a scenario, and that a lock that becomes free was released."""
PROMPTLY_S = 7.0
"""The limit for a cancellation. It is less than the 10 s after which the server cleans up by itself."""
GRACE_S = 10.0
"""How long the server keeps the queue position of a client that has disconnected."""
SHARED_CONNECTIONS_MAX = 10
TRY = {"try": True}
PASSWORD = "p@ss:w/rd%41 +#?é"
"""It has each kind of character that a URL must encode."""


def scenario[Play: Callable](
    *needs: Feature, is_exclusive: bool = False, is_secure: bool = False, **setup: Any
) -> Callable[[Play], Play]:
    """Register a scenario for the clients that have these features. See `Setup` for the other arguments."""

    def register(play: Play) -> Play:
        name = play.__name__
        plain = Scenario(name, play, Setup(**setup), frozenset(needs), is_exclusive)
        SCENARIOS[name] = plain.secured() if is_secure else plain
        return play

    return register


def add_user(trial: Trial, *rules: str, **options: Any) -> Driver:
    """Create a user who may access only this trial's lock, and return a driver that logs in as that user.

    `options` are arguments of `Trial.driver`.
    """
    user = f"{trial.client.name}@example"
    rules = ("on", f">{PASSWORD}", f"~{trial.lock}", "+@connection", "+@lock", *rules)
    trial.send("ACL", "SETUSER", user, *rules)
    return trial.driver(user=user, password=PASSWORD, **options)


def connections(trial: Trial) -> list[dict[str, str]]:
    """Return the server's connections, except those of the suite."""
    return [each for each in trial.observer.client_list() if each["name"] != "observer"]


def block(trial: Trial) -> None:
    """Let another owner hold the lock until `unblock`."""
    assert trial.call("LOCK.ACQUIRE", "blocker", "TTL", 0)["status"] == "granted"


def unblock(trial: Trial) -> None:
    trial.call("LOCK.RELEASE", "blocker")


def hold(
    trial: Trial, driver: Driver | None = None, *, ttl_s: float = LONG_TTL_S, **options: object
) -> Job:
    """Start a job, and wait until its work has started."""
    job = trial.start(driver, ttl_s=ttl_s, **options)
    job.wait_until_started()
    return job


def expect_held(trial: Trial, holder: Job) -> None:
    assert not holder.is_stopping, "the work was asked to stop"
    token = trial.holder_token(holder.request["name"])
    assert token == holder.token, f"the client has the token {holder.token}, and the lock {token}"


def wait_for_renewal(trial: Trial, holder: Job) -> None:
    """Wait until the holder's expiry time changes, and check that it still holds the lock."""

    def expires_at() -> int | None:
        return (trial.send("LOCK.GET", holder.request["name"]) or {}).get("expires_at")

    before = expires_at()
    wait_until(lambda: holder.is_stopping or expires_at() != before, "the client renews the lock")
    expect_held(trial, holder)


def keep_holding(trial: Trial, holder: Job, ttls: float = 1, *, is_canceled: bool = False) -> None:
    """Wait until renewals have postponed the lock's expiry by this many TTLs."""

    def expires_at() -> int:
        assert is_canceled or not holder.is_stopping, "the work was asked to stop"
        info = trial.send("LOCK.GET", holder.request["name"]) or {}
        is_held = info.get("owner") and info["version"] == holder.token
        assert is_held, "the lock ended while the work was still running"
        return info["expires_at"]

    duration_ms = ttls * holder.request["ttl_ms"]
    goal = expires_at() + duration_ms
    wait_until(lambda: expires_at() >= goal, "the renewals", duration_ms / 1000 + TIMEOUT_S)


def finish(*holders: Job) -> None:
    for holder in holders:
        holder.end_work()
    for holder in holders:
        holder.expect_done()


def expect_loss(holder: Job) -> None:
    holder.wait_until_stopping()
    holder.end_work()
    holder.expect_done("lost")


def expect_failure(job: Job, *errors: str, **details: Any) -> None:
    """Check that the job ends with one of the errors, without starting its work."""
    job.end_work()  # otherwise, work that starts would turn the failure into a timeout
    job.expect_done(*errors, **details)
    assert job.token is None, "the work started"


def cancel_before_work(job: Job) -> None:
    job.cancel()
    job.expect_done("canceled", timeout_s=PROMPTLY_S)
    assert job.token is None, "the work started"
