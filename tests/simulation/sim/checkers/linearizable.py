"""A linearizability checker for the history of one lock, using the same search as porcupine and Knossos.

The algorithm is from Wing and Gong, "Testing and verifying concurrent objects" (1993), with Lowe's cache of
visited states. A history is a set of steps, each with an invocation time and a return time. It is
linearizable if the steps have an order that respects real time, and in which every reply matches the model.

A step without a reply may take effect at any time between its invocation and its return time (usually
`NEVER`), or not at all, so it is valid in any state and may be left out.

A hold whose grant no client saw has fencing token 0 (`UNSEEN`) until a reply reveals it.

The model combines Jepsen's lock models: owner-aware and fenced, reentrant, shared, and semaphore. Grants to
waiters ("promote"), expirations ("expire") and evictions from the reply cache ("evict") are separate steps,
taken from the log. Without a log, each hold has a TTL instead, and may expire at any time after it.
"""

from collections.abc import Callable, Iterator
from itertools import combinations
from typing import Any, NamedTuple

NEVER = 1 << 60
"""The return time of a call that never returned."""
EXPIRY_TOLERANCE_US = 2_000
"""How early an expiration may appear, in microseconds, because timestamps are whole milliseconds."""
STEPS_MAX = 30_000
"""The number of search steps after which a history is undecided."""


class Kind(NamedTuple):
    """The type of hold that an acquire requests. The default is exclusive."""

    shared: bool = False
    limit: int = 0
    permits: int = 1
    reentrant: bool = False
    numbered: bool = False
    """Whether the hold has a semaphore slot. Limits may then differ; the reference model checks the slots."""
    closes: bool = False
    """Whether the hold has a minimum hold time, so that a repeated release may succeed."""


EXCLUSIVE = Kind()


class Step(NamedTuple):
    """One step in a lock's history. `TRANSITIONS` lists the possible replies."""

    kind: str
    invoked: int
    returned: int
    owner: bytes = b""
    version: int = 0
    request: bytes = b""
    reply: tuple[Any, ...] | None = None
    call: int = -1
    after: int = -1
    """The preceding call in the same pipeline, if both got replies."""
    hold: Kind = EXCLUSIVE
    ttl: int = NEVER
    """The hold's minimum lifetime from `invoked`, or NEVER if its expiration is a separate step."""


class Hold(NamedTuple):
    """One owner's hold. Its fencing token exceeds `floor`, the highest token known before the grant."""

    owner: bytes
    version: int
    floor: int = 0
    kind: Kind = EXCLUSIVE
    count: int = 1
    until: int = NEVER
    """The earliest time at which the hold can expire."""


class State(NamedTuple):
    """The model's state during the search. `last` is the highest fencing token known so far."""

    holds: tuple[Hold, ...] = ()
    last: int = 0
    remembered: tuple[tuple[bytes, tuple[Any, ...]], ...] = ()
    """The remembered replies by owner and request ID, oldest first."""
    released: tuple[tuple[bytes, int], ...] = ()
    """The owners and fencing tokens of holds whose release may be repeated."""
    now: int = 0
    """A lower bound on the time of all remaining steps, implied by an assumed expiration."""


FREE = State()
UNSEEN = 0


def _hold_of(state: State, owner: bytes) -> Hold | None:
    for hold in state.holds:
        if hold.owner == owner:
            return hold
    return None


def _is_compatible(state: State, kind: Kind) -> bool:
    """Return whether a new hold of this type is compatible with the current holds."""
    if not state.holds:
        return True
    there = state.holds[0].kind
    if kind.numbered or there.numbered:
        return kind.numbered and there.numbered
    if kind.limit:
        used = sum(hold.kind.permits for hold in state.holds)
        return there.limit == kind.limit and used + kind.permits <= kind.limit
    return kind.shared and there.shared


def _end_of(step: Step) -> int:
    return min(step.invoked + step.ttl, NEVER)


def _added(state: State, step: Step, version: int) -> State:
    hold = Hold(step.owner, version, state.last, step.hold, until=_end_of(step))
    # The owner's earlier grants have ended, so none of them may later get the token of this hold.
    state = _revise_unseen_grants(state, step.owner, ("ended",))
    return state._replace(holds=(*state.holds, hold), last=max(state.last, version))


def _revise_unseen_grants(state: State, owner: bytes, revised: tuple[Any, ...]) -> State:
    """Replace the owner's remembered grants whose fencing token is unknown."""
    remembered = tuple(
        (key, revised if reply == ("granted", UNSEEN) and key.startswith(owner + b"/") else reply)
        for key, reply in state.remembered
    )
    return state._replace(remembered=remembered)


