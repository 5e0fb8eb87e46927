"""Clients that lock like Redisson and Symfony Lock, with scripts on hashes and sorted sets.

Each client holds one lock at a time. It may reenter, renew and release the lock, or let it expire. Under an
exclusive lock, it gets the fencing token with LOCK.GET and writes to a resource. It retries an unanswered
release with the same latch key.

`FollowerHolder` and `LeaderPoller` set up a stale rejection: the holder releases a lock under the new leader,
while the poller still tries to acquire it on the isolated one. Ordinary clients rarely get there. Replies are
sent in order, so the first write on the isolated leader delays all later rejections until it steps down.
"""

import random
from typing import TYPE_CHECKING

from msgspec.structs import replace

from resplock.operations import (
    Break,
    Broken,
    Eval,
    GetLock,
    KeepAlive,
    KeepAliveResult,
    LockInfo,
    NotHeld,
    Operation,
    Query,
    Result,
    ScriptReply,
)
from resplock.types import LockName
from tests.simulation.sim.checkers.elements import CollectionLockChecker, script_reply
from tests.simulation.sim.checkers.history import Call
from tests.simulation.sim.environment.world import MS, Violation, exponential_delay
from tests.simulation.sim.workloads.clients import Connection, Resource
from tests.simulation.sim.workloads.library_scripts import (
    EXTEND,
    FORCE,
    GRANTING,
    HASHES,
    READ,
    RELEASE,
    RENEW,
    SORTED_SETS,
    TAKE,
    UNLOCK,
    WRITE,
    channel,
    is_success,
    latch,
)

if TYPE_CHECKING:
    from tests.simulation.sim.environment.host import Process
    from tests.simulation.sim.simulation import Simulation

_TTLS_MS = (150, 400, 1_500, 5_000)
_LATCH_TTL_MS = 4_000
_TIMEOUT = 1_000 * MS


class LibraryCalls:
    """The calls of all library clients, and the checks on their replies."""

    def __init__(self, rules: CollectionLockChecker) -> None:
        self.rules = rules
        self.resources = {name: Resource() for name in (*HASHES, *SORTED_SETS)}
        self.made: list[Call] = []

    def call(self, command: Operation | Query, now: int) -> Call:
        """Record a call. A script gets the call number as its last argument."""
        if isinstance(command, Eval):
            number = b"%d" % len(self.made)
            command = replace(command, arguments=(*command.arguments, number))
        call = Call(len(self.made), 0, command, now)
        self.made.append(call)
        return call

    def check_final_state(self) -> None:
        """Check that every reply matches the log, and that no fenced update was lost."""
        for call in self.made:
            outcome = self.rules.outcomes.get(call.number)
            if outcome is not None:
                if call.is_rejected or (
                    isinstance(call.result, ScriptReply) and call.result != outcome
                ):
                    raise Violation(f"H5: {call}, but the log has {outcome}")
            elif isinstance(call.result, ScriptReply):
                self._check_read(call)
        for name, resource in self.resources.items():
            if resource.lost:
                raise Violation(f"H8: {resource.lost} fenced updates of {name!r} were lost")

    def _check_read(self, call: Call) -> None:
        """H1: a reply without a log entry must be a rejection that was true at some time during the call."""
        assert isinstance(call.command, Eval)
        assert isinstance(call.result, ScriptReply)
        script, names, owner = call.command.script, call.command.names, call.command.arguments[1]
        answer = script_reply(call.result)
        if script == RELEASE and self.rules.latches.get(names[2], (None, 0))[0] == answer:
            return
        if is_success(script, answer):
            raise Violation(f"H1: {call} is not in the log")
        if script in GRANTING:
            if not self.rules.was_held(names[0], owner, call.invoked, call.returned):
                raise Violation(
                    f"H1: {call}, but no other owner held the lock: {self.rules.held[names[0]]}"
                )


