"""Build the programs in workers/, each with the page's example for its language."""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

from tests.campaigns.drills.migration import page
from tests.clients.compat.redisson import REDISSON
from tests.clients.recipes.hosts import fetched
from tests.clients.sdk import go_toolchain, java_toolchain, npm_project
from tests.framework.origins import Go

_WORKERS = Path(__file__).parent / "workers"
_REDSYNC = Go(("github.com/go-redsync/redsync/v4@v4.18.1", "github.com/redis/go-redis/v9@v9.24.0"))


class Programs:
    """Builds each worker on first use."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._commands: dict[str, list[str]] = {}

    def command(self, library: str) -> list[str]:
        if library not in self._commands:
            directory = self._directory / library
            directory.mkdir(exist_ok=True)
            self._commands[library] = _BUILDERS[library](directory)
        return self._commands[library]


def _write(program: Path, heading: str, language: str, declaration: str = "") -> Path:
    """Copy a worker, with the example in place of its marker. `declaration` formats the Lua script."""
    (script,) = page.blocks("Both locks", "lua")
    (example,) = page.blocks(heading, language)
    before, after = (
        (_WORKERS / program.name).read_text().split("The drill inserts the example here.")
    )
    program.write_text(f"{before}\n{example}\n{declaration.format(json.dumps(script))}{after}")
    return program


def _python(directory: Path) -> list[str]:
    program = _write(directory / "worker.py", "Python", "python", "NEXT_TOKEN = {}")
    return [sys.executable, "-u", str(program)]


def _java(directory: Path) -> list[str]:
    program = _write(directory / "Worker.java", "Java", "java")
    fetched(REDISSON.origin)  # skips the test if it is unavailable
    return [*java_toolchain.build(directory, program, libraries=REDISSON.origin), "Worker"]


def _node(directory: Path) -> list[str]:
    npm_project.create(directory, "redis-semaphore@5.8.0", "ioredis@5")
    program = _write(directory / "worker.mjs", "Node.js", "js", "const NEXT_TOKEN = {};")
    return [npm_project.node(), str(program)]


def _passwordless(directory: Path) -> list[str]:
    (directory / "package.json").write_text('{"private": true}\n')
    npm_project.npm(directory, "install", "--ignore-scripts", "--prefer-offline", "redis@6.3.1")
    return [npm_project.node(), shutil.copy(_WORKERS / "passwordless.mjs", directory)]


def _go(directory: Path) -> list[str]:
    for name in ("go.mod", "go.sum"):
        shutil.copy(fetched(_REDSYNC).packages / name, directory)
    _write(directory / "worker.go", "Go", "go", "const NEXT_TOKEN = {}")
    for command in (
        ["go", "mod", "edit", "-require=resplock@v0.0.0", f"-replace=resplock={go_toolchain.SDK}"],
        ["go", "build", "-mod=mod", "-o", "worker", "worker.go"],
    ):
        subprocess.run(
            command, cwd=directory, env=os.environ | go_toolchain.variables(), check=True
        )
    return [str(directory / "worker")]


_BUILDERS = {
    "redis-py": _python,
    "Redisson": _java,
    "redis-semaphore": _node,
    "redsync": _go,
    "node-redis": _passwordless,
}
