"""At `max-locks`, holders can renew and release, and a rejected script or transaction has no effect."""

from itertools import count
from typing import Any

import pytest

from tests.unit.server.fakes import FakeServer
from tests.unit.state.memory.lock_libraries import (
    FENCED_LOCK,
    FENCED_UNLOCK,
    LIBRARIES,
    Command,
    Library,
    eval_command,
    to_words,
)

LIMIT = 6
SET_ALL = "for _, key in ipairs(KEYS) do redis.call('set', key, 1) end"


class User:
    """A connection of a user with `max-locks`."""

    def __init__(self) -> None:
        self.server = FakeServer()
        self.client = self.server.connect()
        self._numbers = count()
        self.call(
            ("ACL", "SETUSER", "u", "on", "nopass", "+@all", "~*", "&*", f"max-locks={LIMIT}")
        )
        assert self.call(("AUTH", "u", "x")) == b"OK"

    def call(self, command: Command | list[Command], key: str = "lock") -> Any:
        if isinstance(command, list):
            return [self.call(each, key) for each in (("MULTI",), *command, ("EXEC",))][-1]
        self.client.call(*to_words(command, key, next(self._numbers)))
        self.server.settle()
        [reply] = self.client.take()
        return reply

    def is_busy(self, command: Command | list[Command], key: str = "lock") -> bool:
        reply = self.call(command, key)
        return isinstance(reply, Exception) and str(reply).startswith("BUSY")

    def fill(self) -> None:
        assert any(self.is_busy(("SET", "filler#", 1)) for _ in range(LIMIT + 1))


@pytest.mark.parametrize("library", LIBRARIES.values(), ids=LIBRARIES)
def test_library_can_renew_and_release_but_not_acquire(library: Library) -> None:
    user = User()
    for command in (*library.acquires, *library.renewals, *library.releases):
        assert not isinstance(user.call(command), Exception), command
        user.fill()
        assert user.is_busy(library.acquires[0], key="new")
    assert user.call(("EXISTS", "lock", "new")) == 0


@pytest.mark.parametrize(
    ("add", "take"),
    [("RPUSH jobs a", "LPOP"), ("RPUSH jobs a b", "LPOP"), ("ZADD jobs 1 a 2 b", "ZPOPMIN")],
)
def test_job_stays_queued_if_its_claim_is_rejected(add: str, take: str) -> None:
    user = User()
    user.call(tuple(add.split()))
    user.fill()
    jobs = user.call(("DUMP", "jobs"))
    assert user.is_busy([(take, "jobs"), ("SET", "claim", "x")])
    script = f"redis.call('{take}', KEYS[1]) redis.call('set', KEYS[2], 'x')"
    assert user.is_busy(eval_command(script, "jobs claim", ""))
    assert user.call(("DUMP", "jobs")) == jobs


def test_only_created_keys_count() -> None:
    user = User()
    keys = " ".join(f"k{number}" for number in range(LIMIT + 1))
    assert user.is_busy(eval_command(SET_ALL, keys, ""))
    assert user.call(eval_command("return redis.call('incr', KEYS[1])", keys, "")) == 1
    user.fill()
    assert user.call(("DBSIZE",)) == LIMIT
    assert user.call(eval_command("return 1", keys, "")) == 1
    assert user.call(("PEXPIRE", "missing", 1)) == 0


def test_function_counts_like_script() -> None:
    user = User()
    library = f"#!lua name=l\nredis.register_function('f', function(KEYS) {SET_ALL} end)"
    assert user.call(("FUNCTION", "LOAD", library.encode())) == b"l"
    user.fill()
    assert user.is_busy(("FCALL", "f", 1, "new"))


def test_unlock_adds_only_one_key_which_then_counts() -> None:
    user = User()
    user.call(("SET", "lock", "me"))
    user.fill()
    assert user.is_busy([("DEL", "lock"), ("MSET", "a", 1, "b", 1)])
    assert user.call([("DEL", "lock"), ("SET", "a", 1)]) == [1, b"OK"]
    assert user.is_busy(("SET", "b", 1))


def test_token_keys_of_free_locks_do_not_count() -> None:
    user = User()
    for number in range(2 * LIMIT):
        assert not user.is_busy(FENCED_LOCK, f"k{number}")
        assert user.call(FENCED_UNLOCK, f"k{number}") == 1
