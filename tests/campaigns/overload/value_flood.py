"""Flood a node with the largest values until the process is killed, and keep acquiring new locks.

redis-benchmark cannot do this, because it exits at the first -OOM. Like it, this program exits with status 1
after an error, unless docs/limits.md predicts that error for large values.

usage: python value_flood.py PORT CONNECTIONS DEPTH VALUE_BYTES [PASSWORD CA_FILE]
"""

import os
import random
import re
import sys
import threading
from collections.abc import Callable
from itertools import count
from typing import Any

import redis

_KEYS = 100
"""Together, their values are several times the drill's memory limit."""
_ECHO = "redis.call('set', KEYS[1], ARGV[1]) return redis.call('get', KEYS[1])"
_COMMANDS: tuple[Callable[[str, bytes], tuple[Any, ...]], ...] = (
    lambda key, value: ("SET", f"string:{key}", value),
    lambda key, value: ("SET", f"string:{key}", value, "NX"),
    lambda key, value: ("HSET", f"hash:{key}", "field", value),
    lambda key, value: ("EVAL", _ECHO, 1, f"string:{key}", value),
    lambda _, value: ("RPUSH", "list", value),
    lambda _, value: ("PUBLISH", "channel", value),
    lambda key, _: ("GET", f"string:{key}"),
    lambda key, _: ("HGET", f"hash:{key}", "field"),
    lambda *_: ("LPOP", "list"),
)
_PREDICTED = re.compile(r"reserved for locks|^BUSY .*log entry")


def _flood(client: redis.Redis, name: str, depth: int, value: bytes) -> None:
    rng = random.Random(name)
    for number in count():
        with client.pipeline(transaction=False) as pipeline:
            for _ in range(depth):
                pipeline.execute_command(*rng.choice(_COMMANDS)(str(rng.randrange(_KEYS)), value))
            for reply in pipeline.execute(raise_on_error=False):
                if isinstance(reply, Exception) and not _PREDICTED.search(str(reply)):
                    raise reply
        client.execute_command("LOCK.ACQUIRE", f"new:{name}:{number}", name, "TTL", 1000)


def _exit_on_error(failure: threading.ExceptHookArgs) -> None:
    print(f"Error: {failure.exc_value!r:.300}", flush=True)
    os._exit(1)


def main() -> None:
    port, connections, depth, value_bytes = map(int, sys.argv[1:5])
    login = {}
    if sys.argv[5:]:
        login = {"password": sys.argv[5], "ssl": True, "ssl_ca_certs": sys.argv[6]}
    value = os.urandom(value_bytes)  # the log would compress anything else
    threading.excepthook = _exit_on_error
    for number in range(connections):
        client = redis.Redis("127.0.0.1", port, socket_timeout=None, retry=None, **login)
        threading.Thread(target=_flood, args=(client, f"{port}-{number}", depth, value)).start()


if __name__ == "__main__":
    main()
