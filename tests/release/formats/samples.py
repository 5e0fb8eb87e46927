"""Write sample data directories and backups with the servers of earlier releases.

usage: .venv/bin/python -m tests.release.formats.samples [NAME...]

Each archive in `kept/samples/` has a data directory, and the contents that its last server reported. That
server was killed, so the directory ends with a log that a later release must replay. Without a NAME, this
program writes only the missing archives.

    <version>   a snapshot and a log of that release, and a backup of the snapshot
    upgraded    no snapshot, and a log that every release from 0.1.0 to 0.11.0 has continued in turn
"""

import hashlib
import json
import shlex
import shutil
import sys
import tarfile
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from resplock import levels
from tests.framework.process import COMMAND, ServerProcess, run
from tests.framework.releases import LEVELS, check_out
from tests.framework.waiting import eventually
from tests.framework.wire import ErrorReply, by_field

KEPT = Path(__file__).parent / "kept" / "samples"
UPGRADED = "upgraded"
NAMES = (*LEVELS, UPGRADED)
_LAST_UPGRADE = "0.11.0"
_HOUR_MS = 3_600_000
_SCRIPT = "return 'cached'"
_LIBRARY = "#!lua name=sample\nredis.register_function('sample', function() return 'loaded' end)"

_COMMANDS = f"""
LOCK.ACQUIRE $plain a TTL 0
LOCK.ACQUIRE $requested a TTL {_HOUR_MS} REQUEST $1 META 1 host web-1
LOCK.ENQUEUE $requested b WAIT 600000
LOCK.ACQUIRE $reentrant a TTL 0 REENTRANT
LOCK.ACQUIRE $reentrant a TTL 0 REENTRANT
LOCK.ACQUIRE $semaphore a TTL 0 LIMIT 3
LOCK.ACQUIRE $semaphore b TTL 0 LIMIT 3
LOCK.ACQUIRE $released a
LOCK.RELEASE $released a
SET $string a PX {_HOUR_MS}
SCRIPT LOAD "{_SCRIPT}"
HSET $hash a 1 b 2
SADD $set a b
ZADD $zset 1.5 a 2 b
RPUSH $list a b
ACL SETUSER $user on >secret ~* +@all

# Before 0.3.0, a script converted a number to text with fewer digits.
EVAL "return redis.call('set', KEYS[1], 0.1)" 1 $number

# Before 0.4.0, a lock-delay also blocked shared holders. Only with REQUEST is a rejection logged.
LOCK.ACQUIRE $delayed b TTL 0 SHARED DELAY 600000
LOCK.BREAK $delayed
LOCK.ACQUIRE $delayed c TTL 0 SHARED REQUEST $3

# Before 0.5.0, a script without keys used database 0.
SELECT 1
SET $other_database a
EVAL "return redis.call('set', ARGV[1], 'a')" 0 $keyless
SELECT 0

# Before 0.6.0, this script failed.
EVAL "return redis.call('set', KEYS[1], string.format('%d', 7))" 1 $formatted

# Before 0.7.0, a transaction's release handed the lock to a waiter before the next command.
LOCK.ACQUIRE $handed_off a TTL 0
LOCK.ENQUEUE $handed_off b TTL 0 WAIT 600000
MULTI
LOCK.RELEASE $handed_off a
SET $handed_off c
EXEC

# Before 0.8.0, another acquire could reuse a waiter's REQUEST ID.
LOCK.ENQUEUE $plain b WAIT 600000 REQUEST $2
LOCK.ACQUIRE $reused b TTL 0 REQUEST $2

# Before 0.9.0, a renewal with an outdated SEQUENCE could remove the expiry.
LOCK.ACQUIRE $renewed a TTL {_HOUR_MS}
LOCK.RENEW $renewed a TTL {_HOUR_MS} SEQUENCE 2
LOCK.RENEW $renewed a TTL 0 SEQUENCE 1
"""
"""`$` stands for a prefix. A release rejects the commands that it lacks."""
_HOLD = ("owner", "version", "metadata", "acquired_at")
_READS = {"hash": "HGETALL", "set": "SMEMBERS", "zset": "ZRANGE", "list": "LRANGE"}


