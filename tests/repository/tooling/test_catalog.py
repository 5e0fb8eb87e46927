"""The gates run every test, judging by the pytest commands that `make --dry-run` prints for them."""

import os
import re
import shlex
import subprocess
import sys
import tomllib
from collections import Counter
from collections.abc import Iterable
from functools import cache
from pathlib import Path

import pytest
import yaml
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from scripts.gates.catalog import CI, NIGHTLY, RELEASE, RELEASE_PARTS, Gate
from tests import ROOT
from tests.campaigns.kubernetes.__main__ import PYTEST as KUBERNETES_PYTEST
from tests.framework import tiers

pytestmark = pytest.mark.timeout(300)  # some tests start make for every gate

Group = tuple[Path, str]
"""The tests of one tier in one file."""
NEUTRAL_OPTION = re.compile(r"(?<!\S)((-n|--dist|--timeout)[ =]\w+|-[qsvx]|-rP)(?!\S)")
"""The options that do not select tests."""
LISTED = re.findall(r"^#   make (\S+)", (ROOT / "Makefile").read_text(), re.MULTILINE)
"""The targets that `make help-all` and `make bench-list` show."""
GATES = {gate.name: gate for gate in (*CI, *RELEASE, *NIGHTLY)}

CI_CASES = {
    "access": "campaigns/access/test_matrix.py::test_revocation_holds",
    "bench-endurance": "repository/bench/test_endurance.py::test_short_run_has_no_errors",
    "checkers": "repository/checkers/test_checker_agreement.py::test_history_with_killed_leader_is_accepted",
    "conformance": "clients/conformance/test_python_clients.py::test_python_clients_pass_scenario",
    "deployments": "clients/deployments/test_servers.py::test_lock_released_before_fork",
    "drills": "campaigns/drills/test_drills.py::test_password_rotation_causes_no_client_errors",
    "explore": "simulation/explore/locks/test_alphabets.py::test_short_sequences_break_no_rule",
    "history": "campaigns/history/test_slice.py::test_server_history_matches_client_journals",
    "installs": "release/installs/test_installers.py::test_installer_replaces_client_package_with_console",
    "lowest-versions": "release/lowest_versions/test_smoke.py::test_node_recovers_lock_and_exports_metrics",
    "recipes": "clients/recipes/test_commands.py::test_cron_job_is_taken_over_when_host_dies",
    "sim": "simulation/sim/test_simulation.py::test_run_is_deterministic_across_hash_seeds",
    "sim-client": "simulation/sim/test_python_client.py::test_run_is_deterministic",
    "sim-joining": "simulation/sim/test_joining.py::test_run_is_deterministic",
    "sim-pipelines": "simulation/sim/test_pipelines.py::test_run_is_deterministic",
    "spec": "simulation/spec/test_formation.py::test_legal_runs_replay",
    "upgrades": "release/upgrades/test_upgrade.py::test_rolling_upgrade_can_be_rolled_back_until_level_rises",
}
"""For each suite without a `-slice` gate in CI, a test in CI's tiers that runs one of its real cases."""
NEED_SPECIAL_HOST = {
    "arm64": "an x86-64 host that emulates ARM64, with a foreign Debian tree",
    "kubernetes": "root on Debian 12, for a private Kubernetes and its images",
}
"""The suites that CI cannot start, and what they need."""


def make(*words: str) -> str:
    command = ["make", "--no-builtin-rules", "VENV_CHANGED=", *words]
    return subprocess.check_output(command, cwd=ROOT, env={"PATH": os.environ["PATH"]}, text=True)


def suite_name(folder: Path) -> str:
    """Return the path below the folder's group, with hyphens: `sim-client` for simulation/sim/client."""
    return "-".join(folder.relative_to(ROOT / "tests").parts[1:]).replace("_", "-")


def listed_suites() -> list[str]:
    section = make("help-all").partition("\nSuites")[2].partition("\n\n")[0]
    return ["sim", *re.findall(r"^  make (\S+)", section, re.MULTILINE)]


@cache
def all_groups() -> set[Group]:
    files = list((ROOT / "tests").rglob("test_*.py"))
    assert files
    return {(path, tier) for path in files for tier in tiers.possible_tiers(path, ROOT)}


