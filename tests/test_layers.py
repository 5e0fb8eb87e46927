"""import-linter's contracts hold: imports point one way, and the pure packages stay pure."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parent.parent


def test_import_contracts_hold() -> None:
    program = Path(sys.executable).with_name("lint-imports")
    command = [str(program), "--no-logo"] if program.exists() else ["lint-imports", "--no-logo"]
    outcome = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    assert outcome.returncode == 0, outcome.stdout + outcome.stderr


@pytest.mark.parametrize(
    ("importers", "forbidden"),
    [
        ("tests", r"tests(\.| import .*\b)e2e"),  # what suites share belongs in tests/framework
        ("scripts", r"tests(\.| import .*\b)e2e"),
        # The framework borrows only the simulator's linearizability checker.
        ("tests/framework", r"tests\b(?!\.(framework|sim\.checkers))"),
        ("bench", r"tests"),  # importing it would select the pure-Python build
    ],
)
def test_harness_imports_point_one_way(importers: str, forbidden: str) -> None:
    statement = re.compile(rf"^\s*(from|import) {forbidden}\b", re.MULTILINE)
    paths = {*(ROOT / importers).rglob("*.py")} - {*(ROOT / "tests" / "e2e").rglob("*.py")}
    assert paths
    assert [path for path in paths if statement.search(path.read_text())] == []


def test_framework_lists_its_modules() -> None:
    for init in (ROOT / "tests" / "framework").rglob("__init__.py"):
        modules = {path.stem for path in init.parent.glob("[!_]*.py")}
        missing = modules - set(re.findall(r"\w+", init.read_text()))
        assert all(name.startswith("test_") for name in missing), missing


def test_each_package_lists_its_modules() -> None:
    for init in (ROOT / "resplock").rglob("__init__.py"):
        text = init.read_text()  # what it imports needs no word in its docstring
        modules = {path.stem for path in init.parent.glob("*.py")} - {"__init__", "__main__"}
        missing = {name for name in modules if not re.search(rf"\b{name}\b", text)}
        assert not missing, init
