"""Patch with gevent or eventlet at one point of the client's life, and then use locks from many greenlets.

usage: python greenlets.py LIBRARY MOMENT PORT [--keep-select]

A failed assertion, or a hang if anything blocks all greenlets, fails the test.
"""

import os
import queue
import socket
import sys
import threading
import time
import warnings

LIBRARY, MOMENT, PORT = sys.argv[1:4]
PATCHES_SELECT = "--keep-select" not in sys.argv
TTL_S = 4.0

if LIBRARY == "eventlet":
    # With hiredis, redis-py 8 decides at import to use select.poll, which eventlet removes.
    sys.modules["hiredis"] = None


def patch_at(moment):
    if moment != MOMENT:
        return
    warnings.simplefilter("ignore")  # both libraries warn about late patching
    if LIBRARY == "gevent":
        from gevent import monkey

        monkey.patch_all(select=PATCHES_SELECT)
    else:
        import eventlet

        eventlet.monkey_patch(all=True, select=PATCHES_SELECT)


def spawn(work):
    """Run `work` in a greenlet, and return a function that waits for its result."""
    module = sys.modules[LIBRARY]
    greenlet = module.spawn(work)
    return greenlet.get if LIBRARY == "gevent" else greenlet.wait


def wait_for_waiter(lock):
    while not lock.info()["waiter_count"]:
        time.sleep(0.01)


def check_renewal_does_not_block(lock):
    """Hold the lock beyond its TTL, while two greenlets extend it and a third waits for it."""

    def wait():
        with lock:
            return lock.version

    with lock:
        waiter = spawn(wait)
        wait_for_waiter(lock)
        assert spawn(lambda: lock.version)() is None, "greenlets share a hold"
        assert not lock.lost.wait(1.25 * TTL_S), lock.lost
        version = lock.version
    assert waiter() > version


def check_concurrent_extensions(lock):
    with lock:
        assert all(result() for result in [spawn(lock.reacquire) for _ in range(3)])


def check_loss_is_reported(client, lock):
    losses = queue.Queue()
    lock.on_lost(losses.put)
    assert lock.acquire()
    client.execute_command("LOCK.BREAK", lock.name)
    assert losses.get(timeout=20)


def check_fork_copies_no_work(client, new_lock):
    """Fork while greenlets renew one lock and wait for another. Neither may continue in the child."""

    def wait():
        try:
            return new_lock("awaited").acquire()
        except resplock.LockError:
            return False

    held, awaited = new_lock("held"), new_lock("awaited")
    assert held.acquire()
    assert awaited.acquire()
    waiter = spawn(wait)
    wait_for_waiter(awaited)
    if child := os.fork():
        awaited.release()
        assert waiter(), "the parent lost its grant"
        assert os.waitpid(child, 0)[1] == 0
        assert held.owned()
        return
    sent = []
    redis.Connection.send_packed_command = lambda _, command, **__: sent.append(command)
    socket.socket.send = lambda _, data: sent.append(data)
    is_granted = waiter()
    time.sleep(TTL_S / 2)
    os._exit(1 if is_granted or sent else 0)


patch_at("before_import")

import redis  # noqa: E402 - the order of patching and importing is under test

import resplock  # noqa: E402


def main():
    def new_lock(name, ttl=TTL_S, **options):
        return resplock.Lock(client, f"{LIBRARY}/{MOMENT}/{name}", ttl=ttl, **options)

    client = redis.Redis(port=int(PORT))
    early, old = new_lock("early"), new_lock("old")
    patch_at("after_import")
    with early:
        assert not early.lost.wait(TTL_S / 2)  # starts every kind of background thread
    patch_at("after_use")
    # Its callback starts from the timer thread of before the patch, and must not run in it.
    expiring, losses = new_lock("expiring", max_hold=TTL_S / 2), []
    expiring.on_lost(lambda lost: (time.sleep(0.01), losses.append(lost)))
    assert expiring.acquire()
    with old:
        patch_at("while_held")
        assert threading.Lock.__module__ != "_thread", "not patched"
        check_renewal_does_not_block(early)
        assert old.owned(), old.lost
    assert losses, "the callback has not finished"
    check_concurrent_extensions(new_lock("extended", thread_local=False))
    check_loss_is_reported(client, new_lock("broken", ttl=600))
    check_fork_copies_no_work(client, new_lock)


main()
