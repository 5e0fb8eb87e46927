"""A failed start exits with status 1 and one actionable message, and leaves the data unchanged."""

import json
import shutil
import socket
from pathlib import Path

import pytest

from tests.framework.corruption import write_ahead_log
from tests.framework.fixtures import MakeServer
from tests.framework.ports import Ports
from tests.framework.process import COMMAND, ProcessResult, ServerProcess, run, unprivileged
from tests.framework.waiting import eventually
from tests.framework.write_ahead_log import end, flip_bit, truncate_half


def assert_start_failed(done: ProcessResult, *words: str) -> str:
    """Check that the start failed with one message that contains these words, and return the message."""
    assert done.status == 1, done
    assert done.output == "", done
    assert "Traceback" not in done.errors, done
    messages = [line for line in done.errors.splitlines() if line.startswith("resplock: ")]
    assert len(messages) == 1, done
    for word in words:
        assert word in messages[0], done
    return messages[0]


def serve(
    data_dir: Path, *options: str, port: int = 0, through: tuple[str, ...] = ()
) -> ProcessResult:
    """Run a server that is expected to exit."""
    words = (*through, *COMMAND, "serve", f"--port={port}", f"--data-dir={data_dir}", *options)
    return run(*words, cwd="/")


@pytest.fixture
def stopped(make_server: MakeServer) -> ServerProcess:
    """A server that was killed with 300 locks in its log, none of it in a table file yet."""
    server = make_server().start()
    with server.wire() as wire:
        wire.pipeline(*[("LOCK.ACQUIRE", f"k{n}", "me", "TTL", 0) for n in range(100)])
        for number in range(100, 300):
            wire.call("LOCK.ACQUIRE", f"k{number}", "me", "TTL", 0)
    server.kill9()
    return server


class TestDataDirectory:
    def test_regular_file_as_data_dir_fails(self, tmp_path: Path) -> None:
        file = tmp_path / "file"
        file.touch()
        assert_start_failed(serve(file), str(file), "is not a directory")
        assert_start_failed(
            serve(file / "data"), str(file / "data"), "Not a directory", "Check the path."
        )

    def test_uncreatable_data_dir_fails(self) -> None:
        assert_start_failed(
            serve(Path("/proc/resplock-data")), "/proc/resplock-data", "Check the path."
        )

    def test_unwritable_data_dir_fails(self, tmp_path: Path) -> None:
        closed = tmp_path / "closed"
        closed.mkdir()
        closed.chmod(0o500)
        for place in (closed, closed / "data"):
            message = assert_start_failed(serve(place, through=unprivileged()), str(place))
            assert "Permission denied" in message
            assert "Give the user that runs resplock (uid " in message
        assert list(closed.iterdir()) == []
        closed.chmod(0o700)

    @pytest.mark.parametrize(
        "words",
        [
            "serve --config={}",
            "serve --data-dir={}",
            "serve --requirepass-file={}",
            "serve --tls-port=7380 --tls-cert-file={} --tls-key-file={}",
            "run --lock a --requirepass-file={} true",
            "status --tls --cacert={}",
            "certs {}",
            "restore {} --data-dir=data",
            "restore . --data-dir={}",
        ],
    )
    def test_path_under_inaccessible_directory_fails_without_traceback(
        self, tmp_path: Path, words: str
    ) -> None:
        closed = tmp_path / "closed"
        closed.mkdir(mode=0)
        place = closed / "inside"
        options = words.replace("{}", str(place)).split()
        done = run(*unprivileged(), *COMMAND, *options, cwd=tmp_path)
        closed.chmod(0o700)
        assert done.status != 0
        assert "Traceback" not in done.errors, done
        last = done.errors.splitlines()[-1]
        assert str(place) in last, done
        assert "Permission denied" in last, done

    def test_unwritable_log_fails_and_keeps_data(self, stopped: ServerProcess) -> None:
        for path in (stopped.data_dir / "log", *(stopped.data_dir / "log").rglob("*")):
            path.chmod(0o500)
        message = assert_start_failed(
            serve(stopped.data_dir, through=unprivileged()), str(stopped.data_dir)
        )
        assert "Permission denied" in message
        for path in (stopped.data_dir / "log", *(stopped.data_dir / "log").rglob("*")):
            path.chmod(0o700)
        assert stopped.start().call("DBSIZE") == 300

    @pytest.mark.parametrize("name", ["stale", "unapplied", "users", "discard"])
    def test_corrupt_guard_fails_and_keeps_data(self, stopped: ServerProcess, name: str) -> None:
        path = stopped.data_dir / name
        path.write_bytes(b"12\xff\n")
        assert_start_failed(serve(stopped.data_dir), f"{path}: is corrupt")
        checked = serve(stopped.data_dir, "--check")
        assert checked.status == 1
        assert f"{path}: is corrupt" in checked.output
        path.unlink()
        assert stopped.start().call("DBSIZE") == 300

    def test_directory_with_unrelated_files_is_rejected(self, tmp_path: Path) -> None:
        place = tmp_path / "home"
        place.mkdir()
        (place / "thesis.tex").touch()
        assert_start_failed(serve(place), str(place), "'thesis.tex'", "a directory of its own")
        assert [path.name for path in place.iterdir()] == ["thesis.tex"]

    def test_directory_of_running_server_is_rejected(self, own_server: ServerProcess) -> None:
        message = assert_start_failed(
            serve(own_server.data_dir), str(own_server.data_dir), "is in use"
        )
        assert f"pid {own_server.pid}" in message
        assert "Two servers cannot share a data directory" in message
        assert own_server.call("PING") == "PONG"

    def test_directory_of_other_node_id_is_rejected(self, stopped: ServerProcess) -> None:
        done = serve(stopped.data_dir, "--node-id=n2")
        assert_start_failed(
            done, str(stopped.data_dir), "belongs to node 'n1'", "this is node 'n2'"
        )

    def test_directory_with_newer_format_is_rejected(self, stopped: ServerProcess) -> None:
        path = stopped.data_dir / "identity"
        identity = json.loads(path.read_text())
        path.write_text(json.dumps({**identity, "format": 99, "news": True}))
        message = assert_start_failed(serve(stopped.data_dir), str(path), "format 99")
        assert "Start the release that wrote it, or a later one" in message


