"""When a write to the disk fails, the server exits with a message and loses no acknowledged write."""

import resource

import pytest

from tests.framework.fixtures import MakeServer
from tests.framework.histories.load import holds_of
from tests.framework.process import ServerProcess, with_file_size_limit
from tests.framework.wire import by_field
from tests.integration.server.full_disk import BATCH, fill_disk

MEGABYTE = 1 << 20


def assert_exited_with_disk_full(server: ServerProcess, what: str) -> None:
    assert server.wait() == 1
    messages = [line for line in server.log().splitlines() if line.startswith("resplock: ")]
    assert len(messages) == 1
    assert str(server.data_dir) in messages[0]
    assert what in messages[0]
    assert "The disk is full: free some space and start again" in messages[0]
    server.assert_clean_log()


@pytest.mark.parametrize(
    ("snapshot_entries", "most", "what"),
    [(1_000_000, 2 * MEGABYTE, "cannot write to the log"), (6_000, 20 * MEGABYTE, "the snapshot")],
    ids=["by the log", "by a snapshot"],
)
def test_full_disk_exits_and_restart_keeps_acknowledged_locks(
    make_server: MakeServer, snapshot_entries: int, most: int, what: str
) -> None:
    server = make_server(f"--snapshot-entries={snapshot_entries}").start()
    resource.prlimit(server.pid, resource.RLIMIT_FSIZE, (most, most))
    granted = fill_disk(server, 20_000)
    assert len(granted) > 300
    assert_exited_with_disk_full(server, what)
    server.start()
    held = {key: hold.version for key, hold in holds_of(server).items()}
    assert granted.items() <= held.items()
    assert len(held) <= len(granted) + BATCH, "only what was under way may be there too"
    assert by_field(server.call("LOCK.ACQUIRE", "next", "me"))["version"] > max(held.values())


def test_start_on_full_disk_fails_cleanly(make_server: MakeServer) -> None:
    server = make_server(through=with_file_size_limit(4096))
    server.spawn()
    assert_exited_with_disk_full(server, "cannot")
    server.through = ()
    assert server.start().call("PING") == "PONG"