def contents(server: ServerProcess) -> dict[str, str]:
    """Return what a server stores, in a form that depends neither on the release nor on the time."""
    found: dict[str, Any] = {}
    with server.wire() as wire:
        found["script"] = wire.call("EVALSHA", hashlib.sha1(_SCRIPT.encode()).hexdigest(), 0)
        found["function"] = wire.call("FCALL", "sample", 0)
        found["users"] = sorted(wire.call("ACL", "USERS"))
        # KEYS omits a lock that is only in its lock-delay.
        for key in wire.call("KEYS", "*/plain"):
            delayed = key.decode().replace("/plain", "/delayed")
            found[f"0/{delayed} acquire"] = wire.map("LOCK.ACQUIRE", delayed, "probe")["status"]
        for db in (0, 1):
            assert wire.call("SELECT", db) == "OK"
            for key in wire.call("KEYS", "*"):
                kind, name = wire.call("TYPE", key), f"{db}/{key.decode()}"
                found[f"{name} expires"] = wire.call("PTTL", key) > 0
                if kind in _READS:
                    bounds = {"zset": (0, -1, "WITHSCORES"), "list": (0, -1)}.get(kind, ())
                    found[name] = wire.call(_READS[kind], key, *bounds)
                    continue
                lock = by_field(wire.call("LOCK.GET", key, "WAITERS"))
                holds = map(by_field, lock["holders"]) if "holders" in lock else [lock]
                found[name] = [[hold[field] for field in _HOLD] for hold in holds]
                found[f"{name} waiters"] = [by_field(each)["owner"] for each in lock["waiters"]]
    assert not any(isinstance(each, ErrorReply) for each in found.values()), found
    return {name: repr(value) for name, value in sorted(found.items())}


def next_token(server: ServerProcess) -> int:
    """Return the fencing token of a new grant, and leave no key behind."""
    token = by_field(server.call("LOCK.ACQUIRE", "next", "me"))["version"]
    assert by_field(server.call("LOCK.RELEASE", "next", "me"))["released"] == 1
    return token


def _write(server: ServerProcess, prefix: str) -> None:
    with server.wire() as wire:
        assert wire.call("FUNCTION", "LOAD", "REPLACE", _LIBRARY) == b"sample"
        for line in _COMMANDS.replace("$", f"{prefix}/").splitlines():
            if words := shlex.split(line, comments=True):
                reply = wire.call(*words)
                if isinstance(reply, ErrorReply):
                    sys.stdout.write(f"{prefix}: {line}: {reply}\n")


def _report(server: ServerProcess, path: Path) -> None:
    report = {"last_token": next_token(server), "contents": contents(server)}
    path.write_text(json.dumps(report, indent=1))


def _level(server: ServerProcess) -> int:
    return by_field(server.call("RAFT.STATUS")).get("feature_level", levels.FIRST)


@contextmanager
def _running(version: str, directory: Path) -> Iterator[ServerProcess]:
    with tempfile.TemporaryDirectory() as source:
        settings = {"PYTHONPATH": str(check_out(version, Path(source), "resplock"))}
        server = ServerProcess(directory, settings=settings)
        try:
            yield server.start()
            assert server.start_line.split()[1] == version
            server.assert_clean_log()
        finally:
            server.discard()  # with SIGKILL, which leaves no final snapshot


def _write_release(version: str, directory: Path) -> None:
    with _running(version, directory) as server:
        eventually(lambda: _level(server) == LEVELS[version])
        _write(server, "snapshot")
        _report(server, directory / "backup.json")
        if version == "0.1.0":  # which restored snapshot files, but had no backup command
            server.call("RAFT.SNAPSHOT")
            (snapshot,) = eventually(lambda: list(server.data_dir.glob("snapshots/*.snapshot")))
            shutil.copy(snapshot, directory / "backup")
        else:
            backup = ("backup", f"--port={server.port}", "backup")
            done = run(*COMMAND, *backup, cwd=directory, settings=server.settings)
            assert done.status == 0, done
        _write(server, "log")
        _report(server, directory / "data.json")


def _write_upgraded(directory: Path) -> None:
    for version, level in LEVELS.items():
        with _running(version, directory) as server:
            if _level(server) < level:
                _write(server, f"{version}/before_raise")
                assert server.call("RAFT.UPGRADE") == "OK"
                eventually(lambda level=level: _level(server) == level)
            _write(server, version)
            if version == _LAST_UPGRADE:
                _report(server, directory / "data.json")
                break
    assert not list(server.data_dir.glob("snapshots/*"))


def write_sample(name: str) -> None:
    with tempfile.TemporaryDirectory() as temporary:
        directory = Path(temporary)
        if name == UPGRADED:
            _write_upgraded(directory)
        else:
            _write_release(name, directory)
        (directory / "log").unlink()
        with tarfile.open(KEPT / f"{name}.tar.xz", "w:xz") as archive:
            for path in sorted(directory.iterdir()):
                archive.add(path, path.name)


if __name__ == "__main__":
    KEPT.mkdir(exist_ok=True)
    for each in sys.argv[1:] or [each for each in NAMES if not (KEPT / f"{each}.tar.xz").exists()]:
        write_sample(each)
