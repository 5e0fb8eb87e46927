"""A model of locks that are stored in hashes and sorted sets, with one element per holder.

`CollectionLockChecker` predicts the reply and the effect of each library script, and reports these
violations:

    I1   a grant while another owner holds the lock
    I2   a new element whose fencing token does not exceed all earlier ones
    I7   a renewal or release that succeeds for a non-holder, or fails for the holder
    I8   a hold that expires early, or outlives its deadline
    I17  an element whose fencing token changes
    I18  a release without its published message, or a message without a release
"""

from collections import defaultdict
from dataclasses import dataclass, field
from itertools import pairwise

from resplock.operations import (
    Break,
    Broken,
    Eval,
    LockEvent,
    PublishedMessage,
    ScriptReply,
    SetUnixOffset,
)
from resplock.state.components.records import Element
from resplock.state.table import LockTable
from resplock.types import LockName, key_of
from tests.simulation.sim.checkers.entry import AppliedEntry
from tests.simulation.sim.environment.world import Violation
from tests.simulation.sim.workloads.library_scripts import (
    EXTEND,
    FORCE,
    GRANTING,
    HASH_SCRIPTS,
    HASHES,
    NAMES,
    READ,
    RELEASE,
    RENEW,
    SORTED_SETS,
    TAKE,
    UNLOCK,
    WRITE,
    WRITER,
    channel,
    is_library_key,
)


@dataclass
class ModelElement:
    """One holder's element. `value` is the hold count in a hash, or the deadline (by TIME) in a sorted
    set."""

    value: int = 0
    since_ms: int = 0
    """When the hold was last acquired or renewed, on the replicated clock."""
    ttl_ms: int = 0
    version: int = 0


@dataclass
class ModelLock:
    """The model of one key: its expiry time and its elements."""

    until_ms: int = 0
    holds: dict[bytes, ModelElement] = field(default_factory=dict)


