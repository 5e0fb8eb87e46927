"""The clients' requests and replies, and the checks on them (H1, H2, H4, H5 and H7 of spec/rules.md).

Times are virtual microseconds. A call with no reply, or with `InDoubt`, may have taken effect at any time
after it was sent, or never. A refused call (`Call.is_rejected`) certainly had no effect.
"""

from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from itertools import accumulate
from typing import Any

import msgspec

from resplock.errors import CommandError
from resplock.operations import (
    Acquire,
    AcquireAll,
    Break,
    Bulk,
    Busy,
    Cancel,
    Cancelled,
    CheckFencingToken,
    Eval,
    GetLock,
    Granted,
    Held,
    InDoubt,
    KeepAlive,
    KeepAliveResult,
    ListLocks,
    Loading,
    LockInfo,
    LockPage,
    Lost,
    Metadata,
    Moved,
    NoLeader,
    Number,
    Operation,
    Query,
    Rejected,
    Release,
    Released,
    Renew,
    Renewed,
    Result,
    ScriptReply,
    SetString,
    Stats,
    TimedOut,
    WrongType,
)
from resplock.state.components.memory import OUT_OF_MEMORY
from resplock.types import LockName
from tests.simulation.sim.checkers.linearizable import EXCLUSIVE, NEVER, Kind, Step, is_linearizable
from tests.simulation.sim.environment.world import MS, Violation
from tests.simulation.sim.workloads import strings
from tests.simulation.sim.workloads.acquire_options import names_of, options_of

type Holds = dict[LockName, tuple[bytes | int, ...]]
TAG = b"op"
"""The metadata key under which an acquire carries its call number, which identifies it in the log."""
UNISSUED_TOKEN = 1 << 52
"""A fencing token that no hold has."""


@dataclass(eq=False, slots=True)
class Call:
    """One command from one client. `previous` is the preceding call in the same pipeline."""

    number: int
    client: int
    command: Operation | Query
    invoked: int
    previous: Call | None = None
    returned: int = NEVER
    result: Result | None = None
    is_abandoned: bool = False
    """Whether the client or its node deliberately disconnected during the call."""
    first_step: int | None = None
    """In a transaction of LOCK commands, the call number of its first step, which is tagged."""

    @property
    def is_rejected(self) -> bool:
        """Whether the node rejected the call, so that it certainly had no effect."""
        is_refused = isinstance(self.result, Moved | NoLeader | Busy | Loading | CommandError)
        return is_refused or self.result == OUT_OF_MEMORY

    @property
    def is_rejected_try(self) -> bool:
        """Whether this is a failed non-waiting acquire, which the leader may reject without a log entry."""
        match self.command, self.result:
            case (Acquire() | AcquireAll()) as asked, Held() | Rejected():
                options = options_of(asked)
                return not asked.request and not options.wait_ms and options.blocking
            case SetString(condition="NX"), Bulk() | Number(0) | WrongType():
                return True
            case Eval(), ScriptReply(resp2):
                return resp2 == b":0\r\n" or resp2.startswith(b"-")
            case _:
                return False

    @property
    def is_answered(self) -> bool:
        return self.returned < NEVER and not (self.is_rejected or isinstance(self.result, InDoubt))


@dataclass
class HoldEvent:
    """A change to a hold that no call made directly, with the times its entry was appended and first applied.

    `kind` is "expired", "released" (on disconnect, or unclaimed) or "acquired" (granted to a waiter).
    """

    kind: str
    name: LockName
    owner: bytes
    version: int
    appended: int
    applied: int
    hold: Kind = EXCLUSIVE
    request: bytes = b""


