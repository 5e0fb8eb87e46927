"""The table of the data directory's small files: their names, codecs and reactions to corruption.

I/O layer. The bytes are fixed: a release reads what every earlier one wrote, and the previous release reads
what this one writes. INTERNALS.md describes what each file is for.
"""

from __future__ import annotations

import zlib
from collections.abc import Callable
from pathlib import Path
from typing import Any, Generic, TypeVar, cast

import msgspec
from msgspec.structs import replace

from resplock.errors import StorageError, UnsupportedFormat
from resplock.server.disk.file_contents import (
    ClusterFile,
    Identity,
    MembershipClaim,
    Provenance,
    Watermarks,
)
from resplock.server.disk.files import (
    create_file,
    exists,
    make_directory,
    replace_file,
    storage_errors,
    sync_directory,
)
from resplock.server.disk.log_verification import REJOIN_ADVICE

T = TypeVar("T")


class CorruptFile(StorageError):
    """A small file cannot be decoded."""


class SmallFile(msgspec.Struct, Generic[T], frozen=True):
    """A file that is read and written whole. The methods take the data directory, and raise StorageError."""

    name: str
    codec: tuple[Callable[[T], bytes], Callable[[bytes], T]]
    """The encoder and the decoder. The decoder raises ValueError if the bytes are corrupt."""
    advice: str = ""
    """What an operator can do if the file is corrupt."""
    store: Callable[[Path, bytes], None] = replace_file

    def read(self, directory: Path) -> T | None:
        """Return the contents, or None if the file does not exist."""
        path = directory / self.name
        with storage_errors(path, "read it"):
            if not exists(path):
                return None
            data = path.read_bytes()
        try:
            return self.codec[1](data)
        except UnsupportedFormat as error:
            raise UnsupportedFormat(f"{path}: {error}") from None
        except (ValueError, msgspec.MsgspecError):
            raise CorruptFile(f"{path}: is corrupt. {self.advice}") from None

    def write(self, directory: Path, contents: T) -> None:
        with storage_errors(directory / self.name, "write it"):
            self.store(directory / self.name, self.codec[0](contents))

    def remove(self, directory: Path, *, durably: bool = False) -> None:
        path = directory / self.name
        with storage_errors(path, "remove it"):
            path.unlink(missing_ok=True)
            if durably:
                sync_directory(path.parent)


class _Format(msgspec.Struct, frozen=True):
    """The format version: the only field that every release can read in any release's file."""

    format: int


def _line(contents: object) -> bytes:
    return msgspec.json.encode(contents) + b"\n"


def _crc(contents: Any) -> int:
    return zlib.crc32(msgspec.json.encode(replace(contents, crc32=0)))


def _checked_json(
    kind: type[T], newest: int
) -> tuple[Callable[[Any], bytes], Callable[[bytes], T]]:
    """Return the codec for a struct with the fields `crc32` and `format`, which is at most `newest`."""

    def decode(data: bytes) -> T:
        if (version := msgspec.json.decode(data, type=_Format).format) > newest:
            raise UnsupportedFormat(
                f"has format {version}, but this release supports only formats up to {newest}. Start the "
                "release that wrote it, or a later one."
            )
        contents = msgspec.json.decode(data, type=kind)
        if cast(Any, contents).crc32 != _crc(contents):
            raise ValueError("wrong checksum")
        return contents

    return lambda contents: _line(replace(contents, crc32=_crc(contents))), decode


def _create_durably(path: Path, data: bytes) -> None:
    make_directory(path.parent)
    create_file(path, data)
    sync_directory(path.parent)


def _index_or_zero(data: bytes) -> int:
    return int(data.decode()) if data.decode().strip().isdecimal() else 0


_RESTORE = f"Restore it from a backup. {REJOIN_ADVICE}"

IDENTITY = SmallFile[Identity]("identity", _checked_json(Identity, 2), _RESTORE)
CLUSTER = SmallFile[ClusterFile]("cluster", _checked_json(ClusterFile, 1), _RESTORE)
PROVENANCE = SmallFile[Provenance]("provenance", _checked_json(Provenance, 1))
MARKS = SmallFile[Watermarks]("marks", _checked_json(Watermarks, 1))
CLAIMED = SmallFile[MembershipClaim](
    "claimed",
    (_line, msgspec.json.Decoder(MembershipClaim).decode),
    "Another cluster lists this node as a member. If this node has the correct data, start it with --alone.",
)
STALE = SmallFile[bytes]("stale", (bytes, bytes))
PROMISE = SmallFile[int]("promise", (_line, int), "It is not a number of milliseconds.")
UNAPPLIED = SmallFile[int]("unapplied", (_line, _index_or_zero))
USERS = SmallFile[bytes]("users", (bytes, bytes))
DISCARD = SmallFile[bytes]("discard", (bytes, bytes))
COPIED = SmallFile[bytes]("snapshots/copied", (bytes, bytes), store=_create_durably)
DAMAGE = SmallFile[str](
    "log/damage", (str.encode, lambda data: data.decode(errors="replace")), store=create_file
)

FILES: tuple[SmallFile[Any], ...] = (
    *(IDENTITY, CLUSTER, PROVENANCE, MARKS, CLAIMED, STALE),
    *(PROMISE, UNAPPLIED, USERS, DISCARD, COPIED, DAMAGE),
)
