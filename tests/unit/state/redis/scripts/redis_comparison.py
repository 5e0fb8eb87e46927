"""Runs the same script on a lock table and on a real redis-server, and compares the replies."""

import socket
from typing import Any

import hiredis

from resplock.operations import Eval, Operation, ScriptLoad, ScriptReply
from resplock.script import script_sha1
from resplock.types import lock_name
from tests.unit.state.harness import new_table


class TableAndRedis:
    """A lock table and a redis-server whose clocks start at the same time."""

    def __init__(self, link: socket.socket) -> None:
        self.link, self.reader = link, hiredis.Reader()
        self.ask(b"FLUSHALL")
        seconds, us = self.ask(b"TIME")
        self.table = new_table()
        self.table.unix_offset_ms = int(seconds) * 1000 + int(us) // 1000 - 1000
        self.index = 1

    def ask(self, *words: bytes) -> Any:
        self.link.sendall(hiredis.pack_command(words))
        while (reply := self.reader.gets()) is False:
            self.reader.feed(self.link.recv(65_536))
        return reply

    def apply(self, operation: Operation) -> Any:
        (outcome,) = self.table.apply(self.index, 1000, [operation])
        self.index += 1
        return outcome

    def run(self, source: bytes, keys: list[bytes], arguments: list[bytes]) -> tuple[Any, Any]:
        """Run EVALSHA on both, and return both replies."""
        sha = self.ask(b"SCRIPT", b"LOAD", source)
        loaded = self.apply(ScriptLoad(source))
        assert loaded == ScriptReply(b"$40\r\n%b\r\n" % script_sha1(source)), loaded
        names = tuple(lock_name(0, key) for key in keys)
        ours = self.apply(Eval(script_sha1(source), names, tuple(arguments), by_sha=True))
        reader = hiredis.Reader()
        reader.feed(ours.resp2)
        count = b"%d" % len(keys)
        theirs = self.ask(b"EVALSHA", sha, count, *keys, *arguments)
        return reader.gets(), theirs


def replies_match(ours: Any, theirs: Any) -> bool:
    """Return whether two replies are equal, allowing for elapsed time in a TTL."""
    if isinstance(ours, list) and isinstance(theirs, list):
        return len(ours) == len(theirs) and all(map(replies_match, ours, theirs))
    if isinstance(ours, int) and isinstance(theirs, int) and min(ours, theirs) >= 100:
        return abs(ours - theirs) <= max(10, min(10_000, ours // 10))
    if isinstance(ours, hiredis.ReplyError) and isinstance(theirs, hiredis.ReplyError):
        return str(ours) == str(theirs)
    return bool(ours == theirs)