@dataclass
class History:
    """The history of all clients. `keys` lists the locks that they use."""

    keys: list[LockName]
    calls: list[Call] = field(default_factory=list)
    hold_events: list[HoldEvent] = field(default_factory=list)
    evictions: list[Step] = field(default_factory=list)
    """The reference model's evictions from the reply cache."""
    outcomes: dict[int, list[Any]] = field(default_factory=lambda: defaultdict(list))
    """By call number: the final result from each log entry that contained the call."""
    promoted: dict[int, list[Granted]] = field(default_factory=lambda: defaultdict(list))
    """By call number: the grants to the queue entry that the call created or joined."""
    applied: dict[int, int] = field(default_factory=dict)
    """By call number: when the call's result was first applied."""
    string_grants: dict[int, int | None] = field(default_factory=dict)
    """By fencing token: the number of the string command or script call that made the grant."""
    ended_at: dict[tuple[LockName, int], int] = field(default_factory=dict)
    """By lock and fencing token: when the end of the hold was first applied."""
    has_queues: bool = False
    """Whether an acquire of an unheld lock may fail, because of waiters or a lock-delay."""
    checked: int = 0
    """The number of locks that were checked for linearizability."""
    undecided: int = 0
    """The number of locks for which the search reached its step limit."""

    def tagged(self, command: Any) -> Any:
        """Return the command tagged with the next call's number, if its type can carry a tag."""
        number = len(self.calls)
        match command:
            case Acquire() | AcquireAll() if not command.metadata:
                return msgspec.structs.replace(command, metadata=((TAG, b"%d" % number),))
            case Break():
                return msgspec.structs.replace(command, reason=b"%d" % number)
        return strings.tagged(command, number)

    def call(self, client: int, command: Operation | Query, now: int) -> Call:
        """Record a command that a client is about to send."""
        call = Call(len(self.calls), client, command, now)
        self.calls.append(call)
        return call

    # --- all checks -------------------------------------------------------------------------------

    def check(self, final: Holds, now: int, rate_max: float) -> None:
        """Check the whole history, and raise Violation on failure.

        final: each lock's holds at the end of the run, as alternating owners and fencing tokens.
        rate_max: the highest rate of any clock, relative to virtual time.
        """
        self._check_log()
        self._check_fencing_tokens()
        self._check_released()
        self._check_rejections()
        self._check_ttls(rate_max)
        self._check_totals()
        self._check_linearizable(final, now)

    def _check_log(self) -> None:
        """H5, I9: a refused call is not in the log, and an answered call is in it once, with that reply.

        A failed non-waiting acquire may be missing from the log.
        """
        sent: Counter[int] = Counter()
        for call in self.calls:
            tag = tag_of(call.command)
            if tag is not None and not call.is_rejected:
                sent[tag] += 1
        for call in self.calls:
            tag = tag_of(call.command)
            if tag is None:
                continue
            outcomes = self.outcomes.get(tag, [])
            # A script gets -BUSY from the log if its entry has no steps left. `ModelChecker` verifies that.
            if sum(not isinstance(each, Busy) for each in outcomes) > sent[tag]:
                raise Violation(f"call {call.number} {call.command} took effect {outcomes}")
            if call.is_answered and call.result not in outcomes and not call.is_rejected_try:
                raise Violation(
                    f"call {call.number} {call.command} got the reply {call.result}, but the log "
                    f"says {outcomes}"
                )

    def _check_fencing_tokens(self) -> None:
        """H2: a grant that was requested after another was acknowledged has a higher fencing token."""
        first_returned: dict[int, int] = {}
        first_invoked: dict[int, int] = {}
        owners: dict[int, bytes] = {}
        for call in self.calls:
            match call.command, call.result:
                case ((Acquire(owner=owner) | AcquireAll(owner=owner)), Granted(version=version)):
                    if owners.setdefault(version, owner) != owner:
                        raise Violation(
                            f"{owner} and {owners[version]} both have fencing token {version}"
                        )
                    first_returned[version] = min(first_returned.get(version, NEVER), call.returned)
        for call in self.calls:
            tag = tag_of(call.command)
            if tag is None:
                continue
            for outcome in (*self.outcomes.get(tag, ()), *self.promoted.get(tag, ())):
                if isinstance(outcome, Granted):
                    version = outcome.version
                    first_invoked[version] = min(first_invoked.get(version, NEVER), call.invoked)
        for version, tag in self.string_grants.items():
            # A SET of the owner's own name has no tag, so its invocation time is unknown.
            first_invoked[version] = self.calls[tag].invoked if tag is not None else NEVER
        returned = sorted((when, version) for version, when in first_returned.items())
        highest = list(accumulate((version for _, version in returned), max))
        times = [when for when, _ in returned]
        for version, invoked in first_invoked.items():
            before = bisect_right(times, invoked - 1) if invoked < NEVER else 0
            if before and highest[before - 1] > version:
                raise Violation(
                    f"fencing token {version} was requested after {highest[before - 1]} was granted"
                )

    def _check_released(self) -> None:
        """H4: no command succeeds with a fencing token after its release was acknowledged."""
        released: dict[tuple[LockName, int], int] = {}
        for call in self.calls:
            match call.command, call.result:
                case Release(name=name, version=version), Released(holds=0) if version:
                    released[name, version] = min(
                        released.get((name, version), NEVER), call.returned
                    )
        for call in self.calls:
            match call.command, call.result:
                case (Renew(name=name), Renewed(version=version)) | (
                    Acquire(name=name, request=b"", options=None),
                    Granted(version=version),
                ):
                    if released.get((name, version), NEVER) < call.invoked:
                        raise Violation(
                            f"fencing token {version} is used after its release: {call}"
                        )

    def _check_rejections(self) -> None:
        """H1: the hold that caused a rejection had not already ended when the acquire was sent.

        The linearizability search catches this only if the call that ended the hold got its reply in time.
        """
        for call in self.calls:
            match call.command, call.result:
                case Acquire(name=name, request=b""), Held(version=version) if version:
                    if self.ended_at.get((name, version), NEVER) < call.invoked:
                        raise Violation(
                            f"stale rejection: the hold with token {version} had ended: {call}"
                        )

    def _check_ttls(self, rate_max: float) -> None:
        """H7: no hold expires before its TTL has passed since the request was sent."""
        asked: dict[tuple[LockName, int], list[tuple[int, int]]] = defaultdict(list)
        by_value: dict[tuple[LockName, bytes], list[tuple[int, int]]] = defaultdict(list)
        unsure: set[tuple[LockName, bytes]] = set()  # may have been given a shorter TTL
        for call in self.calls:
            for name, value, ttl_ms in strings.ttls_of(call.command):
                is_unique = tag_of(call.command) is not None
                if not (is_unique and (call.is_answered or call.is_rejected)):
                    unsure.add((name, value))
                elif call.is_answered:
                    by_value[name, value].append((call.invoked, ttl_ms))
            for outcome in self.outcomes.get(call.number, ()):
                unsure.update(strings.moved_values(call.command, outcome))
            match call.command, call.result:
                case Renew(name=name, owner=owner), _ if not (call.is_answered or call.is_rejected):
                    unsure.add((name, owner))
                case KeepAlive(owner=owner, ttl_ms=ttl_ms), _ if ttl_ms > 0:
                    unsure.update((name, owner) for name in self.keys)
            match call.command, call.result:
                case ((Acquire(request=b"") | AcquireAll(request=b"")), Granted(version, ttl_ms)):
                    for name in names_of(call.command):
                        asked[name, version].append((call.invoked, ttl_ms))
                case Renew(name=name), Renewed(version=version, ttl_ms=ttl_ms):
                    asked[name, version].append((call.invoked, ttl_ms))
        granted = {
            each.version: each.appended for each in self.hold_events if each.kind == "acquired"
        }
        for moment in self.hold_events:
            if moment.kind != "expired" or (moment.name, moment.owner) in unsure:
                continue
            since = granted.get(moment.version, 0)
            ends = [
                max(at, since) + ttl_ms * MS / rate_max
                for at, ttl_ms in (
                    *asked[moment.name, moment.version],
                    *by_value[moment.name, moment.owner],
                )
                if ttl_ms
            ]
            if ends and moment.applied < min(ends) - 2 * MS:
                raise Violation(f"{moment} came before {min(ends)}, the end of its TTL")

    def _check_totals(self) -> None:
        """Check that LOCK.STATS reflects every grant that was acknowledged before the query was sent."""
        granted = sorted(
            (call.returned, call.result.version)
            for call in self.calls
            if isinstance(call.result, Granted)
        )
        times = [when for when, _ in granted]
        highest = list(accumulate((version for _, version in granted), max))
        for call in self.calls:
            if isinstance(call.result, Stats):
                before = bisect_right(times, call.invoked - 1)
                if before and call.result.last_version < highest[before - 1]:
                    raise Violation(f"{call} is stale: {highest[before - 1]} had been granted")

    # --- H1 ---------------------------------------------------------------------------------------

    def _check_linearizable(self, final: Holds, now: int) -> None:
        by_key: dict[LockName, list[Step]] = {name: [] for name in self.keys}
        promoted = {each.version for each in self.hold_events if each.kind == "acquired"}
        asked: dict[tuple[bytes, bytes], int] = {}
        for call in self._calls_with_log_outcomes():
            if isinstance(call.result, Granted) and call.result.version in promoted:
                if tag_of(call.command) in self.promoted:
                    continue  # granted from the queue: added as a moment below
            for name, step in steps_of(call, self.keys):
                if step.request and step.reply is not None and step.reply[0] == "held":
                    first = asked.setdefault((step.owner, step.request), step.invoked)
                    step = step._replace(invoked=first)  # the reply may date from an earlier try
                asked.setdefault((step.owner, step.request), step.invoked)
                if step.reply != ("not set",) or not self.has_queues:
                    by_key[name].append(step)
        for name, step in self._reentrant_cancellations():
            by_key[name].append(step)
        for moment in self.hold_events:
            kind = "promote" if moment.kind == "acquired" else "expire"
            step = Step(
                kind,
                moment.appended,
                moment.applied,
                owner=moment.owner,
                version=moment.version,
                request=moment.request,
                hold=moment.hold,
            )
            by_key[moment.name].append(step)
        for name in self.keys:
            by_key[name] += self._observable_evictions(by_key[name])
            by_key[name].append(Step("get", now, now, reply=("info", *final.get(name, ()))))
            explained = is_linearizable(by_key[name])
            self.checked += 1
            if explained is None:
                self.undecided += 1
            elif not explained:
                raise Violation(f"{name!r} is not linearizable:\n{format_steps(by_key[name])}")

    def _observable_evictions(self, steps: list[Step]) -> list[Step]:
        """Return the evictions that a step may follow with the same ID. The others only slow the search."""
        returned: dict[tuple[bytes, bytes], list[int]] = defaultdict(list)
        for step in steps:
            returned[step.owner, step.request].append(step.returned)
        return [
            each
            for each in self.evictions
            if len(times := returned[each.owner, each.request]) > 1 and max(times) >= each.invoked
        ]

    def _reentrant_cancellations(self) -> Iterator[tuple[LockName, Step]]:
        """Yield an optional release for each cancellation that may have decremented a reentrancy count.

        A cancellation that ends a hold is among the `hold_events`.
        """
        acquires = [
            each.command for each in self.calls if isinstance(each.command, Acquire | AcquireAll)
        ]
        requested = {(each.owner, each.request): names_of(each) for each in acquires}
        reentered = {(each.owner, each.name) for each in acquires if options_of(each).reentrant}
        for call in self.calls:
            cancel = call.command
            if not isinstance(cancel, Cancel) or not cancel.request:
                continue
            if call.is_rejected or call.result == Cancelled(0):
                continue
            returned = call.returned if call.is_answered else NEVER
            for name in requested[cancel.owner, cancel.request]:
                if (cancel.owner, name) in reentered:
                    yield name, Step("release", call.invoked, returned, owner=cancel.owner)

    def _calls_with_log_outcomes(self) -> Iterator[Call]:
        """Yield the calls that may have taken effect.

        An unanswered call that is tagged and was sent once gets its outcome from the log, which shortens the
        search.
        """
        sent = Counter(tag_of(call.command) for call in self.calls if not call.is_rejected)
        for call in self.calls:
            tag = tag_of(call.command)
            if call.is_rejected:
                continue
            witness = tag if call.first_step is None else call.first_step
            if not call.is_answered and witness is not None and witness not in self.outcomes:
                continue  # no copy has reached the log
            if call.is_answered or tag is None or sent[tag] > 1:
                yield call
            elif tag in self.outcomes:
                yield replace(call, result=self.outcomes[tag][0], returned=self.applied[tag])


