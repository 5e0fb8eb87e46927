"""Clients that run commands as ACL users, while other clients change those users' permissions.

They log in and send RESP on the server's own connections. `PermissionChecker` sees every change and when it
was acknowledged, and checks I15, I16, I25 and I61.

Each command adds a unique number to a set, which identifies the command in the log. Clients on database 1
send only scripts that select database 0, which has the sets.
"""

import random
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

from resplock.acl.rules import ALL_COMMANDS
from resplock.operations import (
    AclDelUser,
    AclSetUser,
    Done,
    Eval,
    HSet,
    KeyRule,
    LoadUsersFile,
    Number,
    Numbers,
    Operation,
    Rejected,
    Result,
    SAdd,
    ScriptReply,
    Selector,
    SetString,
    User,
)
from resplock.state.redis.native_read_locks import RELEASE_SCRIPT
from resplock.state.redis.native_strings import NATIVE_SCRIPTS
from resplock.state.table import LockTable
from resplock.types import LockName, key_of, lock_name
from tests.simulation.sim.checkers.entry import AppliedEntry
from tests.simulation.sim.checkers.linearizable import NEVER
from tests.simulation.sim.checkers.logins import LoginChecker
from tests.simulation.sim.environment.local_client import LocalClient
from tests.simulation.sim.environment.world import MS, Violation, exponential_delay

if TYPE_CHECKING:
    from tests.simulation.sim.environment.host import Process
    from tests.simulation.sim.simulation import Simulation

SETS = tuple(lock_name(0, b"set/%d" % number) for number in range(3))
NAMES = (b"ann", b"bob", b"cid")
_SCRIPT = b"return redis.call('sadd', ARGV[2], ARGV[1])"
_SELECTING_SCRIPT = b"redis.pcall('select', 0) " + _SCRIPT
_NATIVE_SCRIPT = NATIVE_SCRIPTS[0][0].encode() + b"-- as a user"
"""A release script. The comment sets it apart from the scripts of other workloads."""
_PUBLISHING_SCRIPT = b"return redis.call('publish', '__lock__:' .. KEYS[1], 'forged') * 0"
"""This needs the same permission, and has the same reply, as `_NATIVE_SCRIPT`."""
_READ_RELEASE_SCRIPT = RELEASE_SCRIPT.encode() + b"-- as a user"
"""It replies `_NOT_RELEASED` only after it has used undeclared keys, which no user may."""
_UNCHECKED_SCRIPTS = (_NATIVE_SCRIPT, _PUBLISHING_SCRIPT, _READ_RELEASE_SCRIPT)
_MEAN_CONNECTION_TIME = 1500 * MS
_EMPTY_DB = 7
READ_LOCK_DB = 8
_NOT_RELEASED = b":0\r\n"
_ADDED = b":1\r\n"


@dataclass(eq=False)
class Call:
    """One command from a user, with the reply that the client received."""

    number: int
    connection: Connection
    name: LockName
    outdated_login: str
    """Why the command must not be admitted; empty if it may."""
    reply: int | Exception | None = None
    outcome: Result | None = None
    """The result according to the log."""

    def check_login(self) -> None:
        """Check a call that its node has admitted."""
        if self.outdated_login:
            raise Violation(f"I61: {self.connection} writes, but {self.outdated_login}")

    def set_reply(self, reply: int | Exception) -> None:
        self.reply = reply


