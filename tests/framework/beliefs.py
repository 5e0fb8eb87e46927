"""Check what clients believe: no two of them may believe that they hold conflicting locks.

A *belief* begins when a client is told that it holds a lock. It ends at the client's local deadline, when the
client starts to release the lock, or when it is told of a loss. The rules come from the documentation, and
their input is only what clients sent and were told, so that they cannot share a bug with the server.

    mutual exclusion   beliefs that overlap in time are compatible
    hold exists        the server has every hold that a client believes in
    tokens rise        a grant's token exceeds those of all grants that were reported before its request
    DELAY, ATLEAST     no conflicting belief begins during a lock-delay or a minimum hold time
    no orphan          once every request is answered or canceled, every hold is known to its client

The module is pure. Times are milliseconds on one clock that all clients share, and calls arrive in the order
of their times. A harness calls `Beliefs` with what an SDK told its application, or passes commands and
replies to `belief_reader`, which does so for it.
"""

import enum
import math
from collections.abc import Callable, Hashable, Iterable
from typing import NamedTuple

NEVER = math.inf


class Rule(enum.Enum):
    MUTUAL_EXCLUSION = "mutual exclusion"
    HOLD_EXISTS = "hold exists"
    TOKENS_RISE = "tokens rise"
    DELAY = "DELAY"
    ATLEAST = "ATLEAST"
    NO_ORPHAN = "no orphan"


class Violation(AssertionError):
    def __init__(self, rule: Rule, detail: str) -> None:
        super().__init__(rule, detail)
        self.rule, self.detail = rule, detail

    def __str__(self) -> str:
        return f"{self.rule.value}: {self.detail}"


class Mode(enum.Enum):
    EXCLUSIVE = "exclusive"
    SHARED = "shared"
    SEMAPHORE = "semaphore"


class Hold(NamedTuple):
    """Identifies one client's claim on one lock. Believers that share an owner use the same `client`."""

    client: str
    key: str
    token: int  # 0 if the client was not told one, as after SET NX

    def __str__(self) -> str:
        return f"{self.client}'s hold of {self.key!r} (token {self.token})"


class Terms(NamedTuple):
    """The options of an acquire, and the slot that it was given."""

    mode: Mode = Mode.EXCLUSIVE
    limit: int = 0
    permits: int = 1
    slot: int | None = None
    is_reentrant: bool = False
    delay_ms: float = 0  # with SLOT and without DELAY, the TTL
    at_least_ms: float = 0
    # With ONCLOSE RELEASE, the connection that carried the grant to the client.
    connection: Hashable | None = None


class Asked(NamedTuple):
    """What was known when a request was first sent. Its grant cannot be older."""

    at_ms: float
    highest_token: int


class Belief(NamedTuple):
    terms: Terms
    deadline_ms: float
    min_hold_until_ms: float
    count: int = 1  # the releases that the client has yet to send
    is_lost: bool = False
    excused_ms: float = NEVER  # from this time on, the server may end the hold before its deadline

    def is_active(self, now_ms: float) -> bool:
        """Return whether the client relies on the hold, and is entitled to."""
        return (
            self.count > 0 and not self.is_lost and now_ms < min(self.deadline_ms, self.excused_ms)
        )

    @property
    def delay_until_ms(self) -> float:
        """The earliest end of the lock-delay. A release ends it, even after the hold was lost."""
        if not self.count or not self.terms.delay_ms:
            return -NEVER
        return min(self.deadline_ms, self.excused_ms) + self.terms.delay_ms

    def blocks(self, now_ms: float) -> bool:
        return self.is_active(now_ms) or now_ms < max(self.delay_until_ms, self.min_hold_until_ms)


