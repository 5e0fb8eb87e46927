"""Build and run the programs that compete for the lock.

Each takes the arguments ADDRESSES CA_FILE USER PASSWORD KEY WAITERS SECONDS. It connects its waiters, lets
them start acquires for SECONDS, and then prints a line with the fields of `Grant` for each acquire.
"""

import secrets
import sys
from collections.abc import Sequence
from pathlib import Path

from bench.contention.metrics import Grant
from bench.systems.security import KEY_PREFIX, PASSWORD, USER
from bench.systems.servers import ROOT, Server, fetch_go, find_program, output_of

SOURCES = Path(__file__).parent
BUILD = ROOT / "build" / "contention"


def go(system: str) -> list[str]:
    """Build the Go driver, and return its command for `resplock` or `etcd`. Raises BenchError."""
    output_of([fetch_go(), "build", "-o", str(BUILD / "driver")], SOURCES)
    return [str(BUILD / "driver"), system]


def redis_py() -> list[str]:
    """Return the command of the redis-py driver."""
    return [sys.executable, str(SOURCES / "redis_py.py")]


def redisson() -> list[str]:
    """Build the Redisson driver, and return its command. Raises BenchError."""
    maven, javac, java = (
        find_program(name, "install JDK 25 and Maven") for name in ("mvn", "javac", "java")
    )
    output_of(
        [maven, "-q", "-B", "dependency:copy-dependencies", f"-DoutputDirectory={BUILD}"], SOURCES
    )
    path = f"{BUILD}:{BUILD}/*"
    output_of([javac, "-proc:none", "-d", str(BUILD), "-cp", path, "RedissonDriver.java"], SOURCES)
    return [java, "-cp", path, "RedissonDriver"]


def run(command: list[str], nodes: Sequence[Server], waiters: int, seconds: float) -> list[Grant]:
    """Run a driver on a new lock. Raises BenchError if any acquire or release fails."""
    security = nodes[0].security
    assert security is not None, "the drivers always use TLS"
    addresses = ",".join(f"{node.host}:{node.port}" for node in nodes)
    key = f"{KEY_PREFIX}-{secrets.token_hex(4)}"
    output = output_of(
        [*command, addresses, security.ca, USER, PASSWORD, key, str(waiters), str(seconds)]
    )
    return [Grant(*map(int, line.split())) for line in output.splitlines()]
