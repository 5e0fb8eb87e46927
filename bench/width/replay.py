"""Describe what a connection sends and expects, and run that with the load generator, replay.c."""

import re
import subprocess
from collections.abc import Sequence
from typing import NamedTuple

from bench.clients.lockbench import build_generator
from bench.systems.security import PASSWORD, USER
from bench.systems.servers import ROOT, BenchError, Server
from bench.width.report import Run

ID = "<id>"
"""In an argument: a new ID for each cycle."""
CONNECTION = "<connection>"
"""In an argument: an ID that stays the same on a connection."""
NOW = "<now>"
"""In an argument: the Unix time in milliseconds."""
NUMBER = "<number>"
"""As a whole argument: the latest number that directly followed an expected reply, or 0."""
ID_LENGTH = 12
_LENGTHS = {ID: ID_LENGTH, CONNECTION: ID_LENGTH, NOW: 13}
_RECORD_KINDS = {ID: "I", CONNECTION: "C", NOW: "N", NUMBER: "V"}
_PLACEHOLDER = re.compile(f"({'|'.join(_RECORD_KINDS)})")


class Step(NamedTuple):
    """Commands that are sent in one write. The next step waits for all their replies."""

    commands: Sequence[Sequence[str]]
    replies: Sequence[str]
    """How each reply must start, in RESP with a space for each CRLF. `~` skips to the text after it."""
    scanned_keys: int = 0
    """For SCAN: repeat the step until the cursor is 0, and require this many keys."""


def step(command: str, reply: str) -> Step:
    """Return a step with one command, whose arguments contain no spaces."""
    return Step([command.split()], [reply])


LOGIN = step(f"AUTH {USER} {PASSWORD}", "+OK ")


def pipelined(*steps: Step) -> Step:
    """Return one step that sends the commands of all `steps`."""
    return Step(
        [command for each in steps for command in each.commands],
        [reply for each in steps for reply in each.replies],
    )


class Plan(NamedTuple):
    """The load on one system."""

    cycle: Sequence[Step]
    setup: Sequence[Step] = ()
    """What each connection sends before the measurement."""
    fill: Sequence[Step] = ()
    """What is sent `fill_count` times before the first run."""
    fill_count: int = 0
    scripts: Sequence[str] = ()
    """The scripts to load before that."""
    connections: int = 64
    depth: int = 1
    """The number of concurrent cycles on each connection, which sends a step for all of them in one write."""
    reconnects: bool = False
    """Whether each cycle has a new connection."""
    library: str = ""
    """The name and version of the library that the commands were recorded from."""

    @property
    def logs_in(self) -> bool:
        """Whether the connections log in as the restricted user."""
        return LOGIN in (*self.setup, *self.cycle)


class Replay:
    """The load generator, which is compiled on creation."""

    def __init__(self) -> None:
        self._binary = ROOT / "build" / "replay"
        build_generator(ROOT / "bench" / "width" / "replay.c", self._binary)

    def run(self, nodes: Sequence[Server], plan: Plan, seconds: float = 0, cycles: int = 0) -> Run:
        """Start cycles on the first node for `seconds`, and at least `cycles`.

        Raises BenchError at the first unexpected reply.
        """
        numbers = (
            nodes[0].port,
            plan.connections,
            plan.depth,
            seconds,
            cycles,
            len(plan.setup),
            +plan.reconnects,
            *(node.pid for node in nodes),
        )
        done = subprocess.run(
            [self._binary, *map(str, numbers)],
            input=b"".join(map(_encode_step, (*plan.setup, *plan.cycle))),
            capture_output=True,
            check=False,
        )
        if done.returncode:
            raise BenchError(" ".join(done.stderr.decode(errors="replace").split()))
        completed, elapsed_s, *cpu_s = done.stdout.split()
        return Run(int(completed), float(elapsed_s), [float(each) for each in cpu_s])


def _encode_step(each: Step) -> bytes:
    """Return the records of a step, as replay.c describes them."""
    assert len(each.commands) == len(each.replies)
    assert all(each.replies), "an empty pattern would accept any reply"
    records = [
        (_RECORD_KINDS[part], "") if part in _RECORD_KINDS else ("T", part)
        for part in _PLACEHOLDER.split(request_of(each))
    ]
    records += [("R", reply.replace(" ", "\r\n")) for reply in each.replies]
    records.append(("E", str(each.scanned_keys)))
    return "".join(f"{kind}{len(text)}:{text}" for kind, text in records).encode("latin-1")


def request_of(each: Step) -> str:
    """Return a step's commands in RESP, still with their placeholders."""
    return "".join(
        f"*{len(command)}\r\n{''.join(map(_encode_argument, command))}" for command in each.commands
    )


def _encode_argument(word: str) -> str:
    if word == NUMBER:
        return word  # the generator adds its length
    length = len(word) + sum(word.count(name) * (n - len(name)) for name, n in _LENGTHS.items())
    return f"${length}\r\n{word}\r\n"
