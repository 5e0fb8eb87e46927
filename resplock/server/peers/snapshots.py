"""Snapshot transfers between nodes: the disk and network side of `resplock.raft.snapshot_transfer`.

I/O layer. Worker threads read, write, verify and load the files. A received file stays at

    snapshots/incoming/<its final name>

until it is complete, verified and synced. It is then renamed, and is treated like a local snapshot. A node
sends at most one snapshot to each peer at a time, and receives at most one. A transfer resumes after a broken
connection, but not after a restart: `incoming` is deleted at startup.
"""

import asyncio
import os
import shutil
import zlib
from collections.abc import Callable
from pathlib import Path
from typing import Protocol

import structlog

from resplock import limits
from resplock.errors import CorruptSnapshot, StorageError, UnsupportedFormat
from resplock.raft import snapshot_transfer
from resplock.raft.entries import Member, SnapshotMeta
from resplock.raft.messages import PeerError
from resplock.raft.snapshot_transfer import (
    Chunk,
    Decline,
    Done,
    Failed,
    Offer,
    Outcome,
    ReceiverMessage,
    SenderMessage,
    SnapshotReceiver,
    SnapshotSender,
    TransferError,
)
from resplock.server.disk import snapshot_files
from resplock.server.disk.files import (
    exists,
    make_directory,
    storage_errors,
    sync_data,
    sync_directory,
    sync_file,
    write_all,
)
from resplock.server.peers import handshake
from resplock.server.peers.dialer import backoff_ms, dial_member
from resplock.server.peers.handshake import (
    ConnectionKind,
    Hello,
    Rejection,
    RejectionCode,
    Unreachable,
)
from resplock.server.peers.peers import Peers
from resplock.server.peers.stream import Payload, Stream
from resplock.server.process.heap import load_state
from resplock.server.process.tasks import in_thread, start_task
from resplock.state.table import LockTable
from resplock.types import NodeId

logger = structlog.get_logger()

_TRAILER_BYTES = 28
"""The size of a snapshot file's trailer, which contains a checksum over all chunk checksums."""
_INBOX_MESSAGES_MAX = 2 * limits.SNAPSHOT_WINDOW_BYTES // limits.SNAPSHOT_CHUNK_BYTES_MAX + 4
"""Twice the chunks of a full send window, plus room for the other messages."""


class SnapshotEvents(Protocol):
    """The node's callbacks for snapshot transfers. They run on the event loop."""

    def snapshot_wanted(self, meta: SnapshotMeta) -> bool:
        """Return whether to accept an offered snapshot."""

    def snapshot_complete(self, meta: SnapshotMeta) -> None:
        """Prepare for a fully received snapshot, before its file is renamed. May raise StorageError."""

    def snapshot_arrived(self, meta: SnapshotMeta, table: LockTable) -> None:
        """Handle a received snapshot whose file is verified and durable."""

    def snapshot_sent(self, peer_id: NodeId, index: int, ok: bool) -> None:
        """Handle the result of `SnapshotTransfers.send`."""

    def snapshot_corrupt(self, meta: SnapshotMeta) -> None:
        """Take a new snapshot, because this node's snapshot file is unreadable."""


class _Inbox:
    """Queues a stream's messages for a task. A peer that respects the send window never fills it."""

    def __init__(
        self, stream: Stream, decode: Callable[[Payload], SenderMessage | ReceiverMessage]
    ):
        self.queue: asyncio.Queue[SenderMessage | ReceiverMessage | None] = asyncio.Queue()
        self._decode = decode
        stream.set_frame_limit(snapshot_transfer.FRAME_BYTES_MAX)
        stream.on_frame = self._on_frame
        stream.on_lost = self._on_lost

    def _on_frame(self, payload: Payload) -> None:
        if self.queue.qsize() >= _INBOX_MESSAGES_MAX:
            raise PeerError("the peer exceeded the snapshot send window")
        self.queue.put_nowait(self._decode(payload))

    def _on_lost(self, _: Stream, __: str, ___: bool) -> None:
        self.queue.put_nowait(None)  # tells the task that the connection has ended


