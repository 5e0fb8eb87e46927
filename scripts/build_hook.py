"""A hatchling build hook that adds the commit ID and, optionally, the compiled modules to a package.

`scripts/make-packages` sets RESPLOCK_MACHINE_CODE to the directory of a compiled build. The
resulting wheel is specific to one Python version and platform. Without the variable, the wheel is
pure Python.
"""

from __future__ import annotations

import os
import subprocess
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class BuildHook(BuildHookInterface):  # type: ignore[type-arg]
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Add build.txt and the compiled modules, unless this is an editable install."""
        if version == "editable":
            return
        root = Path(self.root)
        if not (root / "resplock" / "build.txt").exists():  # an unpacked sdist already has it
            add_commit(root, build_data)
        machine_code = os.environ.get("RESPLOCK_MACHINE_CODE")
        if machine_code and self.target_name == "wheel":
            build_data["force_include"][machine_code] = "resplock/machine_code"
            build_data["pure_python"] = False
            build_data["infer_tag"] = True


def add_commit(root: Path, build_data: dict[str, Any]) -> None:
    """Add resplock/build.txt, which contains the commit ID of the repository at `root`."""
    file = root / "build" / "build.txt"
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(_commit(root) + "\n")
    build_data["force_include"][str(file)] = "resplock/build.txt"


def _commit(root: Path) -> str:
    """Return the short ID of the current commit, or "unknown" if git or the history is missing."""
    if not (root / ".git").exists():
        return "unknown"  # git would report the commit of an enclosing repository
    command = ["git", "-C", str(root), "describe", "--always", "--dirty", "--exclude=*"]
    try:
        return subprocess.run(command, capture_output=True, text=True, check=True).stdout.strip()
    except (OSError, subprocess.CalledProcessError):
        return "unknown"
