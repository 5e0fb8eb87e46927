"""Measure memory use, event loop stalls and restart time with a million locks, and other resource costs.

    memory       resident memory after loading the locks, then PING latency when idle, under light
                 traffic, during a snapshot, during more commands, and during full garbage collections
    restart      time from restarting the killed server until PING and LOCK.GET reply correctly
    connections  memory per idle connection, without and with TLS, on separate servers
    costs        CPU time and bytes written; see bench.measurements.costs

Requires the repository's .venv. `make bench-scale` runs this benchmark.
"""

import argparse
import os
import signal
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from bench.clients.client import Client, ErrorReply, encode
from bench.clients.probe_runner import Probe
from bench.launchers import startup_profile
from bench.measurements.costs import measure_costs
from bench.output.results import Measurement, run
from bench.output.terminal import progress
from bench.systems.security import Security
from bench.systems.servers import (
    SPARE_FILES,
    BenchError,
    Build,
    Resplock,
    Server,
    data_parent,
    raise_file_limit,
    report_header,
)

LOCKS = 1_000_000
MEMORY_MB_MAX = 525.0
"""The memory bound for `LOCKS` locks. With more locks, this bound and `RESTART_S_MAX` scale linearly."""
RESTART_S_MAX = 5.0
STALL_MS_MAX = 50.0
CONNECTIONS_MB_MAX = 125.0
TLS_CONNECTIONS_MAX = 2_000
"""Fewer than without TLS, because each handshake takes milliseconds."""
TTL_MS = 3_600_000
EXTRA_BATCH = 50
"""Lock cycles per batch. Batches are small so that PING latency reflects stalls, not the batch size."""
COLLECTIONS = 5
SAMPLES = 1000
SNAPSHOT_DEADLINE_S = 120.0
REPLY_TIMEOUT_S = 60.0
FORCED_GC = Build(module="bench.launchers.collecting")
PROFILED = Build(module="bench.launchers.startup_profile")


def scale_factor(options: argparse.Namespace) -> float:
    """Return the factor for the memory and restart bounds: --locks divided by `LOCKS`, and at least 1."""
    return max(1.0, float(options.locks) / LOCKS)


def owner_of(number: int) -> str:
    return f"me-{number % 1000}"


def load(client: Client, locks: int) -> float:
    """Acquire `locks` locks, and return the throughput in commands per second."""
    began = time.monotonic()
    wanted = ((f"lk:{number}", owner_of(number)) for number in range(locks))
    for done in client.hold(wanted, TTL_MS):
        if done % 50_000 == 0:
            progress(f"{done:,} of {locks:,} locks")
    progress("")
    return locks / (time.monotonic() - began)


