"""No compiled module reads a narrowed attribute after a call that has not been reviewed."""

import re
import tomllib
from pathlib import Path

import pytest

from tests import ROOT
from tests.repository.tooling.narrowing import Risk, find_risks

pytestmark = [pytest.mark.standard, pytest.mark.timeout(600)]

SAMPLE = """
from collections.abc import Iterator

class Job:
    def __init__(self, name: str | None) -> None:
        self.name = name
        self.error: str | None = None

    @property
    def status(self) -> str | None:
        return self.error

    def attempt(self) -> None:
        self.error = None if self.error else "failed"

    def unsafe_after_assignment(self) -> object:
        self.error = None
        self.attempt()
        return self.error

    def unsafe_after_branch(self) -> object:
        if self.error is not None:
            self.attempt()
        else:
            self.error = ""
        return self.error

    def unsafe_in_loop(self) -> None:
        assert self.error
        for _ in range(2):
            len(self.error)
            self.attempt()

    def unsafe_after_yield(self) -> Iterator[str]:
        assert self.error
        yield ""
        yield self.error

    def unsafe_property(self) -> object:
        assert self.status
        self.attempt()
        return self.status

    def safe_local(self) -> object:
        error = self.error
        assert error
        self.attempt()
        return error, self.error

    def safe_constant(self) -> object:
        assert self.name
        self.attempt()
        return self.name

    def safe_without_call(self) -> object:
        self.attempt()
        return self.error if self.error else ""
"""


def test_audit_reports_exactly_the_unsafe_functions(tmp_path: Path) -> None:
    path = tmp_path / "sample.py"
    path.write_text(SAMPLE)
    reported = {risk.function for risk in find_risks([str(path)], [path])}
    assert reported == set(re.findall(r"unsafe_\w+", SAMPLE))


def test_compiled_modules_have_only_reviewed_risks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(ROOT)
    monkeypatch.syspath_prepend(ROOT / "scripts")
    from compile_modules import GROUPS, modules

    listed = tomllib.loads(Path(__file__).with_name("narrowing.toml").read_text())
    reviewed = {
        Risk(path, *site.split(": "), call)
        for path, sites in listed.items()
        for site, calls in sites.items()
        for call in calls.split()
    }
    compiled = [path for patterns in GROUPS.values() for path in modules(patterns)]
    found = find_risks(compiled, Path("resplock").rglob("*.py"))
    problems = [
        f"use a local variable, or review in narrowing.toml: {each}" for each in found - reviewed
    ]
    problems += [f"delete from narrowing.toml: {each}" for each in reviewed - found]
    assert not problems, "\n".join(sorted(problems))
