"""With only the client installed, `resplock.testing` runs the server that RESPLOCK_BIN names."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests import ROOT
from tests.framework import forking
from tests.framework.process import environment

APPLICATION_TEST = """
import importlib.util, resplock

def test_failover(resplock_cluster):
    assert importlib.util.find_spec("resplock.server") is None
    with resplock.Lock(resplock_cluster.clients(), "a", ttl=120) as lock:
        killed = resplock_cluster.kill_leader()
        assert resplock_cluster.leader() is not killed
        assert lock.owned()
        killed.start()
"""


@pytest.fixture
def project(tmp_path: Path) -> Path:
    """A directory with the files of the client-only package."""
    manifest = (ROOT / "client" / "pyproject.toml").read_text()
    for name in re.findall(r'^"\.\./(resplock/[^"]+)"', manifest, re.MULTILINE):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (shutil.copytree if (ROOT / name).is_dir() else shutil.copy)(ROOT / name, tmp_path / name)
    return tmp_path


def python(project: Path, *arguments: str, **settings: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, *arguments],
        cwd=project,
        env=environment(settings),
        capture_output=True,
        text=True,
    )


@pytest.mark.timeout(180)
def test_fixtures_run_server_of_another_environment(project: Path) -> None:
    (project / "test_application.py").write_text(APPLICATION_TEST)
    executable = str(Path(forking.PYTHON).with_name("resplock"))
    arguments = ("-m", "pytest", "-p", "resplock.testing.fixtures", "test_application.py")
    done = python(project, *arguments, RESPLOCK_BIN=executable, PYTHONPATH=str(project))
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize(("minor", "has_package"), [(14, True), (15, False)])
def test_error_advises_testing_package_only_where_it_can_be_installed(
    minor: int, has_package: bool, project: Path
) -> None:
    code = (
        "import importlib.metadata, multiprocessing.process, sys, resplock; "
        f"sys.version_info = (3, {minor}, 0); import resplock.testing"
    )
    error = python(project, "-c", code).stderr.splitlines()[-1]
    assert error.startswith("ModuleNotFoundError")
    assert "set RESPLOCK_BIN" in error
    assert ("resplock-testing" in error) == has_package


def test_error_names_executable_that_does_not_exist(project: Path) -> None:
    done = python(project, "-c", "import resplock.testing", RESPLOCK_BIN="missing/resplock")
    assert "RESPLOCK_BIN is 'missing/resplock', which is not an executable" in done.stderr
