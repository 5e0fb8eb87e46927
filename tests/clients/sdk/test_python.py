"""The client-only package, installed from Git into an existing project as its README says."""

import re
from pathlib import Path

import pytest

from tests import ROOT
from tests.clients.sdk.readme import block
from tests.framework.process import ServerProcess
from tests.release.installs.machine import Machine, commit, copy_sources

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

README = ROOT / "client" / "README.md"
PYPROJECT = """
[build-system]
requires = ["hatchling"]
build-backend = "hatchling.build"

[project]
name = "shop"
version = "1.0"
dependencies = ["resplock @ git+{url}#subdirectory=client"]
"""


def test_readme_works_in_existing_project(tmp_path: Path) -> None:
    clone, project = tmp_path / "clone", tmp_path / "project"
    copy_sources(clone)
    commit(clone)
    url = f"file://localhost{clone}"  # pip 23 needs a host
    (project / "shop").mkdir(parents=True)
    (project / "shop" / "__init__.py").write_text(block(README, "resplock.Lock"))
    (project / "pyproject.toml").write_text(PYPROJECT.format(url=url) + block(README, "tool.hatch"))
    machine = Machine(tmp_path)
    machine.env["GIT_URL"] = url

    machine.run(f"cd project && {block(README, 'pip install')}")
    machine.run(
        "cd project && pip wheel --no-deps . && pip install --no-deps shop-1.0-*.whl && pip check"
    )
    server = ServerProcess(tmp_path / "server").start()
    try:
        printed = machine.run(
            f"RESPLOCK_URL=redis://127.0.0.1:{server.port} python -c 'import shop'"
        )
    finally:
        server.discard()
    assert re.fullmatch(r"holding orders/42 with fencing token [1-9]\d*", printed.strip())
