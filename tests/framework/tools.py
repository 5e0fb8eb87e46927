"""Locate the external programs that tests use: redis-cli, redis-server and strace."""

import os
import shutil

import pytest

from tests import ROOT

TOOLS = ROOT / ".tools" / "redis" / "bin"
"""The directory in which `scripts/fetch redis` installs Redis's programs if they are missing."""


def find_tool(name: str) -> str:
    """Return a program's path, searching PATH and then `TOOLS`. Fail the test if it is missing.

    With SKIP_MISSING_TOOLS, which `make test` sets if it runs only unit tests, skip the test instead.
    """
    path = os.pathsep.join([os.environ.get("PATH", os.defpath), str(TOOLS)])
    found = shutil.which(name, path=path)
    if found is None and os.environ.get("SKIP_MISSING_TOOLS"):
        pytest.skip(f"needs {name}, which `make test-tools` fetches")
    if found is None:
        pytest.fail(
            f"this test needs {name}, which is not on PATH. `make test-all` "
            f"tries to fetch it (run `scripts/fetch redis` to see why that failed). To install it: "
            f"redis-tools, redis-server and strace on Debian and Ubuntu, redis and strace elsewhere.",
            pytrace=False,
        )
    return found
