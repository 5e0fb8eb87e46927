"""Run a load's steps on all connections in lockstep, so that the leader forms the same batches in every run.

All connections send a step while the nodes are held. The next step starts once every reply has been checked,
the clock has advanced, and the nodes are idle again.
"""

import itertools
import re
import socket
import ssl
from binascii import crc_hqx
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from functools import cache
from string import ascii_letters, digits
from typing import Self

from bench.instructions.cluster import BUSY_S_MAX, CountedCluster
from bench.systems.servers import BenchError
from bench.width.replay import CONNECTION, ID, ID_LENGTH, NOW, NUMBER, Plan, Step, request_of

_ROUND_TRIP_US, _COMMAND_US = 200, 50
"""A step's virtual time. It gives 2,000 lock cycles per second on one connection, and 9,400 on 64."""
_TICK_US = 10_000
"""The interval at which a busy node checks its timers."""
_TICKS_MAX = 100
"""How long a reply may wait for a timer."""
_SUFFIX_LENGTH = 3
"""Suffixes of this many letters and digits have nearly every CRC."""
_serials = itertools.count(1)


@dataclass
class _Cycle:
    """The placeholders' values for one of a connection's concurrent cycles."""

    id: str
    number: bytes = b"0"
    scanned_keys: int = 0


@dataclass
class _Connection:
    socket: socket.socket
    id: str
    cycles: list[_Cycle]
    received: bytes = b""
    awaited: list[tuple[_Cycle, str]] = field(default_factory=list)
    """The patterns of the outstanding replies, with the next one last."""


class Clients:
    """A context manager that connects to the leader, and runs the plan's setup. Methods raise BenchError."""

    def __init__(self, cluster: CountedCluster, plan: Plan, pause_us: int = 0) -> None:
        """pause_us: the time between two steps, if it is longer than that of a closed loop."""
        self._cluster, self._plan, self._pause_us = cluster, plan, pause_us
        self._connections: list[_Connection] = []

    def __enter__(self) -> Self:
        for _ in range(self._plan.connections):
            cycles = [_Cycle(_new_id()) for _ in range(self._plan.depth)]
            self._connections.append(_Connection(socket.socket(), _new_id(), cycles))
        self._reconnect()
        for step in self._plan.setup:
            self._exchange(step)
        return self

    def __exit__(self, *_: object) -> None:
        for each in self._connections:
            each.socket.close()

    @property
    def cycles_per_round(self) -> int:
        return self._plan.connections * self._plan.depth

    @property
    def round_us(self) -> int:
        """The virtual time of a round, in which SCAN has one page."""
        return sum(map(self._step_us, self._plan.cycle))

    def run(self, rounds: int) -> None:
        """Run `cycles_per_round` concurrent cycles, `rounds` times."""
        for _ in range(rounds):
            if self._plan.reconnects:
                self._reconnect()
            for cycle in self._cycles():
                cycle.id, cycle.scanned_keys = id_like(cycle.id), 0
            for step in self._plan.cycle:
                self._exchange(step)
                if step.scanned_keys:
                    self._finish_scan(step)

    def _cycles(self) -> Iterator[_Cycle]:
        return (cycle for each in self._connections for cycle in each.cycles)

    def _finish_scan(self, step: Step) -> None:
        (cycle,) = self._cycles()
        while cycle.number != b"0":
            self._exchange(step)
        if cycle.scanned_keys < step.scanned_keys:
            raise BenchError("SCAN missed keys")

    def _reconnect(self) -> None:
        leader = self._cluster.members[0]
        with self._cluster.clock.holding():
            for each in self._connections:
                each.socket.close()
                each.socket = leader.dial()
        for each in self._connections:
            each.socket = leader.start_tls(each.socket)
        self._cluster.wait_until_idle()

    def _step_us(self, step: Step) -> int:
        commands = self.cycles_per_round * len(step.commands)
        return max(_ROUND_TRIP_US + commands * _COMMAND_US, self._pause_us)

    def _exchange(self, step: Step) -> None:
        """Send a step for each cycle, check the replies, and let the step's time pass."""
        template = request_of(step).replace(NOW, str(self._cluster.clock.unix_ms))
        with self._cluster.clock.holding():
            for each in self._connections:
                request = "".join(_fill_in(template, each.id, cycle) for cycle in each.cycles)
                each.socket.settimeout(BUSY_S_MAX)
                each.socket.sendall(request.encode("latin-1"))
                each.awaited = list(itertools.product(each.cycles, step.replies))[::-1]
        self._await_replies(step)
        self._cluster.pass_time(self._step_us(step))

    def _await_replies(self, step: Step) -> None:
        ticks = 0
        while waiting := [each for each in self._connections if each.awaited]:
            self._cluster.wait_until_idle()
            if sum(_receive(each, step) for each in waiting):
                continue
            if (ticks := ticks + 1) > _TICKS_MAX:
                raise BenchError(f"the server did not reply to {step.commands[0][0]}")
            self._cluster.pass_time(_TICK_US)


