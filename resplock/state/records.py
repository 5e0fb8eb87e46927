"""The records of the lock table.

Pure. They are frozen, and replaced instead of changed; only `Totals` is not. They are also the format of
snapshots: new fields go to the end, with a default that means "as before".

All kinds of locks have one model: a lock is a set of holds and a queue of places (`queues.py`).

Memory per lock decides how many fit. So rare properties are in records of their own (`HoldTerms` of a hold,
`Extra` of a lock). `gc=False` keeps a million records out of the garbage collector's way, which is safe
because no record can be part of a reference cycle. Equal integers are one object: the times of one entry
(`Now`), and the deadline that a hold and its lock share. That is why holds are made here, with `new_hold` and
`renewed`, and not in the compiled modules, which make a new object of each integer that they pass on. Only
`LockTable.grant`, which each acquisition needs, makes its own.
`sharing.py` does the same for integers and owners of different locks.
"""

from __future__ import annotations

import enum
from array import array
from collections.abc import Sequence
from typing import TYPE_CHECKING, Annotated, TypeAlias

import msgspec
from msgspec import Meta
from msgspec.structs import asdict, replace

from resplock import limits
from resplock.limits import INTEGER_MAX, OWNER_BYTES_MAX, OWNER_QUOTED_BYTES_MAX
from resplock.operations import Answer, ClientId, Metadata, Options
from resplock.state import hold_index
from resplock.state.hold_index import earliest
from resplock.types import LockName, Natural, StampMs

Moment: TypeAlias = Annotated[int, Meta(ge=-INTEGER_MAX, le=INTEGER_MAX)]


class Now(msgspec.Struct, gc=False):
    """The time of an entry: on the replicated clock, which decides, and as unix time, for people."""

    clock_ms: int
    unix_ms: int


class Mode(enum.IntEnum):
    """The kind of holds that a lock has while it is held."""

    EXCLUSIVE = 0
    SHARED = 1
    SEMAPHORE = 2
    HASH = 3
    """From here on the key has elements; see `resplock.state.collections`."""
    SET = 4
    SORTED_SET = 5
    LIST = 6


def mode_of(options: Options) -> Mode:
    """Return the kind of hold that these options ask for."""
    if options.shared:
        return Mode.SHARED
    return Mode.SEMAPHORE if options.limit else Mode.EXCLUSIVE


