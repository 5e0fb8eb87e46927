"""Acquiring, renewing and releasing locks.

Pure. The package's docstring describes how these types are stored.
"""

from __future__ import annotations

from typing import TypeAlias

import msgspec

from resplock import limits
from resplock.operations.common import KEEP_TTL, ClientId, Metadata, Priority, TtlOrKeep
from resplock.types import LockName, Natural


class Options(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """Options that few acquisitions have. By default it is a try for an exclusive hold.

    - `wait_ms`: how long to wait; 0 for a try. With `blocking` False (LOCK.ENQUEUE) it is the lifetime of the
      place in the queue, limits.WAIT_MS_MAX if it is 0.
    - `priority`: a place with a higher one is ahead.
    - `limit`: how many permits the semaphore has; 0 if the lock is none. `permits` is how many of them to
      take.
    - `reentrant`: count the acquisitions of the same owner.
    - `on_close`: end the hold together with the connection of `client`.
    - `delay_ms`: how long nobody may acquire the lock after this hold ended without its owner's release.
    """

    wait_ms: Natural = 0
    priority: Priority = 0
    shared: bool = False
    limit: Natural = 0
    permits: Natural = 1
    reentrant: bool = False
    on_close: bool = False
    delay_ms: Natural = 0
    blocking: bool = True
    client: ClientId | None = None

    @property
    def at_least_ms(self) -> int:
        """How long the lock stays closed after the grant, even if the hold ends before: see `HoldOptions`."""
        return 0

    @property
    def numbered(self) -> bool:
        """Whether the hold gets a number (SLOT): see `HoldOptions`."""
        return False


class HoldOptions(Options, frozen=True, gc=False, array_like=True):
    """Options that only feature level RELEASE_0_4 knows, besides the others.

    - `at_least_ms`: nobody is granted the lock again before so long after the grant, however the hold ends.
    - `numbered`: the hold of a semaphore takes one permit, and gets a number below `limit` that no other has.
    """

    at_least_ms: Natural = 0
    numbered: bool = False


class Acquire(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=1):
    """Acquire a lock, or extend the hold if the owner has one.

    Answers: Granted or Held; Lost if this REQUEST was granted before and that hold has ended; Refused if the
    lock is held in another mode; Busy. With a wait also Blocked, or Queued if it does not block, QueueFull
    and Deadlock; `Ended` then brings Granted, TimedOut or Unblocked.
    """

    name: LockName
    owner: bytes
    ttl_ms: Natural = limits.TTL_MS_DEFAULT
    request: bytes = b""
    metadata: Metadata = ()
    options: Options | None = None


class AcquireHold(Acquire, frozen=True, gc=False, array_like=True, tag=110):
    """Acquire a lock with HoldOptions.

    It is an operation of its own so that the bytes of Acquire stay as earlier releases know them.

    Answers: as for Acquire; with `options.numbered` it is GrantedNumber instead of Granted.
    """

    options: HoldOptions | None = None


class AcquireAll(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=8):
    """Acquire several locks, or none: one grant with one version. Exclusive holds only.

    Answers: as for Acquire.
    """

    names: tuple[LockName, ...]
    owner: bytes
    ttl_ms: Natural = limits.TTL_MS_DEFAULT
    request: bytes = b""
    metadata: Metadata = ()
    options: Options | None = None


class Advice(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """When and how to try again: after `retry_after_ms`, and then with an exponential backoff.

    The multiplier and the jitter are in hundredths, because `apply` uses no floats: 150 is 1.5.
    """

    retry_after_ms: int
    initial_ms: int = 50
    max_ms: int = 1000
    multiplier_pct: int = 150
    jitter_pct: int = 20


class Granted(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=1):
    """The owner has the lock. `waiters` is the length of its queue."""

    version: int
    ttl_ms: int
    waiters: int = 0


class GrantedNumber(Granted, frozen=True, gc=False, array_like=True, tag=110):
    """The owner has the lock, and a number with it."""

    number: int = 0


class Held(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=2):
    """The lock was not granted: another owner holds it, or is ahead in the queue.

    `owner`, `version` and `ttl_ms` describe the hold that is in the way. If it is a waiter, they are its
    owner, 0 and the rest of its wait; if it is a delay, None, 0 and the rest of the delay.
    """

    owner: bytes | None
    version: int
    ttl_ms: int
    waiters: int
    advice: Advice


class HeldAtHolderLimit(Held, frozen=True, gc=False, array_like=True, tag=111):
    """The request is compatible with the lock's holds, but the lock already has `max_holders` of them.

    From feature level RELEASE_0_5 on; below it, the answer is a plain Held.
    """

    max_holders: int


class Lost(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=3):
    """The REQUEST was granted with this version before, and that hold has ended since."""

    version: int


class Renew(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=3):
    """Make the hold end exactly `ttl_ms` from now. Its version stays.

    Answers: Renewed, NotHeld, NotOwner or Stale.
    """

    name: LockName
    owner: bytes
    version: Natural = 0
    ttl_ms: TtlOrKeep = KEEP_TTL


class Renewed(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=5):
    """The hold ends `ttl_ms` from now; never if that is 0."""

    version: int
    ttl_ms: int


class KeepAlive(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=4):
    """Renew every hold of an owner, and report which of the holds in `versions` it has lost.

    Answers: Kept; Refused if the owner has too many holds, see limits.KEEPALIVE_HOLDS_MAX.
    """

    owner: bytes
    ttl_ms: TtlOrKeep = KEEP_TTL
    versions: tuple[tuple[LockName, Natural], ...] = ()
    user: bytes = b""
    """Only locks that this user may write are renewed; empty for all keys."""


class Kept(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=6):
    """`renewed` holds were renewed. `lost` names those that had ended; None if no versions were given."""

    renewed: int
    lost: tuple[LockName, ...] | None = None


class Release(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=2):
    """Release a hold, or one acquisition of a re-entrant hold.

    Answers: Released, NotHeld, NotOwner or Stale. From feature level RELEASE_0_4 on, the release of a hold
    that was lost ends its delay, although it is refused, if the version of that hold is given.
    """

    name: LockName
    owner: bytes
    version: Natural = 0


class Released(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=4):
    """The hold was released.

    `holds` is how many re-entrant acquisitions are left, and `promoted` the next owner.
    """

    holds: int = 0
    promoted: bytes | None = None


class Break(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=5):
    """Take the lock from all its holders, or from the one with this version. For operators.

    Answers: Broken, NotHeld or Stale.
    """

    name: LockName
    version: Natural = 0
    reason: bytes = b""


class Broken(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=7):
    """The lock was taken from `owner`. With version 0 nobody held it any more, and what kept it closed was
    ended."""

    owner: bytes
    version: int


class NotHeld(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=8):
    """Nobody holds the lock."""

    name: LockName


class NotOwner(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=9):
    """Another owner holds the lock."""

    name: LockName
    holder: bytes
    version: int


class Stale(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=10):
    """The version that was given is not the version of the hold."""

    name: LockName
    given: int
    current: int


LockOperation: TypeAlias = Acquire | AcquireHold | AcquireAll | Renew | KeepAlive | Release | Break

LockAnswer: TypeAlias = (
    Granted
    | GrantedNumber
    | Held
    | HeldAtHolderLimit
    | Lost
    | Renewed
    | Kept
    | Released
    | Broken
    | NotHeld
    | NotOwner
    | Stale
)
