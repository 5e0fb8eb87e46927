"""The compiled build (`scripts/compile_modules.py`): when it is used, and that it matches pure Python."""

import os
import subprocess
import sys
from importlib.machinery import EXTENSION_SUFFIXES
from importlib.util import find_spec
from pathlib import Path

import pytest

from resplock import compiled
from tests import ROOT

TESTS = """
import sys, pytest
from resplock import compiled
compiled.use_pure_python = lambda: None
import resplock.raft.core, resplock.resp.parser, resplock.script.compiler, resplock.state.table
for part in (resplock.raft.core, resplock.resp.parser, resplock.script.compiler, resplock.state.table):
    assert not part.__file__.endswith(".py"), part.__file__
sys.exit(pytest.main(["-q", "-p", "no:cacheprovider", *sys.argv[1:]]))
"""
NODE_TESTS_WITH_MOCKS = (
    "blocking/test_connection_lease",
    "blocking/test_item_reports",
    "blocking/test_waiters",
    "blocking/test_waiting",
    "cluster/test_upgrade",
    "recovery/test_consistency_check",
    "recovery/test_poison_entries",
    "recovery/test_taint",
    "requests/test_forwarded_outcomes",
    "requests/test_idempotent_set",
    "requests/test_pipeline",
    "requests/test_query_window",
    "requests/test_reads",
    "requests/test_reply_order",
    "test_users_barrier",
)
"""Compiled code ignores monkeypatches, and rejects a mock of the wrong type."""
SUITES = {
    "raft": ("tests/unit/raft",),
    "node": (
        "tests/unit/node",
        *(f"--ignore=tests/unit/node/{name}.py" for name in NODE_TESTS_WITH_MOCKS),
    ),
    "state": ("tests/unit/state", "-k", "not model and not _redis and not when_patched"),
    "heap": ("tests/unit/server/process/test_heap.py", "-k", "bounded_slices"),
    "scripts": ("tests/unit/script",),
    "requests": tuple(
        f"tests/unit/resp/test_{name}.py" for name in ("parser_redis", "binding", "replies")
    ),
}
"""Tests that replace nothing: they can be run on the compiled build, too. tests/integration/differential has
the models.
"""


@pytest.mark.slow
@pytest.mark.timeout(300)
@pytest.mark.parametrize("suite", SUITES.values(), ids=SUITES)
def test_compiled_build_passes_unit_tests(suite: tuple[str, ...]) -> None:
    assert compiled.is_current(), "no machine code of these sources: run `make compile`"
    words = [sys.executable, "-c", TESTS, *suite]
    done = subprocess.run(words, cwd=ROOT, capture_output=True, text=True)
    assert not done.returncode, done.stdout


@pytest.fixture
def clone(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Path:
    """A package with two sources, as old as 50 and 100, and where its compiled modules go."""
    for name, stamp in (("hot.py", 50), ("cold.py", 100)):
        (tmp_path / name).touch()
        os.utime(tmp_path / name, (stamp, stamp))
    monkeypatch.setattr(compiled, "_PACKAGE", tmp_path)
    monkeypatch.setattr(compiled, "MADE", tmp_path / "made")
    monkeypatch.setattr(compiled, "CURRENT", tmp_path / "made" / "current")
    monkeypatch.setattr(sys, "meta_path", [*sys.meta_path])
    return tmp_path


def make(clone: Path, directory: str) -> Path:
    """Where the compiled module of hot.py is, in one compilation."""
    file = clone / "made" / directory / "resplock" / f"hot{EXTENSION_SUFFIXES[0]}"
    file.parent.mkdir(parents=True)
    file.touch()
    return file


def use(clone: Path, directory: str, stamp: int) -> None:
    (clone / "made" / "current").write_text(directory)
    os.utime(clone / "made" / "current", (stamp, stamp))


@pytest.mark.parametrize(("stamp", "expected"), [(200, True), (100, False), (70, False)])
def test_build_is_used_only_if_newer_than_sources(clone: Path, stamp: int, expected: bool) -> None:
    file = make(clone, "one")
    use(clone, "one", stamp)
    assert compiled.is_current() is expected
    compiled.choose()
    found = find_spec("resplock.hot")
    assert (found is not None and found.origin == str(file)) is expected


def test_unfinished_build_is_not_used(clone: Path) -> None:
    make(clone, "half")
    assert not compiled.is_current()
    compiled.choose()
    assert find_spec("resplock.hot") is None


def test_process_keeps_build_chosen_at_startup(clone: Path) -> None:
    first = make(clone, "first")
    use(clone, "first", 200)
    compiled.choose()
    make(clone, "second")
    use(clone, "second", 300)
    found = find_spec("resplock.hot")
    assert found is not None
    assert found.origin == str(first)
    compiled.use_pure_python()
    assert find_spec("resplock.hot") is None
