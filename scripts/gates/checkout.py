"""Identify the commit under test, and derive the seed of its campaigns."""

from __future__ import annotations

import subprocess
import time
import zlib
from pathlib import Path

from scripts.gates.catalog import GENERATED_FILES


def _git(root: Path, *arguments: str) -> str:
    return subprocess.check_output(["git", *arguments], cwd=root, text=True)


def uncommitted_files(root: Path) -> list[str]:
    """Return the files that differ from HEAD, except for the ignored and the generated ones."""
    names = _git(root, "ls-files", "--others", "--exclude-standard", "-z")
    names += _git(root, "diff", "--name-only", "-z", "HEAD")
    return sorted(set(names.split("\0")) - {"", *GENERATED_FILES})


def commit(root: Path) -> str:
    """Return the short ID of HEAD, followed by `-dirty` if there are uncommitted files."""
    return _git(root, "rev-parse", "HEAD")[:8] + ("-dirty" if uncommitted_files(root) else "")


def seed(commit_id: str) -> int:
    """Return a seed that is fresh for each commit and day, so that a retry repeats a failing seed."""
    day = time.strftime("%Y-%m-%d", time.gmtime())
    return 1 + zlib.crc32(f"{commit_id} {day}".encode()) % (1 << 28)