class PermissionChecker:
    """Checks each logged command against the history of its user's permissions."""

    def __init__(self, logins: LoginChecker) -> None:
        self._logins = logins
        self.calls: list[Call] = []
        self.answered: dict[int, int] = {}
        """When each user change was acknowledged, by log index."""
        self._changes: dict[bytes, list[tuple[int, frozenset[LockName]]]] = defaultdict(list)
        """For each user, the log index of every change and the sets that it allows."""
        self._last_change: dict[bytes, int] = {}
        """The log index of the latest change to each existing user."""
        self._from_file: dict[bytes, User] = {}
        """The users of the committed users file."""
        self._latest: dict[Connection, int] = {}
        """The number of each connection's latest logged call."""

    def check_entry(self, entry: AppliedEntry, appended: int, table: LockTable) -> None:
        """Check an entry that was applied for the first time. `appended` is when the leader appended it."""
        commands = zip(entry.operations, entry.outcomes, strict=True)
        for index, (operation, outcome) in enumerate(commands, entry.first):
            match operation:
                case LoadUsersFile(revision, _, users) if outcome == Done():
                    self._load_file(users, index)
                    self._logins.file_committed(revision, index)
                case AclSetUser(user) if user.name in self._from_file:
                    _check_is_rejected(operation, outcome)
                case AclDelUser(names) if self._from_file.keys() & names:
                    _check_is_rejected(operation, outcome)
                case AclSetUser(user, before):
                    assert isinstance(outcome, Numbers)
                    self._check_change(user.name, before, is_done=outcome.values[0] > 0)
                    if outcome.values[0] > 0:
                        self._last_change[user.name] = index
                        self._changed(user.name, user, index)
                case AclDelUser(names):
                    for name in names:
                        if self._last_change.pop(name, 0):
                            self._changed(name, None, index)
                case SAdd(name, (number,)) if name in SETS:
                    call = self._logged(int(number), outcome)
                    self._check_permission(call, index, appended)
                case Eval(user=user, arguments=(number, _)) if user:
                    call = self._logged(int(number), outcome)
                    is_allowed = self._allows(user, call.name)
                    if isinstance(outcome, ScriptReply) and (outcome.resp2 == _ADDED) != is_allowed:
                        raise Violation(f"I15: at {index} {user!r} got {outcome}: {call}")
                    if outcome == ScriptReply(_ADDED):
                        _check_database(call, table)
                case Eval(script) if script in _UNCHECKED_SCRIPTS:
                    self._check_script(operation, outcome, index)

    def _check_script(self, script: Eval, outcome: Result, index: int) -> None:
        """Check that an `UncheckedScript` succeeds only if its user may write its keys."""
        user, name = script.user, script.names[0]
        is_allowed = self._allows(user, lock_name(0, key_of(name)))
        is_allowed &= script.script != _READ_RELEASE_SCRIPT
        if isinstance(outcome, ScriptReply) and (outcome.resp2 == _NOT_RELEASED) != is_allowed:
            raise Violation(f"I15: at {index} {user!r} got {outcome} for {name!r}")

    def _allows(self, user: bytes, name: LockName) -> bool:
        """Return whether the user's latest logged permissions include a set."""
        return name in (self._changes[user] or [(0, frozenset())])[-1][1]

    def _load_file(self, users: Sequence[User], index: int) -> None:
        """Record the changes of a committed users file. `users_files` checks its revision."""
        previous, self._from_file = self._from_file, {user.name: user for user in users}
        for name in previous.keys() - self._from_file.keys():
            self._last_change.pop(name, 0)
            self._changed(name, None, index)
        for user in users:
            self._changed(user.name, user, index)

    def _changed(self, name: bytes, user: User | None, index: int) -> None:
        self._changes[name].append((index, frozenset() if user is None else _sets_of(user)))
        self._logins.changed(name, user, index)

    def _check_change(self, name: bytes, before: int, *, is_done: bool) -> None:
        present = self._last_change.get(name, 0)
        if is_done != (before == present):
            raise Violation(
                f"I16: {name!r} was changed at {present}, but a change based on {before} reports success: "
                f"{is_done}"
            )

    def _logged(self, number: int, outcome: Result) -> Call:
        call = self.calls[number]
        call.check_login()
        if call.outcome is not None:
            raise Violation(f"H10: {call} took effect twice: {outcome}")
        if self._latest.get(call.connection, -1) > number:
            raise Violation(f"H10: {call} took effect after a later call of the same client")
        self._latest[call.connection] = number
        call.outcome = outcome
        return call

    def _check_permission(self, call: Call, index: int, appended: int) -> None:
        """I15: the last change acknowledged before the append, or a later one, must allow the command."""
        user = call.connection.user
        changes = self._changes[user]
        told = max([at for at, _ in changes if self.answered.get(at, NEVER) < appended], default=0)
        if not any(call.name in allowed for at, allowed in changes if at >= told):
            raise Violation(
                f"I15: {call.name!r} is changed at {index} by {user!r}, whose permission was revoked "
                f"at {told}: {changes[-3:]}"
            )

    def check_final_state(self) -> None:
        """Check that every call on an open connection got a reply, and that the replies match the log."""
        for call in self.calls:
            took_effect = call.outcome in (Number(1), ScriptReply(_ADDED))
            if call.reply is None:
                if call.connection.is_open:
                    raise Violation(f"H6: {call} never got a reply")
            elif isinstance(call.reply, Exception):
                code = str(call.reply).split()[0]
                has_run = took_effect or (isinstance(call.outcome, ScriptReply) and code != "ERR")
                if has_run and code != "INDOUBT":
                    raise Violation(f"H5: {call} was rejected, but took effect")
            elif call.reply != 1 or not took_effect:
                raise Violation(f"H5: {call} has a reply that does not match the log")