def run_extra_commands(client: Client, commands: int) -> None:
    """Acquire and release additional locks, using `commands` commands in total."""
    batches = (
        [
            encode(*argv)
            for number in range(first, min(first + EXTRA_BATCH, commands // 2))
            for argv in (
                ("LOCK.ACQUIRE", f"further:{number}", "me", "TTL", str(TTL_MS)),
                ("LOCK.RELEASE", f"further:{number}", "me"),
            )
        ]
        for first in range(0, commands // 2, EXTRA_BATCH)
    )
    for _ in client.pipeline(batches):
        pass


@contextmanager
def light_traffic(server: Server) -> Iterator[None]:
    """Acquire and release about 500 locks per second in a background thread while the block runs."""
    stopped = threading.Event()
    failures: list[BaseException] = []

    def run() -> None:
        try:
            with Client(server.connect()) as client:
                number = 0
                while not stopped.wait(0.002):
                    client.call("LOCK.ACQUIRE", f"light:{number}", "me", "TTL", str(TTL_MS))
                    client.call("LOCK.RELEASE", f"light:{number}", "me")
                    number += 1
        except (BenchError, OSError) as error:
            failures.append(error)

    thread = threading.Thread(target=run, name="light traffic")
    thread.start()
    try:
        yield
    finally:
        stopped.set()
        thread.join()
    if failures:
        raise BenchError(f"the light traffic failed: {failures[0]}")


@contextmanager
def probed(
    server: Server, lines: list[Measurement], when: str, limit: float | None
) -> Iterator[None]:
    """Probe the server while the block runs, and append the PING latencies to `lines`."""
    probe = Probe(server)
    with probe:
        probe.start()
        time.sleep(0.5)
        yield
        time.sleep(0.5)
    found = probe.result
    lines.append(Measurement(f"PING {when}: median of {found.pings:,}", found.p50_ms, "ms"))
    lines.append(Measurement(f"PING {when}: p99", found.p99_ms, "ms"))
    lines.append(Measurement(f"PING {when}: max", found.max_ms, "ms", limit))


def take_snapshot(client: Client) -> dict[str, Any]:
    """Call RAFT.SNAPSHOT, retrying after errors because the server may be taking its own snapshot."""
    deadline = time.monotonic() + SNAPSHOT_DEADLINE_S
    while True:
        try:
            return client.call_map("RAFT.SNAPSHOT")
        except ErrorReply:
            if time.monotonic() > deadline:
                raise
        time.sleep(0.2)


def measure_memory(server: Server, options: argparse.Namespace) -> Iterator[Measurement]:
    """Load the locks, then measure memory use and event loop stalls."""
    stalls: list[Measurement] = []
    yield Measurement("resident memory, empty", server.memory_mb(), "MB")
    with Client(server.connect(REPLY_TIMEOUT_S * scale_factor(options))) as client:
        yield Measurement(
            "acquires per second while loading, one connection", load(client, options.locks), ""
        )
        yield Measurement(
            f"resident memory, {options.locks:,} locks",
            server.memory_mb(),
            "MB",
            MEMORY_MB_MAX * scale_factor(options),
        )
        # RAFT.SNAPSHOT joins a running snapshot, which may be from the middle of the load. Let it finish, or
        # the next one would not be timed in full, and the restart would replay more entries than reported.
        take_snapshot(client)
        with probed(server, stalls, "when idle", None):
            time.sleep(1)
        with light_traffic(server), probed(server, stalls, "under light traffic", None):
            time.sleep(2)
        with light_traffic(server), probed(server, stalls, "during a snapshot", STALL_MS_MAX):
            began = time.monotonic()
            snapshot = take_snapshot(client)
            took = time.monotonic() - began
        yield Measurement("snapshot", took, "s")
        yield Measurement("snapshot file", snapshot["bytes"] / 1e6, "MB")
        with probed(server, stalls, f"during {options.further:,} commands", STALL_MS_MAX):
            run_extra_commands(client, options.further)
        with (
            light_traffic(server),
            probed(server, stalls, "during full garbage collections", STALL_MS_MAX),
        ):
            for _ in range(COLLECTIONS):
                os.kill(server.pid, signal.SIGUSR1)
                time.sleep(0.5)
    yield from stalls
    yield Measurement(
        "resident memory at the end",
        server.memory_mb(),
        "MB",
        MEMORY_MB_MAX * scale_factor(options),
    )
    yield Measurement("peak resident memory", server.memory_mb("VmHWM"), "MB")


def measure_restart(server: Resplock, options: argparse.Namespace) -> Iterator[Measurement]:
    """Kill and restart the server, measure the startup time, and verify a sample of the locks."""
    step = max(1, options.locks // SAMPLES)
    names = [f"lk:{number}" for number in range(0, options.locks, step)]
    with Client(server.connect()) as client:
        before = [client.call_map("LOCK.GET", name) for name in names]
    server.stop(signal.SIGKILL)
    if options.profile:
        server.build = PROFILED
    began = time.monotonic()
    answered_s = server.start()
    with Client(server.connect()) as client:
        first = client.call_map("LOCK.GET", names[-1])
        right_s = time.monotonic() - began
        after = [client.call_map("LOCK.GET", name) for name in names]
    after[-1] = first
    for line in server.log().splitlines():
        if line.startswith(startup_profile.PREFIX):
            print(line)
    for name, old, new in zip(names, before, after, strict=True):
        if (old["owner"], old["version"]) != (new["owner"], new["version"]):
            raise BenchError(f"{name} changed across the restart, from {old} to {new}")
    after_what = f"{options.locks:,} locks and {options.further:,} log entries"
    yield Measurement(
        f"restart until PING, {after_what}", answered_s, "s", RESTART_S_MAX * scale_factor(options)
    )
    yield Measurement(
        "restart until the first correct LOCK.GET",
        right_s,
        "s",
        RESTART_S_MAX * scale_factor(options),
    )
    yield Measurement("locks verified after the restart", len(names), "")
    yield Measurement(
        "resident memory after the restart",
        server.memory_mb(),
        "MB",
        MEMORY_MB_MAX * scale_factor(options),
    )


def memory_with_connections_mb(server: Server, count: int) -> float:
    """Return the server's resident memory with connections that stay idle after one PING."""
    with ExitStack() as stack:
        for number in range(count):
            client = stack.enter_context(Client(server.connect()))
            if client.call("PING") != b"PONG":
                raise BenchError(f"connection {number} was refused")
        return server.memory_mb()


def measure_connections(parent: Path, count: int) -> Iterator[Measurement]:
    """Measure the memory use of idle connections, without and with TLS."""
    with Resplock(parent) as server:
        before, after = server.memory_mb(), memory_with_connections_mb(server, count)
    yield Measurement("resident memory, no connections", before, "MB")
    yield Measurement(
        f"resident memory, {count:,} idle connections", after, "MB", CONNECTIONS_MB_MAX
    )
    yield Measurement("memory per connection", (after - before) * 1e3 / count, "kB")
    count = min(count, TLS_CONNECTIONS_MAX)
    with Resplock(parent).secured(Security(parent / "certs")) as server:
        before, after = server.memory_mb(), memory_with_connections_mb(server, count)
    yield Measurement("memory per TLS connection", (after - before) * 1e3 / count, "kB")


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m bench.scale",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--locks", type=int, default=LOCKS, help="default: 1000000")
    parser.add_argument(
        "--further", type=int, default=100_000, help="commands after the snapshot (default: 100000)"
    )
    parser.add_argument("--connections", type=int, default=10_000, help="default: 10000")
    parser.add_argument("--only", choices=["memory", "restart", "connections", "costs"])
    parser.add_argument("--profile", action="store_true", help="show each phase of the restart")
    parser.add_argument("--json", type=Path, metavar="FILE", help="also write the results to FILE")
    parser.add_argument(
        "--check", action="store_true", help="exit with status 1 if a result is out of bounds"
    )
    options = parser.parse_args()
    if options.locks < 1 or options.further < 2 or options.connections < 1:
        parser.error("--locks and --connections must be at least 1, --further at least 2")
    return options


def measure(options: argparse.Namespace) -> Iterator[Measurement]:
    parent = data_parent()
    if options.only not in ("connections", "costs"):
        # The default memory limit depends on the machine, and could reject some of the locks.
        with Resplock(parent, FORCED_GC, ["--maxmemory", "0"]) as server:
            print(report_header(parent, server.version()))
            server.start_deadline_s *= scale_factor(options)
            # The restart measurement needs the locks that `measure_memory` loads.
            yield from measure_memory(server, options)
            if options.only != "memory":
                yield from measure_restart(server, options)
    if options.only in (None, "connections"):
        raise_file_limit(options.connections + SPARE_FILES, "--connections")
        yield from measure_connections(parent, options.connections)
    if options.only in (None, "costs"):
        with Resplock(parent) as server:
            yield from measure_costs(server)


def main() -> int:
    options = parse_options()
    return run("bench.scale", measure(options), options)


if __name__ == "__main__":
    sys.exit(main())
