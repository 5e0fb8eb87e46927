"""Define and validate the keyword arguments that all lock types accept."""

from __future__ import annotations

import math
from collections.abc import Mapping
from functools import lru_cache
from typing import Any, NamedTuple, TypedDict

from resplock.client.effects import Arg, Args


class LockOptions(TypedDict, total=False):
    """The keyword arguments that all lock types accept. Durations are in seconds.

    Attributes:
        blocking: Whether `acquire` waits for the lock. Default: True.
        blocking_timeout: The maximum time to wait. Default: None (no limit).
        auto_renew: Whether to renew the lock until it is released. Default: True.
        queue: Whether to wait in the server's queue. If False, the client polls with the backoff that the
            server advises, and does not tie up a connection between attempts. Default: True.
        priority: The priority in the queue. Higher values go first, and equal values are served in order of
            arrival. Default: 0.
        delay: The lock-delay: how long the lock stays unavailable after it is lost rather than released.
            Default: 0.
        at_least: The minimum hold time: how long after the grant the lock stays unavailable, even if it is
            released sooner. Default: 0.
        metadata: Fields to store with the lock. LOCK.LIST META searches them.
        patience: How long to retry while there is no connection or no leader, before raising the error.
            Default: 10.
        thread_local: Whether each thread sees only its own acquisition, as in redis-py. Default: True.
        raise_on_release_error: Whether leaving the `with` block raises an exception if the lock was lost.
            If False, the loss is logged instead. Default: True.
        timeout: redis-py's name for `ttl`. Overrides `ttl` if given.
        sleep: The maximum delay between attempts if `queue` is False. Default: None (as the server advises).
    """

    blocking: bool
    blocking_timeout: float | None
    auto_renew: bool
    queue: bool
    priority: int
    delay: float
    at_least: float
    metadata: Mapping[str, str | int]
    patience: float
    thread_local: bool
    raise_on_release_error: bool
    timeout: float | None
    sleep: float | None


_BOOL = ("bool", (bool,))
_SECONDS = ("float", (int, float))
_SECONDS_OR_NONE = ("float | None", (int, float, type(None)))
_TYPES: dict[str, tuple[str, tuple[type, ...]]] = {
    "ttl": _SECONDS_OR_NONE,
    "blocking": _BOOL,
    "blocking_timeout": _SECONDS_OR_NONE,
    "auto_renew": _BOOL,
    "queue": _BOOL,
    "priority": ("int", (int,)),
    "delay": _SECONDS,
    "at_least": _SECONDS,
    "metadata": ("Mapping[str, str | int]", (Mapping,)),
    "patience": _SECONDS,
    "thread_local": _BOOL,
    "raise_on_release_error": _BOOL,
    "timeout": _SECONDS_OR_NONE,
    "sleep": _SECONDS_OR_NONE,
}
"""For each argument, its type as shown in error messages and the classes for `isinstance`."""


class ParsedOptions(NamedTuple):
    """The validated arguments of a lock. `args` are the options to append to the acquire command."""

    settings: LockSettings
    args: Args
    thread_local: bool
    raise_on_release_error: bool


def parse_options(ttl: float | None, options: LockOptions) -> ParsedOptions:
    """Validate a lock's arguments and fill in the defaults. Raises TypeError or ValueError."""
    return (
        _parse(ttl, options) if options or type(ttl) not in (int, float) else _parse_ttl_only(ttl)
    )


@lru_cache
def _parse_ttl_only(ttl: float) -> ParsedOptions:
    """Parse the common case of a TTL without options. Cached, because applications create many locks."""
    return _parse(ttl, {})


def _parse(ttl: float | None, options: LockOptions) -> ParsedOptions:
    if unknown := options.keys() - LockOptions.__annotations__.keys():
        raise TypeError(f"a lock has no argument {min(unknown)!r}")
    for name, value in {"ttl": ttl, **options}.items():
        _check_type(name, value)
    seconds = options.get("timeout", ttl)
    if seconds is not None and not 0 < seconds < math.inf:
        raise ValueError(f"ttl must be a positive number of seconds, or None, got {seconds!r}")
    settings = LockSettings(
        ttl_s=seconds or 0.0,
        blocking=options.get("blocking", True),
        blocking_timeout=options.get("blocking_timeout"),
        renews=options.get("auto_renew", True),
        queues=options.get("queue", True),
        poll_interval_max_s=options.get("sleep"),
        retry_timeout_s=options.get("patience", RETRY_TIMEOUT_S),
    )
    return ParsedOptions(
        settings,
        _option_args(options),
        options.get("thread_local", True),
        options.get("raise_on_release_error", True),
    )


def _check_type(name: str, value: Any) -> None:
    expected, types = _TYPES[name]
    is_valid = _is_one_of(value, types)
    if is_valid and name == "metadata":
        is_valid = all(
            isinstance(field, str) and _is_one_of(content, (str, int))
            for field, content in value.items()
        )
    if not is_valid:
        raise TypeError(
            f"a lock has a wrong argument: Expected `{expected}`, got {value!r} - at `{name}`"
        )


def _is_one_of(value: Any, types: tuple[type, ...]) -> bool:
    """Return whether `value` has one of `types`. A bool does not count as a number."""
    return isinstance(value, types) and (bool in types or not isinstance(value, bool))


def _option_args(options: LockOptions) -> Args:
    args: list[Arg] = []
    if priority := options.get("priority", 0):
        args += ["PRIORITY", priority]
    if delay := options.get("delay", 0.0):
        args += ["DELAY", round(delay * 1000)]
    if at_least := options.get("at_least", 0.0):
        args += ["ATLEAST", round(at_least * 1000)]
    if metadata := options.get("metadata", {}):
        args += ["META", len(metadata)]
        args += [word for pair in metadata.items() for word in pair]
    return tuple(args)


RETRY_TIMEOUT_S = 10.0


class LockSettings(NamedTuple):
    """The settings of one lock. Durations are in seconds.

    ttl_s: 0 if the lock does not expire.
    blocking_timeout: None for no limit.
    poll_interval_max_s: the maximum delay between polling attempts, or None to follow the server's advice.
    retry_timeout_s: how long to retry without a connection or a leader before raising the error.
    """

    ttl_s: float
    blocking: bool
    blocking_timeout: float | None
    renews: bool
    queues: bool
    poll_interval_max_s: float | None
    retry_timeout_s: float

    @property
    def ttl_ms(self) -> int:
        """The TTL to send in commands: at least 1 ms, or 0 if the lock does not expire."""
        return max(round(self.ttl_s * 1000), 1) if self.ttl_s else 0