def _check_is_rejected(operation: Operation, outcome: Result) -> None:
    if not isinstance(outcome, Rejected):
        raise Violation(f"I48: {operation} names a user from the users file, but got {outcome}")


def user_with(name: bytes, allowed: Sequence[LockName]) -> User:
    """Return a user that may write only these sets."""
    keys = tuple([KeyRule(key_of(each)) for each in allowed])
    return User(name, True, selectors=(Selector(ALL_COMMANDS, keys, (b"*",), None),))


def _check_database(call: Call, table: LockTable) -> None:
    """Check that a script added its number to the set in database 0. Nothing removes members."""
    found = table.collections.get(call.name)
    if found is None or b"%d" % call.number not in found.elements:
        raise Violation(f"I25: the script of {call} wrote to a database that it did not select")


def _sets_of(user: User) -> frozenset[LockName]:
    patterns = {rule.pattern for rule in user.selectors[0].keys}
    return frozenset([name for name in SETS if key_of(name) in patterns])


class Connection:
    """One user's connection to a node. It sends commands without waiting for replies."""

    def __init__(self, process: Process, user: bytes, db: int) -> None:
        self.process = process
        self.user = user
        self._db = db
        self._password = b""
        self._client: LocalClient | None = None

    def __repr__(self) -> str:
        return f"{self.user.decode()} on {self.process.id}"

    @property
    def is_open(self) -> bool:
        return not (self.process.is_dead or (self._client and self._client.is_closing()))

    def arrive(self, name: LockName, *, is_script: bool) -> None:
        """Send a new command. Like stock clients, the first one does not wait for the handshake's replies."""
        simulation = self.process.simulation
        if self._client is None:
            self._password = simulation.logins.password_at(self.process, self.user)
            self._client = LocalClient(self.process.frontend)
            self._client.send(self._on_handshake, b"AUTH", self.user, self._password)
            if self._db:
                self._client.send(self._on_handshake, b"SELECT", self._db)
        # A denial waits for all earlier replies, so too many of them would leave few commands in flight.
        user = self.process.gate.auth.get(self.user)
        if not (
            is_script
            or user is None
            or name in _sets_of(user)
            or (simulation.knobs.has_user_stalls and simulation.rng.random() < 0.1)
        ):
            return
        number = len(simulation.rules.calls)
        argv = [b"SADD", key_of(name), number]
        if is_script or self._db:
            argv = [b"EVAL", _SELECTING_SCRIPT if self._db else _SCRIPT, 0, number, key_of(name)]
        call = Call(
            number, self, name, simulation.logins.why_outdated(self.process, self._password)
        )
        simulation.rules.calls.append(call)
        submitted = len(self.process.node.backlog.batch.clients)
        self._client.send(call.set_reply, *argv)
        # A fault may keep it from reaching the log.
        if len(self.process.node.backlog.batch.clients) > submitted:
            call.check_login()

    def _on_handshake(self, reply: object) -> None:
        if reply != b"OK":
            self.close()

    def close(self) -> None:
        if self._client is not None:
            self._client.close()


class UncheckedScript:
    """A script that skips its node's check, as if a revocation had overtaken it."""

    sender = b""

    def arrive(self, process: Process, user: bytes, name: LockName) -> None:
        names = (lock_name(_EMPTY_DB, key_of(name)),)
        script = _PUBLISHING_SCRIPT if name == SETS[0] else _NATIVE_SCRIPT
        call = Eval(script, names, (b"owner",), user=user)
        process.node.submit(self, [call, *_read_lock_release(user)])

    def deliver(self, results: Sequence[Result]) -> None:
        """Ignore the reply: `PermissionChecker` checks the outcome in the log."""

    def abort(self) -> None:
        """Ignore the lost connection."""


