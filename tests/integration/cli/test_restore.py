"""`resplock backup`, and `resplock restore` from a backup or a surviving data directory."""

import os
import shlex
import shutil
import stat
import threading
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from resplock.limits import VERSION_MAX
from tests.framework.corruption import write_ahead_log
from tests.framework.fixtures import MakeCluster, MakeServer
from tests.framework.process import COMMAND, ProcessResult, ServerProcess, run, unprivileged
from tests.framework.waiting import eventually
from tests.framework.wire import by_field
from tests.framework.write_ahead_log import flip_bit, truncate_half


def restored(
    source: Path, server: ServerProcess, *flags: str, through: Sequence[str] = ()
) -> ProcessResult:
    command = (*through, *COMMAND, "restore", str(source), f"--data-dir={server.data_dir}")
    return run(*command, *flags)


def acquire(server: ServerProcess, name: str, owner: str) -> int:
    return int(by_field(server.call("LOCK.ACQUIRE", name, owner, "TTL", 0))["version"])


def test_restore_from_stale_survivor_repeats_no_token(
    make_cluster: MakeCluster, make_server: MakeServer
) -> None:
    cluster = make_cluster().start()
    leader, survivor = cluster.leader(), cluster.followers()[0]
    kept = acquire(leader, "kept", "me")
    cluster.wait_until_healthy()
    survivor.kill9()
    lost = [acquire(leader, f"lost/{number}", "me") for number in range(20)]
    for node in cluster:
        if node.running:
            node.kill9()
    fresh = make_server("--node-id=n9")
    ended = restored(survivor.data_dir, fresh, "--node-id=n9")
    assert (ended.status, ended.errors) == (0, "")
    assert ended.output.startswith("1 lock, up to log index ")
    fresh.start()
    assert by_field(fresh.call("LOCK.GET", "kept"))["version"] == kept
    assert acquire(fresh, "lost/0", "you") > max(lost)
    fresh.restart()
    assert by_field(fresh.call("LOCK.GET", "kept"))["version"] == kept


def test_restored_hold_gets_new_token_at_next_acquire(
    make_server: MakeServer, tmp_path: Path
) -> None:
    server, fresh = make_server().start(), make_server()
    old = by_field(server.call("LOCK.ACQUIRE", "job", "a", "TTL", 0, "REQUEST", "r1"))["version"]
    backup = tmp_path / "backup"
    address = f"--host={server.host}", f"--port={server.port}"
    assert run(*COMMAND, "backup", str(backup), *address).status == 0
    server.call("LOCK.RELEASE", "job", "a")
    later = acquire(server, "job", "b")
    assert restored(backup, fresh).status == 0
    assert by_field(fresh.start().call("LOCK.RENEW", "job", "a", "VERSION", old))["version"] == old
    fresh.restart()
    new = by_field(fresh.call("LOCK.ACQUIRE", "job", "a", "TTL", 0, "REQUEST", "r2"))["version"]
    assert new > later
    assert acquire(fresh, "job", "a") == new


def test_empty_restore_starts_above_all_earlier_tokens(make_server: MakeServer) -> None:
    """Otherwise, resources that check fencing tokens would reject the new cluster's holders."""
    old = make_server().start()
    first = acquire(old, "orders", "me")
    old.terminate()
    fresh = make_server()
    command = (*COMMAND, "restore", "--empty", f"--data-dir={fresh.data_dir}")
    ended = run(*command)
    assert (ended.status, "--empty requires --initial-token" in ended.errors) == (2, True)
    ended = run(*command, "--initial-token=compact")
    assert (ended.status, ended.errors) == (0, "")
    assert ended.output.startswith("0 locks, up to log index 1; ")
    fresh.start()
    assert fresh.call("LOCK.GET", "orders") is None
    assert first < acquire(fresh, "orders", "me") < 10**14
    assert fresh.call("HSET", "h", "f", "v") == 1, "at the newest feature level"
    for wrong in ((), ("--empty", str(old.data_dir))):
        ended = run(*COMMAND, "restore", *wrong, f"--data-dir={fresh.data_dir}")
        assert (ended.status, "either SOURCE or --empty" in ended.errors) == (2, True)


