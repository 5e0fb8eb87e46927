"""The `tiers` and `timing` plugins, in a small project of their own."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests import ROOT

# `m` keeps these markers from counting as this file's own.
UNIT_TESTS = """
def test_plain(): pass
def test_redis(redis): pass
@m.timing
def test_timed(): pass
@m.slow
class TestSlow:
    def test_inherited(self): pass
    @m.nightly
    @m.parametrize("size", [pytest.param(1, marks=m.fast), 2])
    def test_sized(self, size): pass
"""
CONCURRENT_TESTS = """
import os
@m.parametrize("name", [
    pytest.param(f"alone{n}", marks=m.timing) if n % 3 == 0 else f"shared{n}" for n in range(60)
])
def test_work(name):
    for _ in range(2):
        with open("events", "a") as events:
            events.write(f"{name} ")
        sum(range(100_000))
        os.sched_yield()
"""


def run_pytest(root: Path, files: dict[str, str], *words: str) -> subprocess.CompletedProcess[str]:
    (root / "pytest.ini").touch()
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text("import pytest\n" + re.sub(r"\bm\.", "pytest.mark.", text))
    plugins = "--disable-plugin-autoload", "-ptests.framework.tiers", "-ptests.framework.timing"
    command = [sys.executable, "-m", "pytest", "-q", f"--basetemp={root}/tmp", *plugins, *words]
    return subprocess.run(
        command, cwd=root, env={"PYTHONPATH": str(ROOT)}, capture_output=True, text=True
    )


@pytest.mark.parametrize(
    ("option", "expected"),
    [
        ("--tier=fast", "plain sized[1]"),
        ("--tier=standard", "other redis timed"),
        ("--tier=slow,nightly", "inherited sized[2]"),
        ("tests", "inherited other plain redis sized[1] timed"),
    ],
)
def test_closest_marker_decides_tier(tmp_path: Path, option: str, expected: str) -> None:
    files = {"tests/unit/raft/test_a.py": UNIT_TESTS, "tests/test_b.py": "def test_other(): pass"}
    output = run_pytest(tmp_path, files, "--collect-only", option).stdout
    assert sorted(re.findall(r"::test_(\S+)", output)) == expected.split()


def test_files_of_other_tiers_are_not_imported(tmp_path: Path) -> None:
    files = dict.fromkeys(("test_a.py", "suite/conftest.py", "suite/test_b.py"), "import missing")
    done = run_pytest(
        tmp_path, {**files, "test_c.py": "@m.fast\ndef test_c(): pass"}, "--tier=fast"
    )
    assert done.returncode == 0, done.stdout


def test_marker_from_another_file_is_rejected(tmp_path: Path) -> None:
    files = {
        "shared.py": "pytestmark = m.slow",
        "test_a.py": "from shared import *\ndef test_a(): pass",
    }
    done = run_pytest(tmp_path, files, "--tier=standard")
    assert done.returncode == pytest.ExitCode.USAGE_ERROR
    assert "another file" in done.stderr


def test_timing_tests_overlap_no_other_test(tmp_path: Path) -> None:
    done = run_pytest(
        tmp_path, {"test_a.py": CONCURRENT_TESTS}, "-pxdist", "-n3", "--dist=worksteal"
    )
    assert "60 passed" in done.stdout, done.stdout + done.stderr
    running: set[str] = set()
    for name in (tmp_path / "events").read_text().split():
        running ^= {name}
        assert len(running) == 1 or not any(each.startswith("alone") for each in running)