def selected_groups(arguments: str) -> list[Group]:
    selected, paths, default_path = tiers.DEFAULT_TIERS, [], "tests"
    for word in shlex.split(NEUTRAL_OPTION.sub("", arguments).replace("-o testpaths", "testpaths")):
        if word.startswith("--tier="):
            selected = tiers.parse_tiers(word.removeprefix("--tier="))
        elif word.startswith("testpaths="):
            default_path = word.removeprefix("testpaths=")
        else:
            paths.append(word)
    paths = paths or [default_path]
    for each in paths:
        assert each, "the target has no folder"
        assert (ROOT / each).exists(), f"a gate selects only by tier and path, not by {each}"
    return [
        (path, tier)
        for path, tier in all_groups()
        if tier in selected and any(path.is_relative_to(ROOT / each) for each in paths)
    ]


@cache
def groups_of(gate: Gate) -> list[Group]:
    script = ""
    for program, *words in map(shlex.split, gate.command.split("&&")):
        assert program == "make"
        script += make("--dry-run", *words)
    script = script.replace("\\\n", "")
    script = script.replace("-m tests.campaigns.kubernetes", " ".join(KUBERNETES_PYTEST))
    return [
        group for each in re.findall("-m pytest (.*)", script) for group in selected_groups(each)
    ]


def minutes(gates: Iterable[Gate]) -> int:
    return sum(gate.budget_minutes for gate in gates)


def workflow_matrix(name: str) -> list[str]:
    """Return the arguments of each job of a workflow."""
    workflow = yaml.safe_load((ROOT / ".github" / "workflows" / f"{name}.yml").read_text())
    (values,) = workflow["jobs"][name]["strategy"]["matrix"].values()
    return values


def test_gates_run_every_test() -> None:
    assert all_groups() - {group for gate in GATES.values() for group in groups_of(gate)} == set()


def test_every_long_suite_has_case_in_ci_or_needs_special_host() -> None:
    gates = (*NIGHTLY, *RELEASE_PARTS["instructions"])
    suites = {*listed_suites(), *(gate.name for gate in gates)} - {"compile", *tiers.TIERS}
    sliced = [gate.name.removesuffix("-slice") for gate in CI if gate.name.endswith("-slice")]
    assert sorted([*sliced, *CI_CASES, *NEED_SPECIAL_HOST]) == sorted(suites)


