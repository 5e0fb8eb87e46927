"""Snapshot transfers from a leader to a follower: `resplock.raft.snapshot_transfer` over unreliable links.

Each attempt uses one session. If it breaks, the next attempt resumes at the receiver's offset, until too many
in a row make no progress. A receiver that restarts loses its partial file. The receiver verifies the complete
file, stores it durably and loads it before it reports success to the leader.
"""

import random
from collections import Counter
from collections.abc import Callable
from typing import TYPE_CHECKING
from zlib import crc32

import msgspec

from resplock.raft import snapshot_transfer
from resplock.raft.snapshot_transfer import (
    Acknowledge,
    Decline,
    Done,
    Failed,
    Offer,
    Outcome,
    ReceiverMessage,
    SenderMessage,
    SnapshotReceiver,
    SnapshotSender,
)
from resplock.types import Index, NodeId
from tests.simulation.sim.environment.disk import SnapshotFile
from tests.simulation.sim.environment.network import Session
from tests.simulation.sim.environment.world import MS

if TYPE_CHECKING:
    from tests.simulation.sim.environment.host import Process
    from tests.simulation.sim.simulation import Simulation

_ATTEMPTS_MAX = 20
"""The transfer fails after this many consecutive attempts without progress."""
_RETRY = 150 * MS
_STALL = 700 * MS
"""An attempt times out if no message arrives for this long."""


def file_bytes(file: SnapshotFile) -> bytes:
    """Serialize a snapshot file."""
    return msgspec.msgpack.encode(file.chunks)


class Incoming:
    """The partial snapshot that a process is receiving."""

    def __init__(self) -> None:
        self.state = SnapshotReceiver()
        self.data = bytearray()
        self.attempt: Attempt | None = None
        """The current attempt. A newer offer supersedes it."""


class Attempt:
    """One attempt to send a snapshot file, over one session."""

    def __init__(self, job: Transfer, session: Session, offer: Offer) -> None:
        self.job = job
        self.session = session
        self.world = job.transfers.world
        self.sender = job.sender
        self.receiver = session.peer_of(job.sender)
        self.sending = SnapshotSender(offer, job.transfers.window_bytes)
        self.is_over = False
        self._last_message_at = self.world.now
        self._arrives = {self.sender.id: 0, self.receiver.id: 0}
        self._send(offer)
        self.world.after(_STALL, self._check_timeout)

    def _check_timeout(self) -> None:
        """End the attempt if the sender has died or the stream has stalled."""
        if self.is_over:
            return
        if self.sender.is_dead or self.world.now - self._last_message_at >= _STALL:
            self.end()
        else:
            self.world.after(_STALL, self._check_timeout)

    def end(self) -> None:
        """Abort this attempt and schedule the next one."""
        if not self.is_over:
            self.is_over = True
            self.job.record_progress(self.sending.acknowledged)
            self.job.schedule_retry()

    # --- transport --------------------------------------------------------------------------------

    def _transmit(
        self, source: Process, target: Process, size: int, deliver: Callable[[], None]
    ) -> None:
        """Deliver a message in order. If it is dropped, the attempt eventually times out."""
        network = self.job.transfers.network
        queued = network.occupy(
            source.id, target.id, "snapshot", int(size * self.job.transfers.size_factor)
        )
        if queued:  # `_STALL` is scaled down to links without a limit
            self._last_message_at = self.world.now + queued
        delay = queued + network.delay_us()
        arrives = max(self.world.now + delay, self._arrives[source.id])
        self._arrives[source.id] = arrives
        self.world.after(arrives - self.world.now, self._arrive, source, target, deliver)

    def _arrive(self, source: Process, target: Process, deliver: Callable[[], None]) -> None:
        if self.is_over or target.is_dead or self.session.is_closed:
            return
        if self.job.transfers.network.can_send(source.id, target.id):
            self._last_message_at = max(self._last_message_at, self.world.now)
            target.call(deliver)

    def _send(self, message: SenderMessage) -> None:
        data = snapshot_transfer.encode(message)
        self.world.trace.update(data)
        self._transmit(self.sender, self.receiver, len(data), lambda: self._on_sender_message(data))

    def _reply(self, message: ReceiverMessage) -> None:
        data = snapshot_transfer.encode(message)
        self._transmit(
            self.receiver, self.sender, len(data), lambda: self._on_receiver_message(data)
        )

    # --- the receiver -----------------------------------------------------------------------------

    def _on_sender_message(self, data: bytes) -> None:
        message = snapshot_transfer.decode_from_sender(data)
        incoming = self.receiver.incoming
        if isinstance(message, Offer):
            if message.meta.configuration.level > self.receiver.release:
                self._reply(
                    Failed("the snapshot has a feature level that this release does not know")
                )
                return
            wanted = self.receiver.node.snapshots.wants(message.meta)
            answer = incoming.state.on_offer(message, wanted)
            if not isinstance(answer, Decline):
                incoming.attempt = self
                del incoming.data[answer.offset :]
            self._reply(answer)
            self._complete()
        elif incoming.attempt is self:
            incoming.state.on_chunk(message)
            incoming.data += message.data
            self._reply(incoming.state.on_chunk_written(message))
            self._complete()

    def _complete(self) -> None:
        """If the file is complete, verify it and schedule storing it."""
        incoming = self.receiver.incoming
        if incoming.attempt is not self or not incoming.state.is_complete:
            return
        offer = incoming.state.offer
        assert offer is not None
        assert crc32(incoming.data) == offer.crc, "a snapshot was reassembled incorrectly"
        chunks = msgspec.msgpack.decode(bytes(incoming.data), type=list[bytes])
        incoming.state.reset()
        incoming.data.clear()
        delay = 2 * self.job.transfers.simulation.sync_us(self.receiver.host)
        file = SnapshotFile(offer.meta, chunks)
        self.world.after(delay, self.receiver.call, self._store, file)

    def _store(self, file: SnapshotFile) -> None:
        self.receiver.receive_snapshot(file)
        self._reply(Done())

    # --- the sender -------------------------------------------------------------------------------

    def _on_receiver_message(self, data: bytes) -> None:
        message = snapshot_transfer.decode_from_receiver(data)
        if self.sending.outcome is not None:
            return
        self.sending.receive(message)
        if self.sending.outcome is not None:
            self.is_over = True
            self.job.ended(self.sending.outcome)
            return
        if isinstance(message, Acknowledge) and self.job.transfers.should_break():
            self.end()
            return
        while (wanted := self.sending.next_range()) is not None:
            offset, length = wanted
            self._send(self.sending.chunk(offset, self.job.data[offset : offset + length]))


