"""Find the files on which a gate's result depends, and hash them.

A file is an input unless a rule here excludes it, so a new kind of file invalidates every pass.
"""

from __future__ import annotations

import hashlib
import re
import subprocess
from pathlib import Path

from scripts.gates.catalog import GENERATED_FILES, Gate

_REFERENCE = re.compile(r"\btests(?:\.[\w.]+| import (?:\([^)]*|.*))+")
"""An import from `tests`, or a module name in a string, as for `python -m`."""


def _git_paths(root: Path, *arguments: str) -> set[str]:
    output = subprocess.check_output(["git", *arguments, "-z"], cwd=root, text=True)
    return set(output.split("\0")) - {"", *GENERATED_FILES}


def uncommitted_files(root: Path) -> list[str]:
    """Return the files that differ from HEAD, except for the ignored and the generated ones."""
    new = _git_paths(root, "ls-files", "--others", "--exclude-standard")
    return sorted(new | _git_paths(root, "diff", "--name-only", "HEAD"))


def input_files(gate: Gate, root: Path) -> list[str]:
    """Return the gate's inputs, relative to the root."""
    listed = _git_paths(root, "ls-files", "--cached", "--others", "--exclude-standard")
    files = {name for name in listed if (root / name).is_file()}
    if not gate.reads_docs:
        files -= {name for name in files if name.startswith("docs/") or name.endswith(".md")}
    if gate.suites:
        files -= _unused_tests(gate, root, {name for name in files if name.startswith("tests/")})
    return sorted(files)


def _unused_tests(gate: Gate, root: Path, files: set[str]) -> set[str]:
    """Return the files in tests/ that the gate's suites do not use, even indirectly.

    A reference to another suite uses all of its files, except for test modules that it does not name.
    """
    suites: set[str] = set()
    modules: set[str] = set()

    def is_used(name: str) -> bool:
        _, suite, *rest = name.split("/")
        module = re.search(r"/(test_\w+)\.py$", name)
        is_reachable = not rest or suite in suites
        return suite in gate.suites or (is_reachable and (not module or module[1] in modules))

    while used := set(filter(is_used, files)):
        files = files - used
        for name in used:
            if name.endswith(".py"):
                for reference in _REFERENCE.findall((root / name).read_text("utf-8")):
                    words = re.findall(r"\w+", reference)
                    # In `tests.framework.histories.history`, only `framework` is a suite.
                    suites.update(words[1:2] if reference.startswith("tests.") else words)
                    modules.update(words)
    return files


def input_hash(gate: Gate, root: Path) -> str:
    """Hash the gate's command, and the name, executable bit and contents of each input."""
    digest = hashlib.sha256(gate.command.encode())
    for name in input_files(gate, root):
        path = root / name
        digest.update(f"\0{name}\0{path.stat().st_mode & 0o100}\0".encode())
        digest.update(hashlib.sha256(path.read_bytes()).digest())
    return digest.hexdigest()[:16]