def _changed(state: State, old: Hold, new: Hold | None) -> State:
    holds = tuple(new if hold is old else hold for hold in state.holds)
    return state._replace(holds=tuple(hold for hold in holds if hold is not None))


def _assume_token(state: State, owner: bytes, version: int) -> State | None:
    """Return the state refined so that `owner` holds token `version`, or None if that is impossible."""
    hold = _hold_of(state, owner)
    if hold is None:
        return None
    if hold.version != UNSEEN:
        return state if hold.version == version else None
    if version <= hold.floor:
        return None
    known = _changed(state, hold, hold._replace(version=version))
    known = _revise_unseen_grants(known, owner, ("granted", version))
    return known._replace(last=max(state.last, version))


def _acquire(state: State, step: Step) -> State | None:
    if not step.request:
        return _take(state, step)
    key = step.owner + b"/" + step.request
    for known, earlier in state.remembered:
        if known == key:
            return _repeat_request(state, step, earlier)
    found = _take(state, step)
    if found is None:
        return None
    reply = step.reply or _unseen_reply(state, step)
    return found._replace(remembered=(*found.remembered, (key, reply)))


def _unseen_reply(state: State, step: Step) -> tuple[Any, ...]:
    mine = _hold_of(state, step.owner)
    if mine is not None:
        return ("granted", mine.version)
    if _is_compatible(state, step.hold):
        return ("granted", UNSEEN)
    return ("held", state.holds[0].owner, state.holds[0].version)


def _repeat_request(state: State, step: Step, earlier: tuple[Any, ...]) -> State | None:
    """Handle a repeated REQUEST, which gets the original reply unless the hold has ended."""
    reply = step.reply
    if reply is None:
        return state
    if earlier[0] == "ended":
        mine = _hold_of(state, step.owner)
        return state if reply[0] == "lost" and not (mine and mine.version == reply[1]) else None
    if earlier[0] == "held":
        same = reply[0] == "held" and earlier[1] == reply[1]
        return state if same and earlier[2] in (UNSEEN, reply[2]) else None
    if reply[0] == "granted":
        return (
            _assume_token(state, step.owner, reply[1]) if earlier[1] in (UNSEEN, reply[1]) else None
        )
    if reply[0] == "lost" and earlier[1] in (UNSEEN, reply[1]):
        return _lost(state, step)
    return None


def _evict(state: State, step: Step) -> State:
    """Evict the reply to a REQUEST, so that a later acquire with that ID is executed again."""
    key = step.owner + b"/" + step.request
    return state._replace(remembered=tuple(each for each in state.remembered if each[0] != key))


def _lost(state: State, step: Step) -> State | None:
    assert step.reply is not None
    # The owner may hold the lock again. A grant that no client saw still has a token above its floor.
    return state if _assume_token(state, step.owner, step.reply[1]) is None else None


def _take(state: State, step: Step) -> State | None:
    reply = step.reply
    mine = _hold_of(state, step.owner)
    if reply is None:
        if mine is not None:
            return _counted(state, mine, step)
        return _added(state, step, UNSEEN) if _is_compatible(state, step.hold) else state
    match reply[0]:
        case "granted" if mine is not None:
            found = _assume_token(state, step.owner, reply[1])
            known = _hold_of(found, step.owner) if found is not None else None
            return _counted(found, known, step) if found is not None and known else None
        case "granted":
            fits = _is_compatible(state, step.hold) and reply[1] > state.last
            return _added(state, step, reply[1]) if fits else None
        case "held" | "timedout":
            return _assume_token(state, reply[1], reply[2]) if mine is None else None
        case "lost":
            return _lost(state, step)
    return None


def _counted(state: State, mine: Hold, step: Step) -> State:
    """Merge a repeated acquire into the owner's existing hold."""
    kind = mine.kind._replace(closes=mine.kind.closes or step.hold.closes)
    count, until = mine.count + step.hold.reentrant, max(mine.until, _end_of(step))
    return _changed(state, mine, mine._replace(kind=kind, count=count, until=until))