class SnapshotTransfers:
    """Sends snapshots to peers, and receives snapshots from them."""

    def __init__(
        self,
        peers: Peers,
        directory: Path,
        events: SnapshotEvents,
        fatal: Callable[[Exception], None],
    ) -> None:
        """directory: the node's snapshot directory.
        fatal: exits the process if a received snapshot cannot be written.
        """
        self._peers = peers
        self._directory = directory
        self._events = events
        self._fatal = fatal
        self._sending: dict[NodeId, asyncio.Task[None]] = {}
        self.incoming = _IncomingSnapshot(directory)
        self._receiver: asyncio.Task[None] | None = None
        self._is_installing = False
        """Whether a complete file is being loaded. A new transfer must not interrupt that."""
        peers.on_snapshot_stream = self._accept
        self.incoming.remove()

    def send(self, member: Member, meta: SnapshotMeta) -> None:
        """Send this node's snapshot `meta` to a member. `snapshot_sent` reports the result.

        If a transfer to the member is already running, do nothing; only that transfer's result is reported.
        """
        if member.id in self._sending:
            return
        task = start_task(self._send(member, meta))
        self._sending[member.id] = task

    async def close(self) -> None:
        """Cancel all transfers."""
        tasks = [*self._sending.values(), *([self._receiver] if self._receiver else [])]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    # --- sending ---------------------------------------------------------------------------------

    async def _send(self, member: Member, meta: SnapshotMeta) -> None:
        ok = False
        try:
            ok = await self._send_file(member, meta)
        except (CorruptSnapshot, StorageError) as error:
            logger.error(
                "cannot send a corrupt or unreadable snapshot", peer=member.id, error=str(error)
            )
            self._events.snapshot_corrupt(meta)
        finally:
            del self._sending[member.id]
        self._events.snapshot_sent(member.id, meta.index, ok)

    async def _send_file(self, member: Member, meta: SnapshotMeta) -> bool:
        """Send the file, and return whether the member has loaded it.

        Gives up after `SNAPSHOT_ATTEMPTS_MAX` attempts without progress. Raises CorruptSnapshot or
        StorageError.
        """
        path = snapshot_files.snapshot_path(self._directory, meta)
        file, offer = await in_thread(_open_to_send, path, meta)
        attempts, progress = 0, 0
        try:
            while True:
                sending = SnapshotSender(offer)
                try:
                    await self._attempt(member, sending, file)
                except (Unreachable, TransferError, TimeoutError) as error:
                    self._peers.warnings.warn_peer(
                        "failed to send a snapshot",
                        member.id,
                        error=str(error) or "timed out",
                    )
                if sending.outcome is not None:
                    return self._report_outcome(member, sending)
                # `progress` is the most that any attempt has delivered. Exceeding it restarts the count.
                attempts = attempts + 1 if sending.acknowledged <= progress else 1
                progress = max(progress, sending.acknowledged)
                if attempts >= limits.SNAPSHOT_ATTEMPTS_MAX:
                    return False
                await asyncio.sleep(backoff_ms(attempts, self._peers.rng.uniform) / 1000)
        finally:
            os.close(file)

    def _report_outcome(self, member: Member, sending: SnapshotSender) -> bool:
        meta = sending.offer.meta
        if sending.outcome is Outcome.FAILED:
            self._peers.warnings.warn_peer(
                "peer rejected a snapshot", member.id, error=sending.failure
            )
        elif sending.outcome is Outcome.DONE:
            logger.info("snapshot sent", peer=member.id, index=meta.index, bytes=sending.offer.size)
        return sending.outcome is Outcome.DONE

    async def _attempt(self, member: Member, sending: SnapshotSender, file: int) -> None:
        """Connect and send until there is a result. Raises Unreachable, TransferError, TimeoutError."""
        stream, _ = await dial_member(self._peers, member, ConnectionKind.SNAPSHOT)
        try:
            inbox = _Inbox(stream, snapshot_transfer.decode_from_receiver)
            stream.resume()
            stream.send(snapshot_transfer.encode(sending.offer))
            while sending.outcome is None:
                while (byte_range := sending.next_range()) is not None:
                    chunk = await in_thread(_read_chunk, file, sending, *byte_range)
                    stream.send(chunk)
                    while not inbox.queue.empty():
                        _handle_response(sending, inbox.queue.get_nowait())
                # After the last chunk, the receiver needs time to verify and load the file.
                timeout_ms = (
                    limits.SNAPSHOT_FINISH_MS_MAX
                    if sending.is_sent
                    else limits.SNAPSHOT_ACK_TIMEOUT_MS
                )
                if sending.outcome is None:
                    async with asyncio.timeout(timeout_ms / 1000):
                        _handle_response(sending, await inbox.queue.get())
        finally:
            stream.abort("the transfer has ended")

    # --- receiving -------------------------------------------------------------------------------

    def _accept(self, stream: Stream, peer_hello: Hello) -> Rejection | None:
        """Accept a connection from a peer that wants to send a snapshot, replacing any earlier one."""
        if self._is_installing:
            return Rejection(RejectionCode.BUSY, "a snapshot is being loaded")
        stream.pause()
        inbox = _Inbox(stream, snapshot_transfer.decode_from_sender)
        previous = self._receiver
        if previous is not None:
            previous.cancel()
        stream.send(handshake.encode(self._peers.hello(ConnectionKind.SNAPSHOT)))
        self._receiver = start_task(self._receive(stream, inbox, peer_hello.server.id, previous))
        return None

    async def _receive(
        self, stream: Stream, inbox: _Inbox, peer: NodeId, previous: asyncio.Task[None] | None
    ) -> None:
        try:
            if previous is not None:
                # The canceled transfer may still be writing to the file in a thread.
                await asyncio.gather(previous, return_exceptions=True)
            stream.resume()
            await self._receive_file(stream, inbox, peer)
        except (TransferError, CorruptSnapshot, UnsupportedFormat) as error:
            self._peers.warnings.warn_peer("received an unusable snapshot", peer, error=str(error))
            stream.send(snapshot_transfer.encode(Failed(str(error)[:1000])))
        except StorageError as error:
            self._fatal(error)
            raise
        except TimeoutError:
            stream.abort("the snapshot transfer timed out")
        finally:
            stream.close("the transfer has ended")

    async def _receive_file(self, stream: Stream, inbox: _Inbox, peer: NodeId) -> None:
        incoming = self.incoming
        while True:
            async with asyncio.timeout(limits.SNAPSHOT_ACK_TIMEOUT_MS / 1000):
                message = await inbox.queue.get()
            match message:
                case None:
                    return
                case Offer():
                    response = incoming.state.on_offer(
                        message, self._events.snapshot_wanted(message.meta)
                    )
                    if isinstance(response, Decline):
                        stream.send(snapshot_transfer.encode(response))
                        return
                    logger.info(
                        "receiving a snapshot",
                        peer=peer,
                        index=message.meta.index,
                        bytes=message.size,
                        offset=response.offset,
                    )
                    await in_thread(incoming.open, message, response.offset)
                    stream.send(snapshot_transfer.encode(response))
                case Chunk():
                    incoming.state.on_chunk(message)
                    await in_thread(incoming.write, message)
                    stream.send(snapshot_transfer.encode(incoming.state.on_chunk_written(message)))
                case _:
                    raise TransferError("unexpected message type from the snapshot sender")
            if incoming.state.is_complete:
                await self._install(peer)
                stream.send(snapshot_transfer.encode(Done()))
                return

    async def _install(self, peer: NodeId) -> None:
        """Verify, load and rename a complete file, and pass the loaded state machine to the node."""
        offer = self.incoming.state.offer
        assert offer is not None
        self._is_installing = True
        try:
            self._events.snapshot_complete(offer.meta)
            table = await in_thread(self.incoming.commit, offer.meta)
        finally:
            self._is_installing = False
            self.incoming.state.reset()
        logger.info("snapshot received", peer=peer, index=offer.meta.index, bytes=offer.size)
        self._events.snapshot_arrived(offer.meta, table)


