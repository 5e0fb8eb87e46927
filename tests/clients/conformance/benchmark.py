"""Measure what 10,000 waiters in one process cost each official client, with a password and TLS.

The process holds a lock with a TTL of 10 s, and its other tasks wait for that lock. After they have
waited for a while, each of them gets the lock and releases it. The clients run in their conformance
drivers, whose CPU time and memory are included. Each client has a new single-node server.
"""

from __future__ import annotations

import argparse
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

from bench.output.results import Measurement, run
from bench.systems.servers import CHECKOUT, BenchError, cpu_s_of, memory_mb_of
from resplock import limits
from tests.clients.conformance import servers
from tests.clients.conformance.clients import build
from tests.clients.conformance.driver import Job
from tests.clients.conformance.harness import Trial
from tests.clients.conformance.scenarios.load import accepted_connections, queue_behind
from tests.clients.conformance.scenarios.steps import (
    FAILOVER_TTL_S,
    connections,
    expect_held,
    finish,
    hold,
)
from tests.framework.fetching import CannotFetch

CLIENTS = ("asyncio", "python", "go", "typescript", "java")


def measure_phase(
    what: str, pids: dict[str, int], action: Callable[[], object]
) -> Iterator[Measurement]:
    """Yield the duration of the action, and the CPU time that each process used during it."""
    started_at, before = time.monotonic(), {name: cpu_s_of(pid) for name, pid in pids.items()}
    action()
    yield Measurement(f"{what}: time", time.monotonic() - started_at, "s")
    for name, pid in pids.items():
        yield Measurement(f"{what}: {name} CPU time", cpu_s_of(pid) - before[name], "s")


def measure_client(trial: Trial, options: argparse.Namespace) -> Iterator[Measurement]:
    name, node = trial.client.name, trial.nodes[0]
    accepted = accepted_connections(trial)
    holder = hold(trial, trial.driver([node.port]), ttl_s=FAILOVER_TTL_S)
    pids = {"client": holder.driver.pid, "server": node.pid}
    memory_mb = memory_mb_of(pids["client"])
    waiters: list[Job] = []

    def queue() -> None:
        waiters.extend(queue_behind(trial, holder, options.waiters))

    yield from measure_phase(f"{name}, joining the queue", pids, queue)
    yield from measure_phase(f"{name}, waiting", pids, lambda: time.sleep(options.seconds))
    expect_held(trial, holder)
    yield Measurement(f"{name}: connections", len(connections(trial)), "")
    yield Measurement(f"{name}: added memory", memory_mb_of(pids["client"]) - memory_mb, "MB")
    yield from measure_phase(f"{name}, all handoffs", pids, lambda: finish(holder, *waiters))
    yield Measurement(f"{name}: TLS handshakes", accepted_connections(trial) - accepted, "")


def measure(options: argparse.Namespace) -> Iterator[Measurement]:
    sys.stdout.write(f"{CHECKOUT.version()}; {options.waiters:,} waiters in one process\n")
    for name in options.clients:
        with ExitStack() as cleanup:
            try:
                client = build(name, Path(cleanup.enter_context(tempfile.TemporaryDirectory())))
                started = cleanup.enter_context(servers.start(servers.Setup().secured()))
                yield from measure_client(Trial(client, started, cleanup), options)
            except (AssertionError, CannotFetch) as error:
                raise BenchError(f"{name}: {error}") from error


def main() -> int:
    parser = argparse.ArgumentParser(prog=f"python -m {__spec__.name}", description=__doc__)
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    parser.add_argument("--clients", nargs="+", choices=CLIENTS, default=CLIENTS)
    parser.add_argument("--waiters", type=int, default=10_000, help="default: 10000")
    parser.add_argument(
        "--seconds", type=float, default=20, help="how long they wait (default: 20)"
    )
    parser.add_argument("--json", type=Path, metavar="FILE", help="also write the results to FILE")
    parser.set_defaults(check=False)
    options = parser.parse_args()
    if not 1 <= options.waiters <= limits.WAITERS_PER_LOCK or options.seconds < 0:
        parser.error(f"--waiters must be 1 to {limits.WAITERS_PER_LOCK}, and --seconds at least 0")
    return run(__spec__.name, measure(options), options)


if __name__ == "__main__":
    sys.exit(main())