class TestPort:
    def test_client_port_in_use_fails(self, tmp_path: Path) -> None:
        with socket.socket() as other:
            other.bind(("127.0.0.1", 0))
            other.listen()
            port = other.getsockname()[1]
            message = assert_start_failed(serve(tmp_path / "data", port=port), f"127.0.0.1:{port}")
        assert "in use" in message
        assert "choose a different --port" in message

    def test_both_ports_in_use_reports_client_port(self, tmp_path: Path) -> None:
        """This happens when a server is started twice, and --port is then the flag to change."""
        with (
            socket.create_server(("127.0.0.1", 0)) as one,
            socket.create_server(("127.0.0.1", 0)) as other,
        ):
            port, peer_port = one.getsockname()[1], other.getsockname()[1]
            done = serve(tmp_path / "data", f"--peer-port={peer_port}", port=port)
        assert_start_failed(done, f"cannot listen on 127.0.0.1:{port}", "choose a different --port")

    def test_used_peer_port_fails_if_explicit(
        self, make_server: MakeServer, tmp_path: Path
    ) -> None:
        """A standalone node can use any peer port."""
        ports = Ports()
        port = ports.take()
        with socket.create_server(("127.0.0.1", port + 10_000)):
            server = make_server(port=port).start()
            eventually(lambda: "the peer port is not available, using another one" in server.log())
            done = serve(tmp_path / "data", f"--peer-port={port + 10_000}")
        assert_start_failed(done, f"127.0.0.1:{port + 10_000}", "choose a different --peer-port")
        ports.release()

    def test_failed_listen_does_not_bootstrap_cluster(self, make_server: MakeServer) -> None:
        """Otherwise, the node could no longer join another cluster."""
        server = make_server()
        with socket.create_server(("127.0.0.1", 0)) as other:
            assert_start_failed(
                serve(server.data_dir, port=other.getsockname()[1]), "cannot listen"
            )
        assert not (server.data_dir / "cluster").exists()
        server.start()
        assert (server.data_dir / "cluster").exists()

    def test_non_local_host_address_fails(self, tmp_path: Path) -> None:
        message = assert_start_failed(serve(tmp_path / "data", "--host=192.0.2.1"), "192.0.2.1")
        assert "Set --host to an address of this machine" in message


