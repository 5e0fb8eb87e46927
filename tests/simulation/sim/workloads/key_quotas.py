"""Scripts and transactions at `max-locks` (I58), and scripts that declare an empty key (I59).

The client attaches a random remaining quota to its commands, in place of a node's own count.

The oracle follows spec/access-rules.md. It tracks only which keys exist; none expires.
"""

import dataclasses
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from resplock import operations as ops
from resplock.resp.commands import find
from resplock.state.table import LockTable
from resplock.types import LockName, key_of, lock_name
from tests.simulation.sim.checkers.entry import AppliedEntry
from tests.simulation.sim.environment.world import Violation
from tests.simulation.sim.workloads import library_scripts
from tests.simulation.sim.workloads.upgrade_clients import UpgradeClient

if TYPE_CHECKING:
    from tests.simulation.sim.simulation import Simulation

_LOCKS = [lock_name(0, b"quota/%d" % number) for number in range(4)]
_HASH, _JOBS, _EMPTY = (lock_name(0, key) for key in (b"quota/hash", b"quota/jobs", b""))
QUOTA_KEYS = frozenset({*_LOCKS, _HASH, _JOBS, _EMPTY})

_COMMANDS = {
    **dict.fromkeys(_LOCKS, (b"SET", b"SET", b"DEL", b"DEL", b"EXISTS")),
    _HASH: (b"DEL",),
    _JOBS: (b"RPUSH", b"LPOP"),
}
_ARGUMENTS = {b"SET": [b"me"], b"RPUSH": [b"job"], b"LPOP": [b"1000"]}
"""LPOP takes all jobs, and so deletes their key."""
_RUN_COMMANDS = b"""
    local arguments = {SET = {'me'}, RPUSH = {'job'}, LPOP = {'1000'}}
    for n, key in ipairs(KEYS) do redis.call(ARGV[n], key, unpack(arguments[ARGV[n]] or {})) end
"""
_NATIVE_ACQUIRE = library_scripts.TAKE + b"-- with a quota"
"""The comment sets it apart from the scripts of other workloads."""
_USE_PREFIX = b"return KEYS[1] .. 'key'"


class QuotaClient(UpgradeClient):
    """Sends those commands, and checks their outcomes in the log."""

    def __init__(self, simulation: Simulation) -> None:
        super().__init__(simulation, 0)
        self._rng = simulation.world.rng("quota client")
        self._coverage = simulation.coverage
        self._existing: set[LockName] = set()

    def _draw(self) -> ops.Operation:
        rng = self._rng
        roll = rng.random()
        if roll < 0.1:
            return _script(rng.choice((_USE_PREFIX, _NATIVE_ACQUIRE)), [_EMPTY], b"3600000", b"me")
        names = rng.sample(list(_COMMANDS), rng.randint(1, 4))
        commands = [rng.choice(_COMMANDS[name]) for name in names]
        if roll < 0.2:
            operation = _script(_NATIVE_ACQUIRE, [_HASH], b"3600000", b"me")
        elif roll < 0.6:
            operation = _script(_RUN_COMMANDS, names, *commands)
        else:
            operation = ops.Exec(tuple(map(_step, commands, names)))
        return replace(operation, new_keys_max=rng.choice((0, 0, 1, 2)))

    def check_entry(self, entry: AppliedEntry, table: LockTable) -> AppliedEntry:
        """Check an entry that was applied for the first time. Return it without the events of these keys."""
        for operation, outcome in zip(entry.operations, entry.outcomes, strict=True):
            if isinstance(operation, ops.Eval) and _EMPTY in operation.names:
                self._check_empty_key(operation, outcome)
            elif isinstance(operation, ops.Eval | ops.Exec) and operation.new_keys_max is not None:
                self._check_quota(operation, operation.new_keys_max, outcome)
        found = {name for name in QUOTA_KEYS if table.locks.get(name) is not None}
        if found != self._existing:
            raise Violation(
                f"I58: entry {entry.first} leaves the keys {sorted(found)}, "
                f"but its replies imply {sorted(self._existing)}"
            )
        events = [each for each in entry.events if getattr(each, "name", b"") not in QUOTA_KEYS]
        return dataclasses.replace(entry, events=events)

    def _check_empty_key(self, operation: ops.Eval, outcome: ops.Answer) -> None:
        self._coverage["scripts with an empty key"] += 1
        expected = b"$3\r\nkey\r\n" if operation.script == _USE_PREFIX else b"-ERR"
        if isinstance(outcome, ops.Busy):
            return  # other commands have spent a budget of the entry
        if not (isinstance(outcome, ops.ScriptReply) and outcome.resp2.startswith(expected)):
            raise Violation(f"I59: {outcome} is the reply to {operation}")

    def _check_quota(self, operation: ops.Eval | ops.Exec, room: int, outcome: ops.Answer) -> None:
        if isinstance(outcome, ops.Busy):
            return
        written, deleted = _effect_of(operation)
        created = len(written - self._existing)
        is_unlock = bool(deleted & self._existing - {_JOBS})
        is_rejected = isinstance(outcome, ops.Rejected) and outcome.code == "BUSY"
        if is_rejected != (created > room + is_unlock):
            raise Violation(
                f"I58: {'an unlock' if is_unlock else 'a command'} that creates {created} keys "
                f"with room for {room} got {outcome}: {operation}"
            )
        self._coverage["max-locks exceeded"] += is_rejected
        if not is_rejected:
            self._coverage["unlocks beyond max-locks"] += created > room
            self._existing = (self._existing | written) - deleted


def _effect_of(operation: ops.Eval | ops.Exec) -> tuple[set[LockName], set[LockName]]:
    """Return the keys that a command writes, and those that it deletes. It uses each key only once."""
    if isinstance(operation, ops.Exec):
        steps = operation.steps
    elif operation.script == _NATIVE_ACQUIRE:
        return {_HASH}, set()
    else:
        steps = tuple(map(_step, operation.arguments, operation.names))
    return (
        {step.name for step in steps if isinstance(step, ops.SetString | ops.ListPush)},
        {step.name for step in steps if isinstance(step, ops.Del | ops.ListPop)},
    )


def _script(source: bytes, names: list[LockName], *arguments: bytes) -> Any:
    return _parse(b"EVAL", source, b"%d" % len(names), *map(key_of, names), *arguments)


def _step(command: bytes, name: LockName) -> Any:
    request = _parse(command, key_of(name), *_ARGUMENTS.get(command, ()))
    return ops.LoggedQuery(request) if command == b"EXISTS" else request


def _parse(*words: bytes) -> Any:
    """Use the server's parser, which marks a script that has an empty key."""
    argv = list(words)
    return find(argv).bind(argv, 0)
