"""The in-process server on which `tests.repository.complexity.measure` runs its cases."""

import re
import shlex
import time
from collections.abc import Iterable
from typing import Any

from resplock.operations import Operation
from resplock.state.table import LockTable
from tests.unit.server.fakes import FakeServer, array

type Words = list[bytes]

_ERROR = re.compile(rb"(?:^|\r\n)(-[A-Z]+ [^\r]*)")
_RANGE = re.compile(r"(.*)\[(\d+)\.\.(\d+)\](.*)")
_COMPUTED = re.compile(r"\$\(n(?:([-/])(\d+))?\)")


class Server:
    """The tests' `FakeServer` with one main client. `size` is the workload's `n`."""

    def __init__(self, size: int) -> None:
        self.size = size
        self.values: dict[str, bytes] = {}
        """The values of `@name` placeholders."""
        self.fake: Any = FakeServer(maxclients=2 * size + 100)
        self.table: LockTable = self.fake.engine.table
        self._client = self.connect()

    def connect(self) -> Any:
        """Return a new client. It speaks RESP3, so that it can subscribe and send any command."""
        client = self.fake.connect()
        self.timed([[b"HELLO", b"3"]], client)
        return client

    def reconnect_if_unusable(self) -> None:
        """Reconnect the main client if its last command closed or blocked the connection."""
        if not self._client.open or self._client.connection.replies.is_blocked:
            self.fake.engine.blocked.clear()
            self._client.transport.lose_connection()
            self._client = self.connect()

    def expand(self, line: str) -> Words:
        """Return the words of a command; `tests.repository.complexity.cases` describes the placeholders."""
        words: Words = []
        for word in shlex.split(_COMPUTED.sub(self._computed, line)):
            if found := _RANGE.fullmatch(word):
                for number in range(int(found[2]), int(found[3])):
                    words += f"{found[1]}{number}{found[4]}".encode().split(b",")
            else:
                words.append(self.values.get(word, word.encode()))
        return words

    def _computed(self, found: re.Match[str]) -> str:
        operand = int(found[2] or 0)
        return str(self.size // operand if found[1] == "/" else self.size - operand)

    def run(self, *lines: str, client: Any = None) -> None:
        """Run commands. Raises RuntimeError if one is rejected."""
        for line in lines:
            if error := self.timed([self.expand(line)], client)[1]:
                raise RuntimeError(f"{line}: {error.decode()}")

    def fill(self, line: str, count: int) -> None:
        """Run a command for the numbers below `count`, 500 at a time. `[]` stands for each range."""
        for begin in range(0, count, 500):
            self.run(line.replace("[]", f"[{begin}..{min(begin + 500, count)}]"))

    def reply(self, line: str) -> Any:
        """Run a command and return its reply."""
        self.run(line)
        return self._client.take()[0]

    def apply(self, operations: Iterable[Operation]) -> None:
        """Apply operations as if they came from clients of another node."""
        engine = self.fake.engine
        engine.submit(self, list(operations))
        engine.answer()
        engine.blocked.clear()

    def deliver(self, _: object) -> None:
        """Ignore the results of `apply`."""

    def timed(self, commands: list[Words], client: Any = None) -> tuple[int, bytes]:
        """Run commands, and return their CPU time in ns and the first error reply (b"" if none)."""
        client = client or self._client
        request = b"".join(array(*words) for words in commands)
        client.transport.sent.clear()
        self.table.collects_events = self.fake.engine.node.keeps_events
        began_ns = time.process_time_ns()
        client.send(request)
        self.fake.settle()
        if self.table.events:
            self.fake.clients.lock_events.publish(self.table.take_events())
            self.fake.settle()
        taken_ns = time.process_time_ns() - began_ns
        error = _ERROR.search(client.transport.sent)
        return taken_ns, bytes(error[1]) if error else b""