class TestCorruption:
    """A node with a corrupt log never starts with locks silently missing."""

    def test_flipped_bit_in_log_prevents_start(self, stopped: ServerProcess) -> None:
        path = write_ahead_log(stopped)
        whole = path.read_bytes()
        flip_bit(path)
        for _ in range(2):
            message = assert_start_failed(serve(stopped.data_dir), str(stopped.data_dir / "log"))
            assert "corrupt" in message
            assert "`resplock restore` creates a new directory" in message
            assert "--accept-data-loss" in message
        path.write_bytes(whole)
        assert stopped.start().call("DBSIZE") == 300

    def test_missing_log_prevents_start(self, stopped: ServerProcess) -> None:
        write_ahead_log(stopped).unlink()
        message = assert_start_failed(serve(stopped.data_dir), "acknowledged commands are missing")
        assert "could then be granted again" in message

    def test_truncated_log_prevents_start(self, stopped: ServerProcess) -> None:
        truncate_half(write_ahead_log(stopped))
        assert_start_failed(
            serve(stopped.data_dir), "was written up to index", "--accept-data-loss"
        )

    def test_torn_record_after_last_entry_is_ignored(self, stopped: ServerProcess) -> None:
        path = write_ahead_log(stopped)
        data = bytearray(path.read_bytes())
        torn = b"\x01\x02\x03\x04\x40\x00\x05%btorn" % int(path.stem).to_bytes(4, "little")
        data[end(path) : end(path) + len(torn)] = torn
        path.write_bytes(data)
        assert stopped.start().call("DBSIZE") == 300

    @pytest.mark.parametrize("name", ["identity", "log/vote", "log/mark", "log/rocksdb/CURRENT"])
    def test_missing_or_corrupt_metadata_file_prevents_start(
        self, stopped: ServerProcess, name: str
    ) -> None:
        path = stopped.data_dir / name
        kept = path.read_bytes()
        path.unlink()
        assert_start_failed(serve(stopped.data_dir), str(stopped.data_dir))
        path.write_bytes(bytes(byte ^ 0x55 for byte in kept))
        assert_start_failed(serve(stopped.data_dir), str(stopped.data_dir))
        path.write_bytes(kept)
        assert stopped.start().call("DBSIZE") == 300

    def test_corrupt_snapshot_falls_back_to_older_one(self, make_server: MakeServer) -> None:
        """The previous snapshot and the log together contain everything."""
        server = make_server().start()
        for number in range(3):
            server.call("LOCK.ACQUIRE", f"k{number}", "me", "TTL", 0)
            server.call("RAFT.SNAPSHOT")
        server.kill9()
        snapshots = sorted((server.data_dir / "snapshots").iterdir())
        newest = snapshots[-1]
        data = bytearray(newest.read_bytes())
        data[len(data) // 2] ^= 1
        newest.write_bytes(data)
        assert server.start().call("DBSIZE") == 3
        assert "corrupt snapshot" in server.log()
        server.kill9()
        for path in (server.data_dir / "snapshots").iterdir():
            path.write_bytes(b"nothing")
        message = assert_start_failed(serve(server.data_dir), str(server.data_dir / "snapshots"))
        assert "the entries between them are missing" in message


def test_rejected_start_leaves_data_unchanged(stopped: ServerProcess, tmp_path: Path) -> None:
    before = tmp_path / "before"
    shutil.copytree(stopped.data_dir, before)
    for options in (["--node-id=other"], ["--port=99999"], ["--log-level=none"]):
        assert serve(stopped.data_dir, *options).status != 0
    names = sorted(path.relative_to(before) for path in before.rglob("*"))
    assert names
    assert names == sorted(
        path.relative_to(stopped.data_dir) for path in stopped.data_dir.rglob("*")
    )
    for name in names:
        if (before / name).is_file() and name != Path("lock"):
            assert (before / name).read_bytes() == (stopped.data_dir / name).read_bytes(), name
