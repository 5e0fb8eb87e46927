"""Measure a node's CPU time when idle and when renewing locks, and the bytes it writes to files.

`bench.scale` runs these measurements. They are mostly independent of other load on the machine.
"""

import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import NamedTuple

from bench.clients.client import Client, encode
from bench.output.results import Measurement
from bench.systems.servers import Server

IDLE_S = 20.0
HOLDS = 10_000
CYCLES = 2_000
TTL_MS = 3_600_000
IN_FLIGHT = 64
"""The number of commands in flight, simulating that many clients. The node syncs them as one batch."""


class Cost(NamedTuple):
    """The resources that a node has used, in total or for one piece of work."""

    cpu_ms: float
    """User and system CPU time of all threads."""
    written_kb: float
    """Kilobytes (1,000 bytes) written to files and sockets: `wchar` in /proc/PID/io, see proc(5).
    `write_bytes` would be many times too high on systems where Linux caches files in large folios, because
    each folio counts in full."""


def resources_used(server: Server) -> Cost:
    """Return the resources that the node has used since it started."""
    threads = Path(f"/proc/{server.pid}/task").glob("*/schedstat")
    ran_ns = sum(int(each.read_text().split()[0]) for each in threads)
    counters = dict(
        line.split(": ") for line in Path(f"/proc/{server.pid}/io").read_text().splitlines()
    )
    return Cost(ran_ns / 1e6, int(counters["wchar"]) / 1e3)


def cost_of(server: Server, work: Callable[[], object]) -> Cost:
    """Run `work`, and return the resources that the node used in the meantime."""
    before = resources_used(server)
    work()
    after = resources_used(server)
    return Cost(after.cpu_ms - before.cpu_ms, after.written_kb - before.written_kb)


def send(client: Client, commands: list[bytes], in_flight: int) -> None:
    """Send the commands in batches of `in_flight`, waiting for the replies to each batch."""
    batches = (commands[at : at + in_flight] for at in range(0, len(commands), in_flight))
    for batch in batches:
        for _ in client.pipeline([batch]):
            pass


def cycles(in_flight: int) -> list[bytes]:
    """Return the commands that acquire and release `CYCLES` locks in groups of `in_flight`."""
    commands: list[bytes] = []
    for first in range(0, CYCLES, in_flight):
        names = [f"cost:{number}" for number in range(first, min(first + in_flight, CYCLES))]
        commands += [encode("LOCK.ACQUIRE", name, "me", "TTL", str(TTL_MS)) for name in names]
        commands += [encode("LOCK.RELEASE", name, "me") for name in names]
    return commands


def measure_costs(server: Server) -> Iterator[Measurement]:
    """Measure the costs of an empty node. The CPU time per lock cycle is measured by bench.compare."""
    idle = cost_of(server, lambda: time.sleep(IDLE_S))
    yield Measurement(
        "CPU usage of an idle node, relative to one core", idle.cpu_ms / IDLE_S / 10, "%"
    )
    with Client(server.connect()) as client:
        for in_flight in (1, IN_FLIGHT):
            received = client.received
            cost = cost_of(server, partial(send, client, cycles(in_flight), in_flight))
            to_files_kb = cost.written_kb - (client.received - received) / 1e3
            what = f"file writes per 1,000 cycles, {in_flight} in flight"
            yield Measurement(what, to_files_kb * 1000 / CYCLES, "kB")
        for _ in client.hold(((f"held:{number}", "me") for number in range(HOLDS)), TTL_MS):
            pass
        renewals = [
            encode("LOCK.RENEW", f"held:{number}", "me", "TTL", str(TTL_MS))
            for number in range(HOLDS)
        ]
        for in_flight in (1, IN_FLIGHT):
            cost = cost_of(server, partial(send, client, renewals, in_flight))
            what = f"CPU time for {HOLDS:,} renewals, {in_flight} in flight"
            yield Measurement(what, cost.cpu_ms, "ms")
