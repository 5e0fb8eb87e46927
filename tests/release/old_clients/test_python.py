"""A release gate: the client tests of earlier releases pass with today's client and server.

The tests come from the Git history, with their own harness. Only their imports of internal names are
changed, so that a test which uses one is skipped, and counted in `SKIPS`. Every other test that does not run
is in `EXCLUDED`.
"""

from __future__ import annotations

import ast
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import resplock.client
from tests.clients.python import fakes
from tests.framework.process import environment, reset_libc_signal
from tests.framework.releases import LEVELS, check_out
from tests.release.old_clients import python_internals

pytestmark = [pytest.mark.e2e, pytest.mark.nightly, pytest.mark.timeout(900)]

_SINCE_0_6 = """abandoned cancellation clock cluster congestion contention decorators discovery errors
fenced_write forks frameworks import keys like_redis_py lock_types naming options ownership
pool_replacement run run_transparency shared_locks threads waiting loss_listener"""
_SINCE_0_7 = f"{_SINCE_0_6} connections late_commands uwsgi wrappers"
_SINCE_0_8 = f"{_SINCE_0_7} applications borrowing custom_pools failover"
_SINCE_0_9 = f"{_SINCE_0_8} observation slow_networks"
FILES = {
    "0.6.0": [*_SINCE_0_6.split(), "connectors"],
    "0.7.0": [*_SINCE_0_7.split(), "connectors"],
    "0.8.0": _SINCE_0_8.split(),
    "0.9.0": _SINCE_0_9.split(),
    "0.10.0": f"{_SINCE_0_9} background_release max_hold prefer_leader supervision".split(),
}
"""The test files to run, without `test_` and `.py`."""

_RULES = "runs the internal protocol rules on a fake runtime"
_POOLED = "expects lock commands on connections from the application's pool"
_PING = "expects a PING before a command"
_EXCLUDED_IN_ALL = {
    "test_fenced_write.py::test_paused_clients_lose_updates_only_without_fencing": (
        "can stop a client that holds a SQLite file lock, which blocks the other clients"
    ),
}
EXCLUDED = {
    **_EXCLUDED_IN_ALL,
    "test_acquisition.py": _RULES,
    "test_hold.py": _RULES,
    "test_limits.py": _RULES,
    "test_renewal.py": _RULES,
    "test_descriptors.py": "inspects the threads that read from pooled connections",
    "test_connectors.py::TestErrorKinds": _RULES,
    "test_connectors.py::TestBackoff": _RULES,
    "test_errors.py::test_timeout_error_names_silent_server": _PING,
    "test_errors.py::test_ctrl_c_while_connecting": _PING,
    "test_naming.py::test_pooled_connection_is_named_once": _POOLED,
    "test_naming.py::test_user_without_client_commands": "expects CLIENT GETNAME with an empty pool",
    "test_naming.py::test_error_reply_to_naming": "expects no name after a failed CLIENT GETNAME",
    "test_cancellation.py::test_cancelable": "tests an internal function",
}
"""The reason for each file or test ID prefix that does not run."""
_EXCLUDED_SINCE_0_8 = _EXCLUDED_IN_ALL | {
    f"test_{name}.py": _RULES
    for name in (
        "acquisition",
        "hold",
        "limits",
        "malformed_replies",
        "nodes",
        "pipeline",
        "renewal",
    )
}
EXCLUDED_IN = {
    "0.6.0": {
        **EXCLUDED,
        "test_naming.py::test_single_use": "expects the name and the acquire in one packet",
        "test_waiting.py::test_client_unblock": "expects a waiting client to have only one connection",
        "test_uwsgi.py": "its mock of uWSGI lacks `opt`, which the real module has",
    },
    "0.7.0": EXCLUDED,
    "0.8.0": _EXCLUDED_SINCE_0_8,
    "0.9.0": _EXCLUDED_SINCE_0_8,
    "0.10.0": {
        **_EXCLUDED_SINCE_0_8,
        "test_leader_search.py": _RULES,
        "test_supervision.py::TestDiscardedLock": "expects a warning that 0.11.0 removed",
    },
}

SKIPS = {
    "0.6.0": """cluster:1 congestion:3 connectors:11 contention:8 discovery:6 errors:3 loss_listener:18
        options:21 pool_replacement:1 threads:10 waiting:2""",
    "0.7.0": """cluster:1 congestion:6 connections:2 connectors:11 contention:8 discovery:6 errors:3
        late_commands:9 loss_listener:18 options:21 pool_replacement:1 threads:10 uwsgi:2 waiting:5""",
    "0.8.0": """borrowing:1 contention:8 discovery:6 errors:3 late_commands:9 like_redis_py:2
        loss_listener:18 options:21 pool_replacement:1 threads:9 uwsgi:2 waiting:5""",
    "0.9.0": "borrowing:3 discovery:6 like_redis_py:2 pool_replacement:1 threads:9 uwsgi:2 waiting:5",
    "0.10.0": """background_release:1 borrowing:3 discovery:6 like_redis_py:2 pool_replacement:2
        threads:9 uwsgi:2 waiting:5""",
}
"""The number of tests in each file that use an internal name. Any other file must skip none."""

