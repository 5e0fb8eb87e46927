"""What each user may do, as the connections of this node need it.

I/O layer, but without any I/O. Connections of one user share an `Access`. It is replaced when the user
changes, so that nothing has to be looked up for each command. A user with full access costs nothing. For most
others, one dict has the commands and one function the keys that the fast paths need.
"""

from __future__ import annotations

from collections.abc import Callable
from hmac import compare_digest
from itertools import islice
from typing import Final

from msgspec.structs import replace

from resplock import levels, limits
from resplock.acl.permissions import Denial, Permissions
from resplock.acl.rules import FULL_ACCESS, password_hash
from resplock.errors import CommandError
from resplock.node import Node
from resplock.operations import (
    CallFunction,
    Evaluate,
    Execute,
    GetLock,
    GetSorted,
    KeepAlive,
    ListKeys,
    ListLocks,
    Operation,
    Query,
    ScanKeys,
    SortElements,
    User,
)
from resplock.redis import sorting
from resplock.resp.access import CATALOGUE, channels_of, keys_of
from resplock.resp.commands import COMMANDS, Bound, Call, Command, Group, Route
from resplock.resp.flags import Flag
from resplock.resp.keys import KeySpec
from resplock.server.clients.binders import PROPOSALS, QUERIES, Binders
from resplock.server.clients.claims import Claims
from resplock.server.clients.rate_limit import RateLimit
from resplock.state.table import LockTable
from resplock.types import LockName, key_of, lock_name

DEFAULT: Final = b"default"
"""The user of everybody who names no other."""

_CHECKED_IN_LOG: Final = (Evaluate, CallFunction, KeepAlive)
"""They use keys that are not known before."""
_NAMING_THEIR_USER: Final = (*_CHECKED_IN_LOG, ListLocks, ListKeys, ScanKeys)
_ONE_KEY: Final = (KeySpec(1),)


