"""Build the load generator, lockbench.c, construct its command lines, and parse its output."""

import itertools
import json
import os
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from redis.lock import Lock

from bench.output.report import Point
from bench.systems.peer import ExternalServer
from bench.systems.security import KEY_PREFIX, Security
from bench.systems.servers import ROOT, BenchError, Server, c_compiler, output_of
from resplock.state.redis import native_hashes

SHARED_NAMES = 8
"""The number of locks that all connections compete for in contended runs."""

OFFICIAL_CLIENTS = ("client",)
"""The lockbench options that imitate resplock's own clients: a new owner and REQUEST ID for each acquire, and
the fencing token in the release."""
REDIS_PY = ("script", "-S", Lock.LUA_RELEASE_SCRIPT)
"""The lockbench options that imitate redis-py's locks: SET NX PX to acquire, and a script to release."""
REDISSON = ("hash", "-T", native_hashes.ACQUIRE_SCRIPT, "-S", native_hashes.RELEASE_SCRIPT)
"""The lockbench options that imitate Redisson's locks: a script that increments the holder's count in a
hash, a script that decrements it and publishes a message, and DEL."""


def build_generator(source: Path, binary: Path, *flags: str) -> None:
    """Compile a C load generator, unless its binary is up to date. Raises BenchError."""
    changed = max(each.stat().st_mtime for each in (source, Path(__file__).with_name("resp.h")))
    if binary.exists() and binary.stat().st_mtime >= changed:
        return
    binary.parent.mkdir(exist_ok=True)
    unfinished = binary.with_suffix(f".{os.getpid()}")  # parallel tests may already run the binary
    output_of([*c_compiler(), "-o", str(unfinished), str(source), *flags])
    unfinished.replace(binary)


class Lockbench:
    """The lockbench binary, which is compiled if it is missing or older than its source."""

    def __init__(self, security: Security | None = None) -> None:
        # A separate binary, so that only the benchmarks with TLS need OpenSSL's headers.
        self._binary = ROOT / "bench" / ("lockbench-tls" if security else "lockbench")
        self._flags = security.client_flags() if security else []
        self._numbers = itertools.count(1)
        tls = ("-DWITH_TLS", "-lssl", "-lcrypto") if security else ()
        build_generator(Path(__file__).with_suffix(".c"), self._binary, "-lm", *tls)

    def command(
        self,
        server: Server | ExternalServer,
        point: Point,
        seconds: float,
        warmup_s: float,
        scripts: tuple[str, ...] = (),
        held: str = "",
        *,
        others: Sequence[Server | ExternalServer] = (),
    ) -> list[str]:
        """Return the command line for one run against a server.

        scripts: OFFICIAL_CLIENTS, REDIS_PY or REDISSON, or empty to use the server's fastest commands.
        held: if set, compete only for the locks `<held>:0` to `<held>:7`, which another client holds.
        others: further nodes on the same host, which get an equal share of the connections.
        """
        # Use new lock names: the previous run exited with some of its locks still held.
        prefix = held or f"{KEY_PREFIX}-{next(self._numbers)}"
        mode = scripts or (server.mode,)
        return [
            *(str(self._binary), "-m", *mode, "-h", server.host, "-p", str(server.port)),
            *("-c", str(point.connections), "-P", str(point.pipeline)),
            *("-d", str(seconds), "-w", str(warmup_s), "-k", prefix),
            *(("-s",) if held else ()),
            *(f"-p{node.port}" for node in others),
            *self._flags,
        ]


def random_arrivals(scripts: tuple[str, ...], cycles_per_s: int) -> tuple[str, ...]:
    """Return the options for the commands of `scripts` in an open loop, with Poisson arrivals."""
    assert scripts, "the first option is the mode"
    return (*scripts, "-r", str(cycles_per_s))


def parse_result(output: str, errors: str) -> dict[str, Any]:
    """Parse the JSON output of one run. Raises BenchError if there is no output."""
    if not output.strip():
        raise BenchError(f"the load generator failed: {errors.strip()}")
    found: dict[str, Any] = json.loads(output)
    return found


def parse_points(text: str) -> list[Point]:
    """Parse a list of load points, such as `1,64,16x16`. Raises ValueError, which argparse reports."""
    return [parse_point(word) for word in text.split(",")]


def parse_point(text: str) -> Point:
    """Parse `CONNECTIONS` or `CONNECTIONSxPIPELINE`. Raises ValueError, which argparse reports."""
    connections, _, pipeline = text.strip().partition("x")
    point = Point(int(connections), int(pipeline or 1))
    if not (1 <= point.connections <= 10_000 and 1 <= point.pipeline <= 1024):
        raise ValueError(text)
    return point
