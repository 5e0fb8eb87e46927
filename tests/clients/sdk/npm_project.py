"""Pack the TypeScript SDK, and install it into an empty project as an application would."""

import functools
import json
import os
import shutil
import subprocess
import tempfile
from pathlib import Path

from tests import ROOT
from tests.framework.fetching import CannotFetch

SDK = ROOT / "sdk" / "typescript"
QUIET = {f"npm_config_{name}": "false" for name in ("audit", "fund", "update_notifier")}


@functools.cache
def node_directory() -> Path:
    """Return the directory of `node` and `npm`, installing them if necessary. Raises CannotFetch."""
    done = subprocess.run([ROOT / "scripts" / "fetch", "node"], capture_output=True, text=True)
    if done.returncode:
        raise CannotFetch(done.stderr.strip())
    return Path(shutil.which("node", path=done.stdout.strip())).parent


def node() -> str:
    return str(node_directory() / "node")


def pinned(package: str) -> str:
    """Return one of the SDK's development tools as NAME@VERSION."""
    versions = json.loads((SDK / "package.json").read_text())["devDependencies"]
    return f"{package}@{versions[package]}"


def npm(directory: Path, *words: str) -> None:
    path = f"{node_directory()}{os.pathsep}{os.environ['PATH']}"
    variables = {**os.environ, **QUIET, "PATH": path}
    done = subprocess.run(
        ["npm", *words], cwd=directory, env=variables, capture_output=True, text=True
    )
    assert done.returncode == 0, f"npm {' '.join(words)} failed:\n{done.stdout}{done.stderr}"


def copy_sdk(target: Path, sdk: Path = SDK) -> None:
    """Copy the SDK as a fresh checkout has it."""
    shutil.copytree(sdk, target, ignore=shutil.ignore_patterns("node_modules", "dist", "build"))


def create(directory: Path, *packages: str, sdk: Path = SDK) -> None:
    """Make a project in `directory` that has the SDK and these packages. Raises CannotFetch."""
    with tempfile.TemporaryDirectory() as temporary:
        # Build in a copy, so that concurrent tests share nothing and the checkout stays clean.
        source = Path(temporary) / "source"
        copy_sdk(source, sdk)
        npm(source, "ci", "--ignore-scripts", "--prefer-offline")
        npm(source, "pack", "--pack-destination", str(directory))
    (archive,) = directory.glob("resplock-*.tgz")
    (directory / "package.json").write_text('{"private": true}\n')
    npm(directory, "install", "--ignore-scripts", "--prefer-offline", str(archive), *packages)
