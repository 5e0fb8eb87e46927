"""The launcher: a child of the test process that owns a test cluster's nodes and data directory.

It imports the server once and forks it for each node, so a node starts without the cost of the imports. If
the server is in another environment, each fork runs that executable instead. The test process sends the
launcher one JSON request per line on stdin, and reads one JSON reply per line from stdout.

Invariant: however the test process exits, even by SIGKILL, the launcher kills the nodes and deletes the
directory. It runs in its own session, so signals for the test's process group do not reach it.
"""

import contextlib
import json
import multiprocessing
import os
import select
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
from multiprocessing.process import BaseProcess
from pathlib import Path
from typing import Any

from resplock.testing.server_package import find_server

_PARENT_POLL_INTERVAL_S = 0.2


class ClusterError(Exception):
    """A test cluster failed to start, or did not reach the expected state in time."""


# --- in the test process --------------------------------------------------------------------------


class Launcher:
    """The test process's handle on a launcher. Thread-safe."""

    def __init__(self) -> None:
        server = find_server()
        self.directory = Path(tempfile.mkdtemp(prefix="resplock-test-"))
        self._owner_pid = os.getpid()
        self._lock = threading.Lock()
        # The application's RESPLOCK_* variables must not configure the nodes.
        environment = {
            name: value for name, value in os.environ.items() if not name.startswith("RESPLOCK_")
        }
        environment["PYTHONPATH"] = os.pathsep.join(map(os.path.abspath, server.search_path))
        environment["RESPLOCK_BIN"] = server.executable
        program = f"import {__name__} as launcher; launcher.main()"
        self._process = subprocess.Popen(
            [sys.executable, "-P", "-c", program, str(self.directory), str(self._owner_pid)],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            env=environment,
            start_new_session=True,
            text=True,
        )

    def start(self, node_id: str, arguments: list[str], log: Path) -> None:
        """Run `resplock serve` with these arguments, and append its output to `log`."""
        self._request("start", node_id, arguments, str(log))

    def send_signal(self, node_id: str, number: int) -> None:
        """Send a signal to a node, unless it has exited."""
        self._request("signal", node_id, number)

    def exit_status(self, node_id: str) -> int | None:
        """Return a node's exit status (-N after signal N), or None if it is still running."""
        status: int | None = self._request("poll", node_id)
        return status

    def close(self) -> None:
        """Kill the nodes and delete the directory. Does nothing in a fork of the test process."""
        if os.getpid() == self._owner_pid:
            with self._lock:
                # Closing stdin is not enough: a fork of the test process may keep the pipe open.
                self._process.communicate(json.dumps(["exit"]) + "\n")
            shutil.rmtree(self.directory, ignore_errors=True)  # in case the launcher was killed

    def _request(self, *request: object) -> Any:
        requests, replies = self._process.stdin, self._process.stdout
        assert requests is not None
        assert replies is not None
        with self._lock:
            if requests.closed:
                raise ClusterError("the cluster has been closed")
            # If the launcher has exited, the empty reply below reports it.
            with contextlib.suppress(BrokenPipeError):
                os.write(requests.fileno(), json.dumps(request).encode() + b"\n")
            reply = replies.readline()
        if not reply:
            raise ClusterError("the process that runs the nodes has exited; see its stderr")
        return json.loads(reply)


# --- in the launcher process ----------------------------------------------------------------------


def main() -> None:
    """Serve requests until the test process exits or asks the launcher to exit."""
    directory, parent_pid = sys.argv[1], int(sys.argv[2])
    executable = os.environ.pop("RESPLOCK_BIN")
    nodes: dict[str, BaseProcess] = {}
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    try:
        if not executable:
            import resplock.cli.serve
            import resplock.server.app  # noqa: F401 - imported once for all nodes

        # The parent PID changes when the test process dies, even if a fork of it keeps stdin open.
        while os.getppid() == parent_pid:
            if select.select([sys.stdin], [], [], _PARENT_POLL_INTERVAL_S)[0]:
                request = json.loads(sys.stdin.readline() or '["exit"]')
                if request == ["exit"]:
                    break
                reply = _execute(request, nodes, executable)
                os.write(sys.stdout.fileno(), json.dumps(reply).encode() + b"\n")
    except BrokenPipeError:
        pass  # the test process exited before it read the reply
    finally:
        # A SIGTERM must not interrupt the cleanup.
        signal.signal(signal.SIGTERM, signal.SIG_IGN)
        for node in nodes.values():
            node.kill()
            node.join()
        shutil.rmtree(directory, ignore_errors=True)
    os._exit(0)  # skip the interpreter's slow teardown, which the test would wait for


def _execute(request: list[Any], nodes: dict[str, BaseProcess], executable: str) -> int | None:
    """Execute a request, and return the exit status of the node that it names."""
    action, node_id, *details = request
    if action == "start":
        node = multiprocessing.get_context("fork").Process(
            target=_serve, args=(executable, *details)
        )
        node.start()
        nodes[node_id] = node
    elif action == "signal" and nodes[node_id].is_alive():
        pid = nodes[node_id].pid
        assert pid is not None
        os.kill(pid, details[0])
    return nodes[node_id].exitcode


def _serve(executable: str, arguments: list[str], log: str) -> None:
    """Run a node in a fork of the launcher."""
    from resplock import cli
    from resplock.cli.common.prctl import set_parent_death_signal

    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    set_parent_death_signal()
    with open(log, "ab") as file:
        os.dup2(file.fileno(), sys.stdout.fileno())
        os.dup2(file.fileno(), sys.stderr.fileno())
    if executable:
        # These variables describe the test's Python, and would make the server's import the wrong packages.
        for name in ("PYTHONPATH", "PYTHONHOME"):
            os.environ.pop(name, None)
        os.execv(executable, [executable, "serve", *arguments])
    cli.main(["serve", *arguments], prog_name="resplock")
