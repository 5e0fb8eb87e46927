"""Compile a release with mypyc, as its packages were built.

usage: .venv/bin/python -m tests.release.upgrades.compiled_release VERSION

Compiling takes one to two minutes, and the result is cached. The last line of output is its directory.
"""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
from pathlib import Path

from tests import ROOT
from tests.framework.releases import check_out

_PLACE = ROOT / ".tools" / "releases"


def path_of(version: str) -> Path:
    """Return the directory of a release's build for this Python version. It may not exist yet."""
    return _PLACE / f"{version}-{sys.implementation.cache_tag}"


def compile_release(version: str) -> None:
    """Compile a release, unless it is already cached."""
    if path_of(version).exists():
        return
    _PLACE.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=_PLACE) as place:
        made = Path(place) / version
        made.mkdir()
        check_out(version, made)
        program = [sys.executable, "scripts/compile_modules.py"]
        subprocess.run(program, cwd=made, env={**os.environ, "PYTHONPATH": str(made)}, check=True)
        made.rename(path_of(version))


if __name__ == "__main__":
    compile_release(sys.argv[1])
    sys.stdout.write(f"{path_of(sys.argv[1])}\n")
