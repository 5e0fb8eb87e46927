"""Searches, shows and breaks locks, and converts the replies from bytes to text for the page.

Pure, except for the client and the clock that are passed in.
"""

from __future__ import annotations

import heapq
import re
import shlex
from collections.abc import Callable
from typing import Any, TypeAlias

import msgspec

from resplock.console.client import Argument, Client, Rejected
from resplock.console.key_ids import encode_key
from resplock.once_markers import describes_marker
from resplock.resp.quoting import readable

PAGE_SIZE = 50
PAGE_SIZE_MAX = 1000
"""The largest COUNT that LOCK.LIST accepts."""
CONTENDED_SHOWN = 10
SHOWN_MAX = 100
"""The maximum number of holders, and of waiters, that are shown for one lock."""
_CONTESTED_BATCH = 1000
_SEARCH_S = 0.3
"""How long a search runs before it returns partial results. A filter may match few of many locks."""
PAUSE_FACTOR = 20
"""The pause before a search is repeated, as a multiple of its duration, to limit the cluster's load."""
_START_CURSOR = b"0"
_WILDCARDS = "*?"
"""The characters that make a search text a glob; any other text is a substring search. Brackets are excluded
because many names contain them.
"""
_ESCAPE = re.compile(r"\\(?:x[0-9a-f]{2}|u[0-9a-f]{4}|U[0-9a-f]{8}|[nrt])")
"""Matches the escapes that the page shows for unprintable characters; see `readable`."""
_FIELD = re.compile(r"(?:^|\s+)([^\s=]+)=")

Reply: TypeAlias = dict[bytes, Any]
"""A lock as LOCK.GET and LOCK.LIST return it."""


class Holder(msgspec.Struct):
    """One hold of a lock."""

    owner: str
    version: int
    acquired_at: int
    ttl_ms: int
    """The TTL; 0 if the hold never expires."""
    permits: int
    metadata: dict[str, str]
    slot: int | None = None
    """The semaphore slot of the hold, if it has one."""
    client: str = ""
    """The client's name, user and address, where known."""
    client_name: str = ""


class Waiter(msgspec.Struct):
    """One entry in a lock's queue."""

    owner: str
    client: str
    enqueued_at: int
    timeout_at: int
    priority: int
    mode: str


class Lock(msgspec.Struct):
    """A lock as the page shows it."""

    id: str
    """The percent-encoded key, for use in later requests."""
    name: str
    mode: str
    limit: int
    version: int
    waiter_count: int
    holder_count: int
    holders: list[Holder]
    """The oldest holds. In a list of locks, only the first one is included."""
    waiters: list[Waiter]


