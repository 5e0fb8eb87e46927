"""A uWSGI master can fork as soon as a call returns, so the call must leave no thread that needs the GIL.

tests/deployments runs the real server, where a violation hangs a worker only occasionally.
"""

from __future__ import annotations

import sys

import pytest

from tests.framework.process import ServerProcess, run

MASTER = """
import sys, threading, types
import redis, resplock

sys.modules["uwsgi"] = types.SimpleNamespace(worker_id=lambda: 0, mule_id=lambda: 0)
sys.setswitchinterval(60)  # another thread runs only while this one blocks

def print_timer_thread():
    # A Condition has a waiter from the start of wait() until notify().
    frames = sys._current_frames()
    timers = [frames[each.ident] for each in threading.enumerate() if each.name == "resplock-timers"]
    is_blocked = all(getattr(frame.f_locals["self"], "_waiters", None) for frame in timers)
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
