"""Run `python -m tests.simulation.sim` in its own processes, and read the result from its output."""

import os
import re
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

from tests import ROOT
from tests.campaigns.safety.results import SimulatorResult
from tests.campaigns.safety.rounds import cleanup

_DEADLINE_PER_SEED_S = 300


def run(seeds: range, log: Path) -> SimulatorResult:
    """Run the seeds, and save the output in `log`."""
    words = [
        sys.executable,
        "-m",
        "tests.simulation.sim",
        f"--start={seeds.start}",
        f"--seeds={len(seeds)}",
    ]
    with log.open("w") as output:
        process = subprocess.Popen(words, cwd=ROOT, stdout=output, stderr=output, process_group=0)

    def kill_workers() -> None:
        if process.poll() is None:
            os.killpg(process.pid, signal.SIGKILL)
            process.wait()

    with cleanup(kill_workers), suppress(subprocess.TimeoutExpired):
        process.wait(_DEADLINE_PER_SEED_S * len(seeds))
    return parse(seeds, log.read_text(), process.returncode)


def parse(seeds: range, output: str, status: int) -> SimulatorResult:
    """Return the result of a campaign, given its output and exit status."""
    failed = [int(seed) for seed in re.findall(r"[\r\n]seed (\d+): ", output)]
    totals = re.search(r"undecided for (\d+) of (\d+) lock histories", output)
    if totals is None or status != bool(failed):
        return SimulatorResult(seeds, failed, error=f"it ended with status {status}")
    return SimulatorResult(seeds, failed, histories=int(totals[2]), undecided=int(totals[1]))
