"""No handler or task in the server loses a failed assertion. See `resplock.server.process.assertions`.

`tests/integration/server/test_assertions.py` shows that a real process then exits.
"""

import ast
import asyncio
import contextlib
import re
import socket
import threading
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest
import uvloop
from structlog.testing import CapturingLogger

import resplock
from resplock.server.process import assertions
from resplock.server.process.tasks import in_thread

pytestmark = pytest.mark.standard


ROOT = Path(resplock.__file__).parent
PACKAGES = ("acl", "node", "operations", "raft", "redis", "resp", "script", "server", "state")

SURVIVING_HANDLERS = {
    "node/applier.py:apply": "the node becomes stuck",
    "node/requests/contended_fast_path.py:dry_run_rejections": "the command is applied instead",
    "node/requests/reads.py:evaluate": "the query would stop every node in turn",
    "server/disk/snapshot_job.py:_write": "the event loop exits the process",
    "server/disk/sync_thread.py:_run": "the event loop exits the process",
    "server/history/recorder.py:flush": "the history would fail on every node",
    "server/history/worker.py:_surviving": "the history would fail on every node",
    "server/recovery/hashing.py:_work": "all nodes hash the same state at the same time",
    "server/recovery/rebuild.py:_rebuild": "the node stays stuck",
    "server/recovery/resync.py:_save_differences": "the state is about to be discarded",
}
"""The handlers that survive a failed assertion, and why."""
JOURNAL = "state/journal/journal.py"
"""Its hooks pass every error to `server/history/recorder.py`."""
AWAITED_TASKS = {
    "server/app.py:_unless_stopped",
    "server/membership/join_rounds.py:probe_all",
    "server/peers/dialer.py:_connect",
    "server/process/tasks.py:in_thread",
}


def functions() -> Iterator[tuple[str, list[ast.AST]]]:
    """Yield each function of the server as `path:name`, with all of its syntax nodes."""
    for package in PACKAGES:
        paths = sorted((ROOT / package).rglob("*.py"))
        assert paths, f"no modules in {ROOT / package}"
        for path in paths:
            text = path.read_text()
            if re.search(r"Exception|AssertionError|except:|create_task|ensure_future", text):
                for node in ast.walk(ast.parse(text)):
                    if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
                        yield f"{path.relative_to(ROOT)}:{node.name}", list(ast.walk(node))


def names_in(nodes: list[ast.AST]) -> set[str]:
    return {getattr(node, "id", "") or getattr(node, "attr", "") for node in nodes}


def catches_assertions(kinds: ast.AST | None) -> bool:
    broad = {"AssertionError", "Exception", "BaseException"}
    return kinds is None or bool(names_in(list(ast.walk(kinds))) & broad)


def survives_assertion(node: ast.AST) -> bool:
    """Return whether a `try` statement or a `suppress` call continues after an `AssertionError`."""
    if isinstance(node, ast.Call) and "suppress" in names_in([node.func]):
        return any(map(catches_assertions, node.args))
    if isinstance(node, ast.Try):
        for handler in node.handlers:
            if catches_assertions(handler.type):
                return not isinstance(handler.body[-1], ast.Raise)
    return False


@pytest.fixture(scope="module")
def server_functions() -> list[tuple[str, list[ast.AST]]]:
    return list(functions())


def test_only_listed_handlers_survive_failed_assertion(
    server_functions: list[tuple[str, list[ast.AST]]],
) -> None:
    found = {name for name, nodes in server_functions if any(map(survives_assertion, nodes))}
    assert {name for name in found if not name.startswith(JOURNAL)} == set(SURVIVING_HANDLERS)


def test_every_task_reports_its_error(server_functions: list[tuple[str, list[ast.AST]]]) -> None:
    found = {
        name
        for name, nodes in server_functions
        if (names := names_in(nodes)) & {"create_task", "ensure_future"}
        and "raise_task_error" not in names
    }
    assert found == AWAITED_TASKS


def test_assertion_in_thread_of_canceled_task_is_raised() -> None:
    may_fail = threading.Event()

    def fail() -> None:
        may_fail.wait()
        raise AssertionError("a bug")

    async def cancel_during_call() -> None:
        task = asyncio.create_task(in_thread(fail))
        await asyncio.sleep(0)
        task.cancel()
        may_fail.set()
        await task

    with pytest.raises(AssertionError, match="a bug"):
        asyncio.run(cancel_during_call())


@pytest.mark.parametrize("optimize", [0, 1])
def test_server_warns_if_assertions_are_disabled(
    monkeypatch: pytest.MonkeyPatch, optimize: int
) -> None:
    logger = CapturingLogger()
    monkeypatch.setattr(assertions, "logger", logger)
    monkeypatch.setattr(
        assertions, "sys", SimpleNamespace(flags=SimpleNamespace(optimize=optimize))
    )
    with contextlib.closing(asyncio.new_event_loop()) as loop:
        assertions.exit_on_failed_assertion(loop)
    assert [call.method_name for call in logger.calls] == ["warning"] * optimize


@pytest.mark.parametrize(
    ("error", "is_logged"), [(socket.gaierror(socket.EAI_AGAIN, "late"), False), (OSError(), True)]
)
def test_abandoned_name_lookup_is_not_logged(
    caplog: pytest.LogCaptureFixture, error: OSError, is_logged: bool
) -> None:
    with contextlib.closing(uvloop.new_event_loop()) as loop:
        assertions.exit_on_failed_assertion(loop)
        loop.create_future().set_exception(error)
    assert ("never retrieved" in caplog.text) == is_logged
