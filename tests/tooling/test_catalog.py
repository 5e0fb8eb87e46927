"""The gates run every test, judging by the pytest commands that `make --dry-run` prints for them."""

from __future__ import annotations

import os
import re
import shlex
import subprocess
import tomllib
from collections import Counter
from functools import cache
from pathlib import Path

import pytest
import yaml
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from scripts.gates.catalog import CI, LAST_RELEASE, NIGHTLY, RELEASE, Gate
from tests.framework import tiers
from tests.kubernetes.__main__ import PYTEST as KUBERNETES_PYTEST
from tests.releases.checkout import COMMITS

ROOT = Path(__file__).parents[2]
Group = tuple[Path, str]
"""The tests of one tier in one file."""
NEUTRAL_OPTION = re.compile(r"(?<!\S)((-n|--dist|--timeout)[ =]\w+|-[qsvx]|-rP)(?!\S)")
"""The options that do not select tests."""


@cache
def all_groups() -> set[Group]:
    files = (ROOT / "tests").rglob("test_*.py")
    return {(path, tier) for path in files for tier in tiers.possible_tiers(path, ROOT)}


def selected_groups(arguments: str) -> list[Group]:
    selected, paths = tiers.DEFAULT_TIERS, []
    for word in shlex.split(NEUTRAL_OPTION.sub("", arguments)):
        if word.startswith("--tier="):
            selected = tiers.parse_tiers(word.removeprefix("--tier="))
        else:
            assert (ROOT / word).exists(), f"a gate selects only by tier and path, not by {word}"
            paths.append(f"{ROOT / word}/")
    return [
        (path, tier)
        for path, tier in all_groups()
        if tier in selected and (not paths or f"{path}/".startswith(tuple(paths)))
    ]


@cache
def groups_of(gate: Gate) -> list[Group]:
    script = ""
    for program, *words in map(shlex.split, gate.command.split("&&")):
        if program == "make":
            command = ["make", "--dry-run", "--no-builtin-rules", "VENV_CHANGED=", *words]
            script += subprocess.check_output(
                command, cwd=ROOT, env={"PATH": os.environ["PATH"]}, text=True
            )
    script = script.replace("\\\n", "").replace("-m tests.kubernetes", " ".join(KUBERNETES_PYTEST))
    return [
        group for each in re.findall("-m pytest (.*)", script) for group in selected_groups(each)
    ]


def test_ci_and_nightly_set_run_every_test() -> None:
    assert all_groups() - {group for gate in (*CI, *NIGHTLY) for group in groups_of(gate)} == set()


def test_ci_runs_each_test_of_its_tiers_once() -> None:
    expected = {group: 1 for group in all_groups() if group[1] in ("fast", "standard", "chart")}
    assert Counter(group for gate in CI for group in groups_of(gate)) == expected


@pytest.mark.parametrize(("tier", "target"), tiers.TIERS.items())
def test_target_runs_its_whole_tier(tier: str, target: str) -> None:
    missing = all_groups() - set(groups_of(Gate(tier, 0, f"make {target}")))
    assert [group for group in missing if group[1] == tier] == []


def test_gate_names_are_unique_and_their_paths_exist() -> None:
    gates = {*RELEASE, *NIGHTLY}
    assert len({gate.name for gate in gates}) == len(gates)
    paths = [path for gate in gates for path in re.findall(r"tests/[\w/.]+", gate.command)]
    assert [path for path in paths if not (ROOT / path).exists()] == []


def test_release_check_includes_ci_and_fits_two_hours() -> None:
    assert set(CI) < set(RELEASE)
    assert sum(gate.budget_minutes for gate in RELEASE if gate.name != "release-build") <= 120


def test_release_check_tests_clients_of_last_release() -> None:
    assert list(COMMITS)[-1] == LAST_RELEASE


def test_nightly_workflow_runs_each_gate_within_half_of_job_limit() -> None:
    workflow = yaml.safe_load((ROOT / ".github/workflows/nightly.yml").read_text())
    jobs = [job.split() for job in workflow["jobs"]["nightly"]["strategy"]["matrix"]["gates"]]
    minutes = {gate.name: gate.budget_minutes for gate in NIGHTLY}
    assert sorted(name for job in jobs for name in job) == sorted(minutes)
    assert [job for job in jobs if sum(minutes[name] for name in job) > 180] == []


def test_only_test_modules_define_tests() -> None:
    definition = re.compile(r"^((async )?def test_|class Test[A-Z])", re.MULTILINE)
    others = [path for path in (ROOT / "tests").rglob("*.py") if not path.match("test_*.py")]
    assert [path for path in others if definition.search(path.read_text())] == []


def test_constraints_pin_every_dependency_within_its_range() -> None:
    lines = re.findall(r"^(\S+)==(\S+)$", (ROOT / "constraints.txt").read_text(), re.MULTILINE)
    pins = {canonicalize_name(name): version for name, version in lines}
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    for group in (project["dependencies"], *project["optional-dependencies"].values()):
        for required in map(Requirement, group):
            pin = pins.get(canonicalize_name(required.name))
            is_pinned = pin is not None and pin in required.specifier
            assert is_pinned or required.name == "resplock", f"{required}: run `make constraints`"
