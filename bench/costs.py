"""Measure a node's CPU time when idle and when renewing locks, and the bytes it writes to files.

`bench.scale` runs these measurements. They are mostly independent of other load on the machine.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import NamedTuple

from bench.client import Client, encode
from bench.lines import Line
from bench.servers import Server

IDLE_S = 20.0
HOLDS = 10_000
CYCLES = 2_000
TTL_MS = 3_600_000
TOGETHER = 64
"""The number of commands in flight, simulating that many clients. The node syncs them as one batch."""


class Cost(NamedTuple):
    """The resources that a node has used, in total or for one piece of work."""

    cpu_ms: float
    """User and system CPU time of all threads."""
    written_kb: float
    """Kilobytes (1,000 bytes) written to files and sockets: `wchar` in /proc/PID/io, see proc(5).
    `write_bytes` would be many times too high on systems where Linux caches files in large folios, because
    each folio counts in full."""


def used(server: Server) -> Cost:
    """Return the resources that the node has used since it started."""
    threads = Path(f"/proc/{server.pid}/task").glob("*/schedstat")
    ran_ns = sum(int(each.read_text().split()[0]) for each in threads)
    counters = dict(
        line.split(": ") for line in Path(f"/proc/{server.pid}/io").read_text().splitlines()
    )
    return Cost(ran_ns / 1e6, int(counters["wchar"]) / 1e3)


def cost_of(server: Server, work: Callable[[], object]) -> Cost:
    """Run `work`, and return the resources that the node used in the meantime."""
    before = used(server)
    work()
    after = used(server)
    return Cost(after.cpu_ms - before.cpu_ms, after.written_kb - before.written_kb)


def send(client: Client, commands: list[bytes], together: int) -> None:
    """Send the commands in batches of `together`, waiting for the replies to each batch."""
    batches = (commands[at : at + together] for at in range(0, len(commands), together))
    for batch in batches:
        for _ in client.pipeline([batch]):
            pass


def cycles(together: int) -> list[bytes]:
    """Return the commands that acquire and release `CYCLES` locks in groups of `together`."""
    commands: list[bytes] = []
    for first in range(0, CYCLES, together):
        names = [f"cost:{number}" for number in range(first, min(first + together, CYCLES))]
        commands += [encode("LOCK.ACQUIRE", name, "me", "TTL", str(TTL_MS)) for name in names]
        commands += [encode("LOCK.RELEASE", name, "me") for name in names]
    return commands


def measure_costs(server: Server) -> Iterator[Line]:
    """Measure the costs of an empty node. The CPU time per lock cycle is measured by bench.compare."""
    idle = cost_of(server, lambda: time.sleep(IDLE_S))
    yield Line("CPU usage of an idle node, relative to one core", idle.cpu_ms / IDLE_S / 10, "%")
    with Client(server.connect()) as client:
        for together in (1, TOGETHER):
            received = client.received
            cost = cost_of(server, partial(send, client, cycles(together), together))
            to_files_kb = cost.written_kb - (client.received - received) / 1e3
            what = f"file writes per 1,000 cycles, {together} in flight"
            yield Line(what, to_files_kb * 1000 / CYCLES, "kB")
        for _ in client.hold(((f"held:{number}", "me") for number in range(HOLDS)), TTL_MS):
            pass
        renewals = [
            encode("LOCK.RENEW", f"held:{number}", "me", "TTL", str(TTL_MS))
            for number in range(HOLDS)
        ]
        for together in (1, TOGETHER):
            cost = cost_of(server, partial(send, client, renewals, together))
            what = f"CPU time for {HOLDS:,} renewals, {together} in flight"
            yield Line(what, cost.cpu_ms, "ms")
