"""A server keeps working if its log output is on a full disk, or is a pipe that is not being read."""

import json
import resource
import sys

import pytest

from tests.framework.fixtures import MakeServer
from tests.framework.process import COMMAND, run
from tests.framework.waiting import eventually
from tests.framework.wire import by_field
from tests.integration.server.full_disk import fill_disk

PIPES = """
import os, sys
reader, writer = os.pipe()
if {is_read_later}:
    os.set_inheritable(reader, True)
    os.set_blocking(writer, False)
    try:
        while True:
            os.write(writer, b"x" * 4096)
    except BlockingIOError:
        os.set_blocking(writer, True)
else:
    os.close(reader)
os.dup2(writer, 2)
os.execv(sys.argv[1], sys.argv[1:])
"""
THROUGH = {
    "a full disk": ("sh", "-c", 'exec "$0" "$@" 2>/dev/full'),
    "a reader that has gone": (sys.executable, "-c", PIPES.format(is_read_later=False)),
    "a reader that hangs": (sys.executable, "-c", PIPES.format(is_read_later=True)),
}


@pytest.mark.parametrize("through", THROUGH.values(), ids=THROUGH)
def test_server_serves_and_exits_with_unwritable_stderr(
    make_server: MakeServer, through: tuple[str, ...]
) -> None:
    """Logging must not block the start, a snapshot, or the exit on a full disk."""
    server = make_server("--snapshot-entries=1000000", through=through).start()
    assert by_field(server.call("LOCK.ACQUIRE", "a", "me"))["status"] == b"granted"
    assert by_field(server.call("RAFT.SNAPSHOT"))["index"] > 0
    assert "rdb_bgsave_in_progress:0" in str(server.call("INFO", "persistence"))
    loses = through != THROUGH["a reader that hangs"]  # a stalled reader may still read the lines
    assert (b"log_lines_lost:0\r\n" in server.call("INFO", "stats")) != loses
    resource.prlimit(server.pid, resource.RLIMIT_FSIZE, (1 << 20, 1 << 20))
    fill_disk(server, 20_000)
    assert server.wait(10) == 1


def test_server_runs_with_unwritable_stdout(make_server: MakeServer) -> None:
    server = make_server("--log-level=info", through=("sh", "-c", 'exec "$0" "$@" >/dev/full'))
    server.spawn()
    eventually(lambda: "this server is the leader" in server.log(), "it leads")
    assert server.running
    assert server.terminate() == 0


def test_start_failure_is_logged_as_json(make_server: MakeServer) -> None:
    server = make_server().start()
    done = run(*COMMAND, "serve", f"--data-dir={server.data_dir}", "--port=0", "--log-format=json")
    event = json.loads(done.errors)
    assert (done.status, event["level"]) == (1, "critical")
    assert "is in use by the process" in event["reason"]
