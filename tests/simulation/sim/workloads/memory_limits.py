"""The memory limit: a client that fills and drains the cluster, changing limits, and I40 to I45, I56 and I72.

The observer reports whole entries, but the rules concern single commands. So the checker replays each entry
on a state machine of its own, one command at a time.

The other checkers see a command that got -OOM as a no-op. They therefore verify that it had no effect, and
this module verifies that the rejection was justified. Overdue expiries that precede a command are not its
effect, so they remain.
"""

import dataclasses
from collections import Counter
from collections.abc import Sequence
from functools import cached_property
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from resplock import limits
from resplock import operations as ops
from resplock.node.messages import MemoryLimit
from resplock.operations.inspection import keys_read_by
from resplock.script import script_sha1
from resplock.state import large_writes, oom
from resplock.state.components.memory import OUT_OF_MEMORY, reply_bytes
from resplock.state.containers.pieces import run_to_end
from resplock.state.locks.releases import expire_overdue_together
from resplock.state.redis import fencing_tokens
from resplock.state.table import LockTable
from resplock.types import LockName, NodeId, lock_name
from tests.framework.table_invariants import recount_memory
from tests.simulation.sim.checkers.entry import AppliedEntry
from tests.simulation.sim.environment import canary
from tests.simulation.sim.environment.world import MS, S, Violation
from tests.simulation.sim.workloads import fenced_locks, growing_keys, library_scripts, strings
from tests.simulation.sim.workloads.acquire_options import names_of
from tests.simulation.sim.workloads.upgrade_clients import UpgradeClient
from tests.unit.state.model import settled_first

if TYPE_CHECKING:
    from tests.simulation.sim.environment.host import Process
    from tests.simulation.sim.simulation import Simulation

_RESERVE_BYTES = 40_000
_REPLY_TTL_MS_MIN = 15_000
_BUDGETED_REPLY_BYTES_MAX, _REPLY_BUDGET_PERCENT = 160, 5
LIMITS = {
    "MEMORY_RESERVE_BYTES_MIN": _RESERVE_BYTES,
    "REPLY_CACHE_TTL_MS_MIN": _REPLY_TTL_MS_MIN,
    "BUDGETED_REPLY_BYTES_MAX": _BUDGETED_REPLY_BYTES_MAX,
    "REPLY_BUDGET_PERCENT": _REPLY_BUDGET_PERCENT,
    **growing_keys.LIMITS,
}
"""The reserve, the retention and budget of cached replies, and the key sizes, scaled down to fit a run."""
_PHASE = 1_500 * MS
"""The client fills for two phases, then drains for one."""
_RECOVERY = _REPLY_TTL_MS_MIN * MS + 10 * S
_SMALL_BYTES = 2_000
"""More than a library's release adds."""
_RELEASE_GROWTH_BYTES = 2_048
"""The most that a command may add in the upper half of the reserve."""
_COUNTER_BYTES = 20
"""What any script may add at the limit, so that a semaphore's counter can gain digits."""
_SMALL_WRITE_BYTES, _LARGE_WRITES_PERCENT, _LARGE_VALUE_BYTES = 4_096, 85, 65_536
_OOM = (OUT_OF_MEMORY, large_writes.REJECTED, large_writes.GROWTH_REJECTED)

_PREFIX = lock_name(0, b"filler/")
_FILLERS = [LockName(b"%b%d" % (_PREFIX, number)) for number in range(60)]
_COUNTER, _PROBE = LockName(_PREFIX + b"counter"), LockName(_PREFIX + b"probe")
_REENTRANT = LockName(_PREFIX + b"reentrant")
_ADD = b"for n = 1, ARGV[1] do redis.call('zadd', KEYS[1], 0, ARGV[2] .. n) end "
_COUNT_AND_ADD = b"redis.call('hincrby', KEYS[2], 'count', ARGV[3]) " + _ADD
"""Looks like a reentrant acquire or like a release, depending on the sign of the increment."""
_STORE = b"return redis.call('set', KEYS[1], ARGV[1])"
_STORE_IF_FREE = b"if redis.call('exists', KEYS[1]) == 0 then " + _STORE + b" end"
_NEVER_GROW = (
    *(ops.Release, ops.Renew, ops.KeepAlive, ops.Break, ops.Cancel),
    *(ops.Del, ops.DelEx, ops.GetDel, ops.Expire, ops.RemoveElements, ops.ListPop, ops.LoggedQuery),
)
_KEEPING_SCRIPTS = (
    *(library_scripts.RENEW, library_scripts.EXTEND, library_scripts.UNLOCK, library_scripts.FORCE),
    *(strings.RELEASE, strings.EXTEND),
)


