"""A naive model of the lock table: a list of holds and a list of waiters, with no derived state.

It is written from the command reference, not from the code, and is compared with the table after every entry.
Every query is a full scan.
"""

from binascii import crc32
from collections import Counter
from collections.abc import Sequence
from copy import deepcopy
from dataclasses import dataclass, field, replace

from msgspec import structs

from resplock import levels, limits
from resplock.operations import (
    KEEP_TTL,
    Acquire,
    AcquireAll,
    AcquireOptions,
    AddRejections,
    Answer,
    BackoffAdvice,
    Blocked,
    Break,
    Broken,
    Busy,
    Cancel,
    Cancelled,
    ClientId,
    Copy,
    Deadlock,
    DelMany,
    Disconnect,
    Done,
    Eval,
    Exec,
    ExecResult,
    ExpireOverdue,
    Granted,
    GrantedWithSlot,
    Held,
    HeldAtHolderLimit,
    KeepAlive,
    KeepAliveResult,
    LockEvent,
    LockOperation,
    Lost,
    Metadata,
    MSet,
    NodeGone,
    NotHeld,
    NotOwner,
    NotWaiting,
    Operation,
    Queued,
    QueueFull,
    QueueOperation,
    RecordOrigins,
    Rejected,
    Release,
    Released,
    Rename,
    Renew,
    Renewed,
    RevokeUndelivered,
    SetUnixOffset,
    Stale,
    TimedOut,
    TimedOutAtHolderLimit,
    Unblock,
    Unblocked,
    WaitEnded,
)
from resplock.operations.inspection import keys_named_by, keys_read_by
from resplock.types import LockName
from tests.unit.state import string_model

Compound = Eval | Exec | DelMany | MSet | Rename | Copy
"""The commands that serve no waiter until they end."""

ReleaseAnswer = Released | NotHeld | NotOwner | Stale
NO_ADVICE = BackoffAdvice(0)
"""The advice in every answer of the model, which computes none."""
SOME = Rejected("")
"""Any refusal. The model does not compute its text."""
FOREVER = 1 << 62

type Edge = tuple[bytes, LockName, bytes]
"""(owner, lock, other owner): the first waits for the other one at this lock."""


@dataclass
class Use:
    """An acquire that was granted a hold, or a release that left it held."""

    kind: str
    """One of "create", "reenter", "rely" (acquire again without REENTRANT) and "release"."""
    request: Remembered | None = None
    """The acquire's cached reply, if a cancellation can remove it."""
    is_recorded: bool = False
    """Whether it counts toward limits.REACQUISITIONS_PER_HOLD."""
    has_minimum: bool = False
    """Whether the hold had a minimum hold time at this release."""


def count_after(history: list[Use]) -> int:
    """Return the reentrancy count that these commands produce."""
    count = 0
    for use in history:
        if use.kind == "release":
            count -= 1
        else:
            count = max(count, 1) if use.kind == "rely" else count + 1
    return count


@dataclass
class ModelHold:
    name: LockName
    owner: bytes
    version: int
    deadline: int
    ttl: int
    metadata: Metadata
    mode: str
    limit: int
    permits: int
    delay: int
    client: ClientId | None
    count: int = 1
    unheard: bool = False
    claim: int = 0
    since: int = 0
    """When it was granted."""
    at_least: int = 0
    number: int | None = None
    asked: Acquire | AcquireAll | None = None
    """The command that it was granted to."""
    copies: list[ClientId] = field(default_factory=list)
    """The connections, besides `client`, that sent the request that last tied the hold."""
    former: list[ClientId] = field(default_factory=list)
    """The open connections that a new acquire has taken the tie from."""
    history: list[Use] = field(default_factory=list)
    """The acquires and releases that determine `count`, without the canceled ones."""
    connection: bytes = b""
    """The address of the last command that acquired or renewed it; empty if unknown."""
    relying: set[bytes] = field(default_factory=set)
    """The addresses of all such commands whose replies may have arrived, from RELEASE_0_8 on."""
    tied_by: bytes | None = None
    """The address of the acquire that last tied it, if that had a REQUEST ID."""
    sequence: int = 0
    """The highest SEQUENCE of its renewals."""
    is_kept: bool = False
    """Whether another connection relies on it without a tie."""

    def clients(self) -> list[ClientId]:
        return [*self.former, *filter(None, [self.client]), *self.copies]

    def end(self) -> int:
        return min(self.deadline or FOREVER, self.claim or FOREVER)


@dataclass
class SpentHold:
    """A hold that has ended, and keeps others out still."""

    hold: ModelHold
    delayed: int
    closed: int
    released: bool

    def end(self) -> int:
        return max(self.delayed, self.closed)


@dataclass(frozen=True)
class ModelPlace:
    index: int
    names: tuple[LockName, ...]
    owner: bytes
    deadline: int
    ticket: int
    ttl: int
    request: bytes
    metadata: Metadata
    options: AcquireOptions
    client: ClientId | None
    commands: tuple[Acquire | AcquireAll, ...]
    """Those that have had the place, one after the other."""
    grace: int = 0
    copies: tuple[ClientId, ...] = ()
    connection: bytes = b""

    def end(self) -> int:
        return min(self.deadline, self.grace or FOREVER)

    def order(self) -> tuple[int, int]:
        return -self.options.priority, self.index


@dataclass(eq=False)
class Remembered:
    at: int
    names: tuple[LockName, ...]
    outcome: Answer
    adds: bool = False
    """Whether the request added an acquisition that its cancellation removes."""
    connection: bytes = b""


@dataclass
class Others:
    """What the model has to be told of other keys, because it shows in those that it knows."""

    versions: Sequence[int] = ()
    """Those that known locks have got. Others lie between them."""
    ends: list[tuple[int, LockName]] = field(default_factory=list)
    """When the other keys end by themselves."""
    waits: Sequence[int] = ()
    """When waits for items do."""


type RequestKey = tuple[bytes, bytes, tuple[LockName, ...]]
"""An owner, a REQUEST ID and the keys of its command."""