class Beliefs:
    """The beliefs of all clients. A method raises `Violation` as soon as a rule is broken."""

    def __init__(self) -> None:
        self.held: dict[Hold, Belief] = {}
        self.highest_token = 0
        self._last_exclusive: dict[str, Hold] = {}
        # Excuses that may precede the reply with the grant, by (key, token) and by connection.
        self._broken_ms: dict[tuple[str, int], float] = {}
        self._failed_ms: dict[Hashable, float] = {}

    def copy(self) -> Beliefs:
        new = Beliefs.__new__(Beliefs)
        new.__dict__ = {
            name: each.copy() if type(each) is dict else each for name, each in vars(self).items()
        }
        return new

    # What clients do and are told

    def asking(self, now_ms: float) -> Asked:
        """Call this before an acquire is first sent, and pass the result to `began`.

        An owner that may hold the lock already keeps its token. In that case, pass the result from its
        earliest request that may have been granted.
        """
        return Asked(now_ms, self.highest_token)

    def began(
        self, now_ms: float, hold: Hold, asked: Asked, deadline_ms: float, terms: Terms
    ) -> None:
        """The client was told that it has `hold` until `deadline_ms`. Call this once for each key."""
        if terms.slot is not None and not 0 <= terms.slot < terms.limit:
            raise Violation(Rule.MUTUAL_EXCLUSION, f"{hold} has slot {terms.slot} of {terms.limit}")
        before = self.held.get(hold)
        if before is None and 0 < hold.token <= asked.highest_token:
            raise Violation(
                Rule.TOKENS_RISE,
                f"{hold} was requested after token {asked.highest_token} was granted",
            )
        self.highest_token = max(self.highest_token, hold.token)
        belief = Belief(
            terms, deadline_ms, asked.at_ms + terms.at_least_ms if terms.at_least_ms else -NEVER
        )
        if before is not None:
            belief = _acquired_again(before, belief, now_ms)
        broken_ms = self._broken_ms.get((hold.key, hold.token), NEVER)
        failed_ms = self._failed_ms.get(belief.terms.connection, NEVER)
        self._believe(now_ms, hold, belief._replace(excused_ms=min(broken_ms, failed_ms)))

    def extended(self, now_ms: float, hold: Hold, deadline_ms: float) -> None:
        """The client's deadline has moved, in either direction. A belief that had run out begins again."""
        self._believe(now_ms, hold, self.held[hold]._replace(deadline_ms=deadline_ms))

    def released(self, hold: Hold) -> None:
        """The client is about to release the hold once. An SDK may also do so after a loss."""
        if (belief := self.held.get(hold)) is not None:
            self.held[hold] = belief._replace(count=max(belief.count - 1, 0))

    def canceled(self, hold: Hold) -> None:
        """Like `released`, for a grant that the client cancels unused, so that ATLEAST need not apply."""
        self.released(hold)
        if (belief := self.held.get(hold)) is not None and not belief.count:
            self.held[hold] = belief._replace(min_hold_until_ms=-NEVER)

    def tying(self, hold: Hold, connection: Hashable) -> None:
        """The holder asks to tie its hold to a connection. An earlier tie counts until the reply arrives."""
        belief = self.held[hold]
        if belief.terms.connection is None:
            self.held[hold] = belief._replace(terms=belief.terms._replace(connection=connection))

    def lost(self, hold: Hold) -> None:
        """The client was told that it has lost the hold."""
        if (belief := self.held.get(hold)) is not None:
            self.held[hold] = belief._replace(is_lost=True)

    # The excuses, from "What weakens them" in docs/safety.md. Report each one before it can take effect.

    def broken(self, now_ms: float, key: str, token: int | None = None) -> None:
        """`LOCK.BREAK` ends the hold with `token`, or all that clients know of. DELAY and ATLEAST apply."""
        if token is not None:
            self._broken_ms.setdefault((key, token), now_ms)
        for hold in self.held:
            if hold.key == key and token in (None, hold.token):
                self._excuse(now_ms, hold)
                if hold.token:  # holds without a token cannot be told from later ones
                    self._broken_ms.setdefault((key, hold.token), now_ms)

    def erased(self, now_ms: float, key: str) -> None:
        """A command such as `DEL` ends all holds of the lock, and their DELAY and ATLEAST too."""
        self.broken(now_ms, key)
        for hold, belief in self.held.items():
            if hold.key == key:
                self.held[hold] = belief._replace(
                    terms=belief.terms._replace(delay_ms=0), min_hold_until_ms=-NEVER
                )

    def connection_failed(self, now_ms: float, connection: Hashable) -> None:
        """A connection or its node has failed, which excuses only the holds whose `Terms` name it."""
        assert connection is not None
        self._failed_ms.setdefault(connection, now_ms)
        for hold, belief in self.held.items():
            if belief.terms.connection == connection:
                self._excuse(now_ms, hold)

    # Comparisons with the server

    def active(self, now_ms: float) -> list[Hold]:
        return [hold for hold, belief in self.held.items() if belief.is_active(now_ms)]

    def check_holds_exist(self, now_ms: float, exists: Callable[[Hold], bool]) -> None:
        """`exists` must reflect every reply so far, as `LOCK.CHECK` or the most advanced replica does."""
        for hold in self.active(now_ms):
            if not exists(hold):
                raise Violation(
                    Rule.HOLD_EXISTS, f"{hold} has ended, but the client still relies on it"
                )

    def check_no_orphans(self, holds: Iterable[tuple[str, int, int]]) -> None:
        """Check the server's holds, given as (key, token, reentry count).

        Call this only when every request has been answered or canceled, and every release has been answered.
        """
        known = {(hold.key, hold.token): belief.count for hold, belief in self.held.items()}
        for key, token, count in holds:
            expected = known.get((key, token), 0)
            if count > expected:
                raise Violation(
                    Rule.NO_ORPHAN,
                    f"{key!r} (token {token}) needs {count} releases, but clients know of {expected}",
                )

    def forget_ended(self, now_ms: float, exists: Callable[[Hold], bool]) -> None:
        """Drop the beliefs that no rule needs anymore, so that equal situations have equal `held`."""
        self.held = {
            hold: belief
            for hold, belief in self.held.items()
            if belief.blocks(now_ms) or exists(hold)
        }

    def _excuse(self, now_ms: float, hold: Hold) -> None:
        belief = self.held[hold]
        self.held[hold] = belief._replace(excused_ms=min(belief.excused_ms, now_ms))

    def _believe(self, now_ms: float, hold: Hold, belief: Belief) -> None:
        self.held[hold] = belief
        if not belief.is_active(now_ms):
            return  # the reply came too late to be relied on, so later grants may have overtaken it
        others = [
            (other, each)
            for other, each in self.held.items()
            if other.key == hold.key and other != hold
        ]
        for rule, applies in (
            (Rule.MUTUAL_EXCLUSION, lambda each: each.is_active(now_ms)),
            (Rule.DELAY, lambda each: each.is_active(now_ms) or now_ms < each.delay_until_ms),
            (Rule.ATLEAST, lambda each: each.blocks(now_ms)),
        ):
            rivals = {other: each.terms for other, each in others if applies(each)}
            if _conflicts(belief.terms, list(rivals.values())):
                raise Violation(
                    rule,
                    f"{hold} conflicts with {' and '.join(map(str, rivals))} at {now_ms:.0f} ms",
                )
        self._check_order(hold, belief.terms)

    def _check_order(self, hold: Hold, terms: Terms) -> None:
        """Check what `Asked` cannot show: waiters that asked concurrently hold a lock in token order."""
        last = self._last_exclusive.get(hold.key)
        if not hold.token or hold == last:
            return
        if last is not None and hold.token <= last.token:
            raise Violation(Rule.TOKENS_RISE, f"{hold} follows {last}")
        if terms.mode is Mode.EXCLUSIVE:
            self._last_exclusive[hold.key] = hold


