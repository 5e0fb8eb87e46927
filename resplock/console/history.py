"""Queries the cluster's lock history, and converts the records from bytes to text for the page.

Pure, except for the client and the clock that are passed in. The console stores no history of its own.

Invariant: every answer has a `Coverage` that declares what it may lack, so that an empty answer never
implies that nothing happened.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable
from typing import Any, NamedTuple

import msgspec

from resplock.client import history
from resplock.console.client import Client, Rejected, Unreachable
from resplock.console.key_ids import encode_key
from resplock.console.locks import to_glob
from resplock.resp.quoting import readable

RECORDS_MAX = 500
"""The number of holds, and of waits, after which a timeline is cut short."""
RANKED_MAX = 50
EVENTS_MAX = 100
SEARCH_S = 3.0
"""How long a search continues to request pages."""


class TimeRange(NamedTuple):
    """An inclusive range of Unix milliseconds. Without `to_ms`, it ends at the present."""

    from_ms: int
    to_ms: int | None


class Gap(msgspec.Struct):
    """The periods in which records may be missing for one reason."""

    text: str
    """The end of a sentence that starts with the times, which the browser formats."""
    spans: list[tuple[int, int]]
    """The start (0 for any time) and the end of each period, in order."""


class Coverage(msgspec.Struct):
    """What an answer may lack."""

    unavailable: str = ""
    """Why there is no history at all; empty if there is."""
    gaps: list[Gap] = []
    notes: list[str] = []
    """Sentences about omissions that have no particular time."""


class Timeline(msgspec.Struct):
    """The holds and the finished waits of one lock, newest first, with the fields of the server's reply."""

    holds: list[dict[str, Any]]
    waits: list[dict[str, Any]]
    coverage: Coverage


class Ranking(msgspec.Struct):
    """The most contended locks, with the fields of the server's reply and an `id`."""

    locks: list[dict[str, Any]]
    coverage: Coverage


class LockEvent(msgspec.Struct):
    """A lock event, as far as the history records it: only the last renewal, and only finished long waits."""

    at_ms: int
    event: str
    owner: str
    version: int
    reason: str = ""
    count: int = 1


class EventLog(msgspec.Struct):
    """The `history` field of /api/lock."""

    events: list[LockEvent]
    """The events, newest first."""
    since_ms: int
    """Events before this time may be missing; 0 if there is no history."""
    refusal: str
    """Why there is no history; empty if there is."""


async def timeline(
    client: Client, key: bytes, period: TimeRange, clock: Callable[[], float]
) -> Timeline:
    """Return the holds and waits of a lock that overlap a period. Raises Unreachable or AuthFailed."""
    where = history.Filter(key=key, from_ms=period.from_ms, to_ms=period.to_ms)
    holds, waits = history.holds(where, RECORDS_MAX), history.waits(where, RECORDS_MAX)
    lost = history.holds(where, RECORDS_MAX, only_lost=True)
    if problem := await _run(client, holds, clock):
        return Timeline([], [], Coverage(problem))
    if holds.cursor:  # on a busy lock, normal releases must not crowd out the abnormal ends
        await _run(client, lost, clock)
    waits_problem = await _run(client, waits, clock)

    coverage = _coverage(holds, lost, waits)
    if waits_problem:
        coverage.notes.append(f"Past waits are not shown. {waits_problem}")
    for search, what, starts in (
        (holds, "normal or open holds", [each.acquired_at for each in holds.records]),
        (lost, "abnormal ends", [each.acquired_at for each in lost.records]),
        (waits, "waits", [each.started_at for each in waits.records]),
    ):
        if search.cursor:
            text = f"not all {what} are loaded; choose a shorter or earlier time range."
            if starts:
                coverage.gaps.append(Gap(text, [(0, min(starts))]))
            else:
                coverage.notes.append(text.capitalize())
    unique = {(each.version, each.owner): each for each in (*holds.records, *lost.records)}
    ordered = sorted(unique.values(), key=lambda hold: -hold.version)
    return Timeline([*map(_as_text, ordered)], [*map(_as_text, waits.records)], coverage)


async def ranking(
    client: Client, name: str, period: TimeRange, clock: Callable[[], float]
) -> Ranking:
    """Rank the locks that match the search text `name`. Raises Unreachable or AuthFailed."""
    match = to_glob(name).encode() if name else None
    where = history.Filter(match=match, from_ms=period.from_ms, to_ms=period.to_ms)
    search = history.contended(where, RANKED_MAX)
    if problem := await _run(client, search, clock):
        return Ranking([], Coverage(problem))
    locks = [{"id": encode_key(each.key), **_as_text(each)} for each in search.records]
    return Ranking(locks, _coverage(search))


