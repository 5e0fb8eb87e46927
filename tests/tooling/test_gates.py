"""The runner of CI and of the release check, with small gates in a temporary repository."""

from __future__ import annotations

import fcntl
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from scripts.gates import catalog
from scripts.gates.__main__ import main
from scripts.gates.catalog import Gate

ROOT = Path(__file__).parents[2]
FILES = {
    ".gitignore": "build/\n__pycache__/\n",
    "server.py": "",
    "scripts/gates/catalog.py": "",
    "docs/page.md": "",
    catalog.GENERATED_FILES[0]: "",
    "tests/conftest.py": "",
    "tests/sim/test_a.py": "from tests.state import (\n    model,\n    test_shared,\n)\n",
    "tests/state/model.py": "COMMAND = ['-m', 'tests.tools.model']\n",
    "tests/state/test_shared.py": "",
    "tests/state/test_other.py": "import tests.drills.site\n",
    "tests/tools/data.json": "",
    "tests/drills/site.py": "",
    "tests/model/site.py": "",
}
ALL = ["everything", "sim", "drills"]


class Repository:
    """A repository with three gates. Each records its run, and executes build/NAME.sh."""

    def __init__(self, root: Path) -> None:
        self.root = root
        (root / "build").mkdir()
        for name in ALL:
            self.set_script(name, "")
        self.git("init")
        self.commit(FILES)

    def git(self, *words: str) -> None:
        identity = "-c", "user.name=Test", "-c", "user.email=test@localhost"
        subprocess.run(["git", *identity, *words], cwd=self.root, check=True, capture_output=True)

    def commit(self, files: dict[str, str]) -> None:
        for name, text in files.items():
            (self.root / name).parent.mkdir(parents=True, exist_ok=True)
            (self.root / name).write_text(text)
        self.git("add", "--all")
        self.git("commit", "--no-gpg-sign", "--message=Change")

    def set_script(self, gate: str, script: str) -> None:
        (self.root / "build" / f"{gate}.sh").write_text(script)

    def run(self, *arguments: str) -> tuple[int, list[str]]:
        """Return the exit status, and the gates that ran."""
        (ran := self.root / "build" / "ran").write_text("")
        return main(arguments, self.root), ran.read_text().split()