def test_backup_restores_locks_and_users(make_server: MakeServer, tmp_path: Path) -> None:
    """A successful backup replaces the file, and a failed one leaves it unchanged."""
    server, fresh = make_server().start(), make_server()
    backup = tmp_path / "monday"
    versions = {name: acquire(server, name, "me" * 500) for name in map(str, range(1500))}
    server.call("ACL", "SETUSER", "team", "on", ">secret", "+@all", "~*")
    address = f"--host={server.host}", f"--port={server.port}"
    backup.write_text("an earlier one")
    ended = run(*COMMAND, "backup", str(backup), *address)
    assert (ended.status, ended.errors) == (0, "")
    assert "1,500 locks" in ended.output
    assert stat.S_IMODE(backup.stat().st_mode) == 0o600
    assert restored(backup, fresh).status == 0
    fresh.start()
    assert by_field(fresh.call("LOCK.GET", "7"))["version"] == versions["7"]

    def gaps() -> list[bytes]:
        return [by_field(gap)["reason"] for gap in by_field(fresh.call("LOCK.HISTORY"))["gaps"]]

    assert eventually(gaps) == [b"start"]
    with fresh.wire() as wire:
        assert wire.call("AUTH", "team", "secret") == "OK"
    kept = backup.read_bytes()
    ended = run(*COMMAND, "backup", str(backup), *address, "--user=team", "--password=wrong")
    assert (ended.status, ended.output) == (1, "")
    assert "wrong user or password" in ended.errors
    assert backup.read_bytes() == kept
    assert list(tmp_path.glob("monday*")) == [backup]
    reset = make_server()
    assert restored(backup, reset, "--reset-users").status == 0
    assert reset.start().call("ACL", "USERS") == [b"default"]


def test_backup_of_node_without_data_fails(make_cluster: MakeCluster, tmp_path: Path) -> None:
    node = make_cluster(2)["n1"]
    node.spawn()
    node.wait_for_log("waiting for the cluster to form")
    ended = run(*COMMAND, "backup", str(tmp_path / "backup"), f"--port={node.port}")
    assert (ended.status, ended.output) == (1, "")
    assert "has not received any data from a leader yet" in ended.errors
    assert list(tmp_path.glob("backup*")) == []


def test_backup_into_missing_directory_fails(make_server: MakeServer, tmp_path: Path) -> None:
    server = make_server().start()
    (tmp_path / "file").touch()
    for place, reason in (("file", "not a directory"), ("none", "no such file or directory")):
        ended = run(*COMMAND, "backup", str(tmp_path / place / "x"), f"--port={server.port}")
        assert (ended.status, ended.output) == (1, "")
        assert ended.errors.startswith("resplock: backup of ")
        assert reason in ended.errors.lower()
        assert ended.errors.count("\n") == 1


def test_crash_during_backup_leaves_no_file(make_server: MakeServer, tmp_path: Path) -> None:
    server, backup = make_server().start(), tmp_path / "monday"
    for number in range(15):  # more than one chunk
        server.call(
            "MSET", *(word for name in range(100) for word in (f"{number}-{name}", "me" * 500))
        )
    unfinished = tmp_path / "monday.unfinished"
    os.mkfifo(unfinished)  # so that the command blocks until the test reads the first chunk

    def interrupt() -> None:
        with unfinished.open("rb") as copy:
            assert copy.read(1)
            server.kill9()
            copy.read()

    reader = threading.Thread(target=interrupt, daemon=True)
    reader.start()
    ended = run(*COMMAND, "backup", str(backup), f"--port={server.port}")
    reader.join()
    assert (ended.status, ended.output) == (1, "")
    assert ended.errors.startswith("resplock: backup of ")
    assert list(tmp_path.glob("monday*")) == []


