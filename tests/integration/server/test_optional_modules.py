"""A Python that was built without an optional standard module works, or names the module."""

from pathlib import Path

import pytest

from tests.framework.fixtures import MakeServer
from tests.framework.process import COMMAND, run

WARNING = "running without a lock history"
UNUSED = ("_bz2", "_curses", "_dbm", "_lzma", "_tkinter", "_uuid", "_zstd", "readline")


def without(directory: Path, *modules: str) -> dict[str, str]:
    """Return environment variables with which importing these modules fails."""
    (directory / "sitecustomize.py").write_text(
        f"import sys; sys.modules.update(dict.fromkeys({modules}))"
    )
    return {"PYTHONPATH": str(directory)}


@pytest.mark.parametrize(("days", "status"), [(14, b"no-sqlite"), (0, b"disabled")])
def test_node_without_sqlite_serves_locks_and_reports_missing_history(
    days: int, status: bytes, make_server: MakeServer, tmp_path: Path
) -> None:
    server = make_server().start()
    assert server.terminate() == 0
    server.options = (f"--history-days={days}",)
    server.settings = without(tmp_path, "_sqlite3", "_ctypes", *UNUSED)
    server.start()
    assert server.call("LOCK.ACQUIRE", "a", "me")[b"status"] == b"granted"
    for command in ("LOCK.HISTORY", "LOCK.WAITS"):
        assert [node[b"status"] for node in server.call(command)[b"nodes"]] == [status]
    done = run(*COMMAND, "history", f"--port={server.port}", settings=server.settings)
    assert done.status == 1
    assert ("sqlite" if days else "--history-days 0") in done.output.lower()
    assert server.terminate() == 0
    assert server.log().count(WARNING) == server.log().count("_sqlite3") == bool(days)
    assert (server.data_dir / "history" / "history.db").exists() == bool(days)
    server.assert_clean_log()


def test_password_flag_works_without_ctypes(tmp_path: Path) -> None:
    command = ("serve", "--check", "--port=0", "--requirepass=sesame")
    done = run(*COMMAND, *command, cwd=tmp_path, settings=without(tmp_path, "_ctypes"))
    assert done.status == 0, done


@pytest.mark.parametrize(
    ("module", "command"),
    [("_ssl", "serve"), ("zlib", "serve"), ("_ssl", "history"), ("_ctypes", "run --lock a true")],
)
def test_missing_required_module_is_named_without_traceback(
    module: str, command: str, tmp_path: Path
) -> None:
    done = run(*COMMAND, *command.split(), cwd=tmp_path, settings=without(tmp_path, module))
    assert done.status == 1
    assert f"cannot import {module}" in done.errors
    assert "Traceback" not in done.errors
