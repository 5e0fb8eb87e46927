"""The stored records, and the queries and answers that nodes exchange. Times are Unix milliseconds.

Pure. Names are arbitrary bytes, but SQLite's GLOB and JSON need text, so each byte is stored as one
character; see `to_text`. The structs are a wire format and, except for `Query` and `Answer`, the schema: only
append fields, with defaults.
"""

from functools import lru_cache
from typing import Final, Literal

import msgspec

from resplock.keys.masking import mask
from resplock.operations import pack_sender, unpack_sender
from resplock.state.components.records import Hold, Mode
from resplock.state.journal.owners import CLEAR_BYTES_MAX
from resplock.state.journal.records import MINUTE_MS, Contention, EndedHold, EndedWait, Gap, Holder
from resplock.types import lock_name

FOREVER: Final = 2**63 - 1
SEPARATOR: Final = "\u0101"
"""A character that `to_text` never returns."""
AT_HOST: Final = "\u0102"
"""Joins the user and the host of an unnamed client, so that `show_client` can hide the host."""
_NUL: Final = "\u0100"
_CLIENTS_CACHED: Final = 1024
"""Most records name one of a few connections, and converting a sender costs as much as the rest of a row."""
_MODES: Final = ("exclusive", "shared", "semaphore", "hash", "set", "zset")


class HoldRow(msgspec.Struct, array_like=True, gc=False):
    """A hold, as LOCK.HISTORY describes it. `member` is the owner of a collection element, else empty."""

    version: int
    db: int
    key: str
    member: str
    owner: str
    owner_masked: int
    mode: str
    user: str | None
    client_name: str | None
    address: str | None
    acquired_at: int
    renewed_at: int | None
    ended_at: int | None
    held_ms: int
    end: str
    reason: str | None
    by_user: str | None
    by_client_name: str | None
    by_address: str | None
    end_index: int | None
    end_version: int | None
    late_count: int
    late_first_at: int | None
    late_last_at: int | None
    late_action: str | None
    connection: str | None = None
    closed_at: int | None = None

    @property
    def position(self) -> int:
        return self.version

    @property
    def identity(self) -> tuple[object, ...]:
        return self.version, self.key, self.member


class WaitRow(msgspec.Struct, array_like=True, gc=False):
    """A finished wait, as LOCK.WAITS LIST describes it."""

    started_at: int
    db: int
    key: str
    owner: str
    ended_at: int
    owner_masked: int
    user: str | None
    client_name: str | None
    address: str | None
    waited_ms: int
    kind: str
    attempts: int | None
    outcome: str
    behind: str | None
    behind_version: int | None

    @property
    def position(self) -> int:
        return self.started_at

    @property
    def identity(self) -> tuple[object, ...]:
        return self.started_at, self.key, self.owner, self.ended_at


class SupersededRow(msgspec.Struct, array_like=True, gc=False):
    """Identifies a lost hold whose owner has asked for the lock again."""

    ended_at: int
    version: int
    key: str


