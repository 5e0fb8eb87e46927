"""A user's machine: a clone of the repository, installers with their own caches, and one installation."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

from tests import ROOT

_SOURCES = (
    "resplock",
    "client",
    "compiled",
    "testing",
    "scripts",
    "pyproject.toml",
    "README.md",
    "LICENSE",
)


def copy_sources(clone: Path) -> None:
    """Copy the files that the packages are built from, including uncommitted changes."""
    clone.mkdir()
    for name in _SOURCES:
        if (ROOT / name).is_dir():
            shutil.copytree(ROOT / name, clone / name, ignore=shutil.ignore_patterns("__pycache__"))
        else:
            shutil.copy(ROOT / name, clone)
    (clone / ".gitignore").write_text("__pycache__/\n")


def commit(clone: Path) -> str:
    """Commit all files, creating the repository if necessary. Return the commit ID."""
    git = ["git", "-C", clone, "-c", "user.name=test", "-c", "user.email=test@localhost"]
    for words in ("init -q", "add -A", "commit -q --allow-empty --no-gpg-sign --no-verify -m test"):
        subprocess.run([*git, *words.split()], check=True)
    return subprocess.check_output([*git, "rev-parse", "HEAD"], text=True).strip()


class Machine:
    """A home directory with an activated virtual environment, in which shell commands run."""

    def __init__(self, home: Path, python: str = sys.executable, tools: Path | None = None) -> None:
        """tools: a directory that contains pipx and uv."""
        self.home = home
        subprocess.run([python, "-m", "venv", home / "venv"], check=True)
        path = [
            home / "bin",
            home / "venv" / "bin",
            *([tools] if tools else []),
            os.environ["PATH"],
        ]
        self.env = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(("RESPLOCK_", "PYTHON")) and name != "PIP_NO_CACHE_DIR"
        } | {
            "PATH": os.pathsep.join(map(str, path)),
            "VIRTUAL_ENV": str(home / "venv"),
            "PIP_CACHE_DIR": str(home / "cache" / "pip"),
            "PIP_COMPILE": "0",  # writing bytecode would take most of the time
            "PIP_DISABLE_PIP_VERSION_CHECK": "1",
            "PIPX_HOME": str(home / "pipx"),
            "PIPX_BIN_DIR": str(home / "bin"),
            "PIPX_MAN_DIR": str(home / "man"),
            "PIPX_DEFAULT_PYTHON": python,
            "UV_CACHE_DIR": str(home / "cache" / "uv"),
            "UV_TOOL_DIR": str(home / "uv"),
            "UV_TOOL_BIN_DIR": str(home / "bin"),
            "UV_PYTHON_DOWNLOADS": "never",
        }

    def attempt(self, command: str) -> subprocess.CompletedProcess[str]:
        """Run a shell command. Its stderr is merged into its stdout."""
        return subprocess.run(
            command,
            shell=True,
            cwd=self.home,
            env=self.env,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )

    def run(self, command: str) -> str:
        """Run a shell command that must succeed, and return its output."""
        done = self.attempt(command)
        assert done.returncode == 0, f"{command}\n{done.stdout}"
        return done.stdout

    @property
    def program(self) -> str:
        """The path of the installed `resplock` command."""
        program = self.run("command -v resplock").strip()
        assert Path(program).is_relative_to(self.home), program
        return program

    @property
    def through(self) -> tuple[str, ...]:
        """A prefix for `ServerProcess` that replaces `python -m resplock` with the installed command."""
        return ("sh", "-c", 'shift 3; unset PYTHONPATH; exec "$0" "$@"', self.program)

    def build(self) -> str:
        """Return the installed build, such as "commit 1234abc, compiled"."""
        return self.run(f"{self.program} --version").partition("build: ")[2].strip()
