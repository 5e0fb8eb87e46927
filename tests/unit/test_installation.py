"""The install commands that resplock suggests. tests/release/installs runs them with the real installers."""

from __future__ import annotations

import json
import re
import shlex
from pathlib import Path

import pytest

from resplock import installation
from tests import ROOT

METADATA = """Name: resplock
Requires-Dist: click>=8.1
Requires-Dist: starlette>=1.0; extra == 'console'
Requires-Dist: uvicorn>=0.35; extra == 'console'
Requires-Dist: pytest>=9; extra == 'test'
"""
GIT = {"url": "https://example.com/r.git", "vcs_info": {"vcs": "git", "commit_id": "abc"}}
COMPILED = "'resplock @ git+https://example.com/r.git@abc#subdirectory=compiled'"
CONSOLE = "'starlette>=1.0' 'uvicorn>=0.35'"
WITH_CONSOLE = "'resplock[console] @ git+https://example.com/r.git@abc'"
FROM_A_CLONE = "in a clone of the resplock repository, run: python -m pip install ./compiled"


@pytest.fixture(autouse=True)
def only_pip_is_installed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(installation, "find_spec", lambda name: name == "pip" or None)


def install(
    prefix: Path, origin: object, installer: str = "pip", marker: str = ""
) -> installation.Installation:
    """Write the files that an installer leaves in an environment, and inspect them."""
    info = prefix / "site" / "resplock-0.5.0.dist-info"
    info.mkdir(parents=True, exist_ok=True)
    (info / "METADATA").write_text(METADATA)
    (info / "INSTALLER").write_text(f"{installer}\n")
    if origin is not None:
        (info / "direct_url.json").write_text(json.dumps(origin))
    if marker:
        (prefix / marker).touch()
    return installation.inspect(info.parent, prefix, "python")


@pytest.mark.parametrize(
    ("prefix", "installer", "marker", "command", "console"),
    [
        ("venv", "pip", "", "python -m pip install", f"python -m pip install {CONSOLE}"),
        ("venv", "uv", "", "uv pip install --python python", f"--python python {CONSOLE}"),
        ("venvs/lock", "uv", "pipx_metadata.json", "pipx install --force", f"pipx inject lock {CONSOLE}"),
        ("cache/1f0e", "pip", "pipx_metadata.json", "pipx install --force", f"--force {WITH_CONSOLE}"),
        ("tools/resplock", "uv", "uv-receipt.toml", "uv tool install", f"uv tool install {WITH_CONSOLE}"),
        ("archive-v0/1f0e", "uv", "", "uv tool install", f"uv tool install {WITH_CONSOLE}"),
    ],
    ids=["pip", "uv pip", "pipx", "pipx run", "uv tool", "uvx"],
)  # fmt: skip
def test_advice_uses_the_same_installer_and_commit(
    prefix: str, installer: str, marker: str, command: str, console: str, tmp_path: Path
) -> None:
    found = install(tmp_path / prefix, GIT, installer, marker)
    assert found.how_to_get_compiled_build() == f"run: {command} {COMPILED}"
    assert found.how_to_get_console().endswith(console)


def test_reinstalling_keeps_the_console(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setattr(installation, "find_spec", lambda name: True)
    assert "'resplock[console] @ " in install(tmp_path, GIT).how_to_get_compiled_build()


def test_reinstalling_keeps_the_compiled_build(tmp_path: Path) -> None:
    (tmp_path / "site" / "resplock" / "machine_code").mkdir(parents=True)
    found = install(tmp_path, GIT, "uv", "uv-receipt.toml")
    assert found.how_to_get_console().endswith("@abc#subdirectory=compiled'")


@pytest.mark.parametrize(
    ("url", "expected"),
    [
        ("https://me:secret@example.com/r.git", "git+https://example.com/r.git@abc"),
        ("https://token@example.com:8443/r.git?key=1", "git+https://example.com:8443/r.git@abc"),
        ("ssh://git:secret@example.com/r.git", "git+ssh://git@example.com/r.git@abc"),
        ("file:///", "git+file://localhost/@abc"),
    ],
)
def test_git_urls_lose_their_credentials(url: str, expected: str, tmp_path: Path) -> None:
    assert install(tmp_path, {**GIT, "url": url}).source == expected


@pytest.mark.parametrize("directory", ["", "client", "compiled"])
def test_advice_names_clone_root_from_any_package(directory: str, tmp_path: Path) -> None:
    clone = tmp_path / "my clone"
    for name in ("client", "compiled"):
        (clone / name).mkdir(parents=True)
        (clone / name / "pyproject.toml").touch()
    found = install(tmp_path, {"url": (clone / directory).as_uri(), "dir_info": {}})
    assert found.how_to_get_compiled_build().endswith(f"pip install '{clone}/compiled'")
    assert found.how_to_get_server().endswith(f"pip install '{clone}'")


@pytest.mark.parametrize(
    "origin",
    [
        None,
        [],
        {"url": 5},
        {"url": "https://example.com/r.git", "vcs_info": {}},
        {"url": "file:///deleted/clone", "dir_info": {}},
        {"url": "https://example.com/resplock.tar.gz?token=1", "archive_info": {}},
        {"url": (ROOT / "LICENSE").as_uri(), "archive_info": {}},  # a wheel has no sources
    ],
)
def test_unusable_source_is_replaced_by_a_clone(origin: object, tmp_path: Path) -> None:
    assert install(tmp_path, origin).how_to_get_compiled_build() == FROM_A_CLONE


def test_install_without_metadata_advises_clone(tmp_path: Path) -> None:
    found = installation.inspect(tmp_path, tmp_path, "python")
    assert found.how_to_get_compiled_build() == FROM_A_CLONE
    assert found.how_to_get_console().endswith("pip install '.[console]'")


def test_checkout_uses_make_only_for_its_own_environment(tmp_path: Path) -> None:
    own = installation.inspect(ROOT, ROOT / ".venv", "python")
    assert re.fullmatch("run: make -C .+ compile", own.how_to_get_compiled_build())
    assert re.fullmatch(".* pip install 'starlette.+' 'uvicorn.+'", own.how_to_get_console())
    other = installation.inspect(ROOT, tmp_path, "python")
    assert other.how_to_get_compiled_build().endswith(shlex.quote(f"{ROOT}/compiled"))


def test_no_doc_or_message_installs_resplock_by_name() -> None:
    """The name is not ours on PyPI, so such a command could install a stranger's package."""
    by_name = re.compile(
        r"(?:(?:pipx?|tool) (?:install|run)|uv add|uvx) +(?:-\S+ +)*['\"]?resplock(?![\w/.-]|(?:\[\w+\])? @)"
    )
    assert by_name.search("pip install 'resplock[console]'")
    patterns = (
        "*.md",
        "compiled/*.md",
        "docs/*.md",
        "resplock/**/*.py",
        "examples/*.*",
        "deploy/*.*",
    )
    assert all(any(ROOT.glob(pattern)) for pattern in patterns)
    files = [file for pattern in patterns for file in ROOT.glob(pattern)]
    assert [file.name for file in files if by_name.search(file.read_text())] == []