class Query(msgspec.Struct):
    """A search filter. Empty fields match every lock."""

    name: str = ""
    owner: str = ""
    metadata: str = ""
    is_contested: bool = False

    def args(self) -> list[Argument]:
        """Return the filter arguments for LOCK.LIST. Raises ValueError for malformed metadata."""
        args: list[Argument] = []
        if self.name:
            args += ["MATCH", to_glob(self.name)]
        if self.owner:
            args += ["OWNER", to_glob(self.owner)]
        if self.is_contested:
            args.append("CONTESTED")
        if pairs := _parse_metadata(self.metadata):
            args += ["META", len(pairs) // 2, *pairs]
        return args


class Page(msgspec.Struct):
    """One page of search results."""

    locks: list[Lock]
    cursor: str
    """The cursor for the next page; empty after the last lock."""
    pause_ms: int
    """How long to wait before this search is repeated."""


async def search(
    client: Client, query: Query, cursor: str, count: int, clock: Callable[[], float]
) -> Page:
    """Return up to `count` matching locks with LOCK.LIST. Raises ValueError for a malformed filter.

    An empty `cursor` starts the search. A page may be short or empty before the search is complete; the
    caller then continues with the returned cursor. Locks are returned in hash slot order; the browser
    collects the pages and sorts them.
    """
    args = query.args()
    position = cursor.encode() or _START_CURSOR
    found: list[Reply] = []
    started = clock()
    while True:
        wanted = count - len(found)
        position, locks = await client.execute(
            "LOCK.LIST", "CURSOR", position, *args, "COUNT", wanted
        )
        found += [each for each in locks if not _is_once_marker(each)]
        if position == _START_CURSOR or len(found) >= count or clock() >= started + _SEARCH_S:
            break
    pause_s = (clock() - started) * PAUSE_FACTOR
    cursor = "" if position == _START_CURSOR else position.decode()
    return Page([parse_lock(each) for each in found], cursor, round(pause_s * 1000))


async def most_contended(client: Client) -> list[Lock]:
    """Return the locks with the longest queues, longest first."""
    position = _START_CURSOR
    top: list[Reply] = []
    while True:
        args = ("LOCK.LIST", "CURSOR", position, "CONTESTED", "COUNT", _CONTESTED_BATCH)
        position, locks = await client.execute(*args)
        top = heapq.nlargest(
            CONTENDED_SHOWN, [*top, *locks], key=lambda lock: lock[b"waiter_count"]
        )
        if position == _START_CURSOR:
            return [parse_lock(each) for each in top]


async def get_lock(client: Client, key: bytes) -> Lock | None:
    """Return one lock and its queue with LOCK.GET, or None if it has no holders or waiters."""
    reply = await client.execute("LOCK.GET", key, "WAITERS")
    return None if reply is None else parse_lock(reply, SHOWN_MAX)


async def break_lock(client: Client, key: bytes, version: int, reason: str) -> None:
    """End a hold with LOCK.BREAK. Raises Rejected, including when the hold has already ended.

    version: the hold's fencing token; 0 for all holds of the lock.
    """
    args: list[Argument] = ["LOCK.BREAK", key]
    if version:
        args += ["VERSION", version]
    if reason:
        args += ["REASON", reason]
    try:
        await client.execute(*args)
    except Rejected as error:
        # After a retry, these errors suggest that the first attempt ended the hold and its reply was lost.
        if not (error.was_retried and error.code in ("NOTHELD", "STALE")):
            raise


def parse_lock(reply: Reply, shown: int = 1) -> Lock:
    """Convert a reply to a `Lock`, with at most `shown` holders and `shown` waiters."""
    if _is_once_marker(reply):  # it has no holder to break, which would make its job run again
        reply = reply | {b"owner": None, b"mode": b"marker"}
    holders = reply.get(b"holders")
    # Without a `holders` list, the reply itself describes the only hold, if there is one.
    if holders is None:
        holders = [reply] if reply[b"owner"] is not None else []
    return Lock(
        encode_key(reply[b"key"]),
        readable(reply[b"key"]),
        (reply.get(b"type") or reply[b"mode"]).decode(),
        reply[b"limit"],
        reply[b"version"],
        reply[b"waiter_count"],
        len(holders),
        [_parse_holder(each) for each in holders[:shown]],
        [_parse_waiter(each) for each in reply.get(b"waiters", ())[:shown]],
    )


def _is_once_marker(reply: Reply) -> bool:
    return describes_marker({name.decode(): value for name, value in reply.items()})


def _parse_holder(reply: Reply) -> Holder:
    metadata = {readable(name): readable(value) for name, value in reply[b"metadata"].items()}
    return Holder(
        readable(reply[b"owner"]),
        reply[b"version"],
        reply[b"acquired_at"],
        reply[b"ttl_ms"],
        reply.get(b"permits", 1),
        metadata,
        reply.get(b"slot"),
        _describe_client(reply),
        readable(reply.get(b"client_name") or b""),
    )


def _describe_client(reply: Reply) -> str:
    name, user, address = (reply.get(each) for each in (b"client_name", b"user", b"address"))
    args = [name or b"", b"user " + user if user else b"", address or b""]
    return ", ".join([readable(word) for word in args if word])


def _parse_waiter(reply: Reply) -> Waiter:
    return Waiter(
        readable(reply[b"owner"]),
        readable(reply[b"client_id"] or b""),
        reply[b"enqueued_at"],
        reply[b"timeout_at"],
        reply[b"priority"],
        reply[b"mode"].decode(),
    )


def to_glob(text: str) -> str:
    """Convert a search text to a glob: unchanged if it has a wildcard, otherwise a substring match.

    An escape sequence may stand for an unprintable character or for itself, so it becomes a wildcard.
    """
    if any(each in text for each in _WILDCARDS):
        return text
    parts = [re.sub(r"[\\[]", r"\\\g<0>", part) for part in _ESCAPE.split(text)]
    return f"*{'*'.join(parts)}*"


def _parse_metadata(text: str) -> list[str]:
    """Parse `host=web-1 "team=a b"` into alternating fields and values. Raises ValueError.

    Without such quoting, a value extends to the next field: `note=it's me team=b`.
    """
    try:
        args = shlex.split(text)
    except ValueError:  # an unbalanced quote is part of a value
        args = []
    if args and all(word.find("=") > 0 for word in args):
        return [part for word in args for part in word.split("=", 1)]
    before, *pairs = _FIELD.split(text.strip())
    if before:
        raise ValueError(f"invalid metadata filter {before!r}: expected field=value")
    return pairs
