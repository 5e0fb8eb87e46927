"""The clients under test, and how to build and start the driver of each."""

from __future__ import annotations

import shutil
import subprocess
import sys
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import NamedTuple

from tests.compat.fetching import fetch
from tests.compat.suite import Go, Maven, Npm

DRIVERS = Path(__file__).parent / "drivers"
EXAMPLES = Path(__file__).parents[2] / "examples"

IOREDIS = Npm(("ioredis@6.0.0",))
GO_REDIS = Go(("github.com/redis/go-redis/v9@v9.24.0",))
JEDIS = Maven(("redis.clients:jedis:7.5.3",))


class Client(NamedTuple):
    name: str
    command: Sequence[str]
    """The command that starts the driver, without the driver's arguments."""
    can_cancel_release: bool = False
    """Whether a cancellation may abort the release, so that the lock expires instead."""


PYTHON_CLIENTS = [
    Client("python", [sys.executable, str(DRIVERS / "python_sync.py")], can_cancel_release=True),
    Client(
        "asyncio", [sys.executable, str(DRIVERS / "python_asyncio.py")], can_cancel_release=True
    ),
    Client("run", [sys.executable, str(DRIVERS / "resplock_run.py")]),
]


def build_node(directory: Path) -> Client:
    (directory / "node_modules").symlink_to(fetch(IOREDIS).packages)
    shutil.copy(EXAMPLES / "lock.mjs", directory)
    return Client("node", ["node", shutil.copy(DRIVERS / "driver.mjs", directory)])


def build_go(directory: Path) -> Client:
    module = fetch(GO_REDIS).source
    example = (EXAMPLES / "lock.go").read_text().replace("func main()", "func demo()")
    (directory / "lock.go").write_text(example)
    sources = [directory / "lock.go", shutil.copy(DRIVERS / "driver.go", directory)]
    subprocess.run(["go", "build", "-o", directory / "driver", *sources], cwd=module, check=True)
    return Client("go", [str(directory / "driver")])


def build_java(directory: Path) -> Client:
    path = f"{directory}:{fetch(JEDIS).packages}/*"
    sources = [EXAMPLES / "Lock.java", DRIVERS / "Driver.java"]
    subprocess.run(["javac", "-d", directory, "-cp", path, *sources], check=True)
    return Client("java", ["java", "-XX:TieredStopAtLevel=1", "-cp", path, "Driver"])


EXAMPLE_BUILDERS: dict[str, Callable[[Path], Client]] = {
    "node": build_node,
    "go": build_go,
    "java": build_java,
}
"""Each function builds a driver in an empty directory. It raises CannotFetch if the toolchain is missing."""