@pytest.fixture
def repository(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Repository:
    everything, sim, drills = (
        Gate(name, f"echo {name} >>build/ran; seed={{seed}}; . build/{name}.sh") for name in ALL
    )
    gates = (
        everything,
        sim._replace(suites=("sim",), reads_docs=False),
        drills._replace(suites=("drills",)),
    )
    monkeypatch.setattr(catalog, "CI", gates[:2])
    monkeypatch.setattr(catalog, "RELEASE", gates)
    return Repository(tmp_path)


@pytest.mark.parametrize("failure", ["exit 3", "kill -9 $$"])
def test_release_resumes_at_failed_gate(repository: Repository, failure: str) -> None:
    repository.set_script("sim", failure)
    assert repository.run("release") == (1, ["everything", "sim"])
    assert repository.run("release", "--keep-going") == (1, ["sim", "drills"])
    repository.set_script("sim", "")
    assert repository.run("release") == (0, ["sim"])
    assert repository.run("release") == (0, [])


@pytest.mark.parametrize(
    ("changed", "gates"),
    [
        ("server.py", ALL),
        ("new/file", ALL),
        ("tests/conftest.py", ALL),
        ("docs/page.md", ["everything", "drills"]),
        ("tests/drills/site.py", ["everything", "drills"]),
        ("tests/state/test_shared.py", ["everything", "sim"]),
        ("tests/tools/data.json", ["everything", "sim"]),
        ("tests/state/test_other.py", ["everything"]),
        ("tests/model/site.py", ["everything"]),  # only modules of other suites have that name
        (catalog.GENERATED_FILES[0], []),
    ],
)
def test_change_reruns_dependent_gates(
    repository: Repository, changed: str, gates: list[str]
) -> None:
    assert repository.run("release") == (0, ALL)
    repository.commit({changed: "# changed\n"})
    assert repository.run("release") == (0, gates)


def test_release_resumes_in_clone(
    repository: Repository, tmp_path_factory: pytest.TempPathFactory
) -> None:
    assert repository.run("release", "sim") == (0, ["sim"])
    repository.commit({})
    root = tmp_path_factory.mktemp("clone")
    repository.git("clone", ".", str(root))
    shutil.copytree(repository.root / "build", root / "build", ignore=lambda *_: ["gates"])
    repository.root = root
    assert repository.run("release") == (0, ["everything", "drills"])


def test_merge_conflict_in_passes_is_rejected(repository: Repository) -> None:
    repository.commit({catalog.PASSES_FILE: "<<<<<<< HEAD\n"})
    with pytest.raises(SystemExit, match="GATE HASH SECONDS"):
        repository.run("release")


def test_edit_during_gate_leaves_it_without_pass(repository: Repository) -> None:
    repository.set_script("sim", "echo '# edited' >server.py")
    assert repository.run("release") == (1, ALL)
    repository.set_script("sim", "")
    repository.git("checkout", "server.py")
    assert repository.run("release") == (0, ["sim", "drills"])


def test_seed_changes_only_with_inputs(repository: Repository) -> None:
    repository.set_script("sim", "echo $seed >build/ran; false")
    first = repository.run("release", "sim")
    assert repository.run("release", "sim") == first
    repository.commit({"server.py": "# fixed\n"})
    assert repository.run("release", "sim") != first


def test_ci_runs_every_gate_and_its_failure_revokes_pass(repository: Repository) -> None:
    assert repository.run("ci") == (0, ALL[:2])
    assert not (repository.root / catalog.PASSES_FILE).exists()
    assert repository.run("release") == (0, ALL)
    repository.set_script("everything", "echo flaky >&2; false")
    assert repository.run("ci") == (1, ALL[:2])
    assert (repository.root / "build/gates/everything/log").read_text() == "flaky\n"
    assert repository.run("release") == (1, ["everything"])


def test_environment_cannot_narrow_gate(
    repository: Repository, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("ARGS", "MAKEFLAGS", "CONFORMANCE_CLIENTS"):
        monkeypatch.setenv(name, "narrow")
    repository.set_script("sim", 'test -z "$ARGS$MAKEFLAGS$CONFORMANCE_CLIENTS"')
    assert repository.run("release", "sim") == (0, ["sim"])


@pytest.mark.parametrize("name", ["server.py", "untracked.py"])
def test_release_rejects_uncommitted_changes(
    repository: Repository, name: str, capsys: pytest.CaptureFixture[str]
) -> None:
    (repository.root / name).write_text("# edited\n")
    with pytest.raises(SystemExit):
        repository.run("release")
    assert name in capsys.readouterr().err


def test_concurrent_check_is_rejected(
    repository: Repository, capsys: pytest.CaptureFixture[str]
) -> None:
    assert repository.run("release", "--list") == (0, [])
    with (repository.root / "build/gates/lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        with pytest.raises(SystemExit):
            repository.run("release")
    assert "another check" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("source", "status"),
    [
        ("def test_b(): pytest.skip('no browser')", 1),
        ("pytest.importorskip('missing_module')", 1),
        (f"def test_b(): pytest.skip({catalog.EXPECTED_SKIPS[0]!r})", 0),
    ],
    ids=["test", "module", "expected"],
)
def test_unexpected_skip_fails_gate(repository: Repository, source: str, status: int) -> None:
    repository.commit({"test_a.py": "def test_a(): pass", "test_b.py": f"import pytest\n{source}"})
    repository.set_script(
        "sim",
        f"PYTHONPATH='{ROOT}' '{sys.executable}' -m pytest --disable-plugin-autoload --noconftest "
        "-p tests.framework.reporting test_a.py test_b.py && echo passed >build/ran",
    )
    assert repository.run("ci", "sim") == (status, ["passed"])
    assert "test_a::test_a" in (repository.root / "build/gates/sim/durations.txt").read_text()