@pytest.mark.slow
def test_backup_writes_to_pipes_and_symlinks(make_server: MakeServer, tmp_path: Path) -> None:
    server = make_server().start()
    acquire(server, "a", "me")
    backup = f"{shlex.join(COMMAND)} backup --port={server.port}"
    place = tmp_path / "place"
    contents = set()
    for command in (
        "{backup} monday >&2",
        "{backup} - | cat > monday",
        "{backup} - > monday",
        "{backup} /dev/stdout | cat > monday",
        "{backup} /dev/stdout > monday",
        "{backup} >(cat > copy; mv copy monday) >&2; until [ -e monday ]; do sleep 0.02; done",
        "mkfifo pipe; {backup} pipe >&2 & until [ -p pipe ]; do sleep 0.02; done; cat pipe > monday; wait",
        "mkdir volume; ln -s volume/monday monday; {backup} monday >&2; test -L monday",
    ):
        place.mkdir()
        ended = run("bash", "-ec", command.replace("{backup}", backup), cwd=place)
        assert ended.status == 0, f"{command}: {ended.errors}"
        assert "1 lock up to log index" in ended.errors
        contents.add((place / "monday").read_bytes())
        assert {path.name for path in place.iterdir()} <= {"monday", "pipe", "volume"}
        shutil.rmtree(place)
    assert len(contents) == 1


def test_concurrent_backups_to_one_file_succeed(make_server: MakeServer, tmp_path: Path) -> None:
    """A partial file from a killed backup does not block them."""
    server = make_server().start()
    for number in range(200):
        server.call("SET", number, "x" * 10_000)
    backup = tmp_path / "monday"
    (tmp_path / "monday.unfinished").write_bytes(b"x" * 10_000_000)
    command = (*COMMAND, "backup", str(backup), f"--port={server.port}")
    with ThreadPoolExecutor(4) as pool:
        for ended in pool.map(lambda _: run(*command), range(4)):
            assert (ended.status, ended.errors) == (0, "")
    assert list(tmp_path.glob("monday*")) == [backup]
    assert restored(backup, make_server()).status == 0


def test_backup_to_terminal_is_rejected(tmp_path: Path) -> None:
    script = ("script", "-qec", shlex.join((*COMMAND, "backup", "-")), "/dev/null")
    assert "Refusing to write a binary backup to a terminal" in run(*script, cwd=tmp_path).output


def test_snapshot_file_can_be_restored(make_server: MakeServer, tmp_path: Path) -> None:
    server, fresh = make_server().start(), make_server()
    version = acquire(server, "a", "me")
    server.call("RAFT.SNAPSHOT")
    backup = tmp_path / "monday"
    shutil.copy(next((server.data_dir / "snapshots").glob("*.snapshot")), backup)
    assert restored(backup, fresh).status == 0
    assert by_field(fresh.start().call("LOCK.GET", "a"))["version"] == version


def test_restoring_backup_twice_repeats_no_token(make_server: MakeServer, tmp_path: Path) -> None:
    server = make_server().start()
    acquire(server, "a", "me")
    server.call("RAFT.SNAPSHOT")
    backup = next((server.data_dir / "snapshots").glob("*.snapshot"))
    versions = []
    for _ in range(2):
        fresh = make_server()
        assert restored(backup, fresh).status == 0
        fresh.start()
        versions += [acquire(fresh, f"b{number}", "me") for number in range(20)]
    assert versions == sorted(set(versions))
    assert versions[-1] < VERSION_MAX / 2


