"""Report case results to the runner, and request faults from it."""

import json
import os
import sys
import traceback
from collections import Counter
from collections.abc import Callable
from typing import Any

RUN: dict[str, Any] = json.loads(os.environ["COMPAT_RUN"])
"""The run's parameters: host and port of one node, addresses of all nodes, way, protocol, server, nodes, and
the TLS files.
"""
HAS_VERSIONS = RUN["server"] != "redis-server"
"""Whether the server is resplock, and so has the LOCK commands."""
IS_KILLED = HAS_VERSIONS
"""Whether programs request faults. A redis-server would lose its locks."""
KILLED = "the leader is killed" if RUN["nodes"] > 1 else "the node is killed and comes back"
"""The effect of `kill leader`, for use in case names."""


def redis_py_tls() -> dict[str, Any]:
    """Return redis-py's TLS arguments, if the server requires TLS."""
    files = RUN["tls"]
    if files is None:
        return {}
    names = {"ssl_ca_certs": "ca", "ssl_certfile": "cert", "ssl_keyfile": "key"}
    return {"ssl": True, **{name: files[file] for name, file in names.items()}}


def ask(what: str) -> None:
    """Ask the runner to act on the server, and wait until it has."""
    _print({"ask": what})
    sys.stdin.readline()


def judge(name: str, body: Callable[[], str | None]) -> None:
    """Run a case and report its result. A returned string is shown on the page as a note."""
    try:
        note = body()
    except Exception as error:  # noqa: BLE001 - a case may fail in any way
        traceback.print_exc()
        _print({"case": name, "outcome": "failed", "reason": f"{type(error).__name__}: {error}"})
    else:
        _print({"case": name, "outcome": "passed", "reason": note or ""})


def described(errors: Counter[str]) -> str:
    """Summarize the errors that reached the application."""
    if not errors:
        return "no error reached the program"
    parts = ", ".join(f"{times} {text}" for text, times in sorted(errors.items()))
    return f"errors that reached the program: {parts}"


def end() -> None:
    """Report that all cases have run."""
    _print({"end": True})


def _print(told: dict[str, Any]) -> None:
    sys.stdout.write(json.dumps(told) + "\n")
    sys.stdout.flush()