def tag_of(command: Operation | Query) -> int | None:
    """Return the call number that the command carries into the log, if any."""
    match command:
        case Acquire() | AcquireAll():
            return tag_in(command.metadata)
        case Break(reason=reason) if reason:
            return int(reason)
    return strings.tag_of(command)


def tag_in(metadata: Metadata) -> int | None:
    """Return the call number in an acquire's metadata, if any."""
    return int(metadata[0][1]) if metadata and metadata[0][0] == TAG else None


def steps_of(call: Call, keys: list[LockName]) -> list[tuple[LockName, Step]]:
    """Convert a call to linearizability steps, one per affected lock. An unanswered step has no reply."""
    command, result = call.command, call.result
    answered = call.is_answered
    returned = call.returned if answered else NEVER
    common: dict[str, Any] = {"invoked": call.invoked, "returned": returned, "call": call.number}
    if call.previous is not None and answered and call.previous.is_answered:
        # The search may leave out a release with REQUEST, so no step can wait for it.
        if not (isinstance(call.previous.command, Release) and call.previous.command.request):
            common["after"] = call.previous.number
    match command:
        case Acquire() | AcquireAll():
            if answered and not _describes_hold(command, result):
                return []
            common |= {"owner": command.owner, "request": command.request}
            common |= {"hold": kind_of(command), "reply": reply_of(result) if answered else None}
            return [(name, Step("acquire", **common)) for name in names_of(command)]
        case Renew() if not answered:
            return []  # no later reply reveals whether it took effect
        case Release(version=version) if version == UNISSUED_TOKEN:
            return []
        case Release(request=request) if request:
            # A copy gets the first reply without taking effect, so it is like a release without a reply.
            common |= {"owner": command.owner, "version": command.version}
            return [(command.name, Step("release", reply=None, **common))]
        case Release() | Renew() | Break():
            reply = reply_of(result) if answered else None
            kind = type(command).__name__.lower()
            owner = b"" if isinstance(command, Break) else command.owner
            step = Step(kind, owner=owner, version=command.version, reply=reply, **common)
            return [(command.name, step)]
        case KeepAlive() if isinstance(result, KeepAliveResult) and result.lost is not None:
            return [
                (name, Step("keep", owner=command.owner, version=version,
                            reply=("lost" if name in result.lost else "kept",), **common))
                for name, version in command.versions
            ]  # fmt: skip
        case GetLock() if answered:
            return [(command.name, Step("get", reply=_info(result), **common))]
        case CheckFencingToken() if answered:
            step = Step("check", version=command.version, reply=(result,), **common)
            return [(command.name, step)]
        case ListLocks() if isinstance(result, LockPage):
            found = {info.name: info for info in result.locks}
            return [
                (name, Step("get", reply=_info(found.get(name)), **common))
                for name in keys
                if name[0] == command.db
            ]
    return [
        (name, Step(**step, **common))
        for name, step in strings.steps_of(command, result if answered else None)
    ]


