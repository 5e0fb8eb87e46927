"""Lock rules of earlier releases. Pure."""

from msgspec.structs import replace

from resplock.operations import Granted
from resplock.state.components.lock_updates import with_delay
from resplock.state.components.records import FREE_LOCK, Hold
from resplock.state.store import Store
from resplock.types import LockName


def start_lock_delay(store: Store, name: LockName, hold: Hold) -> None:
    """Start a lock-delay on the whole lock, if a hold with DELAY ended without a release by its owner."""
    if hold.terms is None or not hold.terms.delay_ms:
        return
    lock = store.locks.get(name)
    until_ms = store.clock_ms + hold.terms.delay_ms
    if lock is None or lock.delayed_until_ms < until_ms:
        store.put(name, lock, with_delay(lock or FREE_LOCK, until_ms))


def protect_from_cancellation(store: Store, hold: Hold) -> None:
    """Make sure that canceling the requests that were granted this hold cannot end it.

    An acquire without REENTRANT relies on the hold, but does not add to its reentrancy count.
    """
    revocable = [
        cached
        for cached in store.reply_cache.of_owner(hold.owner)
        if cached.is_revocable
        and isinstance(cached.outcome, Granted)
        and cached.outcome.version == hold.version
    ]
    # Leave at most `reentry_count - 1` requests revocable, so that one acquisition always remains.
    for cached in revocable[: max(len(revocable) - hold.reentry_count + 1, 0)]:
        store.reply_cache.update(replace(cached, is_revocable=False))
