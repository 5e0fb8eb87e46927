"""Choose and inspect the options of acquire commands: the lock type, and whether to wait in the queue.

`Knobs` sets the probabilities. Each lock has a usual type, but is occasionally requested as another type, so
that the request is rejected or has to wait.
"""

import random

from msgspec.structs import astuple, replace

from resplock import limits
from resplock.operations import (
    Acquire,
    AcquireAll,
    AcquireExtended,
    AcquireOptions,
    BlockingPop,
    ClientId,
    Exec,
    ExtendedOptions,
    Operation,
    Query,
)
from resplock.types import LockName
from tests.simulation.sim.environment.world import MS
from tests.simulation.sim.knobs import Knobs

_OTHER_KIND_PROBABILITY = 0.06
"""The probability of requesting a lock as a type other than its usual one."""
_LIMIT = 3
_DEFAULT_OPTIONS = AcquireOptions()


def options_of(command: Operation | Query) -> AcquireOptions:
    """Return the options of an acquire, their equivalent for a blocking pop, or else the defaults.

    A transaction has those of its first step that names the connection.
    """
    if isinstance(command, Exec):
        tied = (each for each in map(options_of, command.steps) if each.client is not None)
        return next(tied, _DEFAULT_OPTIONS)
    if isinstance(command, BlockingPop):
        return AcquireOptions(wait_ms=max(command.wait_ms, 1), client=command.client)
    return getattr(command, "options", None) or _DEFAULT_OPTIONS


def waits(command: Operation | Query) -> bool:
    """Return whether the command blocks its connection while it waits in a queue."""
    options = options_of(command)
    return options.blocking and options.wait_ms > 0


def wait_us(command: Operation | Query) -> int:
    """Return how long the command may block, in microseconds."""
    return options_of(command).wait_ms * MS if waits(command) else 0


def names_of(command: Operation | Query) -> tuple[LockName, ...]:
    """Return the distinct locks that the command acquires."""
    if isinstance(command, AcquireAll):
        return tuple(dict.fromkeys(command.names))
    return (command.name,) if isinstance(command, Acquire) else ()


def is_exclusive(command: Operation | Query) -> bool:
    """Return whether the command requests an exclusive hold."""
    options = options_of(command)
    return not (options.shared or options.limit)


def with_client_id(command: Operation | Query, id: ClientId) -> Operation | Query:
    """Add the connection's ID to an acquire that needs it: one that blocks or uses ONCLOSE."""
    options = options_of(command)
    if isinstance(command, Acquire | AcquireAll) and (options.on_close or waits(command)):
        return replace(command, options=replace(options, client=id))
    return command


def with_hold_options(
    options: AcquireOptions, *, at_least_ms: int = 0, numbered: bool = False
) -> ExtendedOptions:
    """Extend `options` with a minimum hold time or a semaphore slot, which need a newer feature level."""
    return ExtendedOptions(
        *astuple(options)[:10],
        at_least_ms=at_least_ms,
        wants_slot=numbered or options.wants_slot,
    )


def acquire_operation(plain: Acquire, options: AcquireOptions) -> Acquire:
    """Return the operation for `plain` with these options: `AcquireExtended` if they require it."""
    if isinstance(options, ExtendedOptions):
        return AcquireExtended(
            plain.name, plain.owner, plain.ttl_ms, plain.request, plain.metadata, options
        )
    return replace(plain, options=options if options != _DEFAULT_OPTIONS else None)


class OptionChooser:
    """Chooses random acquire options for one client."""

    def __init__(self, rng: random.Random, knobs: Knobs, keys: list[LockName]) -> None:
        self._rng = rng
        self._knobs = knobs
        self._keys = keys
        self._usual_kinds = {
            name: knobs.kinds[number % len(knobs.kinds)] for number, name in enumerate(keys)
        }

    def acquire(self, plain: Acquire, *, may_wait: bool) -> Acquire | AcquireAll:
        """Return `plain` with random options, or sometimes as an acquire of several locks."""
        rng, knobs = self._rng, self._knobs
        options = self._kind(plain.name)
        delay_ms = rng.choice((200, 1_000)) if rng.random() < knobs.delays else 0
        options = replace(options, delay_ms=delay_ms, on_close=rng.random() < knobs.on_close)
        if knobs.at_least and rng.random() < knobs.at_least:
            options = with_hold_options(options, at_least_ms=rng.choice((100, 1_500)))
        if may_wait:
            options = self._with_wait(options)
        several = len(self._keys) > 1 and rng.random() < knobs.several
        if not several:
            return acquire_operation(plain, options)
        names = rng.sample(self._keys, rng.randrange(2, min(len(self._keys), 4) + 1))
        options = replace(
            AcquireOptions(*astuple(options)[:10]),
            shared=False,
            limit=0,
            permits=1,
            reentrant=False,
        )
        return AcquireAll(tuple(names), plain.owner, plain.ttl_ms, plain.request, (), options)

    def transaction_step(self, plain: Acquire) -> Acquire | AcquireAll:
        """Return an acquire that does not wait. Half of those of one exclusive lock are reentrant."""
        command = self.acquire(plain, may_wait=False)
        if isinstance(command, AcquireAll) or not is_exclusive(command):
            return command
        options = replace(options_of(command), reentrant=self._rng.random() < 0.5)
        return acquire_operation(plain, options)

    def reacquire(self, plain: Acquire, previous: AcquireOptions) -> Acquire:
        """Return an acquire of a lock that is already held, usually with the `previous` options."""
        if self._rng.random() < _OTHER_KIND_PROBABILITY:
            return plain
        return acquire_operation(plain, replace(previous, wait_ms=0, blocking=True, client=None))

    def _kind(self, name: LockName) -> AcquireOptions:
        rng = self._rng
        kind = self._usual_kinds[name]
        if rng.random() < _OTHER_KIND_PROBABILITY:
            kind = rng.choice(("exclusive", "reentrant", "shared", "semaphore"))
        if kind == "numbered":
            return with_hold_options(
                AcquireOptions(limit=rng.choice((_LIMIT, _LIMIT, 2))), numbered=True
            )
        if kind == "shared":
            return AcquireOptions(shared=rng.random() < 0.7)
        if kind == "semaphore":
            limit = _LIMIT - (rng.random() < _OTHER_KIND_PROBABILITY)
            return AcquireOptions(limit=limit, permits=rng.choice((1, 1, 1, 2, limit)))
        return AcquireOptions(reentrant=kind == "reentrant")

    def _with_wait(self, options: AcquireOptions) -> AcquireOptions:
        rng, knobs = self._rng, self._knobs
        dice = rng.random()
        if dice >= knobs.waits + (1 - knobs.waits) * knobs.enqueues:
            return options
        return replace(
            options,
            wait_ms=min(rng.choice(knobs.wait_ms), limits.WAIT_MS_MAX),
            priority=rng.choice(knobs.priorities),
            blocking=dice < knobs.waits,
        )
