"""bench.width runs its loads on real servers, and prints its tables."""

import subprocess
import sys
from pathlib import Path

import pytest

from bench.width import __main__ as program
from bench.width import report
from tests import ROOT
from tests.framework.platforms import needs_linux


@needs_linux
@pytest.mark.timeout(600)
def test_smoke(tmp_path: Path) -> None:
    path = tmp_path / "width.json"
    command = [sys.executable, "-m", "bench.width", "--smoke", "--json", str(path)]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    results = program.load(path)
    assert list(results.rows) == program.SMOKE_LOADS
    assert [row.failures for row in results.rows.values() if row.failures] == []
    assert results.unpublishable
    assert done.stdout == report.sections(results) + "\n"