class HoldTerms(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """The rare properties of a hold. A hold that has none of them has no HoldTerms.

    - `permits`: how many permits of a semaphore it takes.
    - `holds`: how often a re-entrant owner has acquired it.
    - `delay_ms`: how long nobody gets the lock if the hold ends without its owner's release.
    - `client`: the connection whose end also ends the hold (ONCLOSE RELEASE), or None.
    - `is_unconfirmed`: the hold was granted to a waiter, and no command of its owner has come since.
    - `claim_ms`: when the hold ends unless a command of its owner comes before; 0 for never.
    - `ticket`: the log index of the command that waited for the hold; 0 if there was none or it is not known.
    - `at_least_ms`: how long the lock stays closed after the grant, even if the hold ends before.
    - `number`: the number that no other hold of the semaphore has; None if its holds have none.
    """

    permits: Natural = 1
    holds: Natural = 1
    delay_ms: Natural = 0
    client: ClientId | None = None
    is_unconfirmed: bool = False
    claim_ms: Natural = 0
    ticket: Natural = 0
    at_least_ms: Natural = 0
    number: Natural | None = None


USUAL_TERMS = HoldTerms()
"""The terms of a hold without HoldTerms."""


def confirmed(terms: HoldTerms) -> HoldTerms | None:
    """Return the terms of a hold after a command of its owner has come."""
    return terms_or_none(replace(terms, is_unconfirmed=False, claim_ms=0, ticket=0))


def terms_or_none(terms: HoldTerms) -> HoldTerms | None:
    """Return the terms, or None if they are the usual ones."""
    return None if terms == USUAL_TERMS else terms


class Hold(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """One owner's grant of a lock.

    `deadline_ms` (0: it never expires) and `acquired_ms` are on the replicated clock, which decides.
    `acquired_at` and `modified_at` are unix milliseconds, by the offset at that time, and only shown to
    people. So is `by`: the client that has acquired the hold, or renewed it last in its
    owner's name (see `operations.senders`).
    """

    owner: bytes
    version: Natural
    deadline_ms: Natural
    ttl_ms: Natural
    acquired_ms: Natural
    acquired_at: Moment
    modified_at: Moment
    metadata: Metadata = ()
    terms: HoldTerms | None = None
    by: bytes = b""

    @property
    def ends_ms(self) -> int:
        """When the hold ends by time, through its TTL or its claim; 0 for never."""
        terms = self.terms
        return self.deadline_ms if terms is None else sooner(self.deadline_ms, terms.claim_ms)

    @property
    def shown_owner(self) -> bytes:
        """The owner as other clients see it in a reply, cut off at limits.OWNER_BYTES_MAX.

        The value of a string key may be too long to be sent to everybody who tries to take it.
        """
        return self.owner[:OWNER_BYTES_MAX]

    @property
    def quoted_owner(self) -> bytes:
        """The beginning of the owner, for error texts."""
        return self.owner[:OWNER_QUOTED_BYTES_MAX]

    @property
    def permits(self) -> int:
        """How many permits of a semaphore the hold takes."""
        return 1 if self.terms is None else self.terms.permits

    @property
    def number(self) -> int | None:
        """The number of the hold, or None if it has none."""
        return None if self.terms is None else self.terms.number

    @property
    def kind(self) -> int:
        """Always 0: unlike its spent holds, the holds of a lock are all of one kind."""
        return 0

    @property
    def lookup_key(self) -> bytes:
        """The key under which `hold_index.lookup` finds the hold: its owner."""
        return self.owner


def new_hold(
    now: Now,
    owner: bytes,
    version: int,
    deadline_ms: int,
    ttl_ms: int,
    metadata: Metadata = (),
    terms: HoldTerms | None = None,
    by: bytes = b"",
) -> Hold:
    """Return a hold that is granted now. by: the client that it is for, see `operations.senders`."""
    clock_ms, unix_ms = now.clock_ms, now.unix_ms
    return Hold(
        owner, version, deadline_ms, ttl_ms, clock_ms, unix_ms, unix_ms, metadata, terms, by
    )


def renewed(
    hold: Hold,
    now: Now,
    deadline_ms: int,
    ttl_ms: int,
    metadata: Metadata,
    terms: HoldTerms | None,
    by: bytes = b"",
) -> Hold:
    """Return the same hold with another deadline, metadata and terms, modified now.

    by: the client, if its command names the owner.
    """
    return Hold(
        hold.owner,
        hold.version,
        deadline_ms,
        ttl_ms,
        hold.acquired_ms,
        hold.acquired_at,
        now.unix_ms,
        metadata,
        terms,
        by or hold.by,
    )


def renamed(hold: Hold, owner: bytes, version: int) -> Hold:
    """Return the hold with another owner and version: those of the oldest element of a collection."""
    return replace(hold, owner=owner, version=version)


class SpentHold(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """What is left of a hold that has ended, but whose place in the lock is not free yet.

    It has no rights. Until `ends_ms` it keeps others out as the hold did, with its permits and its number.

    - `mode`: the kind of the hold.
    - `delayed_until_ms`: the end of its delay; 0 if it has none. Its owner can end it before.
    - `closed_until_ms`: the end of the shortest time that was asked for; 0 if that is over. Only an operator
      can end it before.
    - `is_released`: whether a repeated release succeeds: its owner released it, and has not been granted the
      lock again since (see `without_repeatable_release`).
    """

    owner: bytes
    version: Natural
    mode: Mode
    permits: Natural = 1
    number: Natural | None = None
    delayed_until_ms: Natural = 0
    closed_until_ms: Natural = 0
    is_released: bool = False

    @property
    def ends_ms(self) -> int:
        """When the place is free."""
        return max(self.delayed_until_ms, self.closed_until_ms)

    @property
    def kind(self) -> int:
        """The `hold_kind` of the hold that has ended."""
        return hold_kind(self.mode, numbered=self.number is not None)

    @property
    def lookup_key(self) -> bytes:
        """The key under which `hold_index.lookup` finds the spent hold."""
        return _spent_key(self.owner, is_released=self.is_released)


def _spent_key(owner: bytes, *, is_released: bool) -> bytes:
    """Return a lookup key that separates an owner's released holds from its other spent holds."""
    return (b"+" if is_released else b"-") + owner


def hold_kind(mode: Mode, *, numbered: bool) -> int:
    """Return a number that is equal for holds with the same mode and the same use of SLOT."""
    return 2 * mode + numbered


if TYPE_CHECKING:  # In the table, a long tuple is replaced by a `hold_index.HoldIndex` or an array.
    Holds: TypeAlias = Sequence[Hold]
    SpentHolds: TypeAlias = Sequence[SpentHold]
    Numbers: TypeAlias = Sequence[int]
else:  # What msgspec decodes.
    Holds = tuple[Hold, ...]
    SpentHolds = tuple[SpentHold, ...]
    Numbers = tuple[Natural, ...]


class Extra(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """The rare properties of a lock.

    - `limit` and `used` count the permits of a semaphore, without those of spent holds.
    - `delayed_until_ms`: nobody is granted the lock before; 0 for no delay. Only below feature level
      RELEASE_0_4, delays are those of the whole lock.
    - `is_waited_for`: whether its queue has places.
    - `spent`: the holds that have ended, but keep others out, in the order in which they ended.
    - `numbers`: so many numbers were given since the lock was last free, from 0 on. Each of them is that of a
      hold or of a spent hold, or is in `free_numbers`, which begins with the one that has been free longest.
    """

    limit: Natural = 0
    used: Natural = 0
    delayed_until_ms: Natural = 0
    is_waited_for: bool = False
    spent: SpentHolds = ()
    numbers: Natural = 0
    free_numbers: Numbers = ()

    @property
    def reopens_ms(self) -> int:
        """When the delay, or the first of the spent holds, ends; 0 without any."""
        if not self.spent:
            return self.delayed_until_ms
        return sooner(self.delayed_until_ms, earliest(self.spent))


class Lock(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """Everything about one lock except its queue. `holds` starts with the oldest, so versions increase.

    `next_deadline_ms` is the earliest end among the holds, the spent holds and the delay, 0 if none ends by
    time. It is stored because every command needs it.

    `extra` is None exactly if the lock is plain: it has one exclusive hold without HoldTerms, no queue and no
    delay. Commands take a short path then.
    """

    holds: Holds
    next_deadline_ms: Natural
    mode: Mode = Mode.EXCLUSIVE
    extra: Extra | None = None

    def hold_of(self, owner: bytes) -> Hold | None:
        """Return the hold of this owner, or None."""
        holds = self.holds
        if type(holds) is hold_index.HoldIndex:
            found: Hold | None = holds.first(owner)
            return found
        for hold in holds:
            if hold.owner == owner:
                return hold
        return None

    def spent_of(self, owner: bytes, *, is_released: bool) -> list[SpentHold]:
        """Return this owner's spent holds that have this value of `is_released`, in order."""
        return hold_index.lookup(self.spent, _spent_key(owner, is_released=is_released))

    @property
    def limit(self) -> int:
        """The permits of the semaphore while it is held; 0 for other locks."""
        return 0 if self.extra is None else self.extra.limit

    @property
    def delayed_until_ms(self) -> int:
        """The moment before which the lock is not granted; 0 if there is no delay."""
        return 0 if self.extra is None else self.extra.delayed_until_ms

    @property
    def spent(self) -> SpentHolds:
        """The holds that have ended, but keep others out."""
        return () if self.extra is None else self.extra.spent

    @property
    def reopens_ms(self) -> int:
        """The first end of what keeps the lock closed besides its holds; 0 if nothing does."""
        return 0 if self.extra is None else self.extra.reopens_ms

    @property
    def is_waited_for(self) -> bool:
        """Whether the queue of the lock has places."""
        return self.extra is not None and self.extra.is_waited_for


def plain(hold: Hold) -> Lock:
    """Return a plain lock with this hold."""
    return Lock((hold,), hold.deadline_ms)


NO_EXTRA = Extra()
FREE_LOCK = Lock((), 0, Mode.EXCLUSIVE, NO_EXTRA)
"""A free lock. It is never in the table: changes start from it."""


def with_indexes(lock: Lock) -> Lock:
    """Return a lock from a snapshot with its long tuples replaced, as they are in the table."""
    extra = lock.extra
    if extra is not None and (extra.spent or extra.free_numbers):
        spent, free = hold_index.indexed(extra.spent), _packed(array("q", extra.free_numbers))
        extra = replace(extra, spent=spent, free_numbers=free)
    return Lock(hold_index.indexed(lock.holds), lock.next_deadline_ms, lock.mode, extra)


def with_hold(lock: Lock, hold: Hold, options: Options) -> Lock:
    """Return the lock with one more hold, which must fit. The first hold decides the mode."""
    extra = lock.extra or NO_EXTRA
    mode = lock.mode
    if not lock.holds:
        mode = mode_of(options)
    if mode is Mode.SEMAPHORE:
        limit = max(extra.limit, options.limit)  # they differ only if the holds have numbers
        extra = replace(extra, limit=limit, used=extra.used + hold.permits)
    if (number := hold.number) is not None:
        extra = _with_number_taken(extra, number)
    next_ms = sooner(lock.next_deadline_ms, hold.ends_ms)
    holds = hold_index.appended(lock.holds, (hold,)) if lock.holds else (hold,)
    return _made(holds, next_ms, mode, extra)


def next_number(lock: Lock | None, limit: int) -> int | None:
    """Return the number below `limit` that has been free longest; None if none is free.

    Those that nobody has had since the lock was last free come first.
    """
    extra = NO_EXTRA if lock is None else lock.extra or NO_EXTRA
    if extra.numbers < limit:
        return extra.numbers
    for number in extra.free_numbers:
        if number < limit:
            return number
    return None


def _with_number_taken(extra: Extra, number: int) -> Extra:
    if number == extra.numbers:
        return replace(extra, numbers=number + 1)
    free = array("q", extra.free_numbers)
    free.remove(number)
    return replace(extra, free_numbers=_packed(free))


def _with_numbers_given_back(extra: Extra, numbers: Sequence[int | None]) -> Extra:
    """Return the properties with these numbers free again; None is no number."""
    given_back = [number for number in numbers if number is not None]
    if not given_back:
        return extra
    free = array("q", extra.free_numbers)
    free.extend(given_back)
    return replace(extra, free_numbers=_packed(free))


def _packed(numbers: array[int]) -> Numbers:
    """Return free numbers as the table keeps them: many stay an array, which is copied with one memcpy.

    The choice depends only on their count, so that equal locks compare equal. The array is never modified.
    """
    return tuple(numbers) if len(numbers) < limits.HOLDS_INDEXED_MIN else numbers


def without_holds(lock: Lock, gone: Sequence[Hold], spent: Sequence[SpentHold] = ()) -> Lock:
    """Return the lock without some of its holds. Without any, it has no mode and no limit either.

    spent: what is left of those that are gone.
    """
    extra = lock.extra or NO_EXTRA
    holds = hold_index.removed(lock.holds, gone)
    if extra.numbers:
        kept = {each.number for each in spent}
        numbers = [hold.number for hold in gone]
        extra = _with_numbers_given_back(extra, [each for each in numbers if each not in kept])
    if spent:
        extra = replace(extra, spent=hold_index.appended(extra.spent, spent))
    if not holds:
        return _without_holder(extra)
    if lock.mode is Mode.SEMAPHORE:
        extra = replace(extra, used=extra.used - sum([hold.permits for hold in gone]))
    next_ms = lock.next_deadline_ms
    if spent or (next_ms and earliest(gone) == next_ms):
        next_ms = sooner(earliest(holds), extra.reopens_ms)
    return _made(holds, next_ms, lock.mode, extra)


def _without_holder(extra: Extra) -> Lock:
    """Return a lock that nobody holds. Its numbers begin anew once no spent hold has one."""
    if extra.spent:
        extra = replace(extra, limit=0, used=0)
    else:
        extra = replace(extra, limit=0, used=0, numbers=0, free_numbers=())
    return _made((), extra.reopens_ms, Mode.EXCLUSIVE, extra)


def with_spent(lock: Lock, spent: Sequence[SpentHold]) -> Lock:
    """Return the lock with only these of its spent holds, which may have changed.

    The numbers of the others are free.
    """
    kept = {each.version for each in spent}
    gone = [each for each in lock.spent if each.version not in kept]
    return _with_spent_left(lock, hold_index.indexed(spent), gone)


def without_due_spent(lock: Lock, moment_ms: int) -> Lock:
    """Return the lock without the spent holds that end by `moment_ms`. Their numbers are free."""
    gone, left = hold_index.split_due(lock.spent, moment_ms)
    return _with_spent_left(lock, left, gone)


def without_spent_delay(lock: Lock, spent: SpentHold, now_ms: int) -> Lock:
    """Return the lock with the delay of one spent hold ended. Its minimum hold time still applies."""
    if spent.closed_until_ms <= now_ms:
        return _with_spent_left(lock, hold_index.removed(lock.spent, [spent]), [spent])
    changed = replace(spent, delayed_until_ms=0)
    return _with_spent_left(lock, hold_index.replaced(lock.spent, spent, changed), [])


def _with_spent_left(lock: Lock, left: SpentHolds, gone: Sequence[SpentHold]) -> Lock:
    extra = replace(lock.extra or NO_EXTRA, spent=left)
    extra = _with_numbers_given_back(extra, [each.number for each in gone])
    if not lock.holds:
        return _without_holder(extra)
    return _made(lock.holds, sooner(earliest(lock.holds), extra.reopens_ms), lock.mode, extra)


def with_changed(lock: Lock, old: Hold, new: Hold) -> Lock:
    """Return the lock with `new` in the place of `old`, which must have the same owner and permits."""
    holds = hold_index.replaced(lock.holds, old, new)
    next_ms = lock.next_deadline_ms
    if next_ms and old.ends_ms == next_ms:
        next_ms = sooner(earliest(holds), lock.reopens_ms)
    else:
        next_ms = sooner(next_ms, new.ends_ms)
    return _made(holds, next_ms, lock.mode, lock.extra or NO_EXTRA)


def without_repeatable_release(lock: Lock, owner: bytes) -> Lock:
    """Return the lock with none of this owner's spent holds marked as released.

    A new grant supersedes them. If the new hold is lost, its release must not be mistaken for a repeated
    release of an earlier one, and a lost hold may leave no record to tell the two apart.
    """
    extra = lock.extra or NO_EXTRA
    released = lock.spent_of(owner, is_released=True)
    if not released:
        return lock
    if len(released) == 1:
        spent = hold_index.replaced(
            extra.spent, released[0], replace(released[0], is_released=False)
        )
    else:  # They were released below feature level RELEASE_0_5.
        spent = hold_index.indexed(
            [
                replace(each, is_released=False) if each.owner == owner else each
                for each in extra.spent
            ]
        )
    return replace(lock, extra=replace(extra, spent=spent))


def with_delay(lock: Lock, until_ms: int) -> Lock:
    """Return the lock with a delay until this moment, or without a delay if it is 0."""
    extra = replace(lock.extra or NO_EXTRA, delayed_until_ms=until_ms)
    return _made(lock.holds, sooner(earliest(lock.holds), extra.reopens_ms), lock.mode, extra)


def with_queue(lock: Lock, *, is_waited_for: bool) -> Lock:
    """Return the lock with or without a queue."""
    extra = replace(lock.extra or NO_EXTRA, is_waited_for=is_waited_for)
    return _made(lock.holds, lock.next_deadline_ms, lock.mode, extra)


def _made(holds: Holds, next_ms: int, mode: Mode, extra: Extra) -> Lock:
    plain = mode is Mode.EXCLUSIVE and len(holds) == 1 and holds[0].terms is None
    return Lock(holds, next_ms, mode, None if plain and extra == NO_EXTRA else extra)


def sooner(one_ms: int, other_ms: int) -> int:
    """Return the earlier of two moments, where 0 is never."""
    return min(one_ms, other_ms) if one_ms and other_ms else one_ms or other_ms


class Place(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """An owner's place in the queue of a lock, or of several locks that it wants together.

    - `index`: the log index of the command that made the place. It identifies the place, and orders places of
      equal priority.
    - `deadline_ms`: when the wait times out.
    - `ticket`: the log index of the command that is blocked for the place; 0 if none is.
    - `options.client`: the connection that is blocked for it.
    - `grace_ms`: when the place is given up because its client has disconnected; 0 if it has not.
    - `by`: the client that waits, as people know it.
    """

    index: Natural
    names: tuple[LockName, ...]
    owner: bytes
    deadline_ms: Natural
    ticket: Natural
    ttl_ms: Natural
    request: bytes
    metadata: Metadata
    options: Options
    enqueued_at: Moment
    grace_ms: Natural = 0
    by: bytes = b""

    @property
    def ends_ms(self) -> int:
        """When the place ends by time."""
        return sooner(self.deadline_ms, self.grace_ms)

    @property
    def has_lost_its_client(self) -> bool:
        """Whether the place will end because its client has disconnected, not by its timeout."""
        return 0 < self.grace_ms < self.deadline_ms

    @property
    def client(self) -> ClientId | None:
        """The connection whose end removes this place, or None."""
        options = self.options
        return options.client if self.ticket or options.on_close else None


class Element(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """A field of a hash with its value, a member of a set, or one of a sorted set with its score.

    `by` is the client that has set it last.
    """

    value: bytes | float
    version: Natural
    acquired_at: Moment
    by: bytes = b""


class CollectionRecord(msgspec.Struct, frozen=True, array_like=True):
    """The elements of a key, as a snapshot keeps them: `items` of a list, `elements` of any other type."""

    name: LockName
    mode: Mode
    elements: list[tuple[bytes, Element]]
    items: list[bytes]


class Remembered(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """The answer to a REQUEST id, kept until `deadline_ms`.

    `index` is the log index of the command that produced it, and `nth` counts the answers of one command.
    `name` and `others` are the locks that were asked for.
    """

    owner: bytes
    request: bytes
    index: Natural
    deadline_ms: Natural
    name: LockName
    outcome: Answer
    others: tuple[LockName, ...] = ()
    nth: Natural = 0

    @property
    def names(self) -> tuple[LockName, ...]:
        """All locks that were asked for."""
        return (self.name, *self.others)


class Totals(msgspec.Struct, array_like=True):
    """The counters of the table since the cluster began.

    Not frozen, because every command changes one; a snapshot takes a copy. To add a counter, add a field at
    the end, and INFO shows it. LOCK.STATS does if `operations.Stats` and `STATS` in `resp.shapes` have it.
    """

    acquisitions: int = 0
    refusals: int = 0
    releases: int = 0
    renewals: int = 0
    expired: int = 0
    broken: int = 0
    hold_mean_us: int = 0
    """The exponentially weighted mean of all hold times, in microseconds; 0 before the first release."""

    def revert(self, earlier: Totals) -> None:
        """Take the counts of an earlier copy again."""
        for name, count in asdict(earlier).items():
            setattr(self, name, count)

    def counters(self) -> dict[str, int]:
        """Return the counters by name, without the mean."""
        counters = asdict(self)
        del counters["hold_mean_us"]
        return counters


class Head(msgspec.Struct, frozen=True, array_like=True):
    """The first chunk of a snapshot: the table's own fields."""

    format: int
    feature_level: Natural
    clock_ms: StampMs
    unix_offset_ms: int
    last_version: Natural
    totals: Totals
