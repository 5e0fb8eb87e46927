"""Imports point one way, in the product and in the tests, and the pure packages stay pure."""

import ast
import re
import subprocess
import sys
from functools import cache
from pathlib import Path

from tests import ROOT


def test_import_contracts_hold() -> None:
    program = Path(sys.executable).with_name("lint-imports")
    command = [str(program), "--no-logo"] if program.exists() else ["lint-imports", "--no-logo"]
    outcome = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    assert outcome.returncode == 0, outcome.stdout + outcome.stderr


@cache
def imports_in(directory: str) -> list[tuple[Path, str]]:
    """Return each import below a directory, with its file. `from a import b` counts as `a.b`."""
    found = []
    for path in sorted((ROOT / directory).rglob("*.py")):
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.Import | ast.ImportFrom):
                package = f"{node.module}." if isinstance(node, ast.ImportFrom) else ""
                found += [(path.relative_to(ROOT), package + each.name) for each in node.names]
    assert found
    return found


def is_in(name: str, *packages: str) -> bool:
    """Return whether a dotted name is in one of these packages, which must exist."""
    assert all(ROOT.joinpath(*each.split(".")).is_dir() for each in packages)
    return any(f"{name}.".startswith(f"{each}.") for each in packages)


def test_nothing_imports_from_test_module() -> None:
    """What tests share belongs in a harness beside them, in a conftest.py or in tests/framework."""
    modules = {
        ".".join(path.relative_to(ROOT).with_suffix("").parts)
        for path in ROOT.glob("tests/**/test_*.py")
    }
    assert __name__ in modules
    assert [
        (path, name)
        for path, name in imports_in("tests") + imports_in("scripts")
        if name in modules or name.rpartition(".")[0] in modules
    ] == []


def test_only_integration_tests_import_from_their_folder() -> None:
    """What suites share belongs in tests/framework."""
    assert [
        (path, name)
        for path, name in imports_in("tests") + imports_in("scripts")
        if is_in(name, "tests.integration") and not path.is_relative_to("tests/integration")
    ] == []


def test_framework_imports_no_suite() -> None:
    """It borrows only the simulator's linearizability checker."""
    allowed = "tests.framework", "tests.simulation.sim.checkers"
    assert [
        (path, name)
        for path, name in imports_in("tests/framework")
        if is_in(name, "tests") and name != "tests.ROOT" and not is_in(name, *allowed)
    ] == []


def test_benchmarks_do_not_import_tests() -> None:
    """That would select the pure-Python build."""
    assert [(path, name) for path, name in imports_in("bench") if is_in(name, "tests")] == []


def test_framework_lists_its_modules() -> None:
    inits = list((ROOT / "tests" / "framework").rglob("__init__.py"))
    assert inits
    for init in inits:
        modules = {path.stem for path in init.parent.glob("[!_]*.py")}
        missing = modules - set(re.findall(r"\w+", init.read_text()))
        assert all(name.startswith("test_") for name in missing), missing


def test_each_package_lists_its_modules() -> None:
    inits = list((ROOT / "resplock").rglob("__init__.py"))
    assert inits
    for init in inits:
        text = init.read_text()  # what it imports needs no word in its docstring
        modules = {path.stem for path in init.parent.glob("*.py")} - {"__init__", "__main__"}
        missing = {name for name in modules if not re.search(rf"\b{name}\b", text)}
        assert not missing, init