_HELPERS = {
    "logs": "resplock.client.protocol",
    "Hold": "resplock.client.protocol.hold",
    "notices": "resplock.client.runtime.borrowing",
    "naming": "resplock.client.runtime",
    "default_name": "resplock.client.runtime.naming",
    "new_id": "resplock.client.lock_base",
    "new_token": "resplock.client.lock_base",
    "compile_key": "resplock.client.decorator.keys",
}
"""Today's module of each internal name through which tests check documented behavior."""
_FAKES = ("tests.client.fakes", "tests.clients.python.fakes")
_SETUP_NAMES = {"MultiTarget", "parse_options", "loss_listener", "leader", "routing"}
"""The internal names with which tests set up a lock on the fake runtime, or shorten a timer."""


def _import_of(version: str, module: str, alias: ast.alias) -> str:
    if LEVELS[version] >= LEVELS["0.9.0"]:
        if module in _FAKES:
            return f"from current_fakes import {ast.unparse(alias)}"
        if alias.name in _SETUP_NAMES:
            return f"from {module} import {ast.unparse(alias)}"
    if module == "resplock.client" and alias.name in resplock.client.__all__:
        return f"from {module} import {ast.unparse(alias)}"
    if alias.name in _HELPERS:
        return f"from {_HELPERS[alias.name]} import {ast.unparse(alias)}"
    stand_in = f"__import__('python_internals').Internal('{module}.{alias.name}')"
    return f"{alias.asname or alias.name} = {stand_in}"


def _replace_internal_imports(version: str, path: Path) -> None:
    """Rewrite a file's top-level imports of the client, and keep its line numbers."""
    source = path.read_text()
    lines = source.split("\n")
    for node in ast.parse(source).body:
        if isinstance(node, ast.ImportFrom) and node.module.startswith(
            ("resplock.client", *_FAKES)
        ):
            imports = "; ".join(_import_of(version, node.module, alias) for alias in node.names)
            lines[node.lineno - 1 : node.end_lineno] = [
                imports,
                *[""] * (node.end_lineno - node.lineno),
            ]
    path.write_text("\n".join(lines))


def folder_of(version: str) -> str:
    """Return the folder of a release's tests of the Python client."""
    return "tests/clients/python" if LEVELS[version] >= LEVELS["0.10.0"] else "tests/client"


def prepare(version: str, directory: Path) -> None:
    """Check out a release's tests, with today's package in place of its own."""
    check_out(version, directory, "tests", "bench", "docs", "examples", "pyproject.toml")
    (directory / "resplock").symlink_to(Path(resplock.__file__).parent)
    shutil.copy(python_internals.__file__, directory)
    shutil.copy(fakes.__file__, directory / "current_fakes.py")
    for path in (directory / folder_of(version)).rglob("*.py"):
        _replace_internal_imports(version, path)


def pinned_skips(version: str) -> dict[str, int]:
    return {name: int(count) for name, count in re.findall(r"(\w+):(\d+)", SKIPS[version])}


@pytest.mark.parametrize("version", FILES)
def test_every_file_is_run_or_excluded(version: str, tmp_path: Path) -> None:
    released = check_out(version, tmp_path, folder_of(version))
    found = {path.name for path in released.rglob("test_*.py")}
    assert found - EXCLUDED_IN[version].keys() == {f"test_{name}.py" for name in FILES[version]}
    assert pinned_skips(version).keys() <= set(FILES[version])


@pytest.mark.parametrize(
    ("version", "name"), [(version, name) for version, names in FILES.items() for name in names]
)
def test_released_tests_pass(version: str, name: str, tmp_path: Path) -> None:
    prepare(version, tmp_path)
    reset_libc_signal()
    folder = folder_of(version)
    # From 0.11.0 on, the files are in subfolders.
    [path] = (each.relative_to(tmp_path) for each in (tmp_path / folder).rglob(f"test_{name}.py"))
    command = [
        *(sys.executable, "-m", "pytest", "-q", "-rfEs", "--tb=short", str(path)),
        f"--confcutdir={folder}",  # the top-level fixtures use internals
        *("-p", "python_internals"),
        *(f"--deselect={path.parent}/{test}" for test in EXCLUDED_IN[version]),
    ]
    variables = {
        key: value for key, value in environment().items() if not key.startswith("PYTEST_")
    }
    result = subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, text=True)
    assert result.returncode == 0, result.stdout + result.stderr
    summary = result.stdout.splitlines()[-1]
    assert " passed" in summary, "all tests were skipped"
    skips = sum(map(int, re.findall(r"(\d+) skipped", summary)))
    assert skips == pinned_skips(version).get(name, 0), result.stdout
