"""The largest values on a real server: in replies, messages, diagnostics, a restart and a backup."""

import os
from pathlib import Path

from tests.framework.fixtures import MakeServer
from tests.framework.process import COMMAND, ServerProcess, run
from tests.framework.wire import by_field

VALUE = os.urandom((1 << 20) - 64)


def test_subscriber_receives_largest_message(server: ServerProcess) -> None:
    with server.wire() as subscriber:
        subscriber.call("SUBSCRIBE", "large")
        assert server.call("PUBLISH", "large", VALUE) == 1
        assert list(subscriber.receive()) == [b"message", b"large", VALUE]


def test_diagnostics_stay_short(make_server: MakeServer) -> None:
    server = make_server().start()
    server.call("CONFIG", "SET", "slowlog-log-slower-than", 0)
    assert server.call("SET", "k", VALUE) == "OK"
    assert by_field(server.call("LOCK.GET", "k"))["owner"] == VALUE[:65_536]
    assert server.call("SET", "k", "another", "NX") is None
    assert server.call("DELIFEQ", "k", VALUE) == 1
    for command in ("SLOWLOG GET", "LOCK.HISTORY", "LOCK.WAITS"):
        reply = server.call(*command.split())
        assert isinstance(reply, list | dict)
        assert len(repr(reply)) < 10_000


def test_largest_values_survive_restart_and_backup(make_server: MakeServer, tmp_path: Path) -> None:
    server, fresh, backup = make_server().start(), make_server(), tmp_path / "backup"
    server.call("SET", "string", VALUE)
    server.call("HSET", "hash", "f", VALUE)
    server.call("RAFT.SNAPSHOT")
    for _ in range(2):
        server.call("RPUSH", "list", VALUE)
    server.restart()
    assert run(*COMMAND, "backup", f"--port={server.port}", str(backup)).status == 0
    assert run(*COMMAND, "restore", str(backup), f"--data-dir={fresh.data_dir}").status == 0
    fresh.start()
    for read in ("GET string", "HGET hash f", "LPOP list", "LPOP list"):
        assert fresh.call(*read.split()) == VALUE
