"""Decide which worlds are the same, so that the search expands only one of them.

Times become relative, tokens, log indexes and sequence numbers become ranks, connections are named by their
role, and request IDs are numbered as they appear.

The server's part is read from the snapshot, field by field. A field that this module does not name is
included unchanged, so a new field may add states, but cannot hide any.

Left out are statistics, times for display, retry advice, and the cached replies that no client will ask for
again. Of the oracles' memory, the tokens of ended holds are left out. They never affect the server.
"""

from binascii import crc32
from collections.abc import Callable
from hashlib import blake2b
from typing import Any, NamedTuple

import msgspec

from resplock import operations as ops
from resplock.state.components.records import CachedReply
from resplock.state.components.reply_cache import connection_key
from resplock.state.snapshots import chunks
from tests.framework.belief_reader import Command
from tests.framework.beliefs import NEVER
from tests.simulation.explore.locks.world import Message, World, sender

_IGNORED = {
    *("totals", "clock_ms", "last_version", "acquired_at", "modified_at", "enqueued_at"),
    *("next_deadline_ms", "waiters", "advice"),  # the first is derived from other fields
}
_DEADLINES = {
    "deadline_ms",
    "claim_deadline_ms",
    "grace_deadline_ms",
    "delayed_until_ms",
    "min_hold_until_ms",
}


class Relevance(NamedTuple):
    """The details that affect the future only with some alphabets or feature levels."""

    age_ms: int
    """The age of a hold matters up to the longest ATLEAST."""
    has_senders: bool
    """A hold's connection matters for ONCLOSE RELEASE."""
    has_renewals: bool
    """A client's idea of a hold's TTL matters for LOCK.KEEPALIVE."""
    has_revocable_replies: bool
    """Below RELEASE_0_7, an acquire counts the cached replies that were granted its hold."""


def fingerprint(world: World, relevance: Relevance) -> bytes:
    return _Writer(world, relevance).digest()


