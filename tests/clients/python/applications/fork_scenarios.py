"""The programs of test_forks.py. Each runs in a new interpreter, whose only threads are the client's.

usage: python -m tests.clients.python.applications.fork_scenarios SCENARIO FORK PORT
"""

import asyncio
import ctypes
import os
import re
import signal
import sys
import threading
import time
import traceback
from collections.abc import Callable
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import redis
import redis.asyncio

import resplock
from resplock.client.lock_base import new_id, new_token
from tests.framework.waiting import DEADLINE_S


def other_threads() -> list[str]:
    """Return the state and the numbers of context switches of each other thread."""
    lines = []
    for task in Path("/proc/self/task").iterdir():
        if int(task.name) != threading.get_native_id():
            with suppress(OSError):  # the thread has exited
                lines += re.findall(r"State:\s+\w|switches:\s+\d+", (task / "status").read_text())
    return lines


def fork_without_hooks() -> int:
    """Fork as uWSGI does. The child can deadlock in CPython if another thread is waiting for the GIL.

    The client prevents that only in a real uWSGI master, so wait here until the other threads are idle.
    """
    fork = ctypes.PyDLL(None).fork
    before = None
    while (threads := other_threads()) != before or "State:\tR" in threads:
        before = threads
        time.sleep(0.02)  # longer than the interval at which a thread that waits for the GIL wakes
    return int(fork())


FORKS: dict[str, Callable[[], int]] = {"with_hooks": os.fork, "without_hooks": fork_without_hooks}
TTL_S = 3.0


def in_child(work: Callable[[], object]) -> str:
    """Run `work` in a forked child, and return the text of its result."""
    reader, writer = os.pipe()
    child = fork()
    if not child:
        try:
            signal.alarm(int(2 * DEADLINE_S))
            os.write(writer, str(work()).encode())
        except BaseException:  # noqa: BLE001 - the child must not return to the parent's code
            traceback.print_exc()
            os._exit(1)
        os._exit(0)
    os.close(writer)
    assert os.waitpid(child, 0)[1] == 0
    with open(reader) as result:
        return result.read()


def siblings_exclude_each_other() -> None:
    with resplock.Lock(client, f"{name}/startup"):
        pass
    results = [in_child(lambda: resplock.Lock(client, name).acquire(blocking=False)) for _ in "abc"]
    assert results == ["True", "False", "False"], results


def copies_with_the_same_pid_get_different_ids() -> None:
    """A process that is restored from a snapshot keeps its PID, and runs no hook."""
    pid = os.getpid()
    os.getpid = lambda: pid
    new_token()
    ids = {in_child(make) for make in (new_id, new_token) for _ in "abc"}
    assert len(ids) == 6, ids


def owner_names_the_child() -> None:
    new_token()
    assert in_child(lambda: f":{os.getpid()}:" in new_token().decode()) == "True"


def child_renews_and_detects_loss() -> None:
    def hold() -> object:
        lock = resplock.Lock(client, name, ttl=TTL_S)
        lock.acquire()
        assert not lock.lost.wait(TTL_S * 1.1)
        lock.extend(600)  # only the listener can now detect the loss
        client.execute_command("LOCK.BREAK", name)
        return lock.lost.wait(DEADLINE_S)

    with resplock.Lock(client, f"{name}/parent", ttl=TTL_S) as parent:
        assert not parent.lost.wait(TTL_S / 2)  # the parent now has a listener, and has renewed
        assert in_child(hold) == "True"


def child_does_not_inherit_hold() -> None:
    def leave_block() -> object:
        seen = lock.version, lock.token, lock.remaining, lock.owned()
        lock.__exit__(None, None, None)
        return seen, lock.acquire(blocking=False)

    with resplock.Lock(client, name, thread_local=False) as lock:
        assert in_child(leave_block) == "((None, None, 0.0, False), False)"
        assert lock.owned()


def inherited_flag_is_set_at_deadline() -> None:
    calls: list[object] = []
    with resplock.Lock(client, name, ttl=TTL_S) as lock:
        lock.on_lost(calls.append)
        lost = lock.lost
        seen = in_child(lambda: (lost.wait(), "parent process" in lost.reason, calls))
        assert seen == "(True, True, [])", seen
        assert lock.owned()


def waiting_acquire_continues_only_in_parent() -> None:
    def fork_and_release(*_: object) -> None:
        nonlocal child
        if not observer.info()["waiter_count"]:  # only the interrupted call can change that
            signal.setitimer(signal.ITIMER_REAL, 0.5)
        elif child := fork():
            client.execute_command("LOCK.RELEASE", name, "other")

    child = -1
    client.execute_command("LOCK.ACQUIRE", name, "other", "TTL", 0)
    lock, observer = resplock.Lock(client, name), resplock.Lock(redis.Redis(port=port), name)
    signal.signal(signal.SIGALRM, fork_and_release)
    signal.setitimer(signal.ITIMER_REAL, 1.5)
    try:
        lock.acquire()
    except resplock.LockError:
        assert not child
        os._exit(0)
    assert child, "the child received the parent's grant"
    assert os.waitpid(child, 0)[1] == 0
    assert lock.owned()


def check_child_reconnects(async_client: Any) -> None:
    async def connection_id() -> int:
        async with resplock.AsyncLock(async_client, name):
            return await async_client.client_id()

    with closing(asyncio.new_event_loop()) as loop:
        parent_id = loop.run_until_complete(connection_id())
        assert int(in_child(lambda: asyncio.run(connection_id()))) != parent_id
        assert loop.run_until_complete(connection_id()) == parent_id
        loop.run_until_complete(async_client.aclose())


def child_reconnects_asyncio_client() -> None:
    check_child_reconnects(redis.asyncio.Redis(port=port))


def child_reconnects_asyncio_cluster_client() -> None:
    check_child_reconnects(redis.asyncio.RedisCluster(host="127.0.0.1", port=port))


SCENARIOS = (
    siblings_exclude_each_other,
    copies_with_the_same_pid_get_different_ids,
    owner_names_the_child,
    child_renews_and_detects_loss,
    child_does_not_inherit_hold,
    inherited_flag_is_set_at_deadline,
    waiting_acquire_continues_only_in_parent,
    child_reconnects_asyncio_client,
    child_reconnects_asyncio_cluster_client,
)

if __name__ == "__main__":
    fork, port, name = FORKS[sys.argv[2]], int(sys.argv[3]), "/".join(sys.argv[1:3])
    client: Any = redis.Redis(port=port)
    globals()[sys.argv[1]]()
