"""Suggest install commands that fit the way this copy of resplock was installed.

resplock is not published on PyPI, so no command may ask an index for that name. Commands name the source that
the installer recorded in direct_url.json (PEP 610), or a clone of the repository if that source is unusable.
They select the same Git commit, so that following the advice does not also upgrade the server.
"""

from __future__ import annotations

import json
import shlex
import sys
from dataclasses import dataclass
from importlib.metadata import Distribution
from importlib.util import find_spec
from pathlib import Path
from typing import Literal
from urllib.parse import unquote, urlsplit

Installer = Literal["pip", "pipx", "uv pip", "uv tool"]


@dataclass(frozen=True)
class Installation:
    """How a copy of resplock was installed."""

    installer: Installer
    prefix: Path
    """The root of the Python environment."""
    python: str
    source: Path | str | None
    """A clone, or the URL of a repository or sdist without credentials. None if unknown or deleted."""
    is_compiled: bool = False
    has_console: bool = False
    console_requirements: tuple[str, ...] = ()
    make_directory: Path | None = None
    """The Git checkout, if the environment is the `.venv` that its Makefile manages."""

    def how_to_get_compiled_build(self) -> str:
        """Return advice for replacing the pure-Python build with the compiled build."""
        if self.make_directory:
            return _run("make", "-C", str(self.make_directory), "compile")
        return self._reinstall(is_compiled=True, has_console=self.has_console)

    def how_to_get_server(self) -> str:
        """Return a sentence on replacing the client-only package with the full package."""
        advice = self._reinstall(is_compiled=False, has_console=False)
        return f"To install the full package (Python 3.11 to 3.14), {advice}"

    def how_to_get_console(self) -> str:
        """Return advice for adding the console's dependencies, if possible without rebuilding resplock."""
        requirements = self.console_requirements
        if requirements and self.installer in ("pip", "uv pip"):
            return _run(*self._install_command(), *requirements)
        if requirements and self.installer == "pipx" and self.prefix.parent.name == "venvs":
            return _run("pipx", "inject", self.prefix.name, *requirements)
        # uv cannot add to a tool's environment, and the environment of `pipx run` is temporary.
        return self._reinstall(self.is_compiled, has_console=True)

    def _reinstall(self, is_compiled: bool, has_console: bool) -> str:
        extras = "[console]" if has_console else ""
        directory = "/compiled" if is_compiled else ""
        if self.source is None:
            command = _run(*self._install_command(), f".{directory}{extras}")
            return f"in a clone of the resplock repository, {command}"
        if isinstance(self.source, Path):
            return _run(*self._install_command(), f"{self.source}{directory}{extras}")
        fragment = "#subdirectory=compiled" if is_compiled else ""
        return _run(*self._install_command(), f"resplock{extras} @ {self.source}{fragment}")

    def _install_command(self) -> tuple[str, ...]:
        return {
            "pip": (self.python, "-m", "pip", "install"),
            "pipx": ("pipx", "install", "--force"),
            "uv pip": ("uv", "pip", "install", "--python", self.python),
            "uv tool": ("uv", "tool", "install"),
        }[self.installer]


def current() -> Installation:
    """Return the installation that this process runs from."""
    return inspect(Path(__file__).parent.parent, Path(sys.prefix), sys.executable)


def inspect(site: Path, prefix: Path, python: str) -> Installation:
    """Describe the resplock package in the directory `site`, used by the environment at `prefix`.

    Missing or invalid metadata only makes the advice less specific.
    """
    has_console = bool(find_spec("starlette") and find_spec("uvicorn"))
    if (site / "compiled" / "pyproject.toml").is_file():  # a checkout, such as an editable install
        is_managed = prefix.resolve() == (site / ".venv").resolve()
        return Installation(
            _installer(prefix, ""),
            prefix,
            python,
            site,
            has_console=has_console,
            console_requirements=_checkout_console_requirements(site),
            make_directory=site if is_managed else None,
        )
    info = next(site.glob("resplock-*.dist-info"), None)
    if info is None:
        return Installation(_installer(prefix, ""), prefix, python, None, has_console=has_console)
    package = Distribution.at(info)
    recorded = (package.read_text("INSTALLER") or "").strip()
    requirements = [each.partition(";") for each in package.requires or ()]
    return Installation(
        _installer(prefix, recorded),
        prefix,
        python,
        _source(package.read_text("direct_url.json") or "", recorded),
        is_compiled=(site / "resplock" / "machine_code").is_dir(),
        has_console=has_console,
        console_requirements=tuple(name for name, _, marker in requirements if "console" in marker),
    )


def _checkout_console_requirements(checkout: Path) -> tuple[str, ...]:
    import tomllib  # not in Python 3.9, which only the client package supports

    try:
        project = tomllib.loads((checkout / "pyproject.toml").read_text("utf-8"))["project"]
        return tuple(project["optional-dependencies"]["console"])
    except (OSError, ValueError, KeyError):
        return ()


def _installer(prefix: Path, recorded: str) -> Installer:
    """Identify the tool that manages an environment. `recorded` is the package's INSTALLER file."""
    if (prefix / "pipx_metadata.json").exists():  # pipx installs with either pip or uv
        return "pipx"
    is_in_uv_cache = prefix.parent.name.startswith("archive-v")  # as with `uvx`
    if (prefix / "uv-receipt.toml").exists() or is_in_uv_cache:
        return "uv tool"
    if recorded == "uv" or (not recorded and find_spec("pip") is None):
        return "uv pip"
    return "pip"


def _source(direct_url: str, recorded: str) -> Path | str | None:
    """Return the source from which all three packages can be built, given the text of direct_url.json."""
    try:
        origin = json.loads(direct_url)
        url = urlsplit(origin["url"])
        if url.scheme == "file" and not Path(unquote(url.path)).exists():
            return None
        if "vcs_info" in origin:
            user, _, host = url.netloc.rpartition("@")
            # Drop credentials, except for the user name that SSH needs.
            login = f"{user.partition(':')[0]}@" if user and url.scheme == "ssh" else ""
            # pip 23 needs a host in git+file URLs. With one, uv builds twice.
            if not host and recorded != "uv":
                host = "localhost"
            vcs = origin["vcs_info"]
            return f"{vcs['vcs']}+{url.scheme}://{login}{host}{url.path}@{vcs['commit_id']}"
        if url.scheme != "file":
            return None  # a download URL may contain a token
        path = Path(unquote(url.path), origin.get("subdirectory", ""))
        if url.path.endswith(".tar.gz"):
            return f"file://{url.path}"
        # The client and compiled packages are built from subdirectories of the clone.
        roots = (path, path.parent) if path.name in ("client", "compiled") else (path,)
        clones = [root for root in roots if (root / "compiled" / "pyproject.toml").is_file()]
        return clones[0] if clones else None
    except (OSError, ValueError, KeyError, TypeError, AttributeError):
        return None


def _run(*command: str) -> str:
    return f"run: {shlex.join(command)}"
