"""Run gates one at a time, and keep their logs and results in build/gates.

Invariant: the log of a run that did not pass is never deleted. The gate's next run moves it to `failed/`.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import tempfile
import time
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

from scripts.gates import checkout, reports
from scripts.gates.catalog import Gate

_SELECTING_VARIABLES = ("ARGS", "MAKEFLAGS", "MAKELEVEL", "PYTEST_", "CONFORMANCE_", "RESPLOCK_")
"""The prefixes of variables that could make a gate test less than its command says."""


class Result(NamedTuple):
    """One row of the summary."""

    has_passed: bool
    status: str
    duration_s: float = 0
    commit: str = ""


NOT_RUN = Result(False, "not run")


class Runner:
    """Runs gates in `root`. Each gate's log and reports are in build/gates/NAME."""

    def __init__(self, root: Path) -> None:
        self._root = root
        self.directory = root / "build" / "gates"
        self.directory.mkdir(parents=True, exist_ok=True)

    def latest_result(self, gate: Gate) -> Result:
        """Return the result of the gate's latest run in this checkout, at any commit."""
        output = self.directory / gate.name
        try:
            return Result(**json.loads((output / "result.json").read_text()))
        except (FileNotFoundError, ValueError):
            return Result(False, "not finished") if output.exists() else NOT_RUN

    def run(self, gate: Gate) -> Result:
        """Run the gate, even if it has passed before."""
        output = self._clear_output(gate)
        commit = checkout.commit(self._root)
        command = gate.command.replace("{seed}", str(checkout.seed(commit)))
        heading = f"== {gate.name} at {commit}: {command}"
        print(heading, flush=True)
        (output / "log").write_text(f"{heading}\n")
        started = time.monotonic()
        exit_status = self._execute(command, output)
        duration_s = time.monotonic() - started
        reports.write_durations(output)
        skips = reports.unexpected_skips(output)
        for skip in skips:
            print(f"unexpected skip: {skip}")
        if exit_status:
            status = f"FAILED with status {exit_status}; see {output / 'log'}"
        elif skips:
            status = "FAILED: a skip is not in the catalog's EXPECTED_SKIPS"
        else:
            status = "passed"
        result = Result(not exit_status and not skips, status, duration_s, commit)
        (output / "result.json").write_text(json.dumps(result._asdict()))
        print(f"== {gate.name}: {status} ({_minutes(duration_s)})", flush=True)
        return result

    def _clear_output(self, gate: Gate) -> Path:
        """Return the gate's directory, emptied for a new run."""
        output, failed = self.directory / gate.name, self.directory / "failed"
        if self.latest_result(gate).has_passed:
            shutil.rmtree(output)
        elif output.exists():
            failed.mkdir(exist_ok=True)
            ended = time.strftime("%Y%m%d-%H%M%S", time.gmtime(output.stat().st_mtime))
            output.replace(tempfile.mkdtemp(prefix=f"{gate.name}-{ended}-", dir=failed))
        output.mkdir()
        return output

    def _execute(self, command: str, output: Path) -> int:
        """Run a command, copy its output to the log, and return its exit status."""
        environment = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(_SELECTING_VARIABLES)
        }
        environment.update(
            TEST_REPORTS=str(output), PYTHONDONTWRITEBYTECODE="", INSTALL_SYSTEM_PACKAGES="1"
        )
        # With -i, tee outlives a Ctrl-C, so the command can still write while it cleans up.
        tee = subprocess.Popen(["tee", "-a", "-i", output / "log"], stdin=subprocess.PIPE)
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


def summary(results: Mapping[Gate, Result]) -> str:
    """Return a table with each gate's budget, time and status, and their totals."""
    budget_s = 60 * sum(gate.budget_minutes for gate in results)
    total_s = sum(each.duration_s for each in results.values())
    total = f"{sum(each.has_passed for each in results.values())} of {len(results)} passed"
    if total_s > budget_s:
        total += f"; {_minutes(total_s - budget_s)} over budget"
    rows = [("gate", "budget", "time", "commit", "status")]
    for gate, each in results.items():
        budget = _minutes(60 * gate.budget_minutes)
        rows.append((gate.name, budget, _minutes(each.duration_s), each.commit, each.status))
    rows.append(("total", _minutes(budget_s), _minutes(total_s), "", total))
    return "\n".join("{:24}{:>8}{:>8}  {:16}{}".format(*row) for row in rows)
