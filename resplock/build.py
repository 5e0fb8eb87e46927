"""Identify the running build: its commit, and whether it is compiled (mypyc).

`scripts/build_hook.py` writes the commit to build.txt in a built package. A Git checkout has no such file.
"""

from __future__ import annotations

from pathlib import Path

from resplock import compiled

_FILE = Path(__file__).parent / "build.txt"


def commit() -> str:
    """Return the commit that the package was built from; empty in a Git checkout."""
    try:
        return _FILE.read_text().strip()
    except FileNotFoundError:
        return ""


def description() -> str:
    """Return a short description of the build, for `--version`, INFO and the log."""
    variant = "compiled" if compiled.is_in_use() else "pure Python"
    return f"commit {commit()}, {variant}" if commit() else f"Git checkout, {variant}"
