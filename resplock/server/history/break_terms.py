"""What LOCK.BREAK would do to a lock now: the fields that LOCK.HISTORY adds for one key.

Pure. LOCK.GET cannot report this, because its reply in a transaction or script is a result of `apply`.
"""

from typing import Any, Final

from resplock import limits
from resplock.state.components.records import FREE_LOCK, Mode
from resplock.state.locks.releases import cooldowns_after_loss
from resplock.state.store import Store
from resplock.state.views.plain_data import MODE_FIELD, WRITE_MEMBER
from resplock.types import LockName

_HOLDS_MAX: Final = limits.LIST_BYTES_MAX // 500 + 1
"""LOCK.GET lists no more holds than this; see `lock_info`."""


def break_terms(table: Store, name: LockName, *, may_break: bool) -> dict[str, Any]:
    """Return a lock's number of holders, the delay that it is in, and those that a break would start."""
    lock = table.locks.get(name) or FREE_LOCK
    holder_count = len(lock.holds)
    if lock.mode >= Mode.HASH and (collection := table.collections.get(name)) is not None:
        reserved = MODE_FIELD if lock.mode is Mode.HASH else WRITE_MEMBER
        holder_count = len(collection.elements) - (reserved in collection.elements)
    ends_ms = lock.cooldown_ends_ms
    return {
        "may_break": int(may_break),
        "holder_count": holder_count,
        "delayed_until": ends_ms + table.unix_offset_ms if ends_ms else 0,
        "delays": [
            {"version": each.version, "delay_ms": each.ends_ms - table.clock_ms}
            for each in cooldowns_after_loss(table, lock, lock.holds[:_HOLDS_MAX])
        ],
    }