def _acquired_again(before: Belief, new: Belief, now_ms: float) -> Belief:
    """Merge a holder's further grant: the TTL never shrinks, and omitted options keep their values."""
    new = new._replace(min_hold_until_ms=max(before.min_hold_until_ms, new.min_hold_until_ms))
    if not before.count or before.is_lost:
        return new
    # The client relies on its earlier grant only until that grant's deadline or excuse.
    deadline_ms = (
        max(before.deadline_ms, new.deadline_ms) if before.is_active(now_ms) else new.deadline_ms
    )
    terms = new.terms._replace(
        delay_ms=new.terms.delay_ms or before.terms.delay_ms,
        connection=before.terms.connection
        if new.terms.connection is None
        else new.terms.connection,
    )
    return new._replace(
        terms=terms, deadline_ms=deadline_ms, count=before.count + new.terms.is_reentrant
    )


def _conflicts(new: Terms, others: list[Terms]) -> bool:
    if not others:
        return False
    if new.mode is Mode.EXCLUSIVE or any(other.mode is not new.mode for other in others):
        return True
    if new.mode is Mode.SHARED:
        return False
    if new.slot is not None:
        return any(other.slot in (None, new.slot) for other in others)
    everyone = [new, *others]
    return sum(each.permits for each in everyone) > max(each.limit for each in everyone)