def _on_hold(state: State, step: Step) -> tuple[State | None, bool]:
    """For a release or renewal, return the state that matches the reply, and whether it took effect.

    An explicit fencing token never matches an unseen grant, because the owner got it from an earlier grant.
    """
    reply = step.reply
    mine = _hold_of(state, step.owner)
    if reply is None:
        return state, mine is not None and step.version in (0, mine.version)
    match reply[0]:
        case "notheld":
            return (state if not state.holds else None), False
        case "notowner":
            return (None if mine else _assume_token(state, reply[1], reply[2])), False
        case "stale":
            found = _assume_token(state, step.owner, reply[1])
            return (found if step.version not in (0, reply[1]) else None), False
        case "released" if _releases_again(state, step):
            return state, False
        case "released" if mine:
            return (_assume_token(state, step.owner, step.version) if step.version else state), True
        case "renewed" if mine and step.version in (0, reply[1]):
            return _assume_token(state, step.owner, reply[1]), True
    return None, False


def _releases_again(state: State, step: Step) -> bool:
    """Return whether the step targets a hold that was already released."""
    mine = _hold_of(state, step.owner)
    if mine is not None and step.version in (0, UNSEEN, mine.version):
        return False
    return any(
        owner == step.owner and step.version in (0, version) for owner, version in state.released
    )


def _release(state: State, step: Step) -> State | None:
    found, took_effect = _on_hold(state, step)
    mine = _hold_of(found, step.owner) if found is not None else None
    if found is None or mine is None or not took_effect:
        return found
    left = mine.count - 1
    if step.reply is not None and step.reply[1:] not in ((), (left,)):
        return None
    after = _changed(found, mine, mine._replace(count=left) if left else None)
    if not left and mine.kind.closes:
        after = after._replace(released=(*after.released, (mine.owner, mine.version)))
    return after


def _renew(state: State, step: Step) -> State | None:
    found, took_effect = _on_hold(state, step)
    mine = _hold_of(found, step.owner) if found is not None else None
    if found is None or mine is None or not took_effect:
        return found
    return _changed(found, mine, mine._replace(until=_end_of(step)))


def _break(state: State, step: Step) -> State | None:
    reply = step.reply
    if reply is None:
        return _without(state, step.version)
    match reply[0]:
        case "notheld":
            return state if not state.holds else None
        case "broken" if len(reply) == 1:
            return _without(state, step.version) if state.holds else None
        case "broken" if not reply[2]:  # the hold had already ended
            return state if step.version or not state.holds else None
        case "broken" if step.version in (0, reply[2]):
            found = _assume_token(state, reply[1], reply[2])
            return _without(found, step.version) if found is not None else None
        case "stale" if step.version not in (0, reply[1]) and state.holds:
            return _assume_token(state, state.holds[0].owner, reply[1])
    return None


def _without(state: State, version: int) -> State:
    """Remove the hold with this fencing token, or all holds if `version` is 0."""
    left = tuple(hold for hold in state.holds if version not in (0, hold.version))
    return state._replace(holds=left)


def _keep(state: State, step: Step) -> State | None:
    holds = _assume_token(state, step.owner, step.version)
    if step.reply == ("kept",):
        return holds
    mine = _hold_of(state, step.owner)
    return state if holds is None or mine is None or mine.version == UNSEEN else None


def _get(state: State, step: Step) -> State | None:
    assert step.reply is not None
    told = step.reply[1:]
    if len(told) != 2 * len(state.holds):
        return None
    found: State | None = state
    for owner, version in zip(told[::2], told[1::2], strict=True):
        found = _assume_token(found, owner, version) if found is not None else None
    return found


def _check(state: State, step: Step) -> State | None:
    current = [hold for hold in state.holds if hold.version in (UNSEEN, step.version)]
    if step.reply == (1,):
        return _assume_token(state, current[0].owner, step.version) if current else None
    return state if all(hold.version == UNSEEN for hold in current) else None


def _expire(state: State, step: Step) -> State | None:
    owners = [step.owner] if step.owner else [hold.owner for hold in state.holds]
    for owner in owners:
        found = _assume_token(state, owner, step.version)
        if found is not None:
            return _without(found, step.version)
    return None


def _promote(state: State, step: Step) -> State | None:
    if (
        _hold_of(state, step.owner)
        or not _is_compatible(state, step.hold)
        or step.version <= state.last
    ):
        return None
    found = _added(state, step, step.version)
    if not step.request:
        return found
    known = step.owner + b"/" + step.request, ("granted", step.version)
    return found._replace(remembered=(*found.remembered, known))


# --- the lock as a string key, whose value is the owner of an exclusive hold ----------------------


def _has_no_single_value(state: State) -> bool:
    """Return whether the lock is shared or a semaphore, and so has no single value."""
    return bool(state.holds) and (state.holds[0].kind.shared or state.holds[0].kind.limit > 0)