@dataclass
class Model:
    now: int = 0
    index: int = 0
    holds: list[ModelHold] = field(default_factory=list)
    places: list[ModelPlace] = field(default_factory=list)
    delays: dict[LockName, int] = field(default_factory=dict)
    level: int = levels.NEWEST
    """The feature level whose rules apply."""
    spent: list[SpentHold] = field(default_factory=list)
    freed: list[tuple[LockName, int]] = field(default_factory=list)
    """The numbers that were given back, in this order."""
    limits: dict[LockName, int] = field(default_factory=dict)
    """The highest LIMIT since somebody has held the lock. They differ if the holds have numbers."""
    remembered: dict[RequestKey, Remembered] = field(default_factory=dict)
    reply_lead: int = 0
    """How early `remembered` expires near the memory limit. Set it before the entry is applied."""
    connections: dict[int, bytes] = field(default_factory=dict)
    """The address of each command's client, by index. Set it before the entry is applied."""
    last_version: int = 0
    expired: int = 0
    ends_left: int = 0
    """How many more ends this entry may carry out. The others are late."""
    departing: dict[ClientId, None] = field(default_factory=dict)
    """Clients that have gone, and whose waits and holds are not all ended yet."""
    served: list[tuple[ModelPlace, Granted]] = field(default_factory=list)
    """The places that this entry has granted their locks."""
    evicted: list[tuple[bytes, bytes]] = field(default_factory=list)
    """The owners and REQUEST IDs whose replies this entry has evicted."""
    ended: list[WaitEnded] = field(default_factory=list)
    events: list[LockEvent] = field(default_factory=list)
    cycles: dict[int, set[Edge]] = field(default_factory=dict)
    """The waits between owners when a wait was refused, by the index of its command."""
    unix_offset: int = 0
    scripts: dict[bytes, bytes] = field(default_factory=dict)
    """The sources of the known scripts, by SHA1."""
    changes: Counter[LockName] = field(default_factory=Counter)
    """The number of changes of each lock's holds."""
    watched: dict[tuple[LockName, int], int] = field(default_factory=dict)
    """That number when a WATCH was answered, by lock and by the number in the answer."""
    numbers: dict[int, tuple[int, ...]] = field(default_factory=dict)
    """The table's answer to each Watch of this entry, by index. Set it before the entry is applied."""
    others: Others = field(default_factory=Others)
    deferred: list[LockName] | None = None
    """The locks whose waiters are served when the current command ends; None to serve them immediately."""

    @property
    def has_spent(self) -> bool:
        """Whether holds are spent one by one. Before release 0.4, a delay applied to the whole lock."""
        return self.level >= levels.RELEASE_0_4

    # --- entries ---------------------------------------------------------------------------------

    def apply(self, first: int, stamp: int, operations: list[Operation]) -> list[Answer]:
        self.now, self.index = stamp, first
        self.served, self.evicted, self.ended, self.events, self.cycles = [], [], [], [], {}
        self.ends_left = limits.EXPIRATIONS_PER_ENTRY
        while self.ends_left > 0 and self.end_next():
            pass
        for key, answer in list(self.remembered.items()):
            if (
                self.ends_left > 0
                and answer.at + limits.REPLY_CACHE_TTL_MS <= stamp + self.reply_lead
            ):
                self.evict(key)
                self.ends_left -= 1
        for end in self.others.waits:
            if self.ends_left > 0 and 0 < end <= stamp:
                self.ends_left -= limits.WAITER_REMOVAL_COST
        self.end_departing()
        outcomes: list[Answer] = []
        for position, operation in enumerate(operations):
            self.index = first + position
            self.settle(*settled_first(operation, self.level), repeat=True)
            if self.level >= levels.RELEASE_0_6 and isinstance(operation, Compound):
                self.deferred = []
            outcome, last_version = self.run(operation), self.last_version
            self.serve_deferred()
            outcomes.append(self.with_promoted(operation, outcome, last_version))
        return outcomes

    def with_promoted(self, operation: Operation, outcome: Answer, last_version: int) -> Answer:
        """Let each release in a transaction name another waiter that got its lock afterward."""
        if self.level < levels.RELEASE_0_7 or not isinstance(outcome, ExecResult):
            return outcome
        if not isinstance(operation, Exec) or outcome.results is None:
            return outcome
        new, results = [each for each in self.holds if each.version > last_version], []
        for step, result in zip(operation.steps, outcome.results, strict=True):
            named = [each for each in new if result == Released() and each.name == step.name]
            results.append(Released(0, named[0].owner) if named else result)
            new = [each for each in new if not named or each is not named[0]]
        return ExecResult(tuple(results))

    def end_next(self) -> bool:
        """Carry out the first end, if it is due."""
        ends = [(*each, 0) for each in self.ends_of_locks() + self.others.ends]
        ends += [(place.end(), b"", place.index) for place in self.places]
        moment, name, index = min(
            ends, key=lambda end: (end[0], end[2], end[1]), default=(0, b"", 0)
        )
        if not moment or moment > self.now:
            return False
        waiting = len(self.places)
        if (moment, name) in self.others.ends:
            self.others.ends.remove((moment, name))
            self.ends_left -= 1
        elif index:
            place = next(place for place in self.places if place.index == index)
            self.time_out(place)
            self.serve(place.names, moment)
        else:
            self.ends_left -= self.end_at(name, moment)
        self.ends_left -= limits.WAITER_REMOVAL_COST * (waiting - len(self.places))
        return True

    def ends_of_locks(self) -> list[tuple[int, LockName]]:
        """Return when holds, and what keeps locks closed after them, end by themselves."""
        ends = [(hold.end(), hold.name) for hold in self.holds]
        ends += [(until, name) for name, until in self.delays.items()]
        return ends + [(each.end(), each.hold.name) for each in self.spent]

    def serve_deferred(self) -> None:
        names, self.deferred = self.deferred, None
        self.serve(names or ())

    def is_rolled_back(self, transaction: Exec) -> bool:
        """Return whether a step would tie a hold to too many connections, which discards the transaction."""
        asked = [each for step in transaction.steps if (each := getattr(step, "options", None))]
        if not any(
            has_too_many(hold.clients(), hold.mode, each) for hold in self.holds for each in asked
        ):
            return False  # this spares the copy
        trial = deepcopy(self)
        return any(isinstance(trial.run_step(step), Busy) for step in transaction.steps)

    def run_step(self, step: Operation) -> Answer:
        """Run one command of a transaction. Before release 0.7, a LOCK command served waiters."""
        if self.level >= levels.RELEASE_0_7:
            return self.run(step)
        if self.deferred is None or not isinstance(step, LockOperation | QueueOperation):
            return self.run(step)
        self.serve_deferred()
        answer = self.run(step)
        self.deferred = []
        return answer

    def settle(self, *names: LockName, repeat: bool = False) -> None:
        """End what is overdue on these locks. A command does so before it looks at them."""
        before = (len(self.events), len(self.places), len(self.spent), len(self.delays))
        for name in names:
            while ends := [end for end, key in self.ends_of_locks() if key == name]:
                if min(ends) > self.now:
                    break
                self.end_at(name, min(ends))
            if any(place.end() <= self.now for place in self.queue(name)[:1]):
                self.serve([name])
        if repeat and before != (
            len(self.events),
            len(self.places),
            len(self.spent),
            len(self.delays),
        ):
            self.settle(*names, repeat=True)

    def end_at(self, name: LockName, moment: int) -> int:
        """End what ends at this moment on a lock. Return the number of holds, at least 1."""
        over = [hold for hold in self.held(name) if hold.end() == moment]
        for hold in over:
            self.drop(hold)
            if hold.deadline == moment:
                self.expired += 1
                self.tell("expired", name, hold.owner, hold.version)
                self.delay(hold)
            else:
                self.tell("released", name, hold.owner, hold.version, b"unclaimed")
        if self.delays.get(name) == moment:
            del self.delays[name]
        for each in [each for each in self.spent if each.hold.name == name]:
            if each.end() == moment:
                self.end_spent(each)
        self.serve([name], moment)
        return len(over) or 1

    def time_out(self, place: ModelPlace) -> None:
        if place.grace and place.grace < place.deadline:
            self.unqueue(place, Unblocked("disconnected"), b"disconnected")
        else:
            self.unqueue(place, self.rejection(place, timed_out=True), b"timeout")

    def run(self, operation: Operation) -> Answer:
        # These settle each key when they access it. The copy of a release accesses none.
        if not isinstance(operation, Eval | Exec | Release):
            self.settle(*keys_read_by(operation))
        match operation:
            case Acquire() | AcquireAll():
                return self.ask_once(operation) if operation.request else self.ask(operation)
            case Release():
                return (
                    self.release_once(operation) if operation.request else self.release(operation)
                )
            case Renew():
                hold = self.hold_for(operation)
                if not isinstance(hold, ModelHold):
                    return hold
                return Renewed(hold.version, self.renew(hold, operation))
            case KeepAlive():
                return self.keep_alive(operation)
            case Break():
                return self.break_lock(operation)
            case ExpireOverdue() | SetUnixOffset() | AddRejections() | RecordOrigins():
                self.unix_offset = getattr(operation, "offset_ms", self.unix_offset)
                return Done()
            case Cancel():
                return self.cancel(operation)
            case Disconnect():
                self.disconnect(list(operation.clients))
                return Done()
            case NodeGone():
                gone = [
                    client
                    for client in self.attached()
                    if client.node == operation.node
                    if operation.incarnation == 0 or client.incarnation != operation.incarnation
                ]
                self.disconnect(sorted(gone))
                return Done()
            case Unblock():
                return self.unblock(operation)
            case RevokeUndelivered():
                return self.undelivered(operation)
            case _:
                return string_model.run(self, operation)

    # --- looking ---------------------------------------------------------------------------------

    def names(self) -> set[LockName]:
        """Return the locks that are held, waited for or closed."""
        names = {name for _, name in self.ends_of_locks()}
        return names.union(*[place.names for place in self.places])

    def held(self, name: LockName) -> list[ModelHold]:
        return [hold for hold in self.holds if hold.name == name]

    def hold_of(self, name: LockName, owner: bytes) -> ModelHold | None:
        return next((hold for hold in self.held(name) if hold.owner == owner), None)

    def queue(self, name: LockName) -> list[ModelPlace]:
        waiting = [place for place in self.places if name in place.names]
        return sorted(waiting, key=ModelPlace.order)

    def waiters(self, names: tuple[LockName, ...]) -> int:
        return sum(len(self.queue(name)) for name in names)

    def has_room(self, name: LockName, options: AcquireOptions) -> bool:
        return not self.is_full(name) and self.is_compatible(name, options)

    def is_full(self, name: LockName) -> bool:
        return len(self.held(name) + self.spent_of(name)) >= limits.HOLDERS_PER_LOCK

    def is_compatible(self, name: LockName, options: AcquireOptions) -> bool:
        living = self.held(name)
        holds = living + self.spent_of(name)
        if not holds:
            return True
        if options.shared:
            return all(hold.mode == "shared" for hold in holds)
        if options.wants_slot:
            numbered = all(hold.number is not None for hold in holds)
            return numbered and self.next_number(name, options.limit) is not None
        if options.limit:
            used = sum(hold.permits for hold in holds)
            alike = all(hold.limit == options.limit for hold in living)
            alike = alike and all(hold.mode == "semaphore" for hold in holds)
            alike = alike and all(hold.number is None for hold in holds)
            return alike and used + options.permits <= options.limit
        return False

    def spent_of(self, name: LockName) -> list[ModelHold]:
        return [each.hold for each in self.spent if each.hold.name == name]

    def next_number(self, name: LockName, limit: int) -> int | None:
        """Return a free slot: one that was never assigned, or else the least recently freed."""
        holds = self.held(name) + self.spent_of(name)
        if not holds:
            self.freed = [each for each in self.freed if each[0] != name]
        taken = {hold.number for hold in holds}
        freed = [number for key, number in self.freed if key == name]
        free = [number for number in range(limit) if number not in taken]
        unused = [number for number in free if number not in freed]
        return next(iter(unused + [number for number in freed if number in free]), None)

    def ahead(self, name: LockName, asker: AcquireOptions | ModelPlace) -> list[ModelPlace]:
        """Return the waiters ahead of a new acquisition, or ahead of a waiter."""
        if isinstance(asker, ModelPlace):
            return [other for other in self.queue(name) if other.order() < asker.order()]
        return [other for other in self.queue(name) if other.options.priority >= asker.priority]

    def is_free(self, name: LockName, asker: AcquireOptions | ModelPlace) -> bool:
        options = asker.options if isinstance(asker, ModelPlace) else asker
        if name in self.delays or self.ahead(name, asker):
            return False
        return self.has_room(name, options)

    def rejection(
        self,
        asker: AcquireOptions | ModelPlace,
        names: tuple[LockName, ...] = (),
        *,
        timed_out: bool = False,
    ) -> Held | TimedOut:
        """Return the reply to a request that is not granted. It names the holder limit if that is why."""
        fields = self.obstacle(asker, names)
        options = asker.options if isinstance(asker, ModelPlace) else asker
        names = asker.names if isinstance(asker, ModelPlace) else names
        name = next((name for name in names if not self.is_free(name, asker)), None)
        if name and self.level >= levels.RELEASE_0_5:
            if self.is_full(name) and self.is_compatible(name, options):
                kind = TimedOutAtHolderLimit if timed_out else HeldAtHolderLimit
                return kind(*fields, limits.HOLDERS_PER_LOCK)
        return TimedOut(*fields) if timed_out else Held(*fields)

    def obstacle(
        self, asker: AcquireOptions | ModelPlace, names: tuple[LockName, ...] = ()
    ) -> tuple[bytes | None, int, int, int, BackoffAdvice]:
        """Return why a lock is not granted: owner, version, TTL and waiters, excluding the waiter itself."""
        options, itself = asker, 0
        if isinstance(asker, ModelPlace):
            names, options, itself = asker.names, asker.options, 1
        assert isinstance(options, AcquireOptions)
        name = next((name for name in names if not self.is_free(name, asker)), None)
        if name is None:  # its time was over before it could be granted
            return None, 0, 0, self.waiters(names) - itself, NO_ADVICE
        waiters = len(self.queue(name)) - itself
        if self.held(name) and not self.has_room(name, options):
            hold = self.held(name)[0]
            return hold.owner, hold.version, self.left(hold), waiters, NO_ADVICE
        ahead = self.ahead(name, asker)
        if ahead:
            return ahead[0].owner, 0, max(ahead[0].end() - self.now, 1), waiters, NO_ADVICE
        ends = [each.end() for each in self.spent if each.hold.name == name]
        left = min([*ends, self.delays.get(name, FOREVER)]) - self.now
        return None, 0, max(left, 1), waiters, NO_ADVICE

    # --- asking ----------------------------------------------------------------------------------

    def ask_once(self, operation: Acquire | AcquireAll) -> Answer:
        place = self.place_of(names_of(operation), operation.owner)
        answer = self.recall(operation, names_of(operation))
        if answer is None:
            if (waiting := self.waiting_with(operation)) and place not in waiting:
                return SOME
            holds_already = self.hold_of(names_of(operation)[0], operation.owner) is not None
            adds = not holds_already or (operation.options or AcquireOptions()).reentrant
            outcome = self.ask(operation)
            is_final = not isinstance(outcome, Blocked | Queued | QueueFull | Busy)
            is_final = is_final and not self.waiting_with(operation)
            if is_final and not self.recall(operation, names_of(operation)):
                self.remember(
                    operation.owner, operation.request, names_of(operation), outcome, adds=adds
                )
            return outcome
        if answer.outcome == Unblocked("cancelled") and self.level >= levels.RELEASE_0_6:
            return answer.outcome
        if answer.names != names_of(operation) or isinstance(answer.outcome, ReleaseAnswer):
            return SOME
        if not isinstance(answer.outcome, Granted):
            return answer.outcome
        holds = [self.hold_of(name, operation.owner) for name in answer.names]
        if any(hold is None or hold.version != answer.outcome.version for hold in holds):
            return Lost(answer.outcome.version)
        options = operation.options or AcquireOptions()
        if self.level >= levels.RELEASE_0_8 and (
            self.contradicts(answer.names, holds, options) or has_slot_beyond_limit(holds, options)
        ):
            return SOME
        if any(has_too_many(hold.clients(), hold.mode, options) for hold in holds):
            return Busy("")
        for hold in holds:
            assert hold is not None
            if self.level < levels.RELEASE_0_7:
                self.heard(hold, options)
                continue
            if not options.on_close:
                self.keep_if_tied_elsewhere(hold)
            elif not hold.is_kept and (hold.clients() or hold.claim):
                hold.tied_by = self.connection()
                hold.former = [each for each in hold.former if each != options.client]
                hold.client = hold.client or options.client
                if options.client not in hold.clients():
                    hold.copies.append(options.client)
            self.used(hold, AcquireOptions())
        return answer.outcome

    def waiting_with(self, operation: Acquire | AcquireAll | Release | Cancel) -> list[ModelPlace]:
        """I69: return the waiters to which a command's REQUEST ID belongs."""
        places = self.places if self.level >= levels.RELEASE_0_8 else []
        key = operation.owner, operation.request
        names = getattr(operation, "names", None) or (operation.name,)
        return [
            each
            for each in places
            if (each.owner, each.request) == key and self.share_ids(each.names, names)
        ]

    def share_ids(self, names: tuple[LockName, ...], others: tuple[LockName, ...]) -> bool:
        """Return whether an owner's commands on these two lists of keys compete for a REQUEST ID."""
        return self.level < levels.RELEASE_0_12 or not set(names).isdisjoint(others)

    def recall(
        self,
        asked: Acquire | AcquireAll | Release | Cancel | RevokeUndelivered | ModelPlace,
        names: tuple[LockName, ...],
    ) -> Remembered | None:
        """Return the oldest reply that has taken the REQUEST ID of a command or a waiter."""
        for key, reply in self.remembered.items():
            if key[:2] == (asked.owner, asked.request) and self.share_ids(reply.names, names):
                return reply
        return None

    def used(self, hold: ModelHold, options: AcquireOptions) -> None:
        """Note that the current command acquires or renews a hold."""
        if self.level >= levels.RELEASE_0_8 and not hold.claim:
            hold.relying |= {hold.connection, self.connection()}
        self.heard(hold, options)
        hold.connection = self.connection() or hold.connection

    def connection(self) -> bytes:
        """Return the address of the current command's client; empty if it is unknown."""
        return self.connections.get(self.index, b"")

    def keep_if_tied_elsewhere(self, hold: ModelHold) -> None:
        """I65: the current command relies on a hold that another connection's request has tied."""
        if hold.tied_by is not None and not b"" != hold.tied_by == self.connection():
            hold.client, hold.copies, hold.former = None, [], []
            hold.tied_by, hold.is_kept = None, True

    def harmless_options(self, hold: ModelHold, operation: Acquire | AcquireAll) -> AcquireOptions:
        """I65: return the options of a holder's acquire, without those that would weaken its other grants."""
        options = operation.options or AcquireOptions()
        if not options.on_close:
            self.keep_if_tied_elsewhere(hold)
        elif operation.request and not hold.clients() and not hold.claim:
            hold.is_kept |= not b"" != hold.connection == self.connection()
            hold.is_kept |= bool(hold.relying - {self.connection()})
        if options.on_close and not hold.is_kept:
            hold.tied_by = self.connection() if operation.request else None
        delay = options.delay_ms
        if operation.request and hold.number is None:
            delay = max(delay, hold.delay)
        elif operation.request:
            before, asked = (ttl or limits.TTL_MS_DEFAULT for ttl in (hold.ttl, operation.ttl_ms))
            longest = max(hold.delay or before, delay or asked)
            default = self.ttl_after(hold, operation) or limits.TTL_MS_DEFAULT
            delay = longest if hold.delay or delay or longest != default else 0
        return structs.replace(
            options, on_close=options.on_close and not hold.is_kept, delay_ms=delay
        )

    def ttl_after(self, hold: ModelHold, operation: Acquire | AcquireAll) -> int:
        """Return the TTL that renewals reuse after a holder's acquire."""
        if not self.is_extended_by(hold, operation.ttl_ms):
            return hold.ttl
        may_be_late = operation.request and self.level >= levels.RELEASE_0_8  # I68
        return longer(hold.ttl, operation.ttl_ms) if may_be_late else operation.ttl_ms

    def is_extended_by(self, hold: ModelHold, ttl: int) -> bool:
        return bool(hold.deadline) and (not ttl or self.now + ttl >= hold.deadline)

    def remember(
        self,
        owner: bytes,
        request: bytes,
        names: tuple[LockName, ...],
        outcome: Answer,
        *,
        adds: bool = True,
        connection: bytes | None = None,
    ) -> None:
        adds = adds and isinstance(outcome, Granted) and self.level >= levels.RELEASE_0_6
        is_current = self.level >= levels.RELEASE_0_7
        if connection is None:
            connection = self.connection()
        reply = Remembered(self.now, names, outcome, adds, connection if is_current else b"")
        self.remembered[owner, request, tuple(names)] = reply
        for name in names if isinstance(outcome, Granted) and (adds or is_current) else ():
            self.hold_of(name, owner).history[-1].request = reply
        mine = [key for key in self.remembered if key[0] == owner]
        if len(mine) > limits.REQUESTS_PER_OWNER and (self.reply_lead or not is_current):
            self.evict(mine[0])
        if len(self.remembered) > limits.REQUESTS_MAX:
            heaviest = self.heaviest_replies() if is_current else []
            count = limits.REQUESTS_EVICTED_TOGETHER if self.level >= levels.RELEASE_0_8 else 1
            evicted = heaviest[: -limits.REQUESTS_PER_LIGHT_USER][:count]
            for key in evicted or [*self.remembered][:1]:
                self.evict(key)

    def evict(self, key: RequestKey) -> None:
        del self.remembered[key]
        self.evicted.append(key[:2])

    def heaviest_replies(self) -> list[RequestKey]:
        """Return the requests of the heaviest connection or owner; none if all are light."""
        users: dict[tuple[int, int | bytes], list[RequestKey]] = {}
        for key, reply in self.remembered.items():
            users.setdefault((1, key[0]), []).append(key)
            if reply.connection:
                users.setdefault((0, crc32(reply.connection)), []).append(key)
        heaviest = users[min(users, key=lambda user: (-len(users[user]), user))]
        return heaviest if len(heaviest) > limits.REQUESTS_PER_LIGHT_USER else []

    def cancel(self, operation: Cancel) -> Answer:
        """Apply LOCK.CANCEL. With REQUEST, this implements I28 and I29."""
        name, owner, request = operation.name, operation.owner, operation.request
        place = self.place_of((name,), owner)
        if place is not None and request in (b"", place.request):
            self.leave(place, Unblocked("cancelled"), b"cancelled")
            return Cancelled(1)
        if not request:
            return NotWaiting(name)
        before = self.recall(operation, (name,))
        if before is None:
            if self.waiting_with(operation):
                return SOME
            self.remember(owner, request, (name,), Unblocked("cancelled"))
            return Cancelled(0)
        if name not in before.names:
            return SOME
        if self.level >= levels.RELEASE_0_8 and isinstance(before.outcome, ReleaseAnswer):
            return Cancelled(0)
        self.remembered[owner, request, before.names] = Remembered(
            before.at, before.names, Unblocked("cancelled"), False, before.connection
        )
        is_current = self.level >= levels.RELEASE_0_7
        may_be_undone = before.adds or (is_current and isinstance(before.outcome, Granted))
        count = 0
        for each in before.names if may_be_undone else ():
            self.settle(each)
            hold = self.hold_of(each, owner)
            if hold is not None and hold.version == before.outcome.version:
                count |= self.undo(hold, before)
        return Cancelled(count)

    def undo(self, hold: ModelHold, request: Remembered) -> bool:
        """Recount a hold as if a request had never arrived. Return whether that lowers the count."""
        before = hold.count
        hold.history = [use for use in hold.history if use.request is not request]
        hold.count = count_after(hold.history) if self.level >= levels.RELEASE_0_7 else before - 1
        if hold.count <= 0:
            self.drop(hold)
            self.tell("released", hold.name, hold.owner, hold.version, b"unclaimed")
            if any(use.has_minimum for use in hold.history):
                self.close(hold, released=False)
            self.serve([hold.name])
        return hold.count < before

    def ask(self, operation: Acquire | AcquireAll) -> Answer:
        names, options = names_of(operation), operation.options or AcquireOptions()
        if place := self.place_of(names, operation.owner):
            return self.ask_again(place, operation)
        mine = [hold for name in names if (hold := self.hold_of(name, operation.owner))]
        if self.contradicts(names, mine, options):
            return SOME
        if any(has_too_many(hold.clients(), hold.mode, options) for hold in mine):
            return Busy("")
        if self.level >= levels.RELEASE_0_7 and has_slot_beyond_limit(mine, options):
            return SOME
        if mine:
            for hold in mine:
                self.extend(hold, operation)
            left = min((self.left(hold) for hold in mine if hold.deadline), default=0)
            return granted(mine[0], left, self.waiters(names))
        if all(self.is_free(name, options) for name in names):
            unheard = options.blocking and options.wait_ms > 0
            return self.grant(names, operation, unheard=unheard)
        if not options.wait_ms and options.blocking:
            return self.rejection(options, names)
        if len(self.places) >= limits.WAITERS_MAX:
            return Busy("")
        for name in names:
            if len(self.queue(name)) >= limits.WAITERS_PER_LOCK:
                return QueueFull(name, len(self.queue(name)))
        place = self.new_place(operation)
        if self.closes_cycle(place):
            return Deadlock(())
        self.places.append(place)
        for name in names:
            self.tell("queued", name, place.owner, 0)
        return self.answer(place)

    def contradicts(
        self, names: tuple[LockName, ...], mine: list[ModelHold], options: AcquireOptions
    ) -> bool:
        if options.limit and options.permits > options.limit:
            return True
        if options.wants_slot and options.limit > limits.HOLDERS_PER_LOCK:
            return True
        semaphores = [hold for name in names for hold in self.held(name) if hold.limit]
        if options.limit:
            if any((hold.number is not None) is not options.wants_slot for hold in semaphores):
                return True
            if not options.wants_slot and {hold.limit for hold in semaphores} - {options.limit}:
                return True
        for hold in mine:
            if hold.mode != mode_of(options):
                return True
            if options.limit and hold.permits != options.permits:
                return True
        return bool(mine) and (len(mine) < len(names) or len({h.version for h in mine}) > 1)

    def place_of(self, names: tuple[LockName, ...], owner: bytes) -> ModelPlace | None:
        """Return the owner's first waiter in these queues, after removing those that have timed out."""
        for place in [each for name in names for each in self.queue(name) if each.owner == owner]:
            if place.end() > self.now:
                return place
            self.time_out(place)
            self.serve(place.names)
            return self.place_of(names, owner)
        return None

    def new_place(self, operation: Acquire | AcquireAll) -> ModelPlace:
        options = operation.options or AcquireOptions()
        return ModelPlace(
            self.index,
            names_of(operation),
            operation.owner,
            self.now + (options.wait_ms or limits.WAIT_MS_MAX),
            self.index if options.blocking else 0,
            operation.ttl_ms,
            operation.request,
            operation.metadata,
            options,
            options.client,
            (operation,),
            connection=self.connection(),
        )

    def answer(self, place: ModelPlace) -> Answer:
        if place.ticket:
            return Blocked(place.ticket)
        return Queued(max(len(self.ahead(name, place)) for name in place.names), 0)

    def ask_again(self, place: ModelPlace, operation: Acquire | AcquireAll) -> Answer:
        options = operation.options or AcquireOptions()
        if names_of(operation) != place.names:
            return SOME
        if not options.wait_ms and options.blocking:
            return structs.replace(self.rejection(place), waiters=len(self.ways(place)))
        if mode_of(options) != mode_of(place.options):
            return SOME
        if options.wants_slot is not place.options.wants_slot:
            return SOME
        if not options.wants_slot and options.limit != place.options.limit:
            return SOME
        if options.limit and options.permits != place.options.permits:
            return SOME
        copies = []
        if self.level >= levels.RELEASE_0_7 and options.on_close and not options.blocking:
            copies = [] if place.ticket else self.clients_of(place)
            copies = [each for each in copies if each != options.client]
        if has_too_many(copies, mode_of(options), options):
            return Busy("")
        asked = self.new_place(operation)
        newer = replace(
            asked,
            copies=tuple(copies),
            index=place.index,
            metadata=asked.metadata or place.metadata,
            options=structs.replace(options, priority=place.options.priority),
            commands=(*place.commands, operation),
        )
        position = self.places.index(place)
        del self.places[position]
        if place.request and place.request == newer.request:
            self.end_ticket(place, Unblocked("disconnected"))
        else:
            self.end_ticket(place, Unblocked("replaced"))
            self.remember_end(place, Unblocked("replaced"))
        if not place.ticket and self.closes_cycle(newer):
            for name in newer.names:
                self.tell("cancelled", name, newer.owner, 0, b"deadlock")
            self.serve(newer.names)
            return Deadlock(())
        self.places.insert(position, newer)
        answer = self.answer(newer)
        self.serve(newer.names)  # with a higher limit, there may be a number for it
        return answer

    def ways(self, place: ModelPlace) -> list[ModelPlace]:
        """The queue of the lock that blocks a waiter; all of its queues if its handoff is deferred."""
        blocked = [name for name in place.names if not self.is_free(name, place)]
        return [each for name in blocked[:1] or place.names for each in self.queue(name)]

    # --- deadlocks -------------------------------------------------------------------------------

    def edges(self) -> set[Edge]:
        found: set[Edge] = set()
        for place in self.places:
            if not place.ticket or place.options.limit > 1:
                continue
            for name in place.names:
                # With SLOT, the holds' limits differ, and the lock's limit is the highest one.
                limit = self.limits.get(name, 0)
                others = [hold.owner for hold in self.held(name) if max(hold.limit, limit) <= 1]
                others += [ahead.owner for ahead in self.ahead(name, place)]
                found |= {(place.owner, name, other) for other in others if other != place.owner}
        return found

    def closes_cycle(self, place: ModelPlace) -> bool:
        if not place.ticket:
            return False
        self.places.append(place)
        edges = self.edges()
        self.places.remove(place)
        blockers = reachable(edges, place.owner)
        if place.owner not in blockers or self.joins_existing_cycle(place, blockers):
            return False
        self.cycles[self.index] = edges
        return True

    def joins_existing_cycle(self, place: ModelPlace, blockers: set[bytes]) -> bool:
        """Return whether the waiter is in a cycle only because it overtakes a waiter that already was.

        Such a cycle exists if a grant has closed it, because only waits are checked.
        """
        others = [each for each in self.places if each.owner == place.owner]
        awaited = [
            each for each in self.holds if each.owner == place.owner and self.queue(each.name)
        ]
        if len(place.names) > 1 or others or awaited:
            return False
        edges = self.edges()
        return any(owner in reachable(edges, owner) for owner in blockers)

    # --- holds -----------------------------------------------------------------------------------

    def grant(
        self,
        names: tuple[LockName, ...],
        asked: Acquire | AcquireAll | ModelPlace,
        *,
        unheard: bool = False,
        claim: int = 0,
    ) -> Granted:
        version = max(self.last_version + 1, self.index)
        self.last_version = min(
            [each for each in self.others.versions if each >= version], default=version
        )
        options = asked.options or AcquireOptions()
        ttl = asked.ttl if isinstance(asked, ModelPlace) else asked.ttl_ms
        client = asked.client if isinstance(asked, ModelPlace) else options.client
        connection = asked.connection if isinstance(asked, ModelPlace) else self.connection()
        is_tied_by_request = (
            options.on_close and client and asked.request and self.level >= levels.RELEASE_0_7
        )
        number = None
        if options.wants_slot:
            number = self.next_number(names[0], options.limit)
            assert number is not None
            self.freed = [each for each in self.freed if each != (names[0], number)]
        for name in names:
            if not self.held(name):
                self.limits[name] = 0
            self.supersede(name, asked.owner)
            self.limits[name] = max(options.limit, self.limits[name])
            self.holds.append(
                ModelHold(
                    name,
                    asked.owner,
                    self.last_version,
                    self.now + ttl if ttl else 0,
                    ttl,
                    asked.metadata,
                    mode_of(options),
                    options.limit,
                    options.permits if options.limit else 1,
                    options.delay_ms,
                    client if options.on_close else None,
                    unheard=unheard,
                    claim=claim,
                    since=self.now,
                    at_least=options.at_least_ms,
                    number=number,
                    asked=asked.commands[-1] if isinstance(asked, ModelPlace) else asked,
                    copies=list(asked.copies) if isinstance(asked, ModelPlace) else [],
                    history=[Use("create")],
                    connection=connection,
                    tied_by=connection if is_tied_by_request else None,
                )
            )
            self.tell("acquired", name, asked.owner, self.last_version)
        return granted(self.holds[-1], ttl, self.waiters(names))

    def supersede(self, name: LockName, owner: bytes) -> None:
        """After a new grant, the owner's earlier releases can no longer be repeated."""
        for each in self.spent if self.level >= levels.RELEASE_0_5 else ():
            if (each.hold.name, each.hold.owner) == (name, owner):
                each.released = False

    def take(self, name: LockName, owner: bytes, deadline: int) -> None:
        """Add a plain hold with this deadline, whether or not the lock has a queue."""
        self.grant((name,), Acquire(name, owner, max(deadline - self.now, 1) if deadline else 0))
        self.holds[-1].deadline = deadline

    def heard(self, hold: ModelHold, options: AcquireOptions) -> None:
        hold.unheard, hold.claim = False, 0
        hold.delay = options.delay_ms or hold.delay
        hold.at_least = max(options.at_least_ms, hold.at_least)
        if options.on_close:
            if self.level >= levels.RELEASE_0_7:
                hold.former = [each for each in hold.clients() if each != options.client]
            hold.client, hold.copies = options.client, []

    def extend(self, hold: ModelHold, operation: Acquire | AcquireAll) -> None:
        options, ttl = operation.options or AcquireOptions(), operation.ttl_ms
        is_current = self.level >= levels.RELEASE_0_7
        self.used(hold, self.harmless_options(hold, operation) if is_current else options)
        hold.count += options.reentrant
        hold.history.append(Use("reenter" if options.reentrant else "rely"))
        if self.level >= levels.RELEASE_0_7:
            self.limit_history(hold)
        elif not options.reentrant:  # cancellations must leave one acquisition for this command
            added = [each for each in self.remembered.values() if each.adds]
            added = [each for each in added if each.outcome.version == hold.version]
            while len(added) >= hold.count:
                added.pop(0).adds = False
            for use in hold.history:
                use.request = use.request if use.request and use.request.adds else None
        if self.is_extended_by(hold, ttl):
            hold.ttl, hold.deadline = self.ttl_after(hold, operation), ttl and self.now + ttl
        hold.metadata = operation.metadata or hold.metadata
        self.tell("renewed", hold.name, hold.owner, hold.version)

    def limit_history(self, hold: ModelHold) -> None:
        """Make the oldest requests final if the hold has too many acquires without REENTRANT."""
        last = hold.history[-1]
        last.is_recorded = last.kind == "rely" and any(
            key[0] == hold.owner for key in self.remembered
        )
        recorded = [at for at, use in enumerate(hold.history) if use.is_recorded]
        if len(recorded) > limits.REACQUISITIONS_PER_HOLD:
            hold.history[recorded[0]].is_recorded = False
            for use in hold.history[: recorded[1] + 1]:
                use.request = None

    def renew(self, hold: ModelHold, operation: Renew | KeepAlive) -> int:
        self.used(hold, AcquireOptions())
        self.tell("renewed", hold.name, hold.owner, hold.version)
        ttl = hold.ttl if operation.ttl_ms == KEEP_TTL else operation.ttl_ms
        sequence, is_current = getattr(operation, "sequence", 0), self.level >= levels.RELEASE_0_8
        is_ordered = hold.sequence and (is_current or isinstance(operation, Renew))
        if not is_ordered or sequence > hold.sequence:
            hold.sequence = sequence or hold.sequence
            return self.set_ttl(hold, ttl)
        if sequence and self.level >= levels.RELEASE_0_9:
            ttl = ttl or hold.ttl
        kept, left = longer(hold.ttl, ttl), self.set_ttl(hold, longer(self.left(hold), ttl))
        hold.ttl = kept if is_current else left  # I68
        return left

    def set_ttl(self, hold: ModelHold, ttl: int) -> int:
        if ttl == KEEP_TTL:
            ttl = hold.ttl
        hold.ttl = ttl
        hold.deadline = self.now + ttl if ttl else 0
        return ttl

    def left(self, hold: ModelHold) -> int:
        return max(self.expiry(hold) - self.now, 1) if self.expiry(hold) else 0

    def expiry(self, hold: ModelHold) -> int:
        """Return the expiry that commands see; 0 for never. Before release 0.5, that was the TTL's end."""
        if self.level < levels.RELEASE_0_5:
            return hold.deadline
        return 0 if hold.end() == FOREVER else hold.end()

    def hold_for(self, operation: Release | Renew) -> ModelHold | NotHeld | NotOwner | Stale:
        holds = self.held(operation.name)
        if not holds:
            return NotHeld(operation.name)
        hold = self.hold_of(operation.name, operation.owner)
        if hold is None:
            return NotOwner(operation.name, holds[0].owner, holds[0].version)
        if operation.version and operation.version != hold.version:
            return Stale(operation.name, operation.version, hold.version)
        return hold

    def release_once(self, operation: Release) -> Answer:
        """I66: the copies of a release with REQUEST take effect once."""
        before = self.recall(operation, (operation.name,))
        if before is not None:
            is_copy = before.names == (operation.name,) and isinstance(
                before.outcome, ReleaseAnswer
            )
            return before.outcome if is_copy else SOME
        if self.waiting_with(operation):
            return SOME
        outcome = self.release(operation)
        cached = Released(outcome.holds) if isinstance(outcome, Released) else outcome
        self.remember(operation.owner, operation.request, (operation.name,), cached)
        return outcome

    def release(self, operation: Release) -> Answer:
        self.settle(operation.name)
        hold = self.hold_for(operation)
        if not isinstance(hold, ModelHold):
            return self.release_spent(operation) or hold
        if hold.count > 1:
            hold.count -= 1
            has_minimum = hold.at_least > 0 and self.level >= levels.RELEASE_0_7
            hold.history.append(Use("release", has_minimum=has_minimum))
            self.heard(hold, AcquireOptions())
            return Released(hold.count)
        self.drop(hold)
        self.tell("released", hold.name, hold.owner, hold.version)
        self.close(hold)
        return Released(0, self.serve([hold.name]))

    def release_spent(self, operation: Release) -> Released | None:
        """A repeated release gets the same reply. For a lost hold, a release only ends the lock-delay."""
        for each in self.spent:
            if (each.hold.name, each.hold.owner) != (operation.name, operation.owner):
                continue
            is_meant = operation.version == each.hold.version
            if each.released and (is_meant or not operation.version):
                return Released()
            if each.delayed and is_meant:
                each.delayed = 0
                if each.closed <= self.now:
                    self.end_spent(each)
                self.serve([operation.name])
                return None
        return None

    def keep_alive(self, operation: KeepAlive) -> KeepAliveResult:
        mine = []
        for name in sorted({hold.name for hold in self.holds if hold.owner == operation.owner}):
            self.settle(name)
            if hold := self.hold_of(name, operation.owner):
                self.renew(hold, operation)
                mine.append(hold)
        self.settle(*[name for name, _ in operation.versions])
        kept = {(hold.name, hold.version) for hold in self.holds if hold.owner == operation.owner}
        lost = tuple(each[0] for each in operation.versions if each not in kept)
        return KeepAliveResult(len(mine), lost if operation.versions else None)

    def break_lock(self, operation: Break) -> Answer:
        holds = self.held(operation.name)
        is_closed = operation.name in self.delays or bool(self.spent_of(operation.name))
        if is_closed and not holds and not operation.version:
            self.open(operation.name)
            return Broken(b"", 0)
        if not holds:
            return NotHeld(operation.name)
        gone = [hold for hold in holds if operation.version in (0, hold.version)]
        if not gone:
            return Stale(operation.name, operation.version, holds[0].version)
        for hold in gone:
            self.drop(hold)
            self.tell("broken", hold.name, hold.owner, hold.version, operation.reason)
            self.delay(hold)
        self.serve([operation.name])
        return Broken(gone[0].owner, gone[0].version)

    def open(self, name: LockName) -> None:
        """End whatever keeps a lock without holders unavailable."""
        self.delays.pop(name, None)
        for each in [each for each in self.spent if each.hold.name == name]:
            self.end_spent(each)
        self.serve([name])

    def end_spent(self, each: SpentHold) -> None:
        self.spent.remove(each)
        if each.hold.number is not None:
            self.freed.append((each.hold.name, each.hold.number))

    def drop(self, hold: ModelHold) -> None:
        """Remove a hold that ends. Its number is free, unless it is found to be spent."""
        self.holds.remove(hold)
        if hold.number is not None:
            self.freed.append((hold.name, hold.number))

    def delay(self, hold: ModelHold) -> None:
        """Note that this hold was lost."""
        delay = hold.delay
        if self.has_spent:
            if hold.number is not None and not delay:
                delay = hold.ttl or limits.TTL_MS_DEFAULT
            self.close(hold, self.now + delay if delay else 0, released=False)
        elif delay:
            self.delays[hold.name] = max(self.now + delay, self.delays.get(hold.name, 0))

    def close(self, hold: ModelHold, delayed: int = 0, *, released: bool = True) -> None:
        """Keep others out as long as a hold that has ended demands."""
        closed = hold.since + hold.at_least
        each = SpentHold(hold, delayed, closed if closed > self.now else 0, released)
        if hold.count > 1 and self.level >= levels.RELEASE_0_7:  # no release ends the delay
            each.delayed, each.closed = 0, each.end()
        if each.end():
            self.spent.append(each)
            if hold.number is not None:
                self.freed.remove((hold.name, hold.number))

    # --- places ----------------------------------------------------------------------------------

    def serve(self, names: Sequence[LockName], moment: int = 0) -> bytes | None:
        """Grant locks to those in front, as of this moment on the clock, which may be past; 0 is now."""
        if self.deferred is not None:
            self.deferred += names
            return None
        served: list[bytes] = []
        pending = list(names)
        for name in pending:
            while waiting := self.queue(name):
                place = waiting[0]
                if place.end() < (moment or self.now + 1):
                    self.time_out(place)
                    pending += place.names
                    continue
                if not all(self.is_free(each, place) for each in place.names):
                    break
                self.places.remove(place)
                unheard = bool(place.ticket)
                granted = self.grant(place.names, place, unheard=unheard, claim=place.grace)
                self.end_ticket(place, granted)
                self.remember_end(place, granted)
                self.served.append((place, granted))
                served.append(place.owner)
        return served[0] if served else None

    def leave(self, place: ModelPlace, outcome: Answer, reason: bytes) -> None:
        self.unqueue(place, outcome, reason)
        self.serve(place.names)

    def unqueue(self, place: ModelPlace, outcome: Answer, reason: bytes) -> None:
        self.places.remove(place)
        for name in place.names:
            self.tell("cancelled", name, place.owner, 0, reason)
        self.end_ticket(place, outcome)
        if reason != b"disconnected":
            self.remember_end(place, outcome)

    def end_ticket(self, place: ModelPlace, outcome: Answer) -> None:
        if place.ticket:
            self.ended.append(
                WaitEnded(
                    place.ticket, place.client, outcome, place.names, place.owner, place.request
                )
            )

    def remember_end(self, place: ModelPlace, outcome: Answer) -> None:
        if place.request and not self.recall(place, place.names):
            self.remember(
                place.owner, place.request, place.names, outcome, connection=place.connection
            )

    # --- clients ---------------------------------------------------------------------------------

    def attached(self) -> set[ClientId]:
        clients = {client for place in self.places for client in self.clients_of(place)}
        return clients | {client for hold in self.holds for client in hold.clients()}

    def clients_of(self, place: ModelPlace) -> list[ClientId]:
        return [place.client, *place.copies] if place.client and self.is_attached(place) else []

    def is_attached(self, place: ModelPlace) -> bool:
        return bool(place.ticket) or place.options.on_close

    def disconnect(self, clients: list[ClientId]) -> None:
        attached = self.attached()
        self.departing |= {client: None for client in clients if client in attached}
        self.end_departing()

    def end_departing(self) -> None:
        """End what belongs to clients that have gone, as far as this entry may."""
        clients = self.departing
        places = [each for each in self.places if clients.keys() & set(self.clients_of(each))]
        for place in sorted(places, key=lambda each: (each.options.priority, -each.index)):
            if self.ends_left <= 0:
                return
            if place in self.places:
                self.ends_left -= limits.WAITER_REMOVAL_COST
                self.part(place)
        for client in list(clients):
            tied = [(hold.name, hold.owner) for hold in self.holds if client in hold.clients()]
            for name, owner in sorted(tied):
                if self.ends_left <= 0:
                    return
                self.settle(name)
                hold = self.hold_of(name, owner)
                if hold is not None and client in hold.clients():
                    self.ends_left -= limits.WAITER_REMOVAL_COST
                    self.untie(hold, client)
            del clients[client]

    def untie(self, hold: ModelHold, client: ClientId) -> None:
        """Release a hold when its last connection has closed."""
        hold.former = [each for each in hold.former if each != client]
        current = [each for each in (hold.client, *hold.copies) if each != client]
        hold.client, *hold.copies = current or [None]
        if not hold.clients():
            self.drop(hold)
            self.tell("released", hold.name, hold.owner, hold.version, b"disconnected")
            self.delay(hold)
            self.serve([hold.name])

    def part(self, place: ModelPlace) -> None:
        if left := [each for each in self.clients_of(place) if each not in self.departing]:
            position = self.places.index(place)
            self.places[position] = replace(place, client=left[0], copies=tuple(left[1:]))
            return
        if not place.request:
            self.leave(place, Unblocked("disconnected"), b"disconnected")
            return
        self.end_ticket(place, Unblocked("disconnected"))
        grace = self.now + limits.WAITER_GRACE_MS
        position = self.places.index(place)
        self.places[position] = replace(place, ticket=0, client=None, copies=(), grace=grace)

    def unblock(self, operation: Unblock) -> Answer:
        for place in self.places:
            if place.ticket and place.client == operation.client:
                if operation.error:
                    self.leave(place, Unblocked("unblocked"), b"unblocked")
                else:
                    self.leave(place, self.rejection(place, timed_out=True), b"timeout")
                return Cancelled(1)
        return Cancelled(0)

    def undelivered(self, operation: RevokeUndelivered) -> Done:
        answer = self.recall(operation, operation.names)
        for name in operation.names:
            hold = self.hold_of(name, operation.owner)
            if hold is None or hold.version != operation.version or not hold.unheard:
                continue
            if operation.request and answer and isinstance(answer.outcome, Granted):
                hold.unheard, hold.claim = False, self.now + limits.WAITER_GRACE_MS
                continue
            self.drop(hold)
            self.tell("released", name, hold.owner, hold.version, b"unclaimed")
            self.serve([name])
        return Done()

    def tell(
        self, kind: str, name: LockName, owner: bytes, version: int, reason: bytes = b""
    ) -> None:
        self.events.append(LockEvent(kind, name, owner, version, reason))
        if kind in ("released", "broken", "deleted") and reason != b"replaced":
            deletion = LockEvent("del", name, b"", 0)
            if not any(hold.name == name for hold in self.holds):
                self.events.append(deletion)
        if kind not in ("queued", "cancelled"):
            self.changes[name] += 1


