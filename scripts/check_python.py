"""Exit with the reason if this Python cannot run the server. For make-venv and the build hooks."""

from __future__ import annotations

import platform
import re
import sys
import sysconfig
from importlib import import_module
from pathlib import Path

_PROJECT = (Path(__file__).resolve().parent.parent / "pyproject.toml").read_text("utf-8")
_MINOR = int(re.findall(r'requires-python = ">=3\.(\d+),', _PROJECT)[0])
VERSION = f"3.{_MINOR}"
"""The one version of Python that runs the server."""


def version_problem() -> str | None:
    """Return why this Python's version is not supported, or None."""
    if sys.version_info < (3, _MINOR):
        return f"Python {platform.python_version()} is too old"
    if sys.version_info >= (3, _MINOR + 1):
        return f"Python {platform.python_version()} is too new: rocksdict has no wheels for it"
    return None


def build_problem() -> str | None:
    """Return why this build of Python is not supported, or None. Package metadata cannot express this."""
    if sys.implementation.name != "cpython":
        return f"{sys.implementation.name} is not supported: msgspec and uvloop need CPython"
    if sysconfig.get_config_var("Py_GIL_DISABLED"):
        return "free-threaded Python is not supported: rocksdict has no wheels for it"
    for module in ("ssl", "zlib"):
        try:
            import_module(module)
        except ImportError:
            return f"this Python was built without the {module} module"
    return None


if __name__ == "__main__":
    sys.exit(version_problem() or build_problem())
