"""Find or install Go, and build programs that use the Go SDK."""

import os
import subprocess
from functools import cache
from pathlib import Path

from tests import ROOT
from tests.framework.fetching import CannotFetch

SDK = ROOT / "sdk" / "go"


@cache
def variables() -> dict[str, str]:
    """Return the environment variables that select a recent Go. Raises CannotFetch."""
    done = subprocess.run([ROOT / "scripts" / "fetch", "go"], capture_output=True, text=True)
    if done.returncode:
        raise CannotFetch(done.stderr.strip())
    return {"PATH": done.stdout.strip(), "GOTOOLCHAIN": "local"}


def build(source: Path, program: Path, sdk: Path = SDK) -> Path:
    """Compile a program that imports only the SDK and the standard library."""
    command = ["go", "build", "-o", program, source]
    subprocess.run(command, cwd=sdk, env=os.environ | variables(), check=True)
    return program
