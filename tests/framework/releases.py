"""Extract a release's source from the Git history."""

import subprocess
from pathlib import Path

from tests import ROOT

COMMITS = {
    "0.1.0": "eb5a9a4",
    "0.3.0": "3bedaaf",
    "0.4.0": "8f96a43",
    "0.5.0": "254b313",
    "0.6.0": "97e1c4b",
    "0.7.0": "1dca64e",
    "0.8.0": "d5cd7be",
    "0.9.0": "6df00fc5",
    "0.10.0": "f226067a",
    "0.11.0": "3705530b",
    "0.12.0": "e1f5d229",
}
"""The commit of each release, oldest first."""
LEVELS = {
    "0.1.0": 1,
    "0.3.0": 13,
    "0.4.0": 14,
    "0.5.0": 15,
    "0.6.0": 16,
    "0.7.0": 17,
    "0.8.0": 18,
    "0.9.0": 19,
    "0.10.0": 20,
    "0.11.0": 20,
    "0.12.0": 21,
}
"""The feature level of each release. A release that changes no rule shares the level of the one before."""
PREVIOUS = list(COMMITS)[-1]
"""The last release, whose nodes form one cluster with the current ones during a rolling upgrade."""


def check_out(version: str, into: Path, *parts: str) -> Path:
    """Extract a release's files, or only `parts` of them, into a directory, and return the directory."""
    commit = COMMITS[version]
    made = subprocess.run(
        ["git", "-C", str(ROOT), "archive", "--format=tar", commit, *parts],
        capture_output=True,
        check=False,
    )
    if made.returncode:
        raise RuntimeError(
            f"release {version} is commit {commit}, which this clone does not have: "
            f"`git fetch --unshallow` brings the whole history ({made.stderr.decode().strip()})"
        )
    subprocess.run(["tar", "-x", "-C", str(into)], input=made.stdout, check=True)
    return into