@pytest.mark.slow
@pytest.mark.parametrize("harm", [flip_bit, truncate_half, Path.unlink])
def test_restore_from_corrupt_log_needs_accept_data_loss(
    make_server: MakeServer, harm: Callable[[Path], object]
) -> None:
    """New tokens are higher than those of the lost grants."""
    server, fresh = make_server().start(), make_server()
    acquire(server, "first", "me")
    server.call("RAFT.SNAPSHOT")
    given = [acquire(server, f"k{number}", "me") for number in range(100)]
    server.kill9()
    harm(write_ahead_log(server))
    assert "--accept-data-loss" in restored(server.data_dir, fresh).errors
    assert not fresh.data_dir.exists()
    assert restored(server.data_dir, fresh, "--accept-data-loss").status == 0
    fresh.start()
    left = int(fresh.call("DBSIZE"))
    assert 1 <= left < 101
    assert acquire(fresh, "k99", "you") > given[-1]
    assert "--accept-data-loss" in restored(server.data_dir, make_server()).errors


def test_restore_into_existing_mount_point(make_server: MakeServer) -> None:
    """The target contains lost+found, and its parent is not writable."""
    server, fresh = make_server().start(), make_server()
    version = acquire(server, "a", "me")
    server.kill9()
    (fresh.data_dir / "lost+found").mkdir(parents=True)
    fresh.directory.chmod(0o500)
    ended = restored(server.data_dir, fresh, through=unprivileged())
    fresh.directory.chmod(0o700)
    assert (ended.status, ended.errors) == (0, "")
    assert {path.name for path in fresh.data_dir.iterdir()} == {
        *("lost+found", "snapshots", "log", "cluster", "provenance", "identity")
    }
    assert by_field(fresh.start().call("LOCK.GET", "a"))["version"] == version


@pytest.mark.skipif(os.geteuid() != 0, reason="only root restores for others")
@pytest.mark.parametrize("is_there", [True, False])
def test_restore_as_root_keeps_directory_owner(make_server: MakeServer, is_there: bool) -> None:
    server, fresh = make_server().start(), make_server()
    acquire(server, "a", "me")
    server.terminate()
    user = 65534
    if is_there:
        fresh.data_dir.mkdir()
        os.chown(fresh.data_dir, user, user)
    else:
        os.chown(server.data_dir, user, user)
    assert restored(server.data_dir, fresh).status == 0
    owners = {path.stat().st_uid for path in (fresh.data_dir, *fresh.data_dir.rglob("*"))}
    assert owners == {user}


def test_restore_points_to_data_set_aside_after_corruption(
    make_cluster: MakeCluster, make_server: MakeServer
) -> None:
    """The last node was restarted with a corrupt log, and moved its data to damaged-1."""
    cluster, fresh = make_cluster().start(), make_server()
    for number in range(40):
        acquire(cluster.leader(), f"k{number}", "me")
    cluster.wait_until_healthy()
    for node in cluster:
        node.kill9()
    survivor = next(iter(cluster))
    flip_bit(write_ahead_log(survivor))
    survivor.spawn()
    survivor.wait_for_log("it joins as a new server")
    survivor.kill9()
    ended = restored(survivor.data_dir, fresh)
    assert ended.status == 1
    assert "contains no commands" in ended.errors
    assert "damaged-1" in ended.errors
    aside = survivor.data_dir / "damaged-1"
    assert "--accept-data-loss" in restored(aside, fresh).errors
    assert restored(aside, fresh, "--accept-data-loss").status == 0
    assert by_field(fresh.start().call("LOCK.GET", "k0"))["owner"] == b"me"


def test_restore_rejects_invalid_source_or_target(make_server: MakeServer, tmp_path: Path) -> None:
    server, fresh = make_server().start(), make_server()
    damaged = tmp_path / "damaged"
    damaged.write_bytes(b"not a snapshot")
    for source, words in (
        (server.data_dir, "is in use by the process"),
        (tmp_path, "is not a data directory"),
        (damaged, "the snapshot is corrupt"),
    ):
        ended = restored(source, fresh)
        assert ended.status == 1
        assert words in ended.errors
        assert not list(fresh.directory.iterdir())
    ended = restored(damaged, server)
    assert "already exists" in ended.errors
    assert server.call("PING") == "PONG"