def _put(state: State, step: Step) -> State:
    """Set the key. The same value keeps the hold and its fencing token; another value is a new grant."""
    if _hold_of(state, step.owner) is not None:
        return state
    return _added(state._replace(holds=()), step, UNSEEN)


def _set(state: State, step: Step) -> State | None:
    is_wrong = _has_no_single_value(state)
    if step.reply is None:
        return state if is_wrong else _put(state, step)
    if step.reply == ("wrong type",):
        return state if is_wrong else None
    return None if is_wrong else _put(state, step)


def _set_from_key(state: State, step: Step) -> State | None:
    """Set the key from another key (RENAME, COPY), which is a new grant even if the value is the same."""
    return None if _has_no_single_value(state) else _put(state._replace(holds=()), step)


def _set_nx(state: State, step: Step) -> State | None:
    if step.reply is None:
        return state if state.holds else _put(state, step)
    if step.reply == ("not set",):
        return state if state.holds else None
    return None if state.holds else _put(state, step)


def _set_xx(state: State, step: Step) -> State | None:
    if step.reply == ("not set",):
        return None if state.holds else state
    if step.reply is None and not state.holds:
        return state
    return _set(state, step) if state.holds else None


def _has_value(state: State, owner: bytes) -> bool:
    """Return whether the key exists and, if `owner` is not empty, has that value."""
    if not owner:
        return bool(state.holds)
    return not _has_no_single_value(state) and _hold_of(state, owner) is not None


def _read(state: State, step: Step) -> State | None:
    match step.reply:
        case ("nothing",):
            fits = not _has_value(state, step.owner)
        case ("there",) | ("deleted",):
            fits = _has_value(state, step.owner)
        case (_, value):
            fits = _has_value(state, value)
        case _:
            fits = _has_no_single_value(state)
    return state if fits else None


def _delete(state: State, step: Step) -> State | None:
    if step.reply is None:
        return state._replace(holds=()) if _has_value(state, step.owner) else state
    found = _read(state, step)
    return found._replace(holds=()) if found and step.reply[0] == "deleted" else found


def _delex(state: State, step: Step) -> State | None:
    """Delete the key if it has the owner as its value. That is a release, which may be repeated."""
    found, mine = _delete(state, step), _hold_of(state, step.owner)
    if found is None or found.holds or mine is None or not mine.kind.closes:
        return found
    return found._replace(released=(*found.released, (mine.owner, mine.version)))


def _extend(state: State, step: Step) -> State | None:
    """Reset the key's TTL if it has the owner as its value."""
    found = state if step.reply is None else _read(state, step)
    mine = _hold_of(state, step.owner)
    if found is None or mine is None:
        return found
    return _changed(state, mine, mine._replace(until=_end_of(step)))


TRANSITIONS: dict[str, Callable[[State, Step], State | None]] = {
    "acquire": _acquire,
    "release": _release,
    "renew": _renew,
    "break": _break,
    "keep": _keep,
    "get": _get,
    "check": _check,
    "expire": _expire,
    "promote": _promote,
    "evict": _evict,
    "set": _set,
    "set nx": _set_nx,
    "set xx": _set_xx,
    "set anew": _set_from_key,
    "delete": _delete,
    "delex": _delex,
    "extend": _extend,
    "touch": _read,
    "look": _read,
}
"""The transition function for each kind of step. It returns None if the step's reply is impossible.

The possible replies, where v is a fencing token:

    acquire               granted v | held owner v | timedout owner v | lost v
    release               released [holds left] | notheld | notowner holder v | stale v
    renew                 renewed v | notheld | notowner holder v | stale v
    break                 broken [owner v] | notheld | stale v
    keep                  kept | lost
    get                   info owner v [owner v ...] | nil
    check                 1 | 0
    expire, promote       no reply, but the step certainly happened
    evict                 the same
    set, set nx, set xx   set | not set
    set anew              set
    delete, delex         deleted [value] | nothing (with an owner, deletes only that value)
    extend, touch, look   there [value] | nothing

All string steps except "set nx" can also reply "wrong type".
"""


def is_linearizable(
    steps: list[Step], steps_max: int = STEPS_MAX, initial: State = FREE
) -> bool | None:
    """Return whether the steps are linearizable from `initial`, or None if the search hits `steps_max`."""
    return _Search(steps, initial).run(steps_max)


def _is_certain(step: Step) -> bool:
    return step.reply is not None or step.kind in ("expire", "promote", "evict")