class _Writer:
    def __init__(self, world: World, relevance: Relevance) -> None:
        self.world, self.relevance = world, relevance
        self.out: list[Any] = []
        # The positions in `out` of the numbers that only matter by their order.
        self.tokens: list[int] = []
        self.indexes: list[int] = []
        self.sequences: list[int] = []
        # The new names of the connections and requests that are still in use. All others are named 0.
        self.connections: dict[int, object] = {}
        self.requests: dict[bytes, int] = {}

    def digest(self) -> bytes:
        world, out = self.world, self.out
        self._write_clients()
        self._write_beliefs()
        for snapshot in (world.chunks, world.backup):
            if snapshot:
                self._write_snapshot(snapshot)
        for positions in (self.tokens, self.indexes, self.sequences):
            # 0 means none, and keeps its rank.
            ranks = {
                value: rank
                for rank, value in enumerate(sorted({0, *(out[at] for at in positions)}))
            }
            for at in positions:
                out[at] = ranks[out[at]]
        return blake2b(msgspec.msgpack.encode(out), digest_size=16).digest()

    # --- the clients -----------------------------------------------------------------------------

    def _write_clients(self) -> None:
        world, out = self.world, self.out
        out += [world.lagging_since_ms > 0, world.is_full, world.is_restored]
        for owner, open_ones in world.connections.items():
            self.connections |= {each: (owner, at) for at, each in enumerate(open_ones) if each}
        for position, backlog in enumerate(world.backlogs, 1):
            self.connections[backlog.connection] = position
            out.append("backlog")
            for item in backlog.items:
                if isinstance(item, ops.RevokeUndelivered) and item.request:
                    self.requests.setdefault(item.request, len(self.requests) + 1)
                self._write_message(item) if isinstance(item, Message) else self.value(item)
        for label, messages in (("unanswered", world.unanswered), ("dropped", world.dropped)):
            for message in messages:
                out.append(label)
                self._write_message(message)
        for ticket, message in world.blocked.items():
            self.index(ticket)
            self._write_message(message)

    def _write_message(self, message: Message) -> None:
        call = message.call
        request = self.world.reader.requests[call.request]
        self.connection(call.connection)
        self.out += [request.is_open, request.is_canceled]
        # The time of the first copy decides how long a grant is believed.
        if request.is_open and not request.is_canceled:
            self.out.append(
                min(self.world.now_ms - request.first_sent_ms, call.command.number("TTL"))
            )
        self._write_command(call.command)

    def _write_command(self, command: Command) -> None:
        self.out += command[:3]
        for keyword, value in command.options.items():
            if keyword == "REQUEST":
                self.out.append(self.requests.setdefault(value.encode(), len(self.requests) + 1))
            elif keyword == "VERSION":
                self.token(int(value))
            elif keyword == "SEQUENCE":
                self.sequence(int(value))
            elif keyword == "VERSIONS":
                for token in value.values():
                    self.token(int(token))
            else:
                self.out += [keyword, value]

    def _write_beliefs(self) -> None:
        reader, now_ms = self.world.reader, self.world.now_ms
        for hold, belief in sorted(reader.beliefs.held.items()):
            self.out += [
                hold.client,
                hold.key,
                belief.count,
                belief.is_lost,
                belief.excused_ms < NEVER,
            ]
            self.token(hold.token)
            self.out += belief.terms[:-1]
            self.connection(belief.terms.connection)
            ends_ms = (belief.deadline_ms, belief.delay_until_ms, belief.min_hold_until_ms)
            self.out += [max(each - now_ms, 0) for each in ends_ms]
            usage = reader.usages.get(hold)
            if usage and self.relevance.has_renewals:
                self.out.append(usage.ttl_ms)
            if usage and self.relevance.has_senders and belief.terms.connection is None:
                # With several connections, no request may tie the hold, as with one that has closed.
                self.connection(min(usage.connections) if len(usage.connections) == 1 else 0)
        if self.relevance.age_ms:
            for (owner, key), asked in sorted(reader.asked.items()):
                if reader.may_hold(owner, key):
                    self.out += [owner, key]
                    self.age(asked.at_ms)

    # --- the server ------------------------------------------------------------------------------

    def _write_snapshot(self, snapshot: tuple[bytes, ...]) -> None:
        self.value(chunks.header_decoder.decode(snapshot[0]))
        replies: list[CachedReply] = []
        held: set[int] = set()
        for chunk in map(chunks.chunk_decoder.decode, snapshot[1:]):
            if isinstance(chunk, chunks.CachedRepliesChunk):
                replies += [reply for _, reply in chunk.items]
            elif not isinstance(chunk, (chunks.MeanHoldTimesChunk, chunks.ScriptsChunk)):
                self.value(chunk)
            if isinstance(chunk, chunks.LocksChunk) and self.relevance.has_revocable_replies:
                held.update(hold.version for _, lock in chunk.items for hold in lock.holds)
        # An acquire depends on whether its owner has any cached reply.
        self.out.append(sorted({reply.owner for reply in replies}))
        for reply in sorted(replies, key=lambda each: (each.index, each.sequence)):
            if reply.request in self.requests or (
                reply.is_revocable and reply.outcome.version in held
            ):
                self._write_cached_reply(reply)

    def _write_cached_reply(self, reply: CachedReply) -> None:
        """Its deadline is beyond the reach of any search, and a rejection's details are only advice."""
        self.out += [reply.owner, reply.names, reply.is_revocable]
        self.request(reply.request)
        self.index(reply.index)
        self.out.append(reply.sequence)
        is_rejection = isinstance(reply.outcome, (ops.Held, ops.TimedOut))
        self.value(type(reply.outcome).__name__ if is_rejection else reply.outcome)

    # --- values, by their kind -------------------------------------------------------------------

    def value(self, value: Any) -> None:
        if isinstance(value, ops.ClientId):
            self.connection(value.serial)
        elif isinstance(value, msgspec.Struct):
            self.out.append(type(value).__name__)
            for name, write in _PLANS.get(type(value)) or _plan(type(value)):
                field = getattr(value, name)
                # Most fields are 0, empty or None, which needs no renaming.
                write(self, field) if field else self.out.append(field)
        elif isinstance(value, (tuple, list)):
            self.out.append(len(value))
            for each in value:
                self.value(each)
        else:
            self.out.append(value)

    def token(self, token: int) -> None:
        self.tokens.append(len(self.out))
        self.out.append(token)

    def index(self, index: int) -> None:
        self.indexes.append(len(self.out))
        self.out.append(index)

    def sequence(self, number: int) -> None:
        self.sequences.append(len(self.out))
        self.out.append(number)

    def other_connections(self, has_others: bool) -> None:
        self.out.append(has_others and self.relevance.has_senders)

    def deadline(self, deadline_ms: int) -> None:
        self.out += ["in", deadline_ms - self.world.now_ms]

    def age(self, time_ms: int) -> None:
        self.out.append(min(self.world.now_ms - time_ms, self.relevance.age_ms))

    def connection(self, connection: int | None) -> None:
        self.out.append(self.connections.get(connection, 0) if connection else connection)

    def sender(self, packed: bytes) -> None:
        if self.relevance.has_senders:
            self.connection_key(connection_key(packed))

    def connection_key(self, key: int) -> None:
        keys = {connection_key(sender(each, self.world.level)): each for each in self.connections}
        self.connection(keys.get(key, 0))

    def request(self, request: bytes) -> None:
        self.out.append(self.requests.get(request, 0))

    def request_crc(self, crc: int) -> None:
        self.request(next((each for each in self.requests if crc32(each) == crc), b""))


type _Write = Callable[[_Writer, Any], None]
_WRITERS: dict[str, _Write] = {
    **dict.fromkeys(_DEADLINES, _Writer.deadline),
    **dict.fromkeys(("version", "restored_version"), _Writer.token),
    **dict.fromkeys(("index", "ticket"), _Writer.index),
    "acquired_ms": _Writer.age,
    "renewal_sequence": _Writer.sequence,
    "has_other_connections": _Writer.other_connections,
    "sender": _Writer.sender,
    "request_connection": _Writer.connection_key,
    "request": _Writer.request,
    "request_crc": _Writer.request_crc,
}
_PLANS: dict[type, list[tuple[str, _Write]]] = {}


def _plan(kind: type[msgspec.Struct]) -> list[tuple[str, _Write]]:
    """Return the fields of a record type that matter, each with the method that writes it."""
    fields = [name for name in kind.__struct_fields__ if name not in _IGNORED]
    _PLANS[kind] = [(name, _WRITERS.get(name, _Writer.value)) for name in fields]
    return _PLANS[kind]
