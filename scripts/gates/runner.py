"""Run gates one at a time, and store their passes.

Invariant: a pass is stored under a hash only if the gate's latest complete run with that hash exited with
status 0, had no unexpected skip, and ended with the inputs with which it started.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import time
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from scripts.gates import reports
from scripts.gates.catalog import Gate
from scripts.gates.inputs import input_hash
from scripts.gates.passes import Passes

_SELECTING_VARIABLES = ("ARGS", "MAKEFLAGS", "MAKELEVEL", "PYTEST_", "CONFORMANCE_", "RESPLOCK_")
"""The prefixes of variables that could make a gate test less than its command says."""


class Result(NamedTuple):
    """One row of the summary."""

    has_passed: bool
    status: str
    duration_s: float = 0


class Runner:
    """Runs gates in `root`. Each gate's log and reports are in build/gates/NAME."""

    def __init__(self, root: Path) -> None:
        self._root = root
        self.directory = root / "build" / "gates"
        self.directory.mkdir(parents=True, exist_ok=True)
        self._passes = Passes(root)

    def stored_result(self, gate: Gate) -> Result:
        """Return whether the gate has passed with its current inputs, and how long it took."""
        duration_s = self._passes.duration_s(gate.name, input_hash(gate, self._root))
        return (
            Result(False, "pending") if duration_s is None else Result(True, "passed", duration_s)
        )

    def run(self, gate: Gate, *, stores_pass: bool) -> Result:
        """Run the gate, even if it has passed before. A failure revokes that pass."""
        digest = input_hash(gate, self._root)
        output = self.directory / gate.name
        shutil.rmtree(output, ignore_errors=True)
        output.mkdir()
        command = gate.command.replace("{seed}", str(1 + int(digest[:7], 16)))
        print(f"== {gate.name}: {command}", flush=True)
        started = time.monotonic()
        status = self._execute(command, output)
        duration_s = time.monotonic() - started
        reports.write_durations(output)
        skips = reports.unexpected_skips(output)
        for skip in skips:
            print(f"unexpected skip: {skip}")
        if status:
            result = Result(False, f"FAILED with status {status}; see {output / 'log'}", duration_s)
        elif skips:
            result = Result(
                False, "FAILED: a skip is not in the catalog's EXPECTED_SKIPS", duration_s
            )
        else:
            result = Result(True, "passed", duration_s)
        if not result.has_passed:
            self._passes.revoke(gate.name, digest)
        elif stores_pass and input_hash(gate, self._root) == digest:
            self._passes.store(gate.name, digest, duration_s)
        print(f"== {gate.name}: {result.status} ({_minutes(duration_s)})", flush=True)
        return result

    def _execute(self, command: str, output: Path) -> int:
        """Run a command, copy its output to the log, and return its exit status."""
        environment = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(_SELECTING_VARIABLES)
        }
        environment.update(TEST_REPORTS=str(output), PYTHONDONTWRITEBYTECODE="")
        # With -i, tee outlives a Ctrl-C, so the command can still write while it cleans up.
        tee = subprocess.Popen(["tee", "-i", output / "log"], stdin=subprocess.PIPE)
        with (
            tee,
            subprocess.Popen(
                ["sh", "-c", command],
                cwd=self._root,
                env=environment,
                stdin=subprocess.DEVNULL,
                stdout=tee.stdin,
                stderr=subprocess.STDOUT,
            ) as process,
        ):
            status = process.wait()
            try:
                tee.communicate(timeout=10)
            except subprocess.TimeoutExpired:  # a daemon that the command started has the pipe open
                tee.terminate()
        return status


def _minutes(duration_s: float) -> str:
    return "{}:{:02}".format(*divmod(round(duration_s), 60))


def summary(gates: Sequence[Gate], results: Sequence[Result]) -> str:
    """Return a table with each gate's time and status."""
    rows = [(gate.name, each.duration_s, each.status) for gate, each in zip(gates, results)]
    passed = f"{sum(each.has_passed for each in results)} of {len(results)} passed"
    rows.append(("total", sum(each.duration_s for each in results), passed))
    return "\n".join(f"{name:16}{_minutes(time_s):>7}  {status}" for name, time_s, status in rows)