async def event_log(client: Client, key: bytes, clock: Callable[[], float]) -> EventLog:
    """Return the latest holds and waits of a lock as a list of events. Raises AuthFailed."""
    where = history.Filter(key=key)
    holds, waits = history.holds(where, EVENTS_MAX), history.waits(where, EVENTS_MAX)
    try:
        if problem := await _run(client, holds, clock):
            return EventLog([], 0, problem)
        await _run(client, waits, clock)
    except Unreachable as error:
        return EventLog([], 0, str(error))
    both = _hold_events(holds.records), _queue_events(waits.records)
    events = list(heapq.merge(*both, key=lambda event: -event.at_ms))
    return EventLog(events[:EVENTS_MAX], max([1, *(gap.to_ms for gap in holds.gaps)]), "")


def _hold_events(holds: list[history.Hold]) -> list[LockEvent]:
    """Return the events of holds, newest first. They are ordered by token, because clocks can step back."""
    events: list[tuple[tuple[float, int, int], LockEvent]] = []
    for hold in holds:
        owner, version = readable(hold.owner), hold.version
        events.append(((version, 0, 0), LockEvent(hold.acquired_at, "acquired", owner, version)))
        last_version = hold.end_version or float("inf")
        if hold.renewed_at:
            event = LockEvent(hold.renewed_at, "renewed", owner, version)
            events.append(((last_version, 1, hold.renewed_at), event))
        if hold.ended_at:
            event = LockEvent(hold.ended_at, hold.end, owner, version, readable(hold.reason or b""))
            if hold.end in ("disconnected", "unclaimed"):
                event.event, event.reason = "released", hold.end
            events.append(((last_version, 2, hold.end_index or 0), event))
    return [event for _, event in sorted(events, key=lambda pair: pair[0], reverse=True)]


def _queue_events(waits: list[history.Wait]) -> list[LockEvent]:
    """Return the events of queued waits, newest first."""
    events = []
    for wait in waits:
        if wait.kind == "queued":
            owner = readable(wait.owner)
            events.append(LockEvent(wait.started_at, "queued", owner, 0))
            if wait.outcome != "granted":
                events.append(LockEvent(wait.ended_at, "cancelled", owner, 0, wait.outcome))
    return sorted(events, key=lambda event: -event.at_ms)


async def _run(client: Client, search: history.Search[Any], clock: Callable[[], float]) -> str:
    """Request a search's pages for up to `SEARCH_S`. Return why there is no history; empty if there is."""
    deadline = clock() + SEARCH_S
    while command := search.next_command():
        try:
            search.add(await client.execute(*command))
        except Rejected as error:
            return _describe_rejection(error, str(command[0]))
        if clock() > deadline:
            break
    if not search.records and "ok" not in search.nodes.values():
        return " ".join(history.describe_nodes(search.nodes))
    return ""


def _describe_rejection(error: Rejected, command: str) -> str:
    if error.is_denied:
        return f"You need permission to run {command} (+{command.lower()}) on this key: {error}"
    if str(error).startswith("unknown command"):
        return "The lock history requires resplock 0.5.0 or later, and the server runs an older release."
    return f"{command} failed: {error}"


def _coverage(*searches: history.Search[Any]) -> Coverage:
    """Combine the gaps and node statuses of several searches, with one `Gap` per reason and key pattern."""
    groups: dict[tuple[str, bytes | None], list[history.Gap]] = {}
    for gap in (gap for search in searches for gap in search.gaps):
        groups.setdefault((gap.reason, gap.pattern), []).append(gap)
    gaps = []
    for group in groups.values():
        # The server counts the missing records of all locks, which says little about those on the page.
        threshold_ms = max(gap.threshold_ms or 0 for gap in group)
        summary = group[0]._replace(records=None, threshold_ms=threshold_ms)
        gaps.append(Gap(history.explain_gap(summary, readable), _spans(group)))
    nodes: dict[str, str] = {}
    for search in searches:
        nodes |= {id: status for id, status in search.nodes.items() if nodes.get(id, "ok") == "ok"}
    return Coverage("", gaps, history.describe_nodes(nodes))


def _spans(gaps: list[history.Gap]) -> list[tuple[int, int]]:
    """Return the periods that gaps cover, in order and without overlaps."""
    spans: list[tuple[int, int]] = []
    for start, end in sorted((gap.from_ms, gap.to_ms) for gap in gaps):
        if spans and start <= spans[-1][1]:
            spans[-1] = spans[-1][0], max(spans[-1][1], end)
        else:
            spans.append((start, end))
    return spans


def _as_text(record: NamedTuple) -> dict[str, Any]:
    """Return the fields of a record, with names escaped for display."""
    fields = record._asdict()
    for name, value in fields.items():
        if isinstance(value, bytes):
            fields[name] = readable(value)
        elif isinstance(value, list):
            fields[name] = [_as_text(each) for each in value]
    return fields