class _IncomingSnapshot:
    """The file that is being received. Its methods block, and run in worker threads, one at a time."""

    def __init__(self, directory: Path) -> None:
        self.state = SnapshotReceiver()
        self._final = directory
        """The snapshot directory, to which a complete file is moved."""
        self._directory = directory / "incoming"
        self._path = self._directory

    def open(self, offer: Offer, offset: int) -> None:
        """Prepare to resume the file at `offset`, or to start over if `offset` is 0."""
        if offset == 0:
            self.remove()
        self._path = snapshot_files.snapshot_path(self._directory, offer.meta)
        with storage_errors(self._path, "write the incoming snapshot"):
            make_directory(self._directory)
            fd = os.open(self._path, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o600)
            try:
                os.ftruncate(fd, offset)
            finally:
                os.close(fd)

    def write(self, chunk: Chunk) -> None:
        """Write a chunk. Sync periodically, so that a large final sync does not stall the log's syncs."""
        end, every = chunk.offset + len(chunk.data), snapshot_files.SYNC_EVERY_BYTES
        with storage_errors(self._path, "write the incoming snapshot"):
            fd = os.open(self._path, os.O_WRONLY | os.O_CLOEXEC)
            try:
                os.lseek(fd, chunk.offset, os.SEEK_SET)
                write_all(fd, chunk.data)
                # The chunk crosses a multiple of `every`.
                if chunk.offset // every != end // every:
                    sync_data(fd)
            finally:
                os.close(fd)

    def commit(self, meta: SnapshotMeta) -> LockTable:
        """Load the state machine, which verifies the whole file, and then rename the file durably.

        Raises CorruptSnapshot, UnsupportedFormat or StorageError. An unusable file is deleted.
        """
        try:
            table = load_state(snapshot_files.read(self._directory, meta))
        except CorruptSnapshot, UnsupportedFormat:
            self.remove()
            raise
        with storage_errors(self._path, "sync the received snapshot"):
            fd = os.open(self._path, os.O_RDONLY | os.O_CLOEXEC)
            try:
                sync_file(fd)
            finally:
                os.close(fd)
            os.rename(self._path, snapshot_files.snapshot_path(self._final, meta))
            sync_directory(self._final)
        snapshot_files.remove_old(self._final)
        return table

    def remove(self) -> None:
        """Delete the files of an incomplete transfer."""
        with storage_errors(self._directory, "remove it"):
            if exists(self._directory):
                shutil.rmtree(self._directory)


