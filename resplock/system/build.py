"""Identify the running build: its commit, and whether it is compiled (mypyc).

`scripts/build_hook.py` writes the commit to build.txt in a built package. A source tree has no such file.
"""

from pathlib import Path

from resplock import compiled

_FILE = Path(__file__).parents[1] / "build.txt"


def commit() -> str:
    """Return the commit that the package was built from; empty in a source tree."""
    try:
        return _FILE.read_text().strip()
    except FileNotFoundError:
        return ""


def source_kind(root: Path = _FILE.parents[1]) -> str:
    """Describe the directory that unpackaged code runs from. A downloaded archive has no .git."""
    return "Git checkout" if (root / ".git").exists() else "source tree"


def description() -> str:
    """Return a short description of the build, for `--version`, INFO and the log."""
    variant = "compiled" if compiled.is_in_use() else "pure Python"
    return f"commit {commit()}, {variant}" if commit() else f"{source_kind()}, {variant}"
