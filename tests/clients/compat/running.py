"""Run one suite in one mode.

Our programs can request a fault by printing a line such as `{"ask": "kill leader"}`. They continue once they
read a line from stdin.
"""

import json
import os
import subprocess
import tempfile
import threading
import time
from pathlib import Path

from tests.clients.compat.servers import REDIS, THREE_NODES_TLS, Server, Servers
from tests.clients.compat.suite import FAILED, PROGRAMS, Case, Mode, Outcome, Run, Suite
from tests.framework import certificates
from tests.framework.fetching import CannotFetch, fetch
from tests.framework.origins import Fetched, Npm

_STARTS = "the suite starts"
"""The case that fails if a suite reports no cases. The same failure on Redis does not excuse it."""


class Runner:
    """Runs suites, and caches each suite's failures on Redis for each protocol version."""

    def __init__(self, servers: Servers) -> None:
        self._servers = servers
        self._on_redis: dict[tuple[str, str, int | None], frozenset[str]] = {}

    def run(self, suite: Suite, mode: Mode) -> Outcome:
        """Run a suite against this mode's server, and determine which failures also occur on Redis."""
        try:
            fetched = fetch(suite.origin)
        except CannotFetch as error:
            return Outcome(suite, mode, [], 0.0, str(error))
        began = time.monotonic()
        cases = self._cases(suite, mode, fetched, mode.server)
        seconds = time.monotonic() - began
        failing = frozenset(case.name for case in cases if case.outcome == FAILED)
        if mode.server == REDIS:
            self._on_redis[_key(suite, mode)] = also = failing
        else:
            also = self._fail_on_redis(suite, mode, fetched) if failing else frozenset()
        return Outcome(suite, mode, cases, seconds, "", also - {_STARTS})

    def _fail_on_redis(self, suite: Suite, mode: Mode, fetched: Fetched) -> frozenset[str]:
        """Return the names of the cases that fail on Redis."""
        if not any(each.server == REDIS for each in suite.modes):
            return frozenset()
        key = _key(suite, mode)
        if key not in self._on_redis:
            cases = self._cases(suite, mode, fetched, REDIS)
            self._on_redis[key] = frozenset(c.name for c in cases if c.outcome == FAILED)
        return self._on_redis[key]

    def _cases(self, suite: Suite, mode: Mode, fetched: Fetched, kind: str) -> list[Case]:
        server = self._servers.get(kind)
        host, port = server.address
        with tempfile.TemporaryDirectory(prefix="resplock-compat-run-") as scratch:
            run = Run(
                suite,
                mode._replace(server=kind, way="standalone") if kind == REDIS else mode,
                fetched,
                host,
                port,
                server.addresses,
                Path(scratch),
            )
            if suite.prepare is not None:
                suite.prepare(run)
            printed, error = _converse(run, server)
            cases = suite.parse(run.report, printed)
        if error:
            cases.append(Case("the suite ends by itself", FAILED, error))
        if not cases:
            cases.append(Case(_STARTS, FAILED, _last_line(printed)))
        return cases


def _key(suite: Suite, mode: Mode) -> tuple[str, str, int | None]:
    """Return the cache key for a result on Redis: the suite and the protocol version."""
    return suite.library, suite.what, mode.protocol


def _converse(run: Run, server: Server) -> tuple[str, str]:
    """Run a suite and serve its requests. Return its output, and a description of any abnormal exit."""
    overdue = threading.Event()
    lines = []
    with subprocess.Popen(
        run.suite.command(run),
        cwd=run.fetched.source,
        env=environment(run, _tls(run)),
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        errors="replace",
    ) as process:

        def end() -> None:
            overdue.set()
            process.kill()

        deadline = threading.Timer(run.suite.deadline_s, end)
        deadline.start()
        try:
            assert process.stdout is not None
            for line in process.stdout:
                lines.append(line)
                if asked := _asked(line):
                    server.do(asked)
                    assert process.stdin is not None
                    process.stdin.write("done\n")
                    process.stdin.flush()
            process.wait()
        finally:
            deadline.cancel()
            process.kill()
    late = f"it did not end within {run.suite.deadline_s:.0f} s" if overdue.is_set() else ""
    return "".join(lines), late


def _asked(line: str) -> str:
    """Return the request in a line of output, or "" if there is none."""
    if not line.startswith('{"ask"'):
        return ""
    return str(json.loads(line)["ask"])


def environment(run: Run, tls_files: dict[str, str] | None) -> dict[str, str]:
    """Return the suite's environment, which adds the library's path and the run's parameters."""
    variables = {name: value for name, value in os.environ.items() if name[:9] != "RESPLOCK_"}
    variables["COMPAT_RUN"] = json.dumps(
        {
            "host": run.host,
            "port": run.port,
            "addresses": run.addresses,
            "way": run.mode.way,
            "protocol": run.mode.protocol,
            "server": run.mode.server,
            "nodes": len(run.addresses),
            "tls": tls_files,
        }
    )
    if isinstance(run.suite.origin, Npm):
        variables["NODE_PATH"] = str(run.fetched.packages)
        if run.suite.at_6379:
            variables["NODE_OPTIONS"] = f"--require={PROGRAMS / 'port_6379' / 'redirect.cjs'}"
    else:
        path = [str(run.fetched.packages), str(PROGRAMS)]
        if run.suite.at_6379:
            path.insert(0, str(PROGRAMS / "port_6379"))
        variables["PYTHONPATH"] = os.pathsep.join(path)
        variables["PYTHONDONTWRITEBYTECODE"] = "1"
    return {**variables, **run.suite.environment}


def _tls(run: Run) -> dict[str, str] | None:
    """Return the client's TLS files, keyed by the names that most libraries use."""
    if run.mode.server != THREE_NODES_TLS:
        return None
    return dict(
        zip(("ca", "cert", "key"), map(str, certificates.shared().client_files), strict=True)
    )


def _last_line(printed: str) -> str:
    lines = [line.strip() for line in printed.splitlines() if line.strip()]
    return lines[-1] if lines else "it printed nothing"