def _open_to_send(path: Path, meta: SnapshotMeta) -> tuple[int, Offer]:
    """Verify and open the file. Return its descriptor and the `Offer` to send. Raises CorruptSnapshot."""
    snapshot_files.verify(path)
    with storage_errors(path, "open the snapshot"):
        file = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        try:
            size = os.fstat(file).st_size
            trailer = os.pread(file, _TRAILER_BYTES, size - _TRAILER_BYTES)
        except BaseException:
            os.close(file)
            raise
    # The checksum identifies the contents, so that a transfer resumes only with the same file.
    return file, Offer(meta, size, zlib.crc32(trailer))


def _read_chunk(file: int, sending: SnapshotSender, offset: int, length: int) -> bytes:
    """Return the encoded `Chunk` message for a range of the file. Raises TransferError."""
    try:
        data = os.pread(file, length, offset)
    except OSError as error:
        raise TransferError(f"cannot read the snapshot file: {error.strerror}") from error
    if len(data) != length:
        raise TransferError("the snapshot file was truncated")
    return snapshot_transfer.encode(sending.chunk(offset, data))


def _handle_response(
    sending: SnapshotSender, message: SenderMessage | ReceiverMessage | None
) -> None:
    """Process a received message. None means that the connection has ended."""
    if message is None:
        raise Unreachable("connection lost")
    assert not isinstance(message, Offer | Chunk), "only receiver messages are decoded here"
    sending.receive(message)