def test_cases_of_long_suites_are_in_tiers_of_ci() -> None:
    cases = {f"tests/{case}" for case in CI_CASES.values()}
    command = [sys.executable, "-m", "pytest", "--collect-only", "-q", "--tier=fast,standard"]
    done = subprocess.run([*command, *sorted(cases)], cwd=ROOT, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    assert cases - {line.partition("[")[0] for line in done.stdout.splitlines()} == set()


def test_ci_runs_each_test_of_its_tiers_once() -> None:
    expected = {group: 1 for group in all_groups() if group[1] in ("fast", "standard")}
    assert Counter(group for gate in CI for group in groups_of(gate)) == expected


@pytest.mark.parametrize(
    ("tier", "target"), [("fast", "test"), ("standard", "test-all"), ("slow", "test-slow")]
)
def test_target_runs_its_whole_tier(tier: str, target: str) -> None:
    missing = all_groups() - set(groups_of(Gate(tier, 0, f"make {target}")))
    assert [group for group in missing if group[1] == tier] == []


@pytest.mark.parametrize(
    ("arguments", "fetches"),
    [
        ("", False),
        ("--tier=fast -x", False),
        ("tests/unit/resp -k inline", False),
        ("./tests/unit -n 0", False),
        ("tests/unit tests/integration", True),
        ("-k inline", True),
        ("--ignore tests/unit", True),
        ("--deselect ./tests/unit/resp", True),
        ("tests/unit --ignore tests/unit/resp", False),
    ],
)
def test_unit_and_fast_tests_fetch_no_tools(arguments: str, fetches: bool) -> None:
    script = make("--dry-run", "test", f"ARGS={arguments}")
    assert bool(re.search("scripts/(fetch|apt-install)", script)) == fetches


def test_system_packages_are_not_installed_unasked(tmp_path: Path) -> None:
    # PATH has no programs, so the script cannot change this machine even if its guard fails.
    done = subprocess.run(
        [ROOT / "scripts" / "apt-install", "strace", "spin"],
        env={"PATH": str(tmp_path)},
        capture_output=True,
        text=True,
    )
    assert done.returncode == 1
    assert done.stderr.endswith("apt-get install strace spin\n")


def test_compiler_may_have_several_words() -> None:
    environment = {"PATH": os.defpath, "CC": "env true"}
    subprocess.run([ROOT / "scripts" / "fetch", "cc"], env=environment, check=True)


def test_nightly_test_is_run_by_gate_and_target_named_after_its_folder() -> None:
    nightly = sorted(group for group in all_groups() if group[1] == "nightly")
    assert nightly
    for path, tier in nightly:
        folder = ROOT.joinpath(*path.relative_to(ROOT).parts[:3])
        name = suite_name(folder)
        assert name in GATES, f"{path} has nightly tests, but is not in the folder of a suite"
        assert (path, tier) in groups_of(GATES[name])
        in_folder = {group for group in all_groups() if group[0].is_relative_to(folder)}
        assert in_folder <= set(groups_of(Gate(name, 0, f"make {name}")))


def test_suite_has_one_name_for_its_folder_gate_and_target() -> None:
    folders = {suite_name(init.parent) for init in ROOT.glob("tests/*/**/__init__.py")}
    suites = listed_suites()
    assert "drills" in suites
    assert set(suites) - folders == set()
    assert set(suites) - {gate.name for gate in NIGHTLY} == {
        "installs"
    }  # it needs the release build


def test_gate_is_named_after_its_tier_or_target() -> None:
    for name in GATES.keys() - {"venv", "build", *tiers.TIERS}:
        target = GATES[name].command.split()[1]
        assert target in LISTED
        assert name == target or name.startswith(f"{target}-")


def test_gate_names_are_unique_and_their_paths_exist() -> None:
    gates = {*CI, *RELEASE, *NIGHTLY}
    assert len(GATES) == len(gates)
    assert GATES.keys().isdisjoint(RELEASE_PARTS)
    paths = [path for gate in gates for path in re.findall(r"tests/[\w/.]+", gate.command)]
    assert paths
    assert [path for path in paths if not (ROOT / path).exists()] == []


def test_checks_fit_their_time_limits() -> None:
    assert minutes(CI) <= 50
    assert minutes(NIGHTLY) <= 8 * 60
    assert [gate.name for gate in NIGHTLY if gate.budget_minutes >= 60] == []
    assert [name for name, part in RELEASE_PARTS.items() if minutes(part) >= 60] == []


def test_release_check_includes_ci_or_whole_suite_of_slice() -> None:
    others = [gate.name.removesuffix("-slice") for gate in CI if gate not in RELEASE]
    assert [name for name in others if GATES[name] not in RELEASE] == []


def test_every_release_part_tests_release_build() -> None:
    # The release build's instruction counts differ from one compilation to the next.
    for name in RELEASE_PARTS.keys() - {"instructions"}:
        first = next(gate for gate in RELEASE_PARTS[name] if gate.name not in ("venv", "fast"))
        assert first.name == "compile-release"


def test_release_workflow_runs_each_part() -> None:
    assert workflow_matrix("release") == list(RELEASE_PARTS)


def test_release_check_runs_slow_tier() -> None:
    assert "make test-slow" in [gate.command for gate in RELEASE]


def test_nightly_workflow_runs_each_gate_within_half_of_job_limit() -> None:
    jobs = [job.split() for job in workflow_matrix("nightly")]
    assert sorted(name for job in jobs for name in job) == sorted(gate.name for gate in NIGHTLY)
    assert [job for job in jobs if minutes(GATES[name] for name in job) > 180] == []


def test_only_test_modules_define_tests() -> None:
    definition = re.compile(r"^((async )?def test_|class Test[A-Z])", re.MULTILINE)
    others = [path for path in (ROOT / "tests").rglob("*.py") if not path.match("test_*.py")]
    assert others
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