class WithinLimitRow(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Identifies a lost hold whose semaphore had room for it up to the late attempt at `late_last_at`."""

    ended_at: int
    version: int
    key: str
    late_last_at: int


class ContentionRow(msgspec.Struct, array_like=True, gc=False):
    """The waiting for one lock in one period, by either queued or polling clients.

    part: distinguishes rows that add up, as from two runs of the server within a minute.
    holders: the waiting time that each holder caused, by holder and user, joined with `SEPARATOR`.
    """

    started_at: int
    db: int
    key: str
    is_polling: int
    part: int
    ended_at: int
    waited_ms: int
    waits: int
    longest_ms: int
    holders: dict[str, int]


class GapRow(msgspec.Struct, array_like=True, gc=False):
    """A stored `Gap`. Gaps with the same `period`, reason, kinds and pattern are merged."""

    period: int
    reason: str
    kinds: int
    pattern: str
    from_ms: int
    ended_at: int
    since_ms: int = 0
    count: int = 0
    threshold_ms: int = 0


class GapKeysRow(msgspec.Struct, array_like=True, gc=False):
    """The `Gap.prefixes` of a `GapRow`, with a `SEPARATOR` before and after each.

    0.12.0 widens gaps without updating this row, so it is valid only while `ended_at` and `count` are equal.
    """

    period: int
    reason: str
    kinds: int
    pattern: str
    ended_at: int
    count: int
    prefixes: str


class Progress(msgspec.Struct, frozen=True, order=True, array_like=True):
    """A position in the log: its index, replicated clock and Unix time."""

    index: int = 0
    clock_ms: int = 0
    at: int = 0


class Query(msgspec.Struct, frozen=True):
    """A question to one node.

    before: only positions below this; a position is a hold's fencing token, or the start of a wait.
    readable: the caller's key patterns; None if it may read all keys.
    hides_addresses: the caller may not see hosts.
    """

    kind: Literal["holds", "lost", "waits", "ranking"]
    db: int = 0
    key: bytes | None = None
    match: bytes | None = None
    owner: bytes | None = None
    from_ms: int = 0
    to_ms: int = FOREVER
    before: int = FOREVER
    count: int = 100
    readable: tuple[bytes, ...] | None = None
    client: bytes | None = None
    is_late: bool = False
    hides_addresses: bool = True

    @property
    def locks_with_holders(self) -> int:
        """How many rows of a node's ranking list their holders, which are expensive to add up."""
        return self.count + min(self.count + 10, 100)


class Answer(msgspec.Struct):
    """One node's answer.

    floor: the rows are all that match from this position up to `Query.before`; 0 if there are no others.
    """

    status: str = "ok"
    progress: Progress = Progress()
    floor: int = 0
    holds: list[HoldRow] = []
    open_holds: list[HoldRow] = []
    waits: list[WaitRow] = []
    locks: list[ContentionRow] = []
    gaps: list[GapRow] = []
    within_limit: list[WithinLimitRow] = []


def to_text(raw: bytes) -> str:
    """Return one character per byte: Latin-1, except for NUL, which would end the text in SQLite."""
    return raw.decode("latin-1").replace("\0", _NUL)


def from_text(text: str) -> bytes:
    """Reverse `to_text`."""
    return text.replace(_NUL, "\0").encode("latin-1", errors="replace")


def _owner(owner: bytes, is_opaque: bool) -> tuple[str, int]:
    """Return an owner as it is stored, and whether it is masked."""
    if is_opaque or len(owner) > CLEAR_BYTES_MAX:
        return to_text(mask(owner)), 1
    return to_text(owner), 0


@lru_cache(maxsize=_CLIENTS_CACHED)
def _client(packed: bytes) -> tuple[str | None, str | None, str | None]:
    """Return a sender's user, client name and address."""
    sender = unpack_sender(packed)
    if sender is None:
        return None, None, None
    return to_text(sender.user), to_text(sender.name) or None, to_text(sender.address)


def describe_holder(holder: Holder) -> tuple[str, str]:
    """Return a holder's `client_label`, or its owner if the client is unknown, and its user."""
    user, name, address = _client(holder.sender)
    owner, _ = _owner(holder.owner, holder.is_opaque)
    return client_label(user, name, address) or owner, user or ""


def client_label(user: str | None, name: str | None, address: str | None) -> str:
    """Return a client's name, or else its user and host."""
    if name or user is None or address is None:
        return name or ""
    return user + AT_HOST + address.rpartition(":")[0]


def show_client(label: str, query: Query) -> str:
    """Return a `client_label` as the caller may see it."""
    return label.partition(AT_HOST)[0] if query.hides_addresses else label.replace(AT_HOST, "@")


def hold_row(record: EndedHold) -> HoldRow:
    """Convert a journal record. If its `end` is "open", the fields that describe the end are None."""
    hold, has_ended = record.hold, record.end != "open"
    owner, is_masked = _owner(hold.owner, record.is_opaque)
    # A restored record's owner is already masked.
    if record.is_restored:
        owner = to_text(hold.owner)
    return HoldRow(
        hold.version,
        record.name[0],
        to_text(record.name[1:]),
        owner if record.mode >= Mode.HASH else "",
        owner,
        is_masked,
        _MODES[record.mode],
        *_client(hold.sender),
        hold.acquired_at,
        hold.modified_at if hold.modified_at != hold.acquired_at else None,
        record.ended_at if has_ended else None,
        record.held_ms,
        record.end,
        to_text(record.reason) or None,
        *_client(record.by),
        record.index if has_ended else None,
        record.end_version if has_ended else None,
        record.late_count,
        record.late_first_at or None,
        record.late_last_at or None,
        record.late_action or None,
        record.connection or None,
        record.closed_at or None,
    )


def within_limit_row(row: HoldRow) -> WithinLimitRow:
    """Return the row that exists if a hold was within its semaphore's limit at its last late attempt."""
    return WithinLimitRow(row.ended_at or 0, row.version, row.key, row.late_last_at or 0)


def restored_hold(row: HoldRow, *, is_superseded: bool) -> EndedHold:
    """Reverse `hold_row` for a lost hold, except for its late attempts, which the file already has."""
    renewed_at = row.renewed_at or row.acquired_at
    sender = _sender(row.user, row.client_name, row.address)
    return EndedHold(
        lock_name(row.db, from_text(row.key)),
        Hold(
            from_text(row.owner), row.version, 0, 0, 0, row.acquired_at, renewed_at, sender=sender
        ),
        Mode(_MODES.index(row.mode)),
        bool(row.owner_masked),
        row.end,
        from_text(row.reason or ""),
        _sender(row.by_user, row.by_client_name, row.by_address),
        row.ended_at or 0,
        row.held_ms,
        row.end_index or 0,
        row.end_version or 0,
        is_superseded=is_superseded,
        is_restored=True,
    )


def _sender(user: str | None, name: str | None, address: str | None) -> bytes:
    return (
        b"" if user is None else pack_sender(from_text(user), from_text(name or ""), address or "")
    )


def wait_row(record: EndedWait) -> WaitRow:
    """Convert a journal record."""
    owner, is_masked = _owner(record.owner, record.is_opaque)
    behind = record.behind
    return WaitRow(
        record.started_at,
        record.name[0],
        to_text(record.name[1:]),
        owner,
        record.started_at + record.waited_ms,
        is_masked,
        *_client(record.sender),
        record.waited_ms,
        "polling" if record.attempts else "queued",
        record.attempts or None,
        record.outcome,
        None if behind is None else describe_holder(behind)[0],
        None if behind is None else behind.version,
    )


def contention_row(record: Contention, first_part: int) -> ContentionRow:
    """Convert a journal record. first_part: makes the record's serial number unique across restarts."""
    holders: dict[str, int] = {}
    for label, caused_ms in record.caused_ms.items():
        name = SEPARATOR.join(describe_holder(record.holders[label]))
        holders[name] = holders.get(name, 0) + caused_ms
    started_at = record.minute * MINUTE_MS
    return ContentionRow(
        started_at,
        record.name[0],
        to_text(record.name[1:]),
        int(record.is_polling),
        first_part + record.serial,
        started_at + MINUTE_MS - 1,
        record.waited_ms,
        record.waits,
        record.longest_ms,
        holders,
    )


def gap_row(gap: Gap) -> GapRow:
    """Convert a gap. Its period bounds the number of rows: one per minute, or per hour and key pattern."""
    if gap.reason == "retention":
        period = -1  # One row for each kind of record, which is never pruned.
    elif gap.reason in ("snapshot", "clock"):
        period = max(gap.from_ms, 0)  # These are rare, so each keeps its own row and exact range.
    else:
        period = gap.from_ms - gap.from_ms % (60 * MINUTE_MS if gap.pattern else MINUTE_MS)
    return GapRow(
        period,
        gap.reason,
        gap.kinds,
        to_text(gap.pattern),
        gap.from_ms,
        gap.to_ms,
        gap.since_ms,
        gap.count,
        gap.threshold_ms,
    )