class Access:
    """What the connections of one user may do."""

    __slots__ = (
        "_claims",
        "_commands",
        "has_full_access",
        "is_free",
        "level",
        "may_use_key",
        "permissions",
        "proposals",
        "queries",
        "rules_at",
        "user",
    )

    def __init__(self, user: User, former: Access | None = None, level: int = levels.FIRST) -> None:
        """former: what the user could do before its last change, if this node knows. level: the feature level
        of the cluster.
        """
        self.user = user
        self.level = level
        self.rules_at = user.changed_at
        """The log index at which the user's permissions changed last. A new password changes none."""
        if former is not None and _has_same_permissions(user, former.user):
            self.rules_at = former.rules_at
        self.permissions = Permissions(user)
        self.has_full_access = self.permissions.has_full_access
        """Whether the user may call every command on every key and channel."""
        bounds = user.bounds
        has_bounds = bool(bounds.commands or bounds.locks or bounds.waiters)
        self.is_free = self.has_full_access and not has_bounds
        """Whether no command has to be checked."""
        self.proposals: Binders = PROPOSALS[level]
        """The commands that the fast paths may bind, if `may_use_key` allows their first argument."""
        self.queries: Binders = QUERIES[level]
        self.may_use_key: Callable[[bytes], bool] | None = None
        """Returns whether the fast paths may use a key; None if they may use all keys."""
        self._commands = RateLimit(bounds.commands)
        self._claims = (
            Claims(bounds.locks, bounds.waiters) if bounds.locks or bounds.waiters else None
        )
        if has_bounds:
            self.queries, self.proposals = {}, {}
        elif not self.has_full_access:
            self.queries = {}
            self.may_use_key = self.permissions.simple_keys or _never
            self.proposals = self._allowed_proposals()

    def _allowed_proposals(self) -> Binders:
        return {
            name: bind
            for name, bind in PROPOSALS[self.level].items()
            if (command := COMMANDS[name.upper()]).key_specs == _ONE_KEY
            if command.group is not Group.SCRIPTING
            if not self.permissions.denial(CATALOGUE[command.full_name], [name], (), ())
        }

    def count_command(
        self,
        stamp_ms: int,
        connection_id: int,
        command: Command,
        argv: list[bytes],
        db: int,
        table: LockTable,
    ) -> None:
        """Count a command towards those that the user may send in one second. Raises BUSY.

        Each lock that exists may be renewed and released in spite of the limit, and clients may prepare for
        that. Else a loop of other commands would lose the locks of the same user.
        """
        most = self.user.bounds.commands
        if not most or self._commands.take(stamp_ms):
            return
        if _prepares(command) and self._commands.spare_preparation(connection_id):
            return
        if command.route is Route.LOG:
            names = [lock_name(db, use.key) for use in keys_of(command, argv)]
            if command.name == "LOCK.KEEPALIVE" and command.has_arity(argv):
                # One stands for all of the owner.
                names = list(islice(table.owners.any_of(argv[1]), 1))
            elif command.group is Group.SCRIPTING:
                names = _in_any_database(table, names)
            if None not in map(table.locks.get, names) and self._commands.spare(names):
                return
        raise _exceeds(self.user, f"{most} commands a second on each node")

    def denial(self, command: Command, argv: list[bytes]) -> Denial | None:
        """Return why the user may not make a call, or None if it may."""
        if self.has_full_access:
            return None
        subject = CATALOGUE[command.full_name]
        return self.permissions.denial(
            subject,
            argv[len(command.words) - 1 :],
            keys_of(command, argv),
            channels_of(command, argv),
        )

    def admit(self, bound: Bound, node: Node) -> Bound:
        """Return what the user may ask of the node. Raises BUSY if it would have too many locks or places."""
        if self._claims is not None and not isinstance(bound, Call | Query):
            if exceeded := self._claims.add(node, bound):
                raise _exceeds(self.user, exceeded)
        return self._in_the_name_of(bound)

    def _in_the_name_of(self, bound: Bound) -> Bound:
        """Return an operation that names the user, if the keys that it uses are not known before.

        Raises CommandError if it needs the permission to read all keys.
        """
        if self.has_full_access:
            return bound
        if isinstance(bound, SortElements | GetSorted) and (denied := sorting.denial(bound)):
            command = CATALOGUE["sort" if isinstance(bound, SortElements) else "sort_ro"]
            if not self.permissions.may_read_all(command):
                raise CommandError(denied)
        if isinstance(bound, GetLock | ListLocks) and self._hides_addresses:
            bound = replace(bound, hides_addresses=True)
        return (
            replace(bound, user=self.user.name) if isinstance(bound, _NAMING_THEIR_USER) else bound
        )

    def allows_still(self, former: Access, command: Command, argv: list[bytes]) -> bool:
        """Return whether a call that was made by former permissions may go on as it is."""
        if self.denial(command, argv) is not None:
            return False
        try:
            bound = command.bind(argv, 0)
        except CommandError:
            return True  # it was refused for that
        try:
            made, now = former._in_the_name_of(bound), self._in_the_name_of(bound)
        except CommandError:
            return False
        # It goes by the permissions at its own log index: see `name_user`.
        if isinstance(made, _CHECKED_IN_LOG) and isinstance(now, _CHECKED_IN_LOG):
            now = replace(now, user=made.user)
        return made == now

    def name_user(self, operation: Operation) -> Operation:
        """Return an operation that was bound by former permissions, to be checked when it is applied if that
        is needed now. With full access, it named no user."""
        if self.has_full_access:
            return operation
        if isinstance(operation, Execute):
            return replace(operation, steps=tuple(map(self.name_user, operation.steps)))
        if isinstance(operation, _CHECKED_IN_LOG) and not operation.user:
            return replace(operation, user=self.user.name)
        return operation

    @property
    def _hides_addresses(self) -> bool:
        """Whether the user may not know where clients are: it may not call CLIENT LIST."""
        return self.permissions.denial(CATALOGUE["client|list"], [b"LIST"], (), ()) is not None

    def may_see(self, key: bytes) -> bool:
        """Return whether the user may know what happens to a key."""
        return self.has_full_access or self.permissions.may_read(key)


def _prepares(command: Command) -> bool:
    """Return whether lock libraries may need a command before they can renew or release a lock."""
    if command.group is Group.CONNECTION:
        return Flag.ADMIN not in command.flags
    return command.full_name in ("lock.watch", "script|load")


def _in_any_database(table: LockTable, names: list[LockName]) -> list[LockName]:
    """Return a script's keys in a database that has all of them, if any: the script can call SELECT."""
    if None not in map(table.locks.get, names):
        return names
    for db in range(limits.DATABASES):
        if all(table.locks.get(lock_name(db, key_of(name))) is not None for name in names):
            return [lock_name(db, key_of(name)) for name in names]
    return names


def _has_same_permissions(user: User, other: User) -> bool:
    return (user.selectors, user.bounds) == (other.selectors, other.bounds)


def check_connections(user: User, count: int) -> None:
    """Raise BUSY if a user has `count` connections to this node already, and may have no more."""
    most = user.bounds.connections
    if most and count >= most:
        raise _exceeds(user, f"{most} connections to each node")


def _exceeds(user: User, bound: str) -> CommandError:
    name = user.name.decode(errors="surrogateescape")
    return CommandError(f"user '{name}' may have at most {bound}; nothing was done", "BUSY")


def _never(_: bytes) -> bool:
    return False


def default_user(password: str) -> User:
    """Return the user `default` as the setting `requirepass` describes it."""
    hashes = (password_hash(password.encode(errors="surrogateescape")),) if password else ()
    return User(DEFAULT, True, not password, hashes, (FULL_ACCESS,))


def has_password(user: User, password: bytes) -> bool:
    """Return whether a password lets somebody in as this user."""
    hashed = password_hash(password)
    matches = [compare_digest(hashed, each) for each in user.passwords]
    return user.is_on and (user.needs_no_password or any(matches))
