"""The checks that every deployment must pass. Each failure message starts with the name of its check."""

import os
import signal
from pathlib import Path
from typing import Any

import redis

import resplock
from tests.clients.deployments.servers import SLOW_DEADLINE_S, WORKERS, Application
from tests.framework.waiting import eventually

KEY = "shared"


def check_deployment(app: Application, client: redis.Redis, *, respawns: bool = False) -> None:
    """Run all checks. With `respawns`, repeat them in workers that the server forks later."""
    jobs = _check_contention(app, client)
    if respawns:
        for job in jobs:
            os.kill(app.state(job)["pid"], signal.SIGKILL)
        _check_contention(app, client)
    app.stop()
    for sign in ("Traceback", "Exception ignored"):
        assert sign not in app.log(), f"log: contains {sign!r}"


def _check_contention(app: Application, client: redis.Redis) -> list[str]:
    """Let three workers contend for one lock. The first releases it, and the second loses it."""
    jobs = [app.start_job() for _ in range(WORKERS)]
    first = _check_exclusion(app, client, jobs)
    _check_token(app, client, first, previous=None)
    _check_renewal(app, client, first)
    assert _holders(app, jobs) == [first], "exclusion: a waiter entered during the renewals"
    assert app.stop_job(first) is None, "release: leaving the block raised an exception"

    second = _next_holder(app, jobs)
    _check_token(app, client, second, previous=first)
    _check_loss(app, client, second)

    third = _next_holder(app, jobs)
    _check_token(app, client, third, previous=second)
    assert app.stop_job(third) is None, "release: leaving the block raised an exception"
    assert _info(client, KEY) is None, "release: the server still has the lock"
    assert not any(map(app.was_notified, (first, third))), "loss: a false alarm"

    for job in jobs:
        _check_inheritance(app, client, job)
    return jobs


def _info(client: redis.Redis, key: str) -> dict[str, Any] | None:
    return resplock.Lock(client, key).info()


def _holders(app: Application, jobs: list[str]) -> list[str]:
    return [job for job in jobs if app.state(job)["phase"] == "holding"]


def _check_exclusion(app: Application, client: redis.Redis, jobs: list[str]) -> str:
    """Wait until every job is in its block or in the queue, and return the only holder."""

    def have_settled() -> bool:
        holders, info = _holders(app, jobs), _info(client, KEY)
        return len(holders) > 1 or bool(holders and info and info["waiter_count"] == WORKERS - 1)

    eventually(have_settled, "exclusion: one holder and two waiters")
    holders = _holders(app, jobs)
    assert len(holders) == 1, f"exclusion: several holders: {[app.state(job) for job in holders]}"
    return holders[0]


def _next_holder(app: Application, jobs: list[str]) -> str:
    holders = eventually(lambda: _holders(app, jobs), "release: a waiter gets the lock")
    assert len(holders) == 1, f"exclusion: several holders: {holders}"
    return holders[0]


def _check_token(app: Application, client: redis.Redis, job: str, previous: str | None) -> None:
    state, info = app.state(job), _info(client, KEY)
    assert Path(state["client_file"]).is_relative_to(app.source), "setup: the wrong client"
    assert info is not None, f"renewal: the lock has expired: {state}"
    on_server = info["version"], info["owner"].decode()
    assert (state["version"], state["owner"]) == on_server, f"token: {state}, not {on_server}"
    assert f":{state['pid']}:" in state["owner"], f"token: the owner is another process: {state}"
    if previous is not None:
        assert state["version"] > app.state(previous)["version"], "token: it did not increase"


def _check_renewal(app: Application, client: redis.Redis, job: str) -> None:
    eventually(
        lambda: app.state(job)["held_s"] > 1.25 * app.ttl_s,
        "renewal: the job keeps running",
        deadline_s=SLOW_DEADLINE_S,
    )
    state = app.state(job)
    assert state["pause_max_s"] < app.ttl_s, f"renewal: the worker froze: {state}"
    assert state["lost"] is None, f"renewal: the lock was lost: {state}"
    assert client.execute_command("LOCK.CHECK", KEY, state["version"]), "renewal: the lock expired"


def _check_loss(app: Application, client: redis.Redis, job: str) -> None:
    client.execute_command("LOCK.BREAK", KEY)
    reason = eventually(lambda: app.state(job)["lost"], "loss: the protected code sees it")
    assert "in time" not in reason, f"loss: only the local deadline detected it: {reason}"
    eventually(lambda: app.was_notified(job), "loss: the callback is called")
    assert app.stop_job(job) == "LockNotOwnedError", "loss: leaving the block did not report it"


def _check_inheritance(app: Application, client: redis.Redis, job: str) -> None:
    """Check that the lock from the import belongs to the importing process only, and is undisturbed."""
    state = app.state(job)
    is_forked = state["imported_in"] != state["pid"]
    assert is_forked == app.deployment.preloads, f"setup: unexpected import: {state}"
    if is_forked and app.deployment.is_uwsgi and not app.keeps_startup_lock:
        assert not state["threads_after_import"], f"inheritance: uWSGI forked with threads: {state}"
    is_own = app.keeps_startup_lock and not is_forked
    assert (state["startup_version"] is not None) == is_own, f"inheritance: {state}"
    is_held = _info(client, f"startup/{state['imported_in']}") is not None
    assert is_held == app.keeps_startup_lock, "inheritance: a worker changed its parent's lock"