class Transfer:
    """The transfer of one snapshot to one follower, across all attempts."""

    def __init__(self, transfers: Transfers, sender: Process, to_id: NodeId, file: SnapshotFile):
        self.transfers = transfers
        self.sender = sender
        self.to_id = to_id
        self.data = file_bytes(file)
        self.offer = Offer(file.meta, len(self.data), crc32(self.data))
        self.attempts = 0
        self._reached = self._stalled_attempts = 0

    def record_progress(self, acknowledged: int) -> None:
        """Record that an attempt ended with `acknowledged` bytes at the receiver."""
        if acknowledged > self._reached:
            self._reached, self._stalled_attempts = acknowledged, 0

    def start_attempt(self) -> None:
        """Start the next attempt, or fail the transfer after too many without progress."""
        if self.sender.is_dead:
            return
        session = self.sender.sessions.get(self.to_id)
        self._stalled_attempts += 1
        if self._stalled_attempts > _ATTEMPTS_MAX:
            self.ended(Outcome.FAILED)
        elif session is None or session.is_closed:
            self.schedule_retry()
        else:
            self.attempts += 1
            Attempt(self, session, self.offer)

    def schedule_retry(self) -> None:
        """Schedule a retry."""
        self.transfers.world.after(_RETRY, self.start_attempt)

    def ended(self, outcome: Outcome) -> None:
        """Report the outcome to the leader."""
        ok = outcome is Outcome.DONE
        transfers, sender = self.transfers, self.sender
        transfers.running.discard((sender, self.to_id))
        if ok:
            transfers.delivered[self.to_id] += 1
            transfers.resumed += self.attempts > 1
        transfers.world.note(
            sender.id, f"snapshot at {self.offer.meta.index} to {self.to_id}: {outcome.value}"
        )
        index = Index(self.offer.meta.index)
        sender.call(lambda: sender.node.snapshots.on_sent(self.to_id, index, ok))


class Transfers:
    """Starts snapshot transfers, and counts the finished and resumed ones."""

    def __init__(self, simulation: Simulation) -> None:
        self.simulation = simulation
        self.world = simulation.world
        self.network = simulation.network
        self.rng: random.Random = simulation.world.rng("transfers")
        self.window_bytes = simulation.knobs.snapshot_window_bytes
        self.break_rate = simulation.knobs.stream_breaks
        self.size_factor = 1.0
        """Scales the bandwidth that a snapshot needs, to stand for a larger state."""
        self.delivered: Counter[NodeId] = Counter()
        """The number of finished transfers, by recipient."""
        self.resumed = 0
        self.running: set[tuple[Process, NodeId]] = set()
        """The sender and the recipient of each transfer in progress."""

    def should_break(self) -> bool:
        """Decide at random whether to break a stream."""
        return self.rng.random() < self.break_rate

    def start(self, sender: Process, to_id: NodeId) -> None:
        """Start sending the leader's newest snapshot to a follower.

        As in the server, a request is ignored while a transfer to the same follower is running. Otherwise,
        repeated requests would keep superseding a slow transfer.
        """
        if (sender, to_id) in self.running:
            sender.node.snapshots.start_send(to_id)
            return
        file = sender.host.disk.file_at(sender.node.snapshots.newest.index)
        if file is None:
            sender.call(lambda: sender.core.report_snapshot(to_id, Index(0), False))
            return
        self.world.note(sender.id, f"sends {to_id} its snapshot at {file.meta.index}")
        sender.node.snapshots.start_send(to_id)
        self.running.add((sender, to_id))
        Transfer(self, sender, to_id, file).start_attempt()
