"""A hatchling build hook that adds the commit ID to a package. The other packages extend it.

`scripts/make-packages` sets RESPLOCK_MACHINE_CODE to the directory of an existing compiled build, which the
hook then adds to the wheel. Builds write only to a temporary directory: the source may be read-only, or a
checkout in uv's cache that all packages share.
"""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
from functools import cached_property
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface
from hatchling.builders.wheel import WheelBuilder

_REPOSITORY = Path(__file__).resolve().parent.parent
sys.path.insert(0, str(_REPOSITORY / "scripts"))

import check_python  # noqa: E402 (needs the path above)


class BuildHook(BuildHookInterface):  # type: ignore[type-arg]
    @cached_property
    def scratch(self) -> Path:
        """A directory for generated files, which is deleted with the hook."""
        self._scratch = tempfile.TemporaryDirectory(prefix="resplock-build-")
        return Path(self._scratch.name)

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Add build.txt and any prebuilt modules, unless this is an editable install."""
        if self.target_name == "wheel":
            reject_python(check_python.build_problem())  # the installer checks the version
        if version == "editable":
            return
        self.add_commit(build_data)
        if self.target_name == "wheel" and (modules := prebuilt_modules()):
            add_compiled_modules(modules, build_data)

    def add_commit(self, build_data: dict[str, Any]) -> None:
        """Add resplock/build.txt, which contains the commit ID."""
        file = _REPOSITORY / "resplock" / "build.txt"
        if not file.exists():  # an unpacked sdist already has it
            file = self.scratch / "build.txt"
            file.write_text(_commit(_REPOSITORY) + "\n")
        build_data["force_include"][str(file)] = "resplock/build.txt"


def full_package() -> WheelBuilder:
    """Return the builder of the pure-Python package, for its metadata and files."""
    return WheelBuilder(str(_REPOSITORY))


def reject_python(problem: str | None) -> None:
    """Fail the build if there is a problem. The installer would only report a missing dependency."""
    if problem:
        sys.exit(f"resplock: {problem}. The server needs CPython {check_python.VERSION}.")


def prebuilt_modules() -> Path | None:
    """Return the directory that RESPLOCK_MACHINE_CODE names, if it is set."""
    directory = os.environ.get("RESPLOCK_MACHINE_CODE")
    return Path(directory) if directory else None


def add_compiled_modules(directory: Path, build_data: dict[str, Any]) -> None:
    """Add the modules in `directory`, and tag the wheel for this Python version and platform."""
    build_data["force_include"][str(directory)] = "resplock/machine_code"
    build_data["pure_python"] = False
    build_data["infer_tag"] = True


def _commit(root: Path) -> str:
    """Return the short ID of the current commit, or "unknown" if git or the history is missing."""
    if not (root / ".git").exists():
        return "unknown"  # git would report the commit of an enclosing repository
    command = ["git", "-C", str(root), "describe", "--always", "--dirty", "--exclude=*"]
    try:
        return subprocess.run(command, capture_output=True, text=True, check=True).stdout.strip()
    except (OSError, subprocess.CalledProcessError):
        return "unknown"
