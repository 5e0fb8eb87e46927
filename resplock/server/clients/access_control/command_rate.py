"""A user's `max-commands` limit, with allowances that let holders renew and release beyond it.

Pure. Each existing lock has an allowance for each *action*, which is a command or a particular script. So
rivals that poll with one script cannot use up the allowance of the holder, which releases with another. Each
connection also has an allowance for preparatory commands, because a lock library may first have to test an
idle connection or load its script.
"""

from collections import Counter, defaultdict
from itertools import islice
from typing import Final

from resplock import limits
from resplock.resp.access import accessed_keys
from resplock.resp.commands import Command, Flag, Group, Route
from resplock.resp.connection_changes import CONNECTION_CHANGES
from resplock.server.clients.access_control.rate_limit import RateLimit
from resplock.state.table import LockTable
from resplock.types import LockName, lock_name

_LOCK_ALLOWANCE: Final = 5
"""The extra commands per lock, action and second. A lock with a 1 s TTL is renewed three times per second,
and a script that is not loaded yet is called twice.
"""
_ACTIONS_MAX: Final = 16
"""The actions per lock and second that get an allowance. A client could make every script differ."""
_CONNECTION_ALLOWANCE: Final = 10
"""The extra preparatory commands allowed per connection per second."""

_QUEUE_COMMANDS: Final = frozenset({"LOCK.ACQUIRE", "LOCK.MACQUIRE", "LOCK.ENQUEUE", "LOCK.CANCEL"})


class CommandRate:
    """Counts one user's commands on this node, in fixed windows of one second."""

    def __init__(self, limit: int) -> None:
        self._limit = RateLimit(limit)
        self._used_by_lock: defaultdict[LockName, Counter[int]] = defaultdict(Counter)
        """The allowance that each lock has used in this window, by the hash of the action."""
        self._used_by_connection: Counter[int] = Counter()
        self._written: set[LockName] = set()
        self._written_before: set[LockName] = set()
        """The keys of the writes within the limit, in this window and the last one. They count as existing,
        because a follower's state may not yet have a lock that its client is about to release.
        """

    def admit(
        self,
        timestamp_ms: int,
        connection_id: int,
        command: Command,
        argv: list[bytes],
        db: int,
        table: LockTable,
    ) -> bool:
        """Count a command. Return whether it is within the limit or an allowance."""
        if timestamp_ms // 1000 != self._limit.second:
            self._start_window()
        if self._limit.try_acquire(timestamp_ms):
            if command.route is Route.LOG:
                self._written.update(_names_of(command, argv, db))
            return True
        if _is_preparatory(command):
            self._used_by_connection[connection_id] += 1
            return self._used_by_connection[connection_id] <= _CONNECTION_ALLOWANCE
        if command.route is Route.LOCAL or not command.matches_arity(argv):
            return False
        locks = self._locks_of(command, argv, db, table)
        return bool(locks) and self._use_allowance(locks, _action_of(command, argv))

    def _start_window(self) -> None:
        self._used_by_lock.clear()
        self._used_by_connection.clear()
        self._written, self._written_before = set(), self._written

    def _locks_of(
        self, command: Command, argv: list[bytes], db: int, table: LockTable
    ) -> list[LockName]:
        """Return the locks that a command may be renewing or releasing."""
        if command.name == "LOCK.KEEPALIVE":
            # Charge one of the owner's locks on behalf of all of them.
            return list(islice(table.owners.unordered_members(argv[1]), 1))
        if command.group is Group.SCRIPTING:
            # An unlock script also declares missing keys, such as a signal list, and can call SELECT.
            keys = [use.key for use in accessed_keys(command, argv)]
            for each in (db, *range(limits.DATABASES)):
                if locks := self._existing([lock_name(each, key) for key in keys], table):
                    return locks
            return []
        names = _names_of(command, argv, db)
        if command.name in ("DEL", "UNLINK", "WATCH"):
            return self._existing(names, table)
        # Only if all keys exist. New keys would each bring a fresh allowance.
        if not names or self._existing(names, table) != names:
            return []
        return [] if _is_from_rival(command, argv, names, table) else names

    def _existing(self, names: list[LockName], table: LockTable) -> list[LockName]:
        return [
            name
            for name in names
            if name in self._written
            or name in self._written_before
            or table.locks.get(name) is not None
        ]

    def _use_allowance(self, locks: list[LockName], action: int) -> bool:
        """Charge an action to each lock's allowance. Return whether the command may run."""
        counters = [self._used_by_lock[lock] for lock in set(locks)]
        for used in counters:
            if used[action] >= _LOCK_ALLOWANCE or (not used[action] and len(used) >= _ACTIONS_MAX):
                return False
        for used in counters:
            used[action] += 1
        return True


def _names_of(command: Command, argv: list[bytes], db: int) -> list[LockName]:
    """Return a command's keys. An oversized key is cut, because the command is rejected anyway."""
    return [lock_name(db, use.key[: limits.KEY_BYTES_MAX]) for use in accessed_keys(command, argv)]


def _action_of(command: Command, argv: list[bytes]) -> int:
    """Return the hash of a command's name, or of its script's source, digest or function name."""
    return hash(argv[1] if command.group is Group.SCRIPTING else command.name)


def _is_preparatory(command: Command) -> bool:
    """Return whether lock libraries may need an allowance for a command before they can renew or release."""
    if command.group is Group.CONNECTION:
        return Flag.ADMIN not in command.flags and command.name not in CONNECTION_CHANGES
    return command.name == "SCRIPT LOAD"


def _is_from_rival(
    command: Command, argv: list[bytes], names: list[LockName], table: LockTable
) -> bool:
    """Return whether the command tries for a lock, or leaves its queue, without holding it."""
    if command.name == "SET":
        return any(word.upper() == b"NX" for word in argv[3:])
    if command.name not in _QUEUE_COMMANDS:
        return False
    # The owner follows the key, or LOCK.MACQUIRE's key count and keys.
    position = 2 + len(names) if command.name == "LOCK.MACQUIRE" else 2
    return position >= len(argv) or not table.owners.has(argv[position], names[0])
