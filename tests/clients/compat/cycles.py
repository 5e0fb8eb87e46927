"""Run uncontended lock cycles with a real library, for bench.width to record.

usage: python -m tests.clients.compat.cycles LIBRARY KIND PORT KEY...

It installs the library, prints its version, and acquires and releases a lock of that KIND under each KEY.
The programs in programs/cycles take the same arguments from KIND on. They ask for a TTL of one hour, so
that the benchmark's standing holders outlast a load.
"""

import importlib.metadata
import os
import subprocess
import sys

from tests.clients.compat.catalogue import SUITES
from tests.clients.compat.suite import PROGRAMS
from tests.framework.fetching import CannotFetch, fetch
from tests.framework.origins import Debian, Fetched, Go, Installed, Maven, Npm, Origin

SOURCES = PROGRAMS / "cycles"
OWN_ORIGINS: dict[str, Origin] = {
    "redis-py": Installed(("redis", importlib.metadata.version("redis"))),
    "node-redlock": Npm(("redlock@5.0.0-beta.2", "ioredis@5")),
}
"""The other libraries have the version of their compatibility suite."""


def command_for(origin: Origin, fetched: Fetched) -> list[str]:
    """Return the command that runs the program for the library's language."""
    match origin:
        case Maven():
            return ["java", "-cp", f"{fetched.packages}/*", str(SOURCES / "RedissonCycles.java")]
        case Npm():
            return ["node", str(SOURCES / "cycles.cjs")]
        case Go():
            return ["go", "run", str(SOURCES / "cycles.go")]
        case Debian():
            return ["php", str(SOURCES / "cycles.php"), str(fetched.packages / "usr/share/php")]
        case _:
            return [sys.executable, str(SOURCES / "cycles.py")]


def main(library: str, *arguments: str) -> int:
    origin = OWN_ORIGINS.get(library) or next(
        suite.origin for suite in SUITES if suite.library.startswith(library)
    )
    try:
        fetched = fetch(origin)
    except CannotFetch as error:
        sys.exit(f"{library} cannot be installed: {error}")
    sys.stdout.write(origin.pinned[1])
    paths = dict.fromkeys(("NODE_PATH", "PYTHONPATH"), str(fetched.packages))
    command = [*command_for(origin, fetched), *arguments]
    return subprocess.call(command, cwd=fetched.source, env=os.environ | paths, stdout=sys.stderr)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