def _describes_hold(command: Acquire | AcquireAll, result: Any) -> bool:
    """Return whether the reply describes a specific hold at the time of the reply.

    A rejection of a multi-lock acquire does not say which lock was held or lost. A rejection may also name a
    waiter, or no owner, instead of a hold. A timeout may be the remembered reply to an earlier call with the
    same REQUEST.
    """
    match result:
        case Granted():
            return True
        case Lost():
            return isinstance(command, Acquire)
        case Held(version=version):
            return version > 0 and isinstance(command, Acquire)
        case TimedOut(version=version):
            return version > 0 and isinstance(command, Acquire) and not command.request
    return False


def kind_of(command: Operation | Query) -> Kind:
    """Return the type of hold that an acquire requests."""
    options = options_of(command)
    permits = options.permits if options.limit else 1
    closes = options.at_least_ms > 0
    return Kind(
        options.shared, options.limit, permits, options.reentrant, options.wants_slot, closes
    )


def reply_of(result: Any) -> tuple[Any, ...]:
    """Convert a result to the checker's reply tuple: its type, then any owner and fencing token."""
    kind = "granted" if isinstance(result, Granted) else type(result).__name__.lower()
    kind = kind.removesuffix("atholderlimit")  # `ModelChecker` verifies the reason
    if isinstance(result, Released):
        return kind, result.holds
    fields = [getattr(result, each, None) for each in ("owner", "holder", "current", "version")]
    return (kind, *(value for value in fields if value is not None))


def _info(result: LockInfo | None) -> tuple[Any, ...]:
    if result is None:
        return ("nil",)
    if result.owner is not None:
        return ("info", result.owner, result.version)
    return ("info", *(each for hold in result.holders for each in (hold.owner, hold.version)))


def format_steps(steps: list[Step]) -> str:
    """Format the steps as a readable table."""
    lines = [
        f"  {step.invoked / 1e6:10.6f} {step.returned / 1e6 if step.returned < NEVER else NEVER:10.6f} "
        f"{step.kind:<8} {step.owner.decode()} v{step.version} {step.request.decode()} -> {step.reply}"
        for step in sorted(steps, key=lambda step: step.invoked)
    ]
    return "\n".join(lines)
