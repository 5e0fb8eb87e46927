"""Suites in which workers use a library on a follower while the leader is killed repeatedly."""

import sys
from collections.abc import Sequence
from dataclasses import replace

import redis

from tests.clients.compat import parsing
from tests.clients.compat.lock_programs import GO_LIBRARIES, PHP_LIBRARIES, node_library
from tests.clients.compat.servers import THREE_NODES
from tests.clients.compat.suite import PROGRAMS, Mode, Run, Suite
from tests.framework.origins import Installed

MODE = Mode("standalone, three nodes", THREE_NODES)
_PROGRAM = str(PROGRAMS / "failovers.py")

REDIS_PY = Suite(
    library="redis-py",
    origin=Installed(("redis-py", redis.__version__)),
    what="failovers",
    modes=[MODE],
    command=lambda run: [sys.executable, _PROGRAM, "redis-py"],
    parse=parsing.json_lines,
)
_OTHERS = {each.library: each for each in (*GO_LIBRARIES, *PHP_LIBRARIES)}
LIBRARIES: Sequence[Suite] = (
    REDIS_PY,
    node_library("ioredis", "ioredis@6.0.0", program="by_hand"),
    _OTHERS["go-redis"],
    _OTHERS["Predis"],
)


def failovers(suite: Suite, kills: int, still_s: float) -> Suite:
    """Return a suite that runs this suite's library in programs/failovers.py, which defines the
    parameters."""

    def command(run: Run) -> list[str]:
        python, _, *library = suite.command(run)
        return [python, _PROGRAM, str(kills), str(still_s), *library]

    return replace(
        suite,
        what="failovers",
        modes=[MODE],
        command=command,
        deadline_s=60.0 + 20 * kills,
    )
