"""Clients that use new commands during a rolling upgrade, on keys that no other client uses.

Whatever the replies are, no such command may reach a server whose release cannot apply it. See
`check_supported`.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from resplock import levels
from resplock.operations import (
    AcquireExtended,
    Eval,
    Exec,
    ExtendedOptions,
    IncrBy,
    Operation,
    Result,
    SetIf,
    decode_batch,
    required_level,
)
from resplock.raft.entries import Entry, EntryKind
from resplock.types import lock_name
from tests.simulation.sim.environment.world import MS, Violation

if TYPE_CHECKING:
    from tests.simulation.sim.environment.host import Process
    from tests.simulation.sim.simulation import Simulation

_INTERVAL = 60 * MS
KEY = lock_name(0, b"pioneer")
TOKENS = [lock_name(0, b"redisson_lock_token:" + lock) for lock in (b"", b"a", b"{a}")]
EXTENDED_LUA_KEY = lock_name(0, b"extended-lua")
UPGRADE_KEYS = frozenset({KEY, EXTENDED_LUA_KEY, *TOKENS})
_SCRIPT = b"return redis.call('incr', KEYS[1])"
_EXTENDED_LUA_CLIENT = 2
"""From this number on, clients send only `_EXTENDED_SCRIPTS`."""
_EXTENDED_SCRIPTS = (
    b"""
    local state = cjson.decode(redis.call('get', KEYS[1]) or '{"owner": "c-0"}')
    local turn = tonumber(state.owner:match('%-(%d+)$'))
    state.owner, state.backoff = string.format('c-%d', turn + 1), 1.5 ^ (turn % 9)
    return redis.call('set', KEYS[1], cjson.encode(state), 'px', 500)
    """,
    b"""
    local library = string
    return library.format and redis.call('set', KEYS[1], '{"owner": "c-0"}', 'nx', 'px', 500)
    """,
)
"""Scripts that set their key only in the extended dialect. The second one compiles in every dialect."""


class UpgradeClient:
    """A client that sends commands to any server at a fixed rate, and ignores the replies."""

    sender = b""

    def __init__(self, simulation: Simulation, number: int) -> None:
        self._simulation = simulation
        self._rng = simulation.world.rng(f"pioneer/{number}")
        self._sends_extended_lua = number >= _EXTENDED_LUA_CLIENT
        self._has_stopped = False

    def start(self) -> None:
        self._simulation.world.after(self._rng.randrange(_INTERVAL) + 1, self._send_next)

    def stop(self) -> None:
        self._has_stopped = True

    def deliver(self, _: Sequence[Result]) -> None:
        """Ignore the replies."""

    def abort(self) -> None:
        """Ignore the lost connection."""

    def _send_next(self) -> None:
        if self._has_stopped:
            return
        self._simulation.world.after(_INTERVAL, self._send_next)
        if processes := self._simulation.processes():
            process = self._rng.choice(processes)
            wanted = [self._draw() for _ in range(self._rng.choice((1, 1, 3)))]
            process.call(process.node.submit, self, wanted)

    def _draw(self) -> Operation:
        rng = self._rng
        if self._sends_extended_lua:
            return Eval(rng.choice(_EXTENDED_SCRIPTS), (EXTENDED_LUA_KEY,))
        token = rng.choice(TOKENS)
        drawn = rng.choice(
            (
                SetIf(KEY, b"x", b"y", False),
                IncrBy(token, 1),
                Eval(_SCRIPT, (token,)),
                AcquireExtended(KEY, b"x", 100, options=ExtendedOptions(at_least_ms=50)),
            )
        )
        return Exec((drawn,)) if rng.random() < 0.2 else drawn


def check_supported(process: Process, entry: Entry) -> None:
    """Check that the server's release supports every operation in an entry that it applied."""
    table = process.node.table
    if table.feature_level < levels.RELEASE_0_6 and table.locks.get(EXTENDED_LUA_KEY) is not None:
        raise Violation(
            f"{process.id} ran a script in the extended dialect at level {table.feature_level}"
        )
    is_present = process.release >= levels.NEWEST and process.version
    if entry.kind is not EntryKind.BATCH or is_present:
        return
    for operation in decode_batch(entry.payload):
        for each in operation.steps if isinstance(operation, Exec) else (operation,):
            if required_level(each).level > process.release:
                raise Violation(
                    f"{process.id} must apply {each}, which its release does not support"
                )
            has_tokens = process.node.table.feature_level >= levels.RELEASE_0_3
            if not process.version and has_tokens and _is_fatal(each):
                raise Violation(f"{process.id} runs release 0.3.0, which would crash at {each}")


def _is_fatal(operation: Any) -> bool:
    """Return whether the operation crashes the compiled build of 0.3.0."""
    names = getattr(operation, "names", ()) or (getattr(operation, "name", b""),)
    is_call = isinstance(operation, IncrBy | Eval)
    return is_call and any(name in TOKENS[:2] for name in names)
