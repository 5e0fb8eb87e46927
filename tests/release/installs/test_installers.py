"""pip, pipx and uv install the build that was asked for.

The compiled build is cut down to one small module.
"""

import socket
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.release.installs.machine import Machine, commit, copy_sources

pytestmark = [pytest.mark.nightly, pytest.mark.timeout(1200)]

INSTALLERS = {
    "pip": "pip install",
    "pipx": "pipx install --force",
    "pipx-uv": "pipx install --force",
    "uv-pip": "uv pip install",
    "uv-tool": f"uv tool install --python {sys.executable}",
}
SOURCES = {
    "clone": ("{clone}", "{clone}/compiled"),
    "branch": ("'resplock @ {url}'", "'resplock @ {url}#subdirectory=compiled'"),
    "commit": ("'resplock @ {url}@{commit}'", "'resplock @ {url}@{commit}#subdirectory=compiled'"),
}
"""The arguments that select the pure-Python and the compiled build. pip caches the wheel of a commit."""
CASES = [
    *[("pip", source) for source in SOURCES],
    ("pipx", "branch"),
    ("pipx-uv", "commit"),
    ("uv-pip", "clone"),
    ("uv-tool", "branch"),
]
"""Each installer, and each source with both pip and uv, on which the other installers are built."""
CUT_DOWN = """
GROUPS = {{"trial": ("keys/glob.py",)}}
with open({counter!r}, "a") as counter:
    counter.write("x")

if __name__ =="""


@pytest.fixture(scope="module")
def tools(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The directory of the latest pipx and uv."""
    venv = tmp_path_factory.mktemp("tools")
    subprocess.run([sys.executable, "-m", "venv", venv], check=True)
    subprocess.run([venv / "bin" / "pip", "install", "-q", "pipx", "uv"], check=True)
    return venv / "bin"


@pytest.fixture
def installer() -> str:
    """The installer of tests that are not parametrized with one."""
    return "pip"


@pytest.fixture
def machine(tmp_path: Path, tools: Path, installer: str) -> Machine:
    machine = Machine(tmp_path, tools=tools)
    machine.env["PIPX_DEFAULT_BACKEND"] = "uv" if installer == "pipx-uv" else "pip"
    return machine


@pytest.fixture
def clone(tmp_path: Path) -> Path:
    clone = tmp_path / "clone"
    copy_sources(clone)
    script = clone / "scripts" / "compile_modules.py"
    cut_down = CUT_DOWN.format(counter=str(tmp_path / "compilations"))
    script.write_text(script.read_text().replace("\nif __name__ ==", cut_down))
    return clone


@pytest.fixture
def compilations(tmp_path: Path) -> Callable[[], int]:
    """Return a function that counts how often the compile script has started."""
    (tmp_path / "compilations").touch()
    return lambda: len((tmp_path / "compilations").read_text())


def git_url(clone: Path, installer: str) -> str:
    """pip 23 needs a host in the URL. uv removes it, and then builds both spellings."""
    return f"git+file://{'' if 'uv' in installer else 'localhost'}{clone}"


@pytest.mark.parametrize(("installer", "source"), CASES)
def test_installer_switches_between_pure_and_compiled_builds(
    installer: str, source: str, machine: Machine, clone: Path, compilations: Callable[[], int]
) -> None:
    revision, url = commit(clone), git_url(clone, installer)
    plain, compiled = (
        f"{INSTALLERS[installer]} {each.format(clone=clone, url=url, commit=revision)}"
        for each in SOURCES[source]
    )
    machine.run(f"CC=/nonexistent {plain}")
    assert machine.build() == f"commit {revision[:7]}, pure Python"
    assert compilations() == 0

    failed = machine.attempt(f"CC=/nonexistent {compiled}")
    assert failed.returncode != 0
    assert "needs a C compiler" in " ".join(failed.stdout.split())
    assert machine.build().endswith("pure Python")

    before = compilations()
    machine.run(compiled)
    assert machine.build() == f"commit {revision[:7]}, compiled"
    # pipx builds a URL one more time, to find out the package's name.
    builds_max = 2 if "pipx" in installer and source != "clone" else 1
    if "uv" in installer and source == "branch":
        builds_max += 1  # uv builds the branch for its metadata, and then the commit
    assert 1 <= compilations() - before <= builds_max

    machine.run(plain)
    assert machine.build().endswith("pure Python")
    machine.run(compiled)
    assert machine.build().endswith("compiled")
    assert compilations() - before <= 2 * builds_max
    assert machine.run(f"git -C {clone} status --porcelain") == ""


@pytest.mark.parametrize(
    "installer",
    [pytest.param(it, marks=pytest.mark.standard if it == "uv-pip" else ()) for it in INSTALLERS],
)
def test_installer_replaces_client_package_with_console(
    installer: str, machine: Machine, clone: Path
) -> None:
    commit(clone)
    url = git_url(clone, installer)
    machine.run(f"{INSTALLERS[installer]} 'resplock @ {url}#subdirectory=client'")
    assert "needs the full resplock package" in machine.attempt(f"{machine.program} serve").stdout
    machine.run(f"{INSTALLERS[installer]} 'resplock[console] @ {url}'")
    with socket.create_server(("127.0.0.1", 0)) as taken:  # the console exits after its imports
        console = f"{machine.program} console --port {taken.getsockname()[1]}"
        assert "cannot listen" in machine.attempt(console).stdout


@pytest.mark.parametrize("directory", ["", "compiled"])
def test_uv_rebuilds_a_clone_after_a_commit(directory: str, machine: Machine, clone: Path) -> None:
    commit(clone)
    machine.run(f"{INSTALLERS['uv-tool']} {clone / directory}")
    revision = commit(clone)
    machine.run("uv tool upgrade resplock")
    build = "compiled" if directory else "pure Python"
    assert machine.build() == f"commit {revision[:7]}, {build}"


def test_sdist_contains_both_builds(machine: Machine, clone: Path) -> None:
    revision = commit(clone)
    machine.run(f"uv build --sdist --out-dir dist {clone} && pip install dist/*.tar.gz")
    assert machine.build() == f"commit {revision[:7]}, pure Python"
    (sdist,) = machine.home.glob("dist/*.tar.gz")
    machine.run(f"pip install 'resplock @ file://{sdist}#subdirectory=compiled'")
    assert machine.build() == f"commit {revision[:7]}, compiled"


def test_compiled_build_fails_on_type_error_or_editable(machine: Machine, clone: Path) -> None:
    (clone / "resplock" / "keys" / "glob.py").write_text("count: int = 'text'\n")
    for arguments, message in (("", "glob.py:1: error"), ("--editable", "cannot be editable")):
        failed = machine.attempt(f"uv pip install {arguments} {clone}/compiled")
        assert failed.returncode != 0
        assert message in " ".join(failed.stdout.split())
