"""The runner of CI, the release check and the nightly set, with small gates in a temporary repository."""

import fcntl
import subprocess
import sys
import time
from pathlib import Path

import pytest

from scripts.gates import catalog
from scripts.gates.__main__ import main
from scripts.gates.catalog import Gate
from tests import ROOT

FILES = {
    ".gitignore": "build/\n__pycache__/\n",
    "server.py": "",
    catalog.GENERATED_FILES[0]: "",
}
ALL = ["unit", "sim", "drills", "foreign"]


class Repository:
    """A repository with four gates. Each records its run, and executes build/NAME.sh."""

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
    unit, sim, drills, foreign = (
        Gate(name, 0, f"echo {name} >>build/ran; seed={{seed}}; . build/{name}.sh") for name in ALL
    )
    checks = {
        "ci": (unit, sim),
        "release": (unit, sim, drills),
        "nightly": (foreign, sim, drills),
    }
    monkeypatch.setattr(catalog, "CHECKS", checks)
    monkeypatch.setattr(catalog, "RELEASE_PARTS", {"one": (unit, sim), "two": (unit, drills)})
    return Repository(tmp_path)


@pytest.mark.parametrize("failure", ["exit 3", "kill -9 $$"])
def test_only_release_stops_at_failed_gate(
    repository: Repository, failure: str, capsys: pytest.CaptureFixture[str]
) -> None:
    repository.set_script("sim", failure)
    assert repository.run("release") == (1, ["unit", "sim"])
    assert "remaining gates: sim drills\n" in capsys.readouterr().out
    assert repository.run("release", "--keep-going") == (1, ["unit", "sim", "drills"])
    assert repository.run("nightly") == (1, ["foreign", "sim", "drills"])
    assert repository.run("ci", "sim", "unit") == (1, ["sim", "unit"])


def test_overrun_is_only_reported(
    repository: Repository, capsys: pytest.CaptureFixture[str]
) -> None:
    assert repository.run("release", "foreign", "sim") == (0, ["foreign", "sim"])
    assert "over budget" in capsys.readouterr().out


def test_parts_run_their_gates_once(repository: Repository) -> None:
    assert repository.run("release", "two") == (0, ["unit", "drills"])
    assert repository.run("release", "one", "two") == (0, ["unit", "sim", "drills"])


def test_list_combines_runs_at_different_commits(
    repository: Repository, capsys: pytest.CaptureFixture[str]
) -> None:
    repository.run("release", "unit")
    repository.commit({"server.py": "# changed\n"})
    repository.set_script("sim", "false")
    repository.run("nightly", "sim")
    capsys.readouterr()
    assert repository.run("release", "--list") == (0, [])
    _, unit, sim, drills, _ = (line.split()[3:] for line in capsys.readouterr().out.splitlines())
    assert (unit[1], sim[1], drills) == ("passed", "FAILED", ["not", "run"])
    assert unit[0] != sim[0]


def test_logs_of_failed_and_interrupted_runs_are_kept(repository: Repository) -> None:
    gates = repository.root / "build/gates"
    (gates / "sim").mkdir(parents=True)
    (gates / "sim/log").write_text("interrupted\n")
    for script in ("echo first; false", "echo second >&2; false", "echo passed", "echo passed"):
        repository.set_script("sim", script)
        repository.run("ci", "sim")
    kept = sorted(log.read_text().split()[-1] for log in gates.glob("failed/sim-*/log"))
    assert kept == ["first", "interrupted", "second"]


def test_seed_changes_only_with_commit_or_day(
    repository: Repository, monkeypatch: pytest.MonkeyPatch
) -> None:
    def seed(day: int, hour: int) -> str:
        monkeypatch.setattr(time, "gmtime", lambda *_: (2030, 1, day, hour, 0, 0, 0, day, 0))
        return repository.run("nightly", "sim")[1][0]

    repository.set_script("sim", "echo $seed >build/ran")
    first = seed(day=1, hour=1)
    assert f"seed={first};" in (repository.root / "build/gates/sim/log").read_text()
    assert seed(day=1, hour=2) == first != seed(day=2, hour=1)
    repository.commit({"server.py": "# fixed\n"})
    assert seed(day=1, hour=1) != first


def test_generated_file_need_not_be_committed(repository: Repository) -> None:
    (repository.root / catalog.GENERATED_FILES[0]).write_text("changed")
    assert repository.run("release", "sim") == (0, ["sim"])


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
