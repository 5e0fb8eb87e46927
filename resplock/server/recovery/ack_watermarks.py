"""Persist each peer's last acknowledged entry (its watermark), to detect a peer with a stale disk.

I/O layer for `resplock.raft.stale_disk`. Only the leader sees acknowledgments, and they are not persisted
individually. Instead, each node fetches the watermarks from the leader once a minute, and a thread writes
them to the `marks` file in the data directory. A follower's watermarks can therefore be a minute old, so a
more recent disk copy can go undetected if the leader is down.

The `stale` file exists while this node's own log is known to be stale. Without it, the node would vote after
a restart in the middle of catching up, or while the peer that reported the stale log is down. The file
contains the node's UUID, because it does not apply to a new server in the same directory.
"""

import asyncio
import contextlib
from collections.abc import Callable
from pathlib import Path

from resplock import limits
from resplock.errors import StorageError
from resplock.raft.core import RaftCore
from resplock.raft.log_reports import AckWatermark
from resplock.server.clocks import now_ms
from resplock.server.disk.file_contents import Watermarks
from resplock.server.disk.small_files import MARKS, STALE
from resplock.server.peers import Peers, Unreachable
from resplock.server.peers.dialer import probe_member
from resplock.server.process.tasks import in_thread, start_task


class AckWatermarkStore:
    """Maintains the `marks` and `stale` files."""

    def __init__(
        self, directory: Path, core: RaftCore, peers: Peers, fatal: Callable[[Exception], None]
    ) -> None:
        self._directory = directory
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
        if STALE.read(self._directory) == self._core.config.uuid.encode():
            self._has_stale_file = True
            self._core.mark_stale()
        self._stored = (MARKS.read(self._directory) or Watermarks()).marks
        self._core.merge_watermarks(self._stored)

    def poll(self) -> None:
        """Update the file `stale`. Without a leader, also ask peers that may be stale for a new report."""
        self.store_staleness()
        core = self._core
        if core.leader_id is not None or now_ms() < self._next_recheck_ms:
            return
        if (self._recheck is None or self._recheck.done()) and core.suspected_voters():
            self._next_recheck_ms = now_ms() + limits.PEER_QUERY_INTERVAL_MS
            self._recheck = start_task(self._recheck_suspects())

    async def _recheck_suspects(self) -> None:
        for member in self._core.suspected_voters():
            with contextlib.suppress(Unreachable):
                reply = await probe_member(self._peers, member)
                if reply.log is not None and reply.server.uuid == member.uuid:
                    self._core.check_report(member.uuid, reply.log)

    def store_staleness(self) -> None:
        """Create or delete the file `stale`, durably. Call this before a stale node accepts entries."""
        core = self._core
        try:
            if core.has_stale_log and not self._has_stale_file:
                self._has_stale_file = True
                STALE.write(self._directory, core.config.uuid.encode())
            elif self._has_stale_file and core.is_durably_caught_up:
                self._has_stale_file = False
                STALE.remove(self._directory, durably=True)
        except StorageError as error:
            self._fatal(error)

    def start(self) -> None:
        """Start fetching and storing the watermarks periodically."""
        self._task = start_task(self._run())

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
                await in_thread(MARKS.write, self._directory, Watermarks(marks=watermarks))
            except StorageError as error:
                self._fatal(error)
            self._stored = watermarks