def is_filler_key(name: bytes) -> bool:
    """Return whether a key belongs to the `FloodClient`."""
    return name.startswith((_PREFIX, growing_keys.PREFIX, fenced_locks.TOKEN_PREFIX))


class FloodClient(UpgradeClient):
    """Adds members to sorted sets, which have a large estimate but keep the log and the snapshots small."""

    def __init__(self, simulation: Simulation) -> None:
        super().__init__(simulation, 0)
        self._rng = simulation.world.rng("flood client")
        self._created = self._burst_left = 0

    def _draw(self) -> ops.Operation:
        rng = self._rng
        share = self._simulation.knobs.fenced_locks
        if share and rng.random() < share:
            return fenced_locks.draw(rng)
        share = self._simulation.knobs.reentrant_locks
        if share and rng.random() < share:
            return self._draw_reentrant()
        share = self._simulation.knobs.large_values
        if share and rng.random() < share:
            return self._draw_long_string()
        share = self._simulation.knobs.growing_keys
        if share and rng.random() < share:
            return growing_keys.draw(rng)
        name, roll = rng.choice(_FILLERS), rng.random()
        if self._simulation.world.now // _PHASE % 3 == 2:
            return ops.Exec(tuple(map(ops.Del, rng.sample(_FILLERS, 3))))
        self._created += 1
        most = self._simulation.knobs.flood_members_max
        prefix, count = b"%d." % self._created, most if rng.random() < 0.06 else rng.randint(1, 15)
        add = ops.ZAdd(name, tuple((0.0, b"%b%d" % (prefix, each)) for each in range(count)))
        if self._burst_left:
            self._burst_left -= 1
            return ops.Eval(_COUNT_AND_ADD, (name, _COUNTER), (b"6", prefix, b"-1"))
        if roll > 0.9:
            self._burst_left = self._simulation.knobs.flood_burst
        if roll < 0.05:
            return ops.HSet(_COUNTER, (b"count", b"1000"))
        if roll < 0.5:
            return add if roll < 0.35 else ops.Exec((add,))
        source = _ADD if roll < 0.65 else _COUNT_AND_ADD
        return ops.Eval(
            source, (name, _COUNTER), (b"%d" % count, prefix, b"-1" if roll > 0.9 else b"1")
        )

    def _draw_long_string(self) -> ops.Operation:
        """Return a write that adds over 4 KiB. Unless its value is large, it is data only if it is blind."""
        rng = self._rng
        name, is_lock = rng.choice(_FILLERS), rng.random() < 0.5
        value = bytes(_LARGE_VALUE_BYTES + 1 if rng.random() < 0.1 else _SMALL_WRITE_BYTES)
        write = ops.SetString(name, value, condition="NX" if is_lock else "")
        script = ops.Eval(_STORE_IF_FREE if is_lock else _STORE, (name,), (value,))
        return rng.choice((write, ops.Exec((write,)), script))

    def _draw_reentrant(self) -> ops.Operation:
        """Return an acquire, or a command whose reply is cached. Most releases are inner ones."""
        roll = self._rng.random()
        acquire = ops.Acquire(_REENTRANT, b"flood", 0, options=ops.AcquireOptions(reentrant=True))
        request = b"%064d" % self._rng.getrandbits(64)  # long, so that its reply counts as data
        if roll < 0.3:
            return ops.Release(_REENTRANT, b"flood", request=request)
        if roll < 0.6:
            return ops.Exec((acquire, ops.Cancel(_REENTRANT, b"flood", request)))
        return acquire