def _new_id() -> str:
    """Return an ID that looks random, but is the same in every run."""
    return f"{next(_serials) * 0x9E3779B97F4A7C15 % 16**ID_LENGTH:0{ID_LENGTH}x}"


def id_like(previous: str) -> str:
    """Return a new ID that leaves a key in the same hash slot as `previous` does.

    A node allocates a slot for its first key, at about 10% of the cost of a lock cycle. In production, that
    has long happened, but a count is too short to reach all slots. A slot is a CRC of the key, which is
    linear: it stays the same if a part of the key is replaced by one with the same length and CRC.
    """
    while True:
        start = _new_id()[_SUFFIX_LENGTH:]
        padded = start.encode() + bytes(_SUFFIX_LENGTH)
        if suffix := _suffixes_by_crc().get(crc_hqx(padded, 0) ^ crc_hqx(previous.encode(), 0)):
            return start + suffix


@cache
def _suffixes_by_crc() -> dict[int, str]:
    suffixes = map("".join, itertools.product(ascii_letters + digits, repeat=_SUFFIX_LENGTH))
    return {crc_hqx(each.encode(), 0): each for each in suffixes}


def _fill_in(template: str, connection_id: str, cycle: _Cycle) -> str:
    number = f"${len(cycle.number)}\r\n{cycle.number.decode()}\r\n"
    return template.replace(ID, cycle.id).replace(CONNECTION, connection_id).replace(NUMBER, number)


def _receive(connection: _Connection, step: Step) -> int:
    """Check the replies that have arrived, and return the number of new bytes."""
    before = len(connection.received)
    connection.socket.setblocking(False)
    try:
        while data := connection.socket.recv(1 << 20):
            connection.received += data
        raise BenchError("the server closed a connection")
    except BlockingIOError, ssl.SSLWantReadError:
        new_bytes = len(connection.received) - before
    while end := reply_end(connection.received):
        reply, connection.received = connection.received[:end], connection.received[end:]
        if not connection.awaited:
            raise BenchError("the server sent a reply without a command")
        cycle, pattern = connection.awaited.pop()
        numbers = check_reply(reply, pattern)
        if numbers:
            cycle.number = numbers[0]
        if step.scanned_keys:
            cycle.scanned_keys += int(numbers[1])
    return new_bytes


def check_reply(reply: bytes, pattern: str) -> Sequence[bytes]:
    """Return the number that directly follows the pattern, and the length of an array after it, if any.

    Raises BenchError unless the reply matches; see `Step.replies`.
    """
    found = None if reply.startswith(b"-") else _compile(pattern).match(reply)
    if found is None:
        raise BenchError(f"expected {pattern!r} but got {reply[:200]!r}")
    return [each for each in found.groups() if each]


@cache
def _compile(pattern: str) -> re.Pattern[bytes]:
    parts = pattern.replace(" ", "\r\n").encode().split(b"~")
    return re.compile(
        b".*?".join(map(re.escape, parts)) + rb"(?:(\d+)(?:\r\n\*(\d+))?)?", re.DOTALL
    )


def reply_end(data: bytes, start: int = 0) -> int:
    """Return the end of the RESP2 or RESP3 reply at `start`, or 0 if it is incomplete."""
    if (line_end := data.find(b"\r\n", start)) < 0:
        return 0
    kind, end = data[start : start + 1], line_end + 2
    if kind not in b"$=*%~>" or (length := int(data[start + 1 : line_end])) < 0:
        return end
    if kind in b"$=":
        return end + length + 2 if end + length + 2 <= len(data) else 0
    for _ in range(2 * length if kind == b"%" else length):
        if not (end := reply_end(data, end)):
            return 0
    return end
