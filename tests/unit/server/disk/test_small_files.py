"""The small files of the data directory."""

import os

import pytest
from msgspec.structs import replace

from resplock.errors import StorageError
from resplock.raft.entries import Member
from resplock.raft.log_reports import AckWatermark
from resplock.server.disk.datadir import DataDirectory
from resplock.server.disk.file_contents import (
    ClusterFile,
    Identity,
    MembershipClaim,
    Origin,
    Provenance,
    Rivalry,
    Watermarks,
)
from resplock.server.disk.small_files import COPIED, DAMAGE, DISCARD, FILES, USERS, verify

pytestmark = pytest.mark.standard

UUID = b"00112233445566778899aabbccddeeff"
ME = Member("n1", "u", "a:1", "a:11")
MARKS = (AckWatermark("u-n1", 2, 9), AckWatermark("u-n2", 2, 7), AckWatermark("u-n3"))
KEPT = {
    "identity": (
        Identity(2, "n1", UUID.decode(), level=2),
        b'{"format":2,"node":"n1","uuid":"%s","crc32":3936351875,"level":2}\n' % UUID,
    ),
    "cluster": (
        ClusterFile("c", (ME,), ME, 3),
        (
            b'{"cluster_id":"c","initial":[["n1","u","a:1","a:11"]],"me":["n1","u","a:1","a:11"],'
            b'"voters":3,"format":1,"crc32":3168568769}\n'
        ),
    ),
    "provenance": (
        Provenance("u", Origin.RESTORED, False, False, Rivalry("c", True)),
        (
            b'{"uuid":"u","origin":"restored","is_verified":false,"awaits_claims":false,'
            b'"rivalry":{"rival_id":"c","has_yielded":true},"format":1,"crc32":2023999480}\n'
        ),
    ),
    "marks": (
        Watermarks(marks=MARKS),
        b'{"format":1,"marks":[["u-n1",2,9],["u-n2",2,7],["u-n3",0,0]],"crc32":3015221045}\n',
    ),
    "claimed": (
        MembershipClaim("c", "n2", "b:1", "b:11"),
        b'{"cluster_id":"c","node":"n2","client_address":"b:1","peer_address":"b:11"}\n',
    ),
    "stale": (UUID, UUID),
    "promise": (800, b"800\n"),
    "unapplied": (1234, b"1234\n"),
    "users": (b"default\nindex=7\nrestored\n", b"default\nindex=7\nrestored\n"),
    "discard": (b"", b""),
    "snapshots/copied": (b"", b""),
    "log/damage": ("a checksum is wrong", b"a checksum is wrong"),
}
"""The contents of each file, and the bytes that 0.11.0 writes for them."""

every_file = pytest.mark.parametrize("file", FILES, ids=lambda file: file.name)


@pytest.fixture
def directory(tmp_path):
    (tmp_path / "log").mkdir()
    (tmp_path / "snapshots").mkdir()
    return tmp_path


@every_file
def test_bytes_are_those_of_earlier_releases(directory, file):
    contents, data = KEPT[file.name]
    assert file.read(directory) is None
    file.write(directory, contents)
    assert (directory / file.name).read_bytes() == data
    assert (directory / file.name).stat().st_mode & 0o777 == 0o600
    found = file.read(directory)
    assert (replace(found, crc32=0) if hasattr(found, "crc32") else found) == contents
    file.remove(directory)
    assert file.read(directory) is None


def write_huge(path, data):
    path.write_bytes(data)
    os.truncate(path, 1 << 36)  # sparse


CORRUPTIONS = {
    "empty": lambda path, data: path.write_bytes(b""),
    "truncated": lambda path, data: path.write_bytes(data[:-2]),
    "text": lambda path, data: path.write_bytes(b"garbage\n"),
    "binary": lambda path, data: path.write_bytes(data[:3] + b"\xff" + data[4:]),
    "zeroed": lambda path, data: path.write_bytes(bytes(len(data))),
    "long number": lambda path, data: path.write_bytes(b"9" * 5000 + b"\n"),
    "nested": lambda path, data: path.write_bytes(b'{"a":' + b"[" * 500_000),
    "huge": write_huge,
    "directory": lambda path, data: path.mkdir(),
    "pipe": lambda path, data: os.mkfifo(path),
    "unreadable": lambda path, data: path.symlink_to(path),  # root ignores permissions
}


@every_file
@pytest.mark.parametrize("kind", CORRUPTIONS)
def test_corrupt_file_fails_closed(directory, file, kind):
    path = directory / file.name
    CORRUPTIONS[kind](path, KEPT[file.name][1])
    is_regular = kind not in ("directory", "pipe", "unreadable")
    may_be_empty = file in (USERS, DISCARD)
    if is_regular and (file in (COPIED, DAMAGE) or (may_be_empty and not path.stat().st_size)):
        verify(directory)
        assert file.read(directory) not in (None, "")
    else:
        with pytest.raises(StorageError) as caught:
            verify(directory)
        assert str(caught.value).startswith(f"{path}: ")
        assert str(caught.value).endswith(
            "Check the path." if kind == "unreadable" else file.advice
        )


@pytest.mark.parametrize("name", ["identity", "cluster", "provenance", "marks"])
def test_checksum_reveals_any_changed_byte(directory, name):
    data = KEPT[name][1]
    for at in range(len(data)):
        (directory / name).write_bytes(data[:at] + bytes([data[at] ^ 1]) + data[at + 1 :])
        with pytest.raises(StorageError, match=name):
            verify(directory)


def test_unfinished_replacements_do_not_block_start(tmp_path):
    first = DataDirectory.open(tmp_path, "n1")
    first.close()
    for file in FILES:
        (tmp_path / f"{file.name}.new").write_bytes(b"\xff")
    reopened = DataDirectory.open(tmp_path, "n1")
    reopened.close()
    assert reopened.uuid == first.uuid
