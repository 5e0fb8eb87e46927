"""Snapshots as earlier releases write them, so that their nodes can install one during an upgrade.

Pure. Each public function returns its records without the fields that the feature level lacks, which have
their default values. At the newest level, it returns its argument. The first level has the format of 0.3.0.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

from msgspec.structs import astuple, replace

from resplock import levels
from resplock.state.components.records import SnapshotHeader
from resplock.state.legacy_rules import LegacyRules

FORMATS: Final = {
    levels.FIRST: 2,
    levels.RELEASE_0_3: 2,
    levels.RELEASE_0_4: 3,
    levels.RELEASE_0_5: 4,
    levels.RELEASE_0_6: 5,
    levels.RELEASE_0_7: 6,
}
"""The format version of each level that does not have the current `snapshots.FORMAT`."""
_HOLD_FIELDS_0_3 = 9
_TERMS_FIELDS_0_3 = 7
_EXTRA_FIELDS_0_3 = 4
_ELEMENT_FIELDS_0_3 = 3
_WAITER_FIELDS_0_3 = 11
"""The five constants above are the field counts of the records in release 0.3."""
_CACHED_REPLY_FIELDS_0_5 = 8
_CACHED_REPLY_FIELDS_0_6 = 9
_HEADER_FIELDS_0_6 = 6
_TERMS_FIELDS_0_6 = 9
_WAITER_FIELDS_0_6 = 12
_REACQUISITION_FIELDS_0_7 = 3


def header(legacy: LegacyRules, record: SnapshotHeader) -> object:
    return astuple(record)[:_HEADER_FIELDS_0_6] if legacy.writes_records_of_0_6 else record


def locks(legacy: LegacyRules, records: Iterable[object]) -> Iterable[object]:
    if legacy.writes_records_of_0_3:
        return map(_lock_in_0_3, records)
    if legacy.writes_records_of_0_6:
        return map(_lock_in_0_6, records)
    if legacy.writes_records_of_0_7:
        return map(_lock_in_0_7, records)
    return records


def cached_replies(legacy: LegacyRules, records: Iterable[object]) -> Iterable[object]:
    if legacy.writes_records_of_0_5:
        return map(_cached_reply_in_0_5, records)
    if legacy.writes_records_of_0_6:
        return map(_cached_reply_in_0_6, records)
    return records


def collections(legacy: LegacyRules, records: Iterable[object]) -> Iterable[object]:
    if legacy.writes_records_of_0_3:
        return map(_collection_in_0_3, records)
    return records


def waiters(legacy: LegacyRules, records: Iterable[object]) -> Iterable[object]:
    if legacy.writes_records_of_0_3:
        return map(_waiter_in_0_3, records)
    if legacy.writes_records_of_0_6:
        return map(_waiter_in_0_6, records)
    return records


def _lock_in_0_7(record: Any) -> object:
    name, lock = record
    if lock.extra is None:  # a plain lock has no terms
        return record
    return name, replace(lock, holds=[_hold_in_0_7(hold) for hold in lock.holds])


def _hold_in_0_7(hold: Any) -> object:
    if hold.terms is None or not hold.terms.reacquisitions:
        return hold
    records = [astuple(each)[:_REACQUISITION_FIELDS_0_7] for each in hold.terms.reacquisitions]
    return replace(hold, terms=replace(hold.terms, reacquisitions=records))


def _cached_reply_in_0_6(record: Any) -> object:
    key, cached = record
    return key, astuple(cached)[:_CACHED_REPLY_FIELDS_0_6]


def _waiter_in_0_6(waiter: Any) -> object:
    return astuple(waiter)[:_WAITER_FIELDS_0_6]


def _lock_in_0_6(record: Any) -> object:
    name, lock = record
    if lock.extra is None:  # a plain lock has no terms
        return record
    holds = [
        replace(hold, terms=astuple(hold.terms)[:_TERMS_FIELDS_0_6]) if hold.terms else hold
        for hold in lock.holds
    ]
    return name, replace(lock, holds=holds)


def _cached_reply_in_0_5(record: Any) -> object:
    key, cached = record
    return key, astuple(cached)[:_CACHED_REPLY_FIELDS_0_5]


def _waiter_in_0_3(waiter: Any) -> object:
    return astuple(waiter)[:_WAITER_FIELDS_0_3]


def _collection_in_0_3(record: Any) -> object:
    elements = [(name, astuple(each)[:_ELEMENT_FIELDS_0_3]) for name, each in record.elements]
    return record.name, record.mode, elements, record.items


def _lock_in_0_3(record: Any) -> object:
    name, lock = record
    holds = [
        (
            # The last field in 0.3 is `terms`, which must be shortened too.
            *astuple(hold)[: _HOLD_FIELDS_0_3 - 1],
            hold.terms and astuple(hold.terms)[:_TERMS_FIELDS_0_3],
        )
        for hold in lock.holds
    ]
    extra = lock.extra and astuple(lock.extra)[:_EXTRA_FIELDS_0_3]
    return name, (holds, lock.next_deadline_ms, lock.mode, extra)
