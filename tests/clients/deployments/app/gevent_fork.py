"""Fork under gevent while a greenlet, or a native thread from before the patch, is in a TLS handshake.

usage: python gevent_fork.py MOMENT

A failed assertion or a hang fails the test.
"""

import os
import socket
import sys
import threading
import time
import warnings

from gevent import monkey

warnings.simplefilter("ignore")  # gevent warns about late patching
# gevent's waitpid hangs if the first child exits before gevent has installed its handler for SIGCHLD.
native_sleep, native_waitpid = time.sleep, os.waitpid
if sys.argv[1] == "before_import":
    monkey.patch_all()

import redis  # noqa: E402

import resplock  # noqa: E402
from resplock.client.runtime import forks  # noqa: E402

forks.WAIT_MAX_S = 600
progress = []


def native_handshake():
    with forks.excluded():
        progress.append("started")
        while "forking" not in progress:
            native_sleep(0.01)
        native_sleep(0.2)  # a fork that does not wait has time to overtake this thread
        progress.append("finished")
    native_sleep(600)  # its exit after the patch would raise a KeyError inside `threading`


if sys.argv[1] == "after_import":
    threading.Thread(target=native_handshake, daemon=True).start()
    while not progress:
        native_sleep(0.01)
    monkey.patch_all()

hung = socket.create_server(("127.0.0.1", 0))
client = redis.Redis(*hung.getsockname(), ssl=True, socket_timeout=600, socket_connect_timeout=600)
threading.Thread(target=resplock.Lock(client, "gevent-fork").locked, daemon=True).start()
peer = hung.accept()[0]
assert peer.recv(1) == b"\x16", "a greenlet has started its TLS handshake"
progress.append("forking")
if not (child := os.fork()):
    os._exit(1 if "started" in progress and "finished" not in progress else 0)
assert native_waitpid(child, 0)[1] == 0
os._exit(0)
