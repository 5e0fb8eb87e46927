"""A project ships the client-only package and tests with `resplock-testing`, as docs/installing.md shows."""

import re
import sys
from pathlib import Path

import pytest

from tests import ROOT
from tests.release.installs.machine import Machine, commit, copy_sources

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

APPLICATION_TEST = """
import importlib.util, resplock
from resplock.testing import Cluster

assert importlib.util.find_spec("resplock.server") is None
with Cluster() as server, resplock.Lock(server.client(), "a"):
    assert not resplock.Lock(server.client(), "a").acquire(blocking=False)
"""
COMMANDS = {
    "pip": ("pip install . --group dev", "pip uninstall -y resplock-testing"),
    "uv": ("uv lock && uv sync --locked", "uv sync --locked --no-dev"),
}
"""The commands that install the development dependencies, and that remove the server again."""


@pytest.mark.parametrize("installer", COMMANDS)
def test_client_only_project_runs_test_cluster(installer: str, tmp_path: Path) -> None:
    clone, project = tmp_path / "clone", tmp_path / "project"
    copy_sources(clone)
    commit(clone)
    project.mkdir()
    (example,) = re.findall(
        r"```toml\n(\[project].*?)```", (ROOT / "docs/installing.md").read_text(), re.DOTALL
    )
    (project / "pyproject.toml").write_text(
        example.replace("<this repository>", f"file://localhost{clone}")
    )
    (project / "check.py").write_text(APPLICATION_TEST)
    machine = Machine(tmp_path)
    machine.run("pip install uv" if installer == "uv" else "pip install 'pip>=25.1'")
    machine.env["UV_PYTHON"] = sys.executable  # the default Python may be too new for the server
    venv = project / ".venv" if installer == "uv" else tmp_path / "venv"
    develop, ship = COMMANDS[installer]

    machine.run(f"cd project && {develop} && {venv}/bin/python check.py")
    client, server = (
        {line.partition(",")[0] for line in record.read_text().splitlines()}
        for name in ("resplock", "resplock_testing")
        for record in venv.glob(f"lib/*/site-packages/{name}-*.dist-info/RECORD")
    )
    assert not client & server

    machine.run(f"cd project && {ship}")
    machine.run(f"{venv}/bin/resplock run --help")
    assert (
        "Install resplock-testing" in machine.attempt(f"{venv}/bin/python project/check.py").stdout
    )