class _Search:
    """A depth-first search. `done` is a bit set over `steps`, which lists the certain steps first."""

    def __init__(self, steps: list[Step], initial: State) -> None:
        self.steps = sorted(steps, key=lambda step: (not _is_certain(step), step.invoked))
        self.certain = sum(map(_is_certain, steps))
        self.all = (1 << self.certain) - 1
        self.call_bits = {
            step.call: 1 << at for at, step in enumerate(self.steps) if step.call >= 0
        }
        self.followed = {step.after for step in steps if not _is_certain(step)}
        predecessors = {step.after for step in steps} - {-1}
        self.optional = sum(
            1 << at
            for at in range(self.certain, len(steps))
            if self.steps[at].call not in predecessors
        )
        """The unanswered steps that no other step waits for."""
        self.visited: dict[tuple[int, State], list[int]] = {}
        """For each state and set of other steps, the sets of optional steps with which it was reached."""
        self.initial = initial
        ends = [step.ttl for step in steps] + [hold.until for hold in initial.holds]
        self.is_timed = min(ends, default=NEVER) < NEVER
        """Whether holds can expire without an "expire" step."""

    def run(self, steps_max: int) -> bool | None:
        self.visit(0, self.initial)
        stack = [self.successors(0, self.initial)]
        if not self.all:
            return True
        while stack:
            found = next(stack[-1], None)
            if found is None:
                stack.pop()
                continue
            steps_max -= 1
            if steps_max < 0:
                return None
            if found[0] & self.all == self.all:
                return True
            if self.visit(*found):
                stack.append(self.successors(*found))
        return False

    def visit(self, done: int, state: State) -> bool:
        """Record a search state, and return whether it can lead anywhere new.

        It cannot if the same state was reached with a subset of its optional steps, because an unused step
        may still be left out. Without this rule, the search is exponential in the unanswered steps.
        """
        used = done & self.optional
        earlier = self.visited.setdefault((done ^ used, state), [])
        for each in earlier:
            if each & used == each:
                return False
        earlier.append(used)
        return True

    def successors(self, done: int, state: State) -> Iterator[tuple[int, State]]:
        """Yield each successor of a search state, trying certain steps first, in invocation order."""
        earliest, heads = self.candidates(done)
        if self.is_timed:
            state = _clear_past_times(state, earliest)
        for at in heads:
            step = self.steps[at]
            if step.after in self.call_bits and not done & self.call_bits[step.after]:
                continue
            # An unanswered step that changes nothing can be left out.
            is_idle = at >= self.certain and step.call not in self.followed
            for reading in _observable_states(state, step) if self.is_timed else (state,):
                found = TRANSITIONS[step.kind](reading, step)
                if found is not None and not (is_idle and found == reading):
                    yield done | 1 << at, found

    def candidates(self, done: int) -> tuple[int, list[int]]:
        """Return the earliest return time of the remaining certain steps, and the steps invoked by then."""
        earliest, heads = NEVER, []
        first = (~done & (done + 1)).bit_length() - 1
        last = (done & self.all).bit_length() - 1
        now = self.steps[last].invoked if last >= 0 else 0
        for initial, end in ((first, self.certain), (self.certain, len(self.steps))):
            for at in range(initial, end):
                step = self.steps[at]
                if step.invoked > earliest:
                    break
                if not done >> at & 1 and (at < self.certain or step.returned >= now):
                    heads.append(at)
                    if at < self.certain and step.returned < earliest:
                        earliest = step.returned
        return earliest, heads


def _observable_states(state: State, step: Step) -> Iterator[State]:
    """Yield the states that a step may observe: the current one, and those in which holds have expired."""
    if step.returned < state.now:
        return
    yield state
    due = [
        hold
        for hold in state.holds
        if hold.until < NEVER and hold.until - EXPIRY_TOLERANCE_US < step.returned
    ]
    for count in range(1, len(due) + 1):
        for expired in combinations(due, count):
            holds = tuple(hold for hold in state.holds if hold not in expired)
            latest = max(hold.until for hold in expired) - EXPIRY_TOLERANCE_US
            yield state._replace(holds=holds, now=max(state.now, latest))


def _clear_past_times(state: State, returned: int) -> State:
    """Clear the times that cannot affect steps returning at or after `returned`.

    Equivalent states then compare equal, and are visited only once.
    """
    if state.now and state.now <= returned:
        state = state._replace(now=0)
    for hold in state.holds:
        if 0 < hold.until <= returned + EXPIRY_TOLERANCE_US and hold.until < NEVER:
            state = _changed(state, hold, hold._replace(until=0))
    return state