def names_of(operation: Acquire | AcquireAll) -> tuple[LockName, ...]:
    if isinstance(operation, Acquire):
        return (operation.name,)
    return tuple(dict.fromkeys(operation.names))


def longer(*ttls: int) -> int:
    return 0 if 0 in ttls else max(ttls)


def has_too_many(clients: list[ClientId], mode: str, options: AcquireOptions) -> bool:
    """Return whether an acquire would tie a hold or a waiter to too many connections."""
    limit = limits.ONCLOSE_CLIENTS_PER_SHARED_HOLD
    if mode == "exclusive":
        limit = limits.ONCLOSE_CLIENTS_PER_HOLD
    return options.on_close and len({*clients, options.client}) > limit


def has_slot_beyond_limit(holds: list[ModelHold], options: AcquireOptions) -> bool:
    """Return whether an acquire would grant a slot that is not below its LIMIT (I67)."""
    return any((hold.number or 0) >= options.limit > 0 for hold in holds)


def granted(hold: ModelHold, ttl: int, waiters: int) -> Granted:
    if hold.number is None:
        return Granted(hold.version, ttl, waiters)
    return GrantedWithSlot(hold.version, ttl, waiters, hold.number)


def mode_of(options: AcquireOptions) -> str:
    if options.shared:
        return "shared"
    return "semaphore" if options.limit else "exclusive"


def reachable(edges: set[Edge], owner: bytes) -> set[bytes]:
    """Return the owners that an owner waits for, directly or indirectly."""
    reached: set[bytes] = set()
    while True:
        more = {to for by, _, to in edges if by == owner or by in reached}
        if more <= reached:
            return reached
        reached |= more


def settled_first(operation: Operation, level: int) -> list[LockName]:
    """Return the locks on which nothing is overdue when the operation starts."""
    names = keys_named_by(operation)
    is_compound = len(names) > 1 or isinstance(operation, Compound)
    return names if level >= levels.RELEASE_0_6 and is_compound else []
