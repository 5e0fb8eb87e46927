"""A uWSGI master can fork as soon as a call returns, so the call must leave no thread that needs the GIL.

tests/clients/deployments runs the real server, where a violation hangs a worker only occasionally.
"""

import sys
from types import SimpleNamespace
from typing import Any

import pytest
import redis

import resplock
from resplock.client.protocol.effects import clock
from resplock.client.runtime.sync_runtime import SyncRuntime
from resplock.client.runtime.threads import Timer
from tests.framework.process import ServerProcess, run

MASTER = """
import sys, threading, types
import redis, resplock

sys.modules["uwsgi"] = types.SimpleNamespace(worker_id=lambda: 0, mule_id=lambda: 0, opt={})
sys.setswitchinterval(60)  # another thread runs only while this one blocks

def print_timer_thread():
    frames = sys._current_frames()
    timers = [frames[each.ident] for each in threading.enumerate() if each.name == "resplock-timers"]
    is_blocked = all(
        frame.f_code.co_name == "_next_action" and frame.f_locals["self"]._wakeup.locked()
        and frame.f_locals["self"]._is_blocked
        for frame in timers
    )
    print("runnable" if not is_blocked else "blocked" if timers else "absent")

client = redis.Redis(port=int(sys.argv[1]))
first, second = (resplock.Lock(client, f"master/{name}", ttl=600) for name in "ab")
for call in (first.acquire, first.owned, second.acquire, second.release, first.release):
    call()
    print_timer_thread()
"""


@pytest.mark.e2e
def test_timer_thread_is_blocked_or_absent_after_call_in_master(server: ServerProcess) -> None:
    result = run(sys.executable, "-c", MASTER, str(server.port))
    assert result.output.split() == [*["blocked"] * 4, "absent"], result


@pytest.mark.e2e
@pytest.mark.parametrize("has_hooks", [False, True])
def test_master_without_fork_hooks_wakes_only_to_renew(
    server: ServerProcess, name: str, monkeypatch: pytest.MonkeyPatch, has_hooks: bool
) -> None:
    """Each wakeup can coincide with the fork of a respawned worker, and the loss listener polls."""
    options = {"py-call-uwsgi-fork-hooks": True} if has_hooks else {}
    master = SimpleNamespace(worker_id=lambda: 0, mule_id=lambda: 0, opt=options)
    delays_s: list[float] = []

    def call_at(_: SyncRuntime, when: float, action: Any) -> Timer:
        delays_s.append(when - clock())
        return Timer(action)

    monkeypatch.setitem(sys.modules, "uwsgi", master)
    monkeypatch.setattr(SyncRuntime, "call_at", call_at)
    with redis.Redis(port=server.port) as client, resplock.Lock(client, name, ttl=600):
        assert (min(delays_s) < 100) == has_hooks
