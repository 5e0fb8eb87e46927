"""Fencing tokens in practice: several processes increment a counter in SQLite, and no update is lost.

    make run        # and in another terminal:
    .venv/bin/python examples/fenced_write.py & .venv/bin/python examples/fenced_write.py & wait

Each process acquires the lock, reads the counter, works for a moment, and writes the next value. Pause one
process during its work (kill -STOP), wait until its lock has expired and another process has written, and
resume it (kill -CONT). It still assumes that it holds the lock, and writes its stale result.

No lock server can prevent that write, but the counter can reject it. Each grant has a higher fencing token
(`lock.fencing_token`) than all earlier grants. The counter stores the highest token that it has seen, and
rejects lower ones. With --no-check, it accepts any token, and updates are lost.

Reads record the token too. Otherwise, a stale write could arrive between the next holder's read and its
write, before the counter has seen the higher token.
"""

import argparse
import os
import sqlite3
import tempfile
import time
import weakref
from pathlib import Path

import redis

import resplock

COUNTER = Path(tempfile.gettempdir()) / f"resplock-counter-{os.getuid()}.db"


class StaleToken(Exception):
    """The counter has already seen a higher fencing token."""


class Counter:
    """An integer in a SQLite file, stored with the highest fencing token that has read or written it."""

    def __init__(self, path: Path, *, checks: bool = True) -> None:
        self._checks = checks
        self._db = sqlite3.connect(path, timeout=30.0, isolation_level=None)
        weakref.finalize(self, self._db.close)
        self._db.execute("CREATE TABLE IF NOT EXISTS counter (value INTEGER, version INTEGER)")
        self._db.execute("INSERT INTO counter SELECT 0, 0 WHERE NOT EXISTS (SELECT 1 FROM counter)")

    def read(self, token: int) -> int:
        """Return the value, and reject lower tokens from now on. Raises StaleToken."""
        self._update("UPDATE counter SET version = :token", token)
        return self.peek()

    def write(self, value: int, token: int) -> None:
        """Store the value. Raises StaleToken."""
        self._update("UPDATE counter SET version = :token, value = :value", token, value)

    def peek(self) -> int:
        """Return the value without checking or recording a token."""
        (value,) = self._db.execute("SELECT value FROM counter").fetchone()
        return int(value)

    def _update(self, statement: str, token: int, value: int | None = None) -> None:
        """Check the token and update the row atomically, in one statement."""
        if self._checks:
            statement += " WHERE version <= :token"
        changed = self._db.execute(statement, {"token": token, "value": value}).rowcount
        if not changed:
            raise StaleToken


def increment(counter: Counter, lock: resplock.Lock, think_s: float) -> bool:
    """Increment the counter under the lock. Return whether the new value was stored."""
    is_stored = False
    try:
        with lock:
            assert lock.fencing_token is not None
            value = counter.read(lock.fencing_token)
            print(f"read {value} with token {lock.fencing_token}", flush=True)
            time.sleep(think_s)
            try:
                counter.write(value + 1, lock.fencing_token)
            except StaleToken:
                print("rejected: the counter has seen a higher token", flush=True)
            else:
                print(f"wrote {value + 1} with token {lock.fencing_token}", flush=True)
                is_stored = True
    except resplock.LockNotOwnedError as error:
        # The lock was lost, but a write that the counter accepted is valid: it had the highest token.
        print(error, flush=True)
    return is_stored


def main() -> None:
    parser = argparse.ArgumentParser(description="Increment a counter under a lock.")
    parser.add_argument("--url", default="redis://127.0.0.1:7379")
    parser.add_argument("--file", type=Path, default=COUNTER, help="default: %(default)s")
    parser.add_argument("--lock", default="counter")
    parser.add_argument("--ttl", type=float, default=1.0, help="seconds")
    parser.add_argument("--times", type=int, default=5)
    parser.add_argument("--think", type=float, default=0.1, help="seconds between read and write")
    parser.add_argument("--no-check", action="store_true", help="do not check fencing tokens")
    options = parser.parse_args()

    counter = Counter(options.file, checks=not options.no_check)
    lock = resplock.Lock(redis.Redis.from_url(options.url), options.lock, ttl=options.ttl)
    stored = 0
    while stored < options.times:
        stored += increment(counter, lock, options.think)


if __name__ == "__main__":
    main()