class MemoryLimitScenario:
    """Assigns and changes the nodes' limits, and checks their enforcement."""

    def __init__(self, simulation: Simulation) -> None:
        self._simulation = simulation
        self._world = simulation.world
        self._sizes = simulation.knobs.memory_limits
        self._rng = simulation.world.rng("memory limit faults")
        self._coverage = simulation.coverage
        self._logged: dict[NodeId, ops.NodeMemoryLimit] = {}
        self._voters_since_logged: set[NodeId] = set()
        """The nodes that have been voters ever since the limits were last logged. Any other node may lose
        its limit, even if it rejoins and is promoted while the next limits wait to be proposed."""
        self._exempt: set[NodeId] = set()
        self._limit_bytes = self._ceiling_bytes = 0
        self._unlimited: set[NodeId] = set()
        """The nodes that have ever had no limit."""
        self._meters: dict[int, tuple[int, int]] = {}
        """The estimate and the limit after each entry, by its last index."""
        self._rejected: Counter[str] = Counter()
        self._expired_first: list[tuple[LockName, ...]] = []
        """For each command of the current entry, the result of `_expire_overdue`."""
        self._forgotten: set[int] = set()
        """The log indexes of its releases whose REQUEST ID the full cluster did not remember (I66)."""
        self._probe_results: list[ops.Result] = []
        self.reply_lead_ms = 0
        """How early cached replies expire in the current entry."""

    @cached_property
    def _shadow(self) -> LockTable:
        """The scenario's own replica. It reads limits when it is created, so that waits for the run."""
        shadow = LockTable()
        if "corrupt" in self._simulation.knobs.faults:
            canary.set_key(shadow)  # it counts toward the replicas' estimates
        return shadow

    def limit_of(self, id: NodeId) -> MemoryLimit | None:
        """Return the initial limit of a node."""
        if not self._sizes:
            return None
        return self._as_limit(id, self._sizes[(int(id[1:]) - 1) % len(self._sizes)])

    def _as_limit(self, id: NodeId, size: int) -> MemoryLimit:
        if not size:
            self._unlimited.add(id)
        return MemoryLimit(abs(size), is_default=size < 0)

    def change_limit(self) -> None:
        """Run CONFIG SET maxmemory on one node."""
        if processes := self._simulation.processes():
            process, size = self._rng.choice(processes), abs(self._rng.choice(self._sizes))
            self._world.note(process.id, f"sets maxmemory to {size}")
            process.call(process.node.set_memory_limit, self._as_limit(process.id, size))

    # --- every replica ----------------------------------------------------------------------------

    def check_estimate(self, where: str, table: LockTable, index: int) -> None:
        """Check that the estimate equals a recount of the records."""
        memory = table.memory
        if memory.used_bytes != (counted := recount_memory(table)):
            raise Violation(
                f"I40: {where} estimates {memory.used_bytes} bytes at index {index}, but has {counted}"
            )

    def check_replica(self, where: str, table: LockTable, index: int) -> None:
        """Check a state machine that has applied, or was restored at, `index`."""
        self.check_estimate(where, table, index)
        found = table.memory.used_bytes, table.memory.limit_bytes
        if found != self._meters.get(index, found):
            raise Violation(
                f"I40: {where} has the usage and limit {found} at index {index}, not {self._meters[index]}"
            )

    # --- the first replica to apply an entry ------------------------------------------------------

    def check_entry(
        self, process: Process, entry: AppliedEntry, table: LockTable, senders: Sequence[bytes] = ()
    ) -> None:
        """Check each command of an entry. senders: those of its leading commands, on which ties depend."""
        voters = {member.id for member in process.node.applier.applied_configuration.voters}
        self._voters_since_logged &= voters
        shadow = self._shadow
        shadow.raise_level(table.feature_level)  # first, because it can lower the usage
        shadow.reclaims_left = limits.TOKEN_KEYS_RECLAIMED_PER_ENTRY
        self._reclaim_token_keys()
        is_tight = 0 < self._limit_bytes // 100 * 75 <= shadow.memory.used_bytes
        self.reply_lead_ms = max(limits.REPLY_CACHE_TTL_MS - _REPLY_TTL_MS_MIN, 0) * is_tight
        shadow.apply(entry.first, entry.stamp_ms, ())
        oldest_ms = shadow.reply_cache.next_deadline_ms
        if shadow.expiries_left > 0 and 0 < oldest_ms <= entry.stamp_ms + self.reply_lead_ms:
            raise Violation(f"I45: entry {entry.first} keeps an old cached reply near the limit")
        pairs = zip(entry.operations, entry.outcomes, strict=True)
        self._expired_first, self._forgotten = [], set()
        for index, (operation, outcome) in enumerate(pairs, entry.first):
            shadow._set_sender(list(senders), index - entry.first)
            self._expired_first.append(self._expire_overdue(operation, index))
            if type(operation) in oom.MAY_GROW:
                self._reclaim_token_keys()
            before_bytes = shadow.memory.used_bytes
            if len(_string_of(operation)) > _LARGE_VALUE_BYTES:
                self._coverage["large value"] += 1
            if outcome in _OOM:
                self._check_rejected(operation, outcome, index)
                continue
            results = outcome.results if isinstance(outcome, ops.ExecResult) else None
            if results and OUT_OF_MEMORY in results:
                raise Violation(f"I43: a step got -OOM, but the others took effect: {operation}")
            fenced_locks.check_token(operation, outcome)
            is_new = _is_new_data(shadow, operation)
            sizes = growing_keys.sizes_of(shadow, operation)
            shadow._apply_operation(operation, index)
            is_full = 0 < self._limit_bytes < before_bytes + _SMALL_BYTES
            if is_full and _is_forgotten_release(shadow, operation, outcome):
                self._forgotten.add(index)
            if isinstance(operation, ops.SetMemoryLimits):
                self._follow_limits(voters, operation, before_bytes)
            elif self._limit_bytes and shadow.memory.used_bytes > before_bytes:
                self._check_growth(operation, before_bytes, is_new)
                if growing_keys.check_accepted(shadow, operation, sizes, self._limit_bytes):
                    self._coverage["consumer above the share"] += 1
        shadow.sender = b""
        if entry.operations:
            self._check_reply_budget(entry)
        last = entry.first + max(len(entry.operations), 1) - 1
        self._meters[last] = shadow.memory.used_bytes, self._limit_bytes

    def _reclaim_token_keys(self) -> None:
        """Reclaim ahead of `apply`, so that the deletions do not pass for the effect of a command."""
        with fenced_locks.checking_reclaims(self._shadow, self._limit_bytes):
            fencing_tokens.reclaim_keys(self._shadow)

    def _check_reply_budget(self, entry: AppliedEntry) -> None:
        """I56: check that the cached replies count as data exactly as far as they exceed their budget."""
        shadow = self._shadow
        sizes = [
            reply_bytes(each.owner, each.request, (each.name, *each.other_names), each.outcome)
            for each in shadow.reply_cache.oldest_first()
        ]
        uncounted_bytes = sum(min(size, _BUDGETED_REPLY_BYTES_MAX) for size in sizes)
        if self._limit_bytes:
            uncounted_bytes = min(uncounted_bytes, self._limit_bytes * _REPLY_BUDGET_PERCENT // 100)
        excess_bytes = sum(sizes) - uncounted_bytes
        self._coverage["reply budget exceeded"] += excess_bytes > 0
        other_bytes = recount_memory(shadow) - shadow.reply_cache.recount_memory()
        if (counted := shadow.memory.used_bytes - other_bytes) != excess_bytes:
            raise Violation(
                f"I56: after entry {entry.first}, {counted} bytes of cached replies count as data, "
                f"but they exceed their budget by {excess_bytes}"
            )

    def _expire_overdue(self, operation: ops.Operation, index: int) -> tuple[LockName, ...]:
        """Process the overdue expiries that precede a command. If there were any, return its keys."""
        shadow = self._shadow
        names = tuple(settled_first(operation, shadow.feature_level))
        before = len(shadow.queues), *map(shadow.locks.get, names)
        run_to_end(expire_overdue_together(shadow, names, index))
        after = len(shadow.queues), *map(shadow.locks.get, names)
        return names if after != before else ()

    def _exceeds_share(
        self, operation: ops.Operation, before_bytes: int, growth_bytes: int
    ) -> bool:
        """Return whether I72 forbids a command to add this much."""
        if not _is_data(operation):
            return False
        share_bytes = self._limit_bytes * _LARGE_WRITES_PERCENT // 100
        return growth_bytes > _SMALL_WRITE_BYTES and before_bytes + growth_bytes > share_bytes > 0

    def _check_rejected(self, operation: ops.Operation, outcome: ops.Answer, index: int) -> None:
        shadow = self._shadow
        used_bytes, before = shadow.memory.used_bytes, _data_of(shadow)
        shadow._apply_operation(operation, index)
        if _data_of(shadow) != before:
            raise Violation(f"I43: {operation} got -OOM, but has changed the state")
        self._rejected[repr(operation)] += 1
        self._coverage[f"OOM: {type(operation).__name__}"] += 1
        if outcome == large_writes.GROWTH_REJECTED:
            self._coverage["growing key rejected"] += 1
            growth_bytes = max(_growth_bytes_max(operation), _SMALL_BYTES)
            has_large_value = len(_string_of(operation)) > _LARGE_VALUE_BYTES
            growing_keys.check_rejected(
                shadow, operation, growth_bytes, self._limit_bytes, has_large_value
            )
            return
        if outcome == large_writes.REJECTED:
            self._coverage["large write rejected"] += 1
            if not self._exceeds_share(operation, used_bytes, _growth_bytes_max(operation)):
                raise Violation(f"I72: {operation!r:.200} got -OOM early, with {used_bytes} bytes")
            return
        source = _source_of(operation)
        if source == library_scripts.RELEASE or _is_inner_release(shadow, operation):
            is_allowed = used_bytes + _SMALL_BYTES > self._limit_bytes + _RESERVE_BYTES
        else:
            is_allowed = not isinstance(operation, _NEVER_GROW) and source not in _KEEPING_SCRIPTS
        if isinstance(operation, ops.Cancel) and operation.request:
            is_unknown = (
                shadow.reply_cache.get(operation.owner, operation.request, (operation.name,))
                is None
            )
            is_allowed = (
                is_unknown and used_bytes + _SMALL_BYTES > self._limit_bytes + _RESERVE_BYTES // 2
            )
        room_bytes = self._limit_bytes + _RESERVE_BYTES // 2 - used_bytes
        if used_bytes < self._limit_bytes and _growth_bytes_max(operation) <= room_bytes:
            is_allowed = False
        if not (is_allowed and self._limit_bytes):
            raise Violation(
                f"I42: {operation} got -OOM with {used_bytes} bytes and a limit of {self._limit_bytes}"
            )

    def _check_growth(self, operation: ops.Operation, before_bytes: int, is_new: bool) -> None:
        if isinstance(operation, ops.BlockingPop) and self._shadow.blocked_pops.deliveries:
            return  # a popped item is charged as a delivery until its node reports it
        growth_bytes = self._shadow.memory.used_bytes - before_bytes
        if self._exceeds_share(operation, before_bytes, growth_bytes):
            raise Violation(
                f"I72: {operation!r:.200} adds {growth_bytes} to {before_bytes} bytes, "
                f"with a limit of {self._limit_bytes}"
            )
        allowed_bytes = self._ceiling_bytes
        if before_bytes < self._limit_bytes:
            allowed_bytes = self._limit_bytes + _RESERVE_BYTES // 2
        elif is_new:
            allowed_bytes = before_bytes + (
                _COUNTER_BYTES if isinstance(operation, ops.Eval) else 0
            )
        else:
            self._coverage["reserve used"] += 1
            allowed_bytes -= _forbidden_reserve_bytes(operation, growth_bytes)
        if (used_bytes := self._shadow.memory.used_bytes) > allowed_bytes:
            raise Violation(
                f"I41: {operation} grows the data from {before_bytes} to {used_bytes} bytes, "
                f"with a limit of {self._limit_bytes}"
            )

    def _follow_limits(
        self, voters: set[NodeId], operation: ops.SetMemoryLimits, before_bytes: int
    ) -> None:
        """Compute the enforced limit and the ceiling, independently of the state machine."""
        used_bytes, counted = self._shadow.memory.used_bytes, self._logged.keys() - self._exempt
        logged = {id: each for id, each in self._logged.items() if id in operation.unknown}
        logged |= {each.node: each for each in operation.voters}
        required = self._logged.keys() & self._voters_since_logged
        if dropped := required - logged.keys() - self._unlimited:
            raise Violation(f"I44: {operation} drops the limit of {' '.join(sorted(dropped))}")
        self._logged, self._voters_since_logged = logged, set(voters)
        self._exempt = {
            id
            for id, each in logged.items()
            if each.is_default and each.limit_bytes <= before_bytes and id not in counted
        }
        sizes = [each.limit_bytes for id, each in logged.items() if id not in self._exempt]
        self._coverage["default limit exceeded"] += bool(self._exempt)
        if (limit_bytes := min(sizes, default=0)) != self._limit_bytes:
            self._coverage["memory limit changed"] += 1
            self._limit_bytes = limit_bytes
            self._ceiling_bytes = max(limit_bytes, used_bytes) + _RESERVE_BYTES

    def without_rejections(self, entry: AppliedEntry) -> AppliedEntry:
        """Return the entry as the other checkers see it."""
        operations: list[Any] = list(entry.operations)
        for index in self._forgotten:
            operations[index - entry.first] = replace(operations[index - entry.first], request=b"")
        pairs = list(map(_as_other_checkers_see, operations, entry.outcomes, self._expired_first))
        return dataclasses.replace(
            entry,
            operations=[operation for operation, _ in pairs],
            outcomes=[outcome for _, outcome in pairs],
            events=[each for each in entry.events if not is_filler_key(getattr(each, "name", b""))],
        )

    # --- after the faults -------------------------------------------------------------------------

    sender = b""

    def deliver(self, results: Sequence[ops.Result]) -> None:
        """Record the result of the probe."""
        self._probe_results.append(results[-1])

    def abort(self) -> None:
        """Ignore the lost connection."""

    def await_recovery(self) -> None:
        """Delete the flood's keys, and run until a write succeeds. The other clients must have stopped."""
        probe: list[ops.Operation] = [*map(ops.Del, (*_FILLERS, *growing_keys.KEYS))]
        probe.append(ops.SetString(_PROBE, b"probe"))
        end = self._world.now + _RECOVERY
        while ops.Done() not in self._probe_results:
            if self._world.now > end:
                cached_bytes = self._shadow.reply_cache.recount_memory()
                if self._shadow.memory.used_bytes - cached_bytes >= self._limit_bytes > 0:
                    return  # the other workloads have left that much data
                raise Violation(
                    f"I45: writes still get {self._probe_results[-1:]} in a drained cluster"
                )
            process = max(self._simulation.processes(), key=lambda each: each.core.is_leader)
            depth = min(len(probe), limits.FORWARDED_COMMANDS_MAX)
            for start in range(0, len(probe), depth):
                process.call(process.node.submit, self, probe[start : start + depth])
                self._world.run(self._world.now + S * depth // len(probe))

    def check_final_state(self) -> None:
        """Check the logged limits against the voters' settings, and the -OOM replies against the log."""
        simulation = self._simulation
        voters = simulation.operator.voters()
        own = {each.id: each.node.memory_limits.own for each in simulation.processes()}
        wanted = {
            id: ops.NodeMemoryLimit(id, own[id].limit_bytes, own[id].is_default)
            for id in voters
            if own[id].limit_bytes
        }
        if self._logged != wanted:
            raise Violation(
                f"I44: the log has the limits {self._logged}, but the voters have {wanted}"
            )
        calls = (*simulation.history.calls, *simulation.libraries.made)
        replies = Counter(repr(call.command) for call in calls if call.result in _OOM)
        if unlogged := replies - self._rejected:
            raise Violation(f"I43: {next(iter(unlogged))} got -OOM, but the log has another result")


def _is_forgotten_release(table: LockTable, operation: ops.Operation, outcome: ops.Answer) -> bool:
    """Return whether a release was applied without caching its reply, which an inner one must not be."""
    return (
        isinstance(operation, ops.Release)
        and isinstance(outcome, ops.Released | ops.NotHeld | ops.NotOwner | ops.Stale)
        and not (isinstance(outcome, ops.Released) and outcome.holds)
        and table.reply_cache.get(operation.owner, operation.request, (operation.name,)) is None
    )


def _as_other_checkers_see(
    operation: Any, outcome: ops.Answer, expired: tuple[LockName, ...]
) -> tuple[ops.Operation, ops.Answer]:
    """Replace a command that was rejected, or that only this module checks, with a no-op.

    A script still gets cached, and the overdue expiries on the keys in `expired` still happen.
    """
    first = operation.steps[0] if isinstance(operation, ops.Exec) and operation.steps else operation
    is_flood = any(map(is_filler_key, keys_read_by(first)))
    if not (outcome in _OOM or is_flood or isinstance(operation, ops.SetMemoryLimits)):
        return operation, outcome
    expiry = ops.ExpireOverdue(expired)
    if isinstance(operation, ops.Eval) and not operation.by_sha:
        load = ops.ScriptLoad(operation.script)
        reply = ops.ScriptReply(b"$40\r\n%b\r\n" % script_sha1(operation.script))
        if expired:
            return ops.Exec((expiry, load)), ops.ExecResult((ops.Done(), reply))
        return load, reply
    return expiry, ops.Done()


def _source_of(operation: ops.Operation) -> bytes:
    if not isinstance(operation, ops.Eval):
        return b""
    return strings.SCRIPTS.get(operation.script, operation.script)


def _string_of(operation: ops.Operation) -> bytes:
    """Return the string value that a command writes, if it is a SET or one of the flood's commands."""
    match operation:
        case ops.SetString(value=value) | ops.Exec((ops.SetString(value=value),)):
            return value
        case ops.Eval(source, _, (value,)) if source in (_STORE, _STORE_IF_FREE):
            return value
    return b""


def _is_data(operation: ops.Operation) -> bool:
    """Return whether a command of the flood counts as data under I72, and not as a lock operation."""
    if len(_string_of(operation)) > _LARGE_VALUE_BYTES:
        return True
    match operation:
        case ops.Exec((only,)):
            return _is_data(only)
        case ops.SetString(condition="") | ops.ZAdd():
            return True
    return _source_of(operation) in (_ADD, _STORE)


def _is_inner_release(table: LockTable, operation: ops.Operation) -> bool:
    """Return whether a command is a release with REQUEST that leaves a reentrant lock held."""
    if not (isinstance(operation, ops.Release) and operation.request):
        return False
    lock = table.locks.get(operation.name)
    hold = None if lock is None else lock.hold_of(operation.owner)
    return hold is not None and hold.reentry_count > 1


def _is_new_data(table: LockTable, operation: ops.Operation) -> bool:
    """Return whether a command starts new work, so that it must not grow the data at the limit."""
    match operation:
        case ops.Acquire() | ops.AcquireAll():
            names, owner = names_of(operation), operation.owner
            return not (table.owners.has(owner, names[0]) or table.queues.find_waiter(names, owner))
        case ops.Eval(script=library_scripts.TAKE, names=(name,)):
            return table.locks.get(name) is None
        case ops.Eval():
            return _source_of(operation) in (_ADD, strings.TAKE, strings.TAKE_UNTIL)
    return isinstance(operation, ops.SetString | ops.MSet | ops.ZAdd | ops.ListPush)


def _forbidden_reserve_bytes(operation: ops.Operation, growth_bytes: int) -> int:
    """Return how much of the reserve, below the ceiling, a command must leave for releases."""
    if growth_bytes > _RELEASE_GROWTH_BYTES:
        return _RESERVE_BYTES // 2
    adds_lasting_data = _source_of(operation) == _COUNT_AND_ADD
    return _RESERVE_BYTES // 4 if adds_lasting_data else 0


def _growth_bytes_max(operation: ops.Operation) -> int:
    """Return an upper bound on what a command adds. Only the flood's commands can be large."""
    if len(value := _string_of(operation)) >= _SMALL_WRITE_BYTES:
        return _SMALL_BYTES + len(value)
    if growing_keys.is_drawn(operation):
        return growing_keys.GROWTH_BYTES_MAX
    match operation:
        case ops.Exec((ops.ZAdd() as only,)):
            return _growth_bytes_max(only)
        case ops.ZAdd(name, pairs) if is_filler_key(name):
            return _SMALL_BYTES + 300 * len(pairs)
        case ops.Eval(source, _, (count, *_)) if source in (_ADD, _COUNT_AND_ADD):
            return 2 * _SMALL_BYTES + 300 * int(count)
    return 0


def _data_of(table: LockTable) -> object:
    """Return everything that a rejected command must leave unchanged."""
    collections = [table.collections.get(name) for name, _ in table.locks]
    return (
        dict(table.locks),
        sorted((list(each.elements), list(each.items)) for each in collections if each),
        (
            dict(table.queues.entries),
            table.reply_cache.oldest_first(),
            dict(table.blocked_pops.waits),
        ),
        (
            table.memory.used_bytes,
            table.last_version,
            table.totals.to_record(),
            dict(table.watched),
        ),
        len(table.ended_waits),
    )
