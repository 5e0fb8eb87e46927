"""Keep a fork from overlapping a TLS handshake in another thread.

OpenSSL runs without the GIL, and has process-wide mutexes. A child that inherits a locked one hangs in its
first handshake. Renewals, watches and probes all connect in the background, so the application cannot know
when it is safe to fork.

Invariants:

- A fork waits for at most WAIT_MAX_S, and a handshake that outlasts one wait delays no later fork.
- A handshake waits only for the fork itself, never for the other handshakes that delay it.
- Neither waits for its own native thread. Greenlets switch only outside OpenSSL, so they need no exclusion.

Each side announces itself and then checks for the other. Unlike a mutex, that works between native threads
and greenlets, whenever gevent or eventlet patches.

Exclude as little as possible: Python discards any exception that a signal handler raises while a fork waits.
"""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from threading import get_native_id
from time import sleep

from resplock.client.process import PerProcess
from resplock.client.protocol.effects import clock

WAIT_MAX_S = 2.0
"""A handshake that takes longer is waiting for a hung node, and holds no mutex."""
_POLL_S = 0.001

_handshakes: PerProcess[dict[object, int]] = PerProcess(dict)
"""The native thread of each handshake in progress."""
_forks: PerProcess[dict[object, int]] = PerProcess(dict)
"""The same for forks, which use the thread as their key too."""


@contextmanager
def excluded() -> Iterator[None]:
    """Delay the forks of other threads until the block ends."""
    key, handshakes = object(), _handshakes.get()
    try:
        _enter(key, handshakes, _forks.get())
        yield
    finally:
        handshakes.pop(key, None)


def _enter(key: object, own: dict[object, int], others: dict[object, int]) -> None:
    """Add this thread to `own`, once `others` has no other thread. After WAIT_MAX_S, forget those."""
    thread, until = get_native_id(), clock() + WAIT_MAX_S
    while True:
        own[key] = thread
        if all(each == thread for each in others.copy().values()):
            return
        if clock() >= until:
            others.clear()
            return
        own.pop(key, None)
        sleep(_POLL_S)


if hasattr(os, "register_at_fork"):  # Windows cannot fork
    os.register_at_fork(
        before=lambda: _enter(get_native_id(), _forks.get(), _handshakes.get()),
        after_in_parent=lambda: _forks.get().pop(get_native_id(), None),
    )