class CollectionLockChecker:
    """Checks each applied entry against the model."""

    def __init__(self, *, ends_are_prompt: bool) -> None:
        """ends_are_prompt: whether each entry processes all expirations that are due at its timestamp."""
        self.outcomes: dict[int, ScriptReply] = {}
        """The result of each logged call, by call number."""
        self.versions: set[tuple[LockName, bytes, int]] = set()
        """The lock, owner and fencing token of every element that ever existed."""
        self.held: dict[LockName, list[tuple[int, frozenset[bytes]]]] = defaultdict(list)
        """For each lock, the virtual time of every change of owners, with the new owners."""
        self.latches: dict[LockName, tuple[int, int]] = {}
        """The stored reply of each release and its expiry time, by latch key."""
        self._ends_are_prompt = ends_are_prompt
        self._locks = {name: ModelLock() for name in (*HASHES, *SORTED_SETS)}
        self._stamp_ms = 0
        self._added: list[tuple[LockName, bytes, ModelElement]] = []
        """The elements that the current entry added, in order."""
        self._released: list[bytes] = []
        """The channels of the locks that the current entry released, in order."""
        self._last_version = 0

    def check_entry(self, entry: AppliedEntry, table: LockTable) -> None:
        """Check an entry that was applied for the first time."""
        self._stamp_ms, self._added, self._released = entry.stamp_ms, [], []
        for lock in self._locks.values():
            if lock.until_ms <= entry.stamp_ms:
                lock.holds.clear()
        for operation, outcome in zip(entry.operations, entry.outcomes, strict=True):
            if isinstance(operation, Break) and isinstance(outcome, Broken):
                if operation.name in self._locks:
                    self._locks[operation.name].holds.clear()
            elif isinstance(operation, SetUnixOffset):
                # Deadlines by TIME pass during an outage. `SafetyChecker` checks its length.
                for name in SORTED_SETS:
                    for hold in self._locks[name].holds.values():
                        hold.since_ms -= operation.outage_ms
            elif isinstance(operation, Eval) and isinstance(outcome, ScriptReply):
                if operation.script in NAMES:
                    self._check_call(operation, outcome)
        self._check_events(entry)
        for name, lock in self._locks.items():
            self._compare(name, lock, table)
            owners = frozenset(lock.holds)
            if not self.held[name] or self.held[name][-1][1] != owners:
                self.held[name].append((entry.now, owners))

    # --- modeling the scripts ---------------------------------------------------------------------

    def _check_call(self, operation: Eval, outcome: ScriptReply) -> None:
        """Run a script on the model, and check that the real reply matches."""
        number = int(operation.arguments[-1])
        if number in self.outcomes:
            raise Violation(f"H10: {operation} took effect twice")
        self.outcomes[number] = outcome
        lock = self._locks[operation.names[0]]
        before, answered = f"{lock}", script_reply(outcome)
        if operation.script in HASH_SCRIPTS:
            wanted = self._run_on_hash(operation, lock)
        else:
            now_ms = abs(answered or 0)
            is_done = self._run_on_sorted_set(operation, lock, now_ms)
            wanted = now_ms if is_done else -now_ms
        if answered != wanted:
            rule = "I1" if operation.script in GRANTING else "I7"
            asked = f"{NAMES[operation.script]} {operation.names[0]!r} {operation.arguments}"
            raise Violation(
                f"{rule}: {asked} at {self._stamp_ms} ms returned {answered}, expected {wanted}: {before}"
            )

    def _run_on_hash(self, operation: Eval, lock: ModelLock) -> int | None:
        name, owner = operation.names[0], operation.arguments[1]
        if operation.script == RELEASE:
            return self._release(operation, lock)
        if operation.script == FORCE:
            return self._free(name, lock)
        if operation.script == RENEW and owner not in lock.holds:
            return 0
        if lock.holds and owner not in lock.holds:
            return lock.until_ms - self._stamp_ms
        ttl_ms = int(operation.arguments[0])
        lock.until_ms = self._stamp_ms + ttl_ms
        times = lock.holds[owner].value if owner in lock.holds else 0
        self._put(name, owner, times + (operation.script == TAKE), ttl_ms)
        return 1 if operation.script == RENEW else None

    def _release(self, operation: Eval, lock: ModelLock) -> int | None:
        _, ttl_ms, owner, _, latch_ttl_ms, *_ = operation.arguments
        latch = operation.names[2]
        answered, until_ms = self.latches.get(latch, (0, 0))
        if until_ms > self._stamp_ms:
            return answered
        if owner not in lock.holds:
            return None
        lock.holds[owner].value -= 1
        lock.until_ms = self._stamp_ms + int(ttl_ms)
        is_last = 0 if lock.holds[owner].value else self._free(operation.names[0], lock)
        self.latches[latch] = is_last, self._stamp_ms + int(latch_ttl_ms)
        return is_last

    def _free(self, name: LockName, lock: ModelLock) -> int:
        """Delete a hash lock and expect its release message. Return 1 if it was held, else 0."""
        if not lock.holds:
            return 0
        lock.holds.clear()
        self._released.append(key_of(channel(name)))
        return 1

    def _run_on_sorted_set(self, operation: Eval, lock: ModelLock, now_ms: int) -> bool:
        """Run a sorted-set script on the model, and return whether it succeeded."""
        name, holds = operation.names[0], lock.holds
        ttl_ms, owner = int(operation.arguments[0]), operation.arguments[1]
        if operation.script in (READ, WRITE):
            self._purge(lock, now_ms)
        if operation.script == WRITE:
            is_allowed = not holds.keys() - {owner, WRITER}
        else:
            is_allowed = WRITER not in holds if operation.script == READ else owner in holds
        if not is_allowed:
            return False
        if operation.script == UNLOCK:
            for each in (owner, WRITER):
                holds.pop(each, None)
        else:
            self._put(name, owner, now_ms + ttl_ms, ttl_ms)
            if operation.script == WRITE or (operation.script == EXTEND and WRITER in holds):
                self._put(name, WRITER, now_ms + ttl_ms, ttl_ms)
        left_ms = max([each.value for each in holds.values()], default=now_ms) - now_ms
        lock.until_ms = self._stamp_ms + left_ms
        if left_ms <= 0:
            holds.clear()
        return True

    def _purge(self, lock: ModelLock, now_ms: int) -> None:
        """Remove the members that have expired according to TIME, which may run at most 0.1% fast."""
        for owner, hold in list(lock.holds.items()):
            if hold.value <= now_ms:
                del lock.holds[owner]
                early_ms = hold.since_ms + hold.ttl_ms - self._stamp_ms
                if early_ms > hold.ttl_ms / 1000 + 1:
                    raise Violation(f"I8: {owner!r} loses its lock {early_ms} ms too early")

    def _put(self, name: LockName, owner: bytes, value: int, ttl_ms: int) -> None:
        """Add an element, or update it while keeping its fencing token."""
        hold = self._locks[name].holds.get(owner)
        if hold is None:
            hold = self._locks[name].holds[owner] = ModelElement()
            self._added.append((name, owner, hold))
        hold.value, hold.since_ms, hold.ttl_ms = value, self._stamp_ms, ttl_ms

    # --- checking events and state ----------------------------------------------------------------

    def _check_events(self, entry: AppliedEntry) -> None:
        """Check that each new element has a new fencing token, and each release has its message."""
        messages = [each.channel for each in entry.events if isinstance(each, PublishedMessage)]
        # `acl_users` checks the scripts that publish on the server's channels.
        messages = [channel for channel in messages if not channel.startswith(b"__lock__:")]
        if messages != self._released:
            raise Violation(
                f"I18: entry {entry.first} releases {self._released}, but publishes {messages}"
            )
        events = [each for each in entry.events if isinstance(each, LockEvent)]
        told = []
        for event in events:
            if event.kind == "acquired":
                if is_library_key(event.name) and event.version <= self._last_version:
                    raise Violation(f"I2: {event} follows fencing token {self._last_version}")
                self._last_version = max(event.version, self._last_version)
                if event.name in self._locks:
                    told.append(event)
        if [(each.name, each.owner) for each in told] != [each[:2] for each in self._added]:
            raise Violation(f"entry {entry.first} adds {self._added}, but has the events {told}")
        for event, (name, owner, hold) in zip(told, self._added, strict=True):
            hold.version = event.version
            self.versions.add((name, owner, event.version))
        for event in events:
            if event.name not in self._locks or event.kind == "del":
                continue
            if not self.has_existed(event.name, event.owner, event.version):
                raise Violation(f"I17: {event} refers to an element that never existed")

    def has_existed(self, name: LockName, owner: bytes, version: int) -> bool:
        """Return whether this element ever existed."""
        return (name, owner, version) in self.versions

    def was_held(self, name: LockName, owner: bytes, since: int, until: int) -> bool:
        """Return whether another owner held the lock between the virtual times `since` and `until`."""
        spans = pairwise([*self.held[name], (until + 1, frozenset[bytes]())])
        return any(
            begin <= until and end >= since and owners - {owner}
            for (begin, owners), (end, _) in spans
        )

    def _compare(self, name: LockName, lock: ModelLock, table: LockTable) -> None:
        """Check that the key's elements, fencing tokens and expiry time match the model."""
        there, elements = table.locks.get(name), elements_of(table, name)
        if there is not None and 0 < there.next_deadline_ms <= self._stamp_ms:
            if self._ends_are_prompt:
                raise Violation(f"I8: {name!r} has not expired at {self._stamp_ms} ms: {there}")
            there, elements = None, []
        held = {owner: (int(each.value), each.version) for owner, each in elements}
        wanted = {owner: (each.value, each.version) for owner, each in lock.holds.items()}
        if held != wanted:
            raise Violation(f"I17: at {self._stamp_ms} ms {name!r} has {held}, expected {wanted}")
        if there is not None and there.next_deadline_ms != lock.until_ms:
            raise Violation(
                f"I8: {name!r} expires at {there.next_deadline_ms}, expected {lock.until_ms}"
            )


def elements_of(table: LockTable, name: LockName) -> list[tuple[bytes, Element]]:
    """Return the elements of a hash or sorted set, or an empty list if the key does not exist."""
    found = table.collections.get(name)
    return [*found.elements.items()] if found is not None else []


def script_reply(outcome: ScriptReply) -> int | None:
    """Return a script's reply as an integer or None. Raises Violation for any other reply."""
    if outcome.resp2[:1] == b":":
        return int(outcome.resp2[1:])
    if outcome.resp2 != b"$-1\r\n":
        raise Violation(f"a script failed: {outcome}")
    return None
