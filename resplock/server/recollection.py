"""Keeps what this node remembers of the others, so that they notice an old copy of their disk.

I/O layer. `resplock.raft.recollection` says what that is good for. Only the leader sees what others
acknowledge, and nothing is written for each acknowledgement. Instead, each node asks the leader for the marks
once a minute, and stores them in the file `marks` of its data directory, in a thread. So what a node knows
without the leader can be a minute old, and an old copy that is newer than that can go unnoticed if the leader
is gone.

The file is one line of JSON. Releases up to 0.3.0 ignore it. If it is lost, only less is remembered.

The file `stale` exists while this node's own log is known to be stale. Without it, a node that restarts
halfway through catching up, or while the peer that told it is down, would vote. The file contains the node's
uuid, because it does not apply to a new server in the same directory. Releases up to 0.4.0 ignore it.
"""

from __future__ import annotations

import asyncio
import contextlib
import zlib
from collections.abc import Callable
from pathlib import Path

import msgspec
import structlog

from resplock import limits
from resplock.addresses import split_host
from resplock.errors import StorageError
from resplock.raft.core import RaftCore
from resplock.raft.log_reports import Mark
from resplock.server.disk.files import replace_file, storage_errors, sync_directory
from resplock.server.peers import Peers, Unreachable
from resplock.server.peers.tasks import in_thread, report

logger = structlog.get_logger()

FORMAT = 1
FILE = "marks"
STALE_FILE = "stale"


class _Stored(msgspec.Struct, frozen=True):
    format: int = FORMAT
    marks: tuple[Mark, ...] = ()
    crc32: int = 0


class Recollection:
    """What one node remembers of the others."""

    def __init__(
        self, directory: Path, core: RaftCore, peers: Peers, fatal: Callable[[Exception], None]
    ) -> None:
        self._path = directory / FILE
        self._stale_path = directory / STALE_FILE
        self._has_stale_file = False
        self._core = core
        self._peers = peers
        self._fatal = fatal
        self._stored: tuple[Mark, ...] = ()
        self._task: asyncio.Task[None] | None = None

    def recall(self) -> None:
        """Read what was stored before the last stop. Call this before there are links."""
        with storage_errors(self._stale_path, "read it"):
            uuid = self._stale_path.read_bytes() if self._stale_path.exists() else None
        if uuid == self._core.config.uuid.encode():
            self._has_stale_file = True
            self._core.mark_stale()
        with storage_errors(self._path, "read the marks of other nodes"):
            data = self._path.read_bytes() if self._path.exists() else encode(())
        try:
            stored = msgspec.json.decode(data, type=_Stored)
        except msgspec.MsgspecError:
            stored = None
        if stored is None or stored.crc32 != _crc(stored):
            logger.warning("damaged marks of other nodes ignored", path=str(self._path))
        elif stored.format == FORMAT:
            self._stored = stored.marks
            self._core.remember(stored.marks)

    def store_staleness(self) -> None:
        """Create or delete the file `stale`, durably. Call this before a stale node accepts entries."""
        core, path = self._core, self._stale_path
        try:
            if core.has_forgotten and not self._has_stale_file:
                self._has_stale_file = True
                with storage_errors(path, "create it"):
                    replace_file(path, core.config.uuid.encode())
            elif self._has_stale_file and core.is_durably_caught_up:
                self._has_stale_file = False
                with storage_errors(path, "delete it"):
                    path.unlink(missing_ok=True)
                    sync_directory(path.parent)
        except StorageError as error:
            self._fatal(error)

    def start(self) -> None:
        """Begin to ask and to store."""
        self._task = asyncio.get_running_loop().create_task(self._run())
        self._task.add_done_callback(report)

    async def close(self) -> None:
        """Store everything for the last time."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.gather(self._task, return_exceptions=True)
        self.store_staleness()
        await self.store()

    async def _run(self) -> None:
        while True:
            await asyncio.sleep(limits.MARKS_ASKED_EVERY_MS / 1000)
            await self.ask_leader()
            await self.store()

    async def ask_leader(self) -> None:
        """Ask the leader what the others have acknowledged. If it does not answer, the next one will."""
        core = self._core
        for member in core.configuration.voters:
            if member.id == core.leader_id and not core.is_leader:
                with contextlib.suppress(Unreachable, ValueError):
                    host, port = split_host(member.peer_address)
                    answer = await self._peers.probe(host, port, member.id)
                    if answer.log is not None:
                        core.remember(answer.log.marks)

    async def store(self) -> None:
        """Store the marks, if there are new ones."""
        marks = self._core.report_log().marks
        if len(marks) > 1 and marks != self._stored:
            try:
                await in_thread(self._write, marks)
            except StorageError as error:
                self._fatal(error)
            self._stored = marks

    def _write(self, marks: tuple[Mark, ...]) -> None:
        with storage_errors(self._path, "store the marks of other nodes"):
            replace_file(self._path, encode(marks))


def encode(marks: tuple[Mark, ...]) -> bytes:
    """Encode the file."""
    stored = _Stored(marks=marks)
    return msgspec.json.encode(msgspec.structs.replace(stored, crc32=_crc(stored))) + b"\n"


def _crc(stored: _Stored) -> int:
    return zlib.crc32(msgspec.json.encode(msgspec.structs.replace(stored, crc32=0)))