class LibraryClient:
    """One client of a lock library."""

    def __init__(self, simulation: Simulation, number: int) -> None:
        self._simulation = simulation
        self._world = simulation.world
        self._calls = simulation.libraries
        self._rng: random.Random = self._world.rng(f"libraries/{number}")
        self._owner = b"c%d" % number
        self._connection: Connection | None = None
        self._call: Call | None = None
        """The call that is awaiting its reply."""
        self._held: LockName | None = None
        self._wants_version = False
        self._retry: Eval | None = None
        """An unanswered release, to be retried."""
        self._turn = 0
        self._is_stopped = False

    def start(self) -> None:
        self._schedule_next()

    def stop(self) -> None:
        self._is_stopped = True

    def _schedule_next(self) -> None:
        self._call = None
        self._turn += 1
        self._world.after(exponential_delay(self._rng, 120 * MS), self._act, self._turn)

    def _act(self, turn: int) -> None:
        if turn != self._turn or self._is_stopped:
            return
        connection = self._connected()
        if connection is None:
            self._schedule_next()
            return
        self._call = self._calls.call(self._choose(), self._world.now)
        connection.send([self._call])
        self._turn += 1
        self._world.after(_TIMEOUT, self._on_timeout, self._turn)

    def _connected(self) -> Connection | None:
        """Return a connection to a running process, occasionally switching to another."""
        processes = [each for each in self._simulation.processes() if self._may_use(each)]
        connection = self._connection
        is_usable = (
            connection and not connection.process.is_dead and self._may_use(connection.process)
        )
        if not is_usable or self._rng.random() < 0.05:
            self._disconnect()
            if processes:
                self._connection = Connection(self, self._rng.choice(processes))
        return self._connection

    def _may_use(self, process: Process) -> bool:
        return True

    def _disconnect(self) -> None:
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    # --- choosing commands ------------------------------------------------------------------------

    def _choose(self) -> Operation | Query:
        rng = self._rng
        if self._retry is not None:
            again, self._retry = self._retry, None
            return again
        if self._held is None:
            name = rng.choice((*HASHES, *SORTED_SETS))
            dice = rng.random()
            if dice < 0.02:
                return Break(name)
            if dice < 0.04 and name in HASHES:
                return Eval(FORCE, (name, channel(name)), (b"0", self._owner))
            return self._acquire(name)
        if self._wants_version:
            self._wants_version = False
            return GetLock(self._held)
        dice = rng.random()
        if dice < 0.15:
            return self._acquire(self._held)
        if dice < 0.45:
            script = RENEW if self._held in HASHES else EXTEND
            return Eval(script, (self._held,), (self._ttl(), self._owner))
        if dice < 0.5:
            return KeepAlive(self._owner, 20_000)  # must not renew hashes or sorted sets
        if dice < 0.6:
            self._change_owner()
            return GetLock(rng.choice(HASHES))
        return self._release(self._held)

    def _ttl(self) -> bytes:
        return b"%d" % self._rng.choice(_TTLS_MS)

    def _acquire(self, name: LockName) -> Eval:
        script = TAKE
        if name in SORTED_SETS:
            script = WRITE if self._rng.random() < 0.5 else READ
        return Eval(script, (name,), (self._ttl(), self._owner))

    def _release(self, name: LockName) -> Eval:
        if name in SORTED_SETS:
            return Eval(UNLOCK, (name,), (b"0", self._owner))
        keys = name, channel(name), latch(len(self._calls.made))
        words = b"0", self._ttl(), self._owner, b"PUBLISH", b"%d" % _LATCH_TTL_MS
        return Eval(RELEASE, keys, words)

    def _change_owner(self) -> None:
        """Switch to a new owner name, and leave the current lock to expire."""
        self._held, self._wants_version = None, False
        self._owner += b"'"

    # --- handling replies -------------------------------------------------------------------------

    def answered(self, answers: list[tuple[Call, Result]]) -> None:
        """Handle a reply and schedule the next command, on a new connection after an error."""
        [(call, result)] = answers
        call.result, call.returned = result, self._world.now
        if call is not self._call:
            return
        if isinstance(result, ScriptReply) and isinstance(call.command, Eval):
            self._process_reply(call.command, script_reply(result))
        elif isinstance(result, LockInfo) and result.owner == self._owner:
            self._use_resource(result)
        elif not isinstance(result, LockInfo | KeepAliveResult | Broken | NotHeld | None):
            self._handle_in_doubt(call)
            self._disconnect()
        self._schedule_next()

    def _process_reply(self, command: Eval, answer: int | None) -> None:
        script, was_done = command.script, is_success(command.script, answer)
        if script in GRANTING:
            if was_done:
                self._wants_version = self._held is None and script != READ
                self._held = command.names[0]
        elif script == RELEASE:
            self._held = self._held if answer == 0 else None
        elif script == UNLOCK or not was_done:
            self._held = None

    def _use_resource(self, info: LockInfo) -> None:
        """Read the lock's resource, and write it back after a random delay, even if the lock is lost."""
        if not self._calls.rules.has_existed(info.name, self._owner, info.version):
            raise Violation(f"H2: {info} has a fencing token that was never granted")
        resource = self._calls.resources[info.name]
        read = resource.read(info.version)
        if read is not None:
            takes = exponential_delay(self._rng, 100 * MS)
            self._world.after(takes, resource.write, info.version, read)

    def _handle_in_doubt(self, call: Call) -> None:
        """Handle an unknown outcome: retry a release, and otherwise leave the lock to expire."""
        command = call.command
        if isinstance(command, Eval) and command.script == RELEASE:
            self._retry = replace(command, arguments=command.arguments[:-1])
        elif isinstance(command, Eval):
            self._change_owner()

    def _on_timeout(self, turn: int) -> None:
        if turn == self._turn and self._call is not None:
            self._disconnect()
            self._handle_in_doubt(self._call)
            self._schedule_next()

    def disconnected(self) -> None:
        """Treat any pending call as in doubt."""
        self._connection = None
        if self._call is not None:
            self._handle_in_doubt(self._call)
            self._schedule_next()


class FollowerHolder(LibraryClient):
    """Acquires and releases one hash lock through followers, so it never writes to an isolated leader."""

    def _may_use(self, process: Process) -> bool:
        return not process.core.is_leader

    def _choose(self) -> Operation | Query:
        return self._release(HASHES[0]) if self._held else self._acquire(HASHES[0])

    def _ttl(self) -> bytes:
        return b"%d" % max(_TTLS_MS)

    def _handle_in_doubt(self, call: Call) -> None:
        """Release next, because a hold that is left to expire would keep the lock busy for seconds."""
        self._held = HASHES[0]


class LeaderPoller(LibraryClient):
    """Tries to acquire the lock of `FollowerHolder` on a node that considers itself the leader.

    Its own holds expire after 1 ms, so that it never has to send a release.
    """

    def _may_use(self, process: Process) -> bool:
        return process.core.is_leader

    def _choose(self) -> Operation | Query:
        return self._acquire(HASHES[0])

    def _ttl(self) -> bytes:
        return b"1"


def make_client(simulation: Simulation, number: int) -> LibraryClient:
    """Create the library client with this number, of the type that the knobs select."""
    if not simulation.knobs.has_library_rivals:
        return LibraryClient(simulation, number)
    return LeaderPoller(simulation, number) if number % 2 else FollowerHolder(simulation, number)