def _read_lock_release(user: bytes) -> list[Operation]:
    """Return the commands that create a read lock with two readers, and let a user release one of them."""
    lock, latch = [lock_name(READ_LOCK_DB, key_of(name)) for name in SETS[:2]]
    names, arguments = (lock, lock, lock, lock, latch), (b"0", b"one", b"PUBLISH", b"1")
    return [
        HSet(lock, (b"mode", b"read", b"one", b"1", b"two", b"1")),
        SetString(LockName(lock + b":two:rwlock_timeout:1"), b"1", 1000),
        Eval(_READ_RELEASE_SCRIPT, names, arguments, user=user),
    ]


class UserChange:
    """A connection that changes one user. The change is acknowledged once the node enforces it."""

    sender = b""

    def __init__(self, process: Process, rules: PermissionChecker) -> None:
        self._process = process
        self._rules = rules

    def arrive(self, name: bytes, allowed: Sequence[LockName] | None) -> None:
        """Allow a user to write only these sets, or delete the user if `allowed` is None."""
        node = self._process.node
        if allowed is None:
            node.submit(self, [AclDelUser((name,))])
            return
        known = node.table.users.get(name)
        user = self._process.simulation.logins.with_password(user_with(name, allowed))
        node.submit(self, [AclSetUser(user, known.changed_at if known else 0)])

    def deliver(self, results: Sequence[Result]) -> None:
        """Handle the result of the change."""
        if isinstance(results[0], Numbers) and results[0].values[0] > 0:
            self._answer(results[0].values[1])

    def _answer(self, index: int) -> None:
        world = self._process.world
        if self._process.gate.acl_index >= index:
            self._rules.answered.setdefault(index, world.now)
        elif not self._process.is_dead:
            world.after(1 * MS, self._answer, index)

    def abort(self) -> None:
        """Ignore the lost connection."""


class UserClient:
    """A client that either sends bursts of commands as one user, or changes users.

    Changes stop when the faults do, because a node serves no clients while users change faster than it can
    follow.
    """

    def __init__(self, simulation: Simulation, number: int) -> None:
        self._simulation = simulation
        self._world = simulation.world
        self._rng: random.Random = self._world.rng(f"members/{number}")
        self._user = NAMES[number % len(NAMES)]
        self._is_admin = number % 4 == 3
        self._connection: Connection | None = None
        self._is_stopped = False

    def start(self) -> None:
        """Schedule the next action."""
        knobs = self._simulation.knobs
        mean_us = knobs.user_change_interval if self._is_admin else knobs.user_burst_interval
        self._world.after(exponential_delay(self._rng, mean_us), self._act)

    def stop(self) -> None:
        self._is_stopped = True

    def _act(self) -> None:
        if self._is_stopped:
            return
        if processes := self._simulation.processes():
            if not self._is_admin:
                self._send(processes)
            elif not self._simulation.faults.is_stopped:
                self._change(self._rng.choice(processes))
        self.start()

    def _change(self, process: Process) -> None:
        rng = self._rng
        allowed = None if rng.random() < 0.15 else rng.sample(SETS, rng.choice((0, 1, 2, 3)))
        change = UserChange(process, self._simulation.rules)
        name = rng.choice(NAMES)
        if rng.random() < 0.02:
            name, allowed = b"default", ()  # revokes `requirepass`
        process.call(change.arrive, name, allowed)

    def _send(self, processes: Sequence[Process]) -> None:
        rng = self._rng
        connection = self._connection
        scripts = 0.15 if self._simulation.knobs.has_user_stalls else 0.0
        reconnects = self._simulation.knobs.user_burst_interval / _MEAN_CONNECTION_TIME
        if connection is None or not connection.is_open or rng.random() < reconnects:
            if connection is not None and rng.random() < 0.5:  # its commands may still be queued
                connection.process.call(connection.close)
            process = rng.choice(processes)
            connection = Connection(process, self._user, db=int(rng.random() < scripts))
            self._connection = connection
        if self._simulation.knobs.has_native_calls:
            process = connection.process
            process.call(UncheckedScript().arrive, process, self._user, rng.choice(SETS))
        delay = 0
        for _ in range(rng.choice((1, 1, 2, 4))):
            delay += rng.randrange(1 * MS) + 1
            arrive = partial(connection.arrive, is_script=rng.random() < scripts)
            self._world.after(delay, connection.process.call, arrive, rng.choice(SETS))
