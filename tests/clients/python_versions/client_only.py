"""A pytest plugin for an interpreter that has only the client: servers run on another interpreter."""

import subprocess
from collections.abc import Sequence
from typing import Any

import pytest

from tests.framework import forking, process

pytest_plugins = ["tests.framework.reporting", "tests.framework.tiers", "tests.framework.timing"]


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--server-python", required=True, help="the interpreter that runs the servers")


def pytest_configure(config: pytest.Config) -> None:
    forking.PYTHON = config.getoption("--server-python")
    process.ForkedProcess = _start
    # Tests fork beside the client's threads on purpose. From Python 3.15 on, this can become an error.
    config.addinivalue_line(
        "filterwarnings", "ignore:This process .* is multi-threaded:DeprecationWarning"
    )


def _start(arguments: Sequence[str], *, stdout: Any, **options: Any) -> Any:
    """Start `resplock serve` on the server's interpreter, and any other command on this one."""
    if arguments[0] == "serve":
        return forking.ForkedProcess(arguments, stdout=stdout, **options)
    command = [*process.COMMAND, *arguments]
    return subprocess.Popen(command, stdout=stdout or subprocess.PIPE, text=True, **options)
