"""`make` and the build hooks use only a Python that can run the server, or say why they cannot."""

import os
import re
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from scripts.check_python import VERSION
from tests import ROOT

UNSUPPORTED = {
    "too old": "sys.version_info = (3, 13, 0)",
    "too new": "sys.version_info = (3, 15, 0)",
    "free-threaded": "sysconfig.get_config_vars()['Py_GIL_DISABLED'] = 1",
    "pypy is not supported": "sysconfig.get_config_vars(); sys.implementation.name = 'pypy'",
    "without the ssl module": "sys.modules['_ssl'] = None",
}
"""Code that makes this Python look unsupported, by the expected message."""


def fake_python(program: Path, setup: str = "") -> None:
    """Write a program that runs this Python after `setup`, but only records `-m` commands."""
    site = program.with_name(f"{program.name}-site")
    site.mkdir(parents=True)
    (site / "sitecustomize.py").write_text(f"import sys, sysconfig\n{setup}")
    program.write_text(
        f"""#!/bin/sh
[ "$1" != -m ] || {{ echo "$0 $*" >>commands; exit; }}
PYTHONPATH='{site}' exec {sys.executable} "$@"
"""
    )
    program.chmod(0o755)


@pytest.fixture
def checkout(tmp_path: Path) -> Path:
    shutil.copytree(ROOT / "scripts", tmp_path / "scripts")
    for name in ("Makefile", "pyproject.toml", "constraints.txt"):
        shutil.copy(ROOT / name, tmp_path)
    return tmp_path


def make(checkout: Path, *words: str) -> subprocess.CompletedProcess[str]:
    env = {"PATH": f"{checkout}/bin:{os.environ['PATH']}"}
    return subprocess.run(["make", *words], cwd=checkout, env=env, capture_output=True, text=True)


@pytest.mark.parametrize("reason", UNSUPPORTED)
def test_make_names_reason_for_rejecting_python(reason: str, checkout: Path) -> None:
    fake_python(checkout / "bin" / "python3", UNSUPPORTED[reason])
    done = make(checkout, "PYTHON=python3")
    assert done.returncode != 0
    assert reason in done.stderr
    assert f"CPython {VERSION}" in done.stderr


def test_make_replaces_unsupported_venv_using_supported_python(checkout: Path) -> None:
    for program in ("bin/python3", ".venv/bin/python"):
        fake_python(checkout / program, UNSUPPORTED["too new"])
    fake_python(checkout / "bin" / "python3.14", "sys.base_prefix = '/usr'")
    (checkout / ".venv" / ".ready-to-run").touch()
    done = make(checkout, ".venv/.ready-to-run")
    assert re.search("replacing .venv: .* too new", done.stderr)
    assert "python3.14 -m venv --clear .venv" in (checkout / "commands").read_text()


@pytest.mark.parametrize("installer", ["uv", "micromamba"])
def test_make_finds_python_that_its_advice_installs(installer: str, checkout: Path) -> None:
    """The installers are stubs that accept only the real ones' commands. No other Python is usable."""
    installed = checkout / "from installer" / "python3"
    fake_python(installed, "sys.is_installed = True")
    (checkout / "scripts" / "check_python.py").write_text(
        "import sys; sys.exit(not hasattr(sys, 'is_installed'))"
    )
    stubs = {
        "uv": f"""case "$*" in
            "python install {VERSION}") touch uv-has-it ;;
            "python find "*" {VERSION}") [ -e uv-has-it ] && echo '{installed}' ;;
            *) exit 2 ;; esac""",
        "micromamba": f"""[ "$1 $3 $8" = "create --prefix python={VERSION}" ] &&
            mkdir -p "$4/bin" && cp '{installed}' "$4/bin" """,
    }
    (checkout / "bin").mkdir()
    for name, script in stubs.items():
        (checkout / "bin" / name).write_text(f"#!/bin/sh\n{script}")
        (checkout / "bin" / name).chmod(0o755)
    (command,) = re.findall(rf"^  ({installer} .*)", make(checkout, "test").stderr, re.MULTILINE)
    subprocess.run(f"bin/{command}", shell=True, cwd=checkout, check=True)
    assert "creating .venv" in make(checkout, "run").stdout
    assert "python3 -m venv --clear .venv" in (checkout / "commands").read_text()


def test_metadata_and_messages_have_same_python_version() -> None:
    assert (ROOT / ".python-version").read_text().strip() == VERSION
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    assert project["requires-python"] == f">={VERSION},<3.{int(VERSION[2:]) + 1}"
    for name in (
        "docs/installing.md",
        "resplock/cli/__init__.py",
        "resplock/testing/server_package.py",
    ):
        assert f"Python {VERSION}" in (ROOT / name).read_text(), name


def test_make_help_lists_targets_that_have_recipes(checkout: Path) -> None:
    listed = make(checkout, "help-all", "bench-list").stdout
    targets = re.findall(r"^  make (\S+)", listed.replace("make bench-NAME", ""), re.MULTILINE)
    assert {"run", "test", "bench-complexity"} <= set(targets)
    rules = make(checkout, "--print-data-base", "help-all").stdout
    for target in targets:
        rule = re.search(rf"^{target}:.*?\n\n", rules, re.MULTILINE | re.DOTALL)
        assert rule
        assert "\n\t" in rule[0] or f"{target}: build/." in rule[0], target
