"""Persist each peer's last acknowledged entry (its watermark), to detect a peer with a stale disk.

I/O layer for `resplock.raft.stale_disk`. Only the leader sees acknowledgments, and they are not persisted
individually. Instead, each node fetches the watermarks from the leader once a minute, and a thread writes
them to the `marks` file in the data directory. A follower's watermarks can therefore be a minute old, so a
more recent disk copy can go undetected if the leader is down.

The file is one line of JSON. Releases up to 0.3.0 ignore it. Losing it only weakens detection.

The `stale` file exists while this node's own log is known to be stale. Without it, the node would vote after
a restart in the middle of catching up, or while the peer that reported the stale log is down. The file
contains the node's UUID, because it does not apply to a new server in the same directory. Releases up to
0.4.0 ignore it.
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
from resplock.errors import StorageError
from resplock.raft.core import RaftCore
from resplock.raft.log_reports import AckWatermark
from resplock.server.clocks import now_ms
from resplock.server.disk.files import exists, replace_file, storage_errors, sync_directory
from resplock.server.peers import Peers, Unreachable
from resplock.server.peers.dialer import probe_member
from resplock.server.process.tasks import in_thread, raise_task_error

logger = structlog.get_logger()

FORMAT = 1
WATERMARKS_FILE = "marks"
STALE_FILE = "stale"


class _WatermarkFile(msgspec.Struct, frozen=True):
    format: int = FORMAT
    marks: tuple[AckWatermark, ...] = ()
    crc32: int = 0


class AckWatermarkStore:
    """Maintains the `marks` and `stale` files."""

    def __init__(
        self, directory: Path, core: RaftCore, peers: Peers, fatal: Callable[[Exception], None]
    ) -> None:
        self._path = directory / WATERMARKS_FILE
        self._stale_path = directory / STALE_FILE
        self._has_stale_file = False
        self._core = core
        self._peers = peers
        self._fatal = fatal
        self._stored: tuple[AckWatermark, ...] = ()
        self._task: asyncio.Task[None] | None = None
        self._recheck: asyncio.Task[None] | None = None
        self._next_recheck_ms = 0

    def load(self) -> None:
        """Load both files from the previous run. Call this before connecting to peers."""
        with storage_errors(self._stale_path, "read it"):
            uuid = self._stale_path.read_bytes() if exists(self._stale_path) else None
        if uuid == self._core.config.uuid.encode():
            self._has_stale_file = True
            self._core.mark_stale()
        with storage_errors(self._path, "read the ack watermarks"):
            data = self._path.read_bytes() if exists(self._path) else encode(())
        try:
            stored = msgspec.json.decode(data, type=_WatermarkFile)
        except msgspec.MsgspecError:
            stored = None
        if stored is None or stored.crc32 != _crc(stored):
            logger.warning("ignoring a corrupt ack watermark file", path=str(self._path))
        elif stored.format == FORMAT:
            self._stored = stored.marks
            self._core.merge_watermarks(stored.marks)

    def poll(self) -> None:
        """Update the file `stale`. Without a leader, also ask peers that may be stale for a new report."""
        self.store_staleness()
        core = self._core
        if core.leader_id is not None or now_ms() < self._next_recheck_ms:
            return
        if (self._recheck is None or self._recheck.done()) and core.suspected_voters():
            self._next_recheck_ms = now_ms() + limits.PEER_QUERY_INTERVAL_MS
            self._recheck = asyncio.get_running_loop().create_task(self._recheck_suspects())
            self._recheck.add_done_callback(raise_task_error)

    async def _recheck_suspects(self) -> None:
        for member in self._core.suspected_voters():
            with contextlib.suppress(Unreachable):
                reply = await probe_member(self._peers, member)
                if reply.log is not None and reply.server.uuid == member.uuid:
                    self._core.check_report(member.uuid, reply.log)

    def store_staleness(self) -> None:
        """Create or delete the file `stale`, durably. Call this before a stale node accepts entries."""
        core, path = self._core, self._stale_path
        try:
            if core.has_stale_log and not self._has_stale_file:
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
        """Start fetching and storing the watermarks periodically."""
        self._task = asyncio.get_running_loop().create_task(self._run())
        self._task.add_done_callback(raise_task_error)

    async def close(self) -> None:
        """Stop the periodic task, and update both files one last time."""
        for task in filter(None, (self._task, self._recheck)):
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)
        self.store_staleness()
        await self.store()

    async def _run(self) -> None:
        while True:
            await asyncio.sleep(limits.WATERMARK_FETCH_INTERVAL_MS / 1000)
            await self.fetch_from_leader()
            await self.store()

    async def fetch_from_leader(self) -> None:
        """Fetch the watermarks from the leader. If it is unreachable, do nothing until the next round."""
        core = self._core
        for member in core.configuration.voters:
            if member.id == core.leader_id and not core.is_leader:
                # A probe is a connection that only exchanges handshakes.
                with contextlib.suppress(Unreachable):
                    reply = await probe_member(self._peers, member)
                    if reply.log is not None:
                        core.merge_watermarks(reply.log.watermarks)

    async def store(self) -> None:
        """Persist the watermarks if they have changed."""
        watermarks = self._core.log_report().watermarks
        # There is one watermark per voter, including this node. A sole voter has no peer to remember.
        if len(watermarks) > 1 and watermarks != self._stored:
            try:
                await in_thread(self._write, watermarks)
            except StorageError as error:
                self._fatal(error)
            self._stored = watermarks

    def _write(self, watermarks: tuple[AckWatermark, ...]) -> None:
        with storage_errors(self._path, "write the ack watermarks"):
            replace_file(self._path, encode(watermarks))


def encode(watermarks: tuple[AckWatermark, ...]) -> bytes:
    """Return the contents of the `marks` file."""
    stored = _WatermarkFile(marks=watermarks)
    return msgspec.json.encode(msgspec.structs.replace(stored, crc32=_crc(stored))) + b"\n"


def _crc(stored: _WatermarkFile) -> int:
    return zlib.crc32(msgspec.json.encode(msgspec.structs.replace(stored, crc32=0)))
