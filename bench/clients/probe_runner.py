"""Run the latency probe, `bench.clients.probe`, as a subprocess during a measurement."""

import json
import subprocess
import sys
from types import TracebackType
from typing import NamedTuple, Self

from bench.systems.servers import ROOT, BenchError, Server


class PingStats(NamedTuple):
    """The PING count and latency percentiles that one probe measured."""

    pings: int
    p50_ms: float
    p99_ms: float
    max_ms: float


class Probe:
    """A context manager that starts a probe process. It sends PINGs from `start` until the block exits."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._process: subprocess.Popen[str] | None = None
        self._result: PingStats | None = None

    @property
    def result(self) -> PingStats:
        """The probe's result, available after the `with` block has exited."""
        assert self._result is not None, "the probe has not finished"
        return self._result

    def __enter__(self) -> Self:
        self._process = subprocess.Popen(
            [sys.executable, "-m", "bench.clients.probe", str(self._server.port)],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            cwd=ROOT,
        )
        assert self._process.stdout is not None
        if self._process.stdout.readline() != "ready\n":
            self._stop()
            raise BenchError(f"the probe cannot reach {self._server.name}")
        return self

    def start(self) -> None:
        """Start sending PINGs."""
        assert self._process is not None, "the probe is not ready"
        assert self._process.stdin is not None
        self._process.stdin.write("begin\n")
        self._process.stdin.flush()

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        assert self._process is not None, "the probe is not ready"
        try:
            output, _ = self._process.communicate()
        finally:
            self._stop()
        if error is not None:
            return
        if self._process.returncode:
            raise BenchError(f"the probe failed with status {self._process.returncode}")
        self._result = PingStats(**json.loads(output))

    def _stop(self) -> None:
        assert self._process is not None
        with self._process as process:
            if process.poll() is None:
                process.kill()
