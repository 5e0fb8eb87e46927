"""Renew or release all keys of a hold in one round trip. Pure: see `effects`.

The server has no multi-key form of these commands. On slow disks, a round trip for each key of a MultiLock
would take longer than its TTL.
"""

from collections.abc import Callable, Sequence
from typing import Any

from resplock.client.protocol.commands import Name, release, renewal_error
from resplock.client.protocol.effects import Args, Attempts, Send, Sleep, Steps
from resplock.client.protocol.named_owners import NamedOwners
from resplock.client.protocol.retries import (
    COMMAND_ERRORS,
    ErrorKind,
    RetryBackoff,
    classify,
    is_node_error,
)


def _send_all(template: Send, commands: Sequence[Args]) -> Steps[list[Any]]:
    """Send the commands once, with the settings of `template`. Return the reply or error of each."""
    try:
        reply = yield template._replace(args=commands[0], more=tuple(commands[1:]))
    except COMMAND_ERRORS as error:
        return [error] * len(commands)
    return reply if commands[1:] else [reply]


def renew_all(
    template: Send, commands: Sequence[Args], version: int
) -> Steps[tuple[Exception | None, bool]]:
    """Send the renewals once. Return the decisive error, if any, and whether any renewal may take effect."""
    replies = yield from _send_all(template, commands)
    outcomes = (it if isinstance(it, Exception) else renewal_error(it, version) for it in replies)
    errors = [it for it in outcomes if it is not None]
    may_take_effect = len(errors) < len(commands) or ErrorKind.IN_DOUBT in map(classify, errors)
    return min(errors, key=_rank, default=None), may_take_effect


def _rank(error: Exception) -> tuple[bool, bool]:
    """Sort a loss first, and an error that a retry can overcome last."""
    return classify(error) is not ErrorKind.HOLD_GONE, is_node_error(error)


def release_all(
    template: Send,
    names: list[Name],
    owner: bytes,
    version: int,
    owners: NamedOwners | None,
    backoff: RetryBackoff,
    clock: Callable[[], float],
    retry_until: float,
) -> Steps[Exception | None]:
    """Release the keys, and remove each from `names` once a server has replied for it.

    Returns the server's error if a key was already gone, unless an earlier send may have released that key.
    Raises one of COMMAND_ERRORS after a rejection, or if no server is available in time.
    """
    gone, attempts = None, Attempts()
    in_doubt: list[Name] = []
    while True:
        commands = [release(name, owner, version) for name in names]
        replies = yield from _send_all(template._replace(attempts=attempts), commands)
        errors = []
        for name, reply in zip(names[:], replies, strict=False):
            kind = classify(reply) if isinstance(reply, Exception) else None
            if kind in (None, ErrorKind.HOLD_GONE):
                gone = reply if kind and name not in in_doubt else gone
                names.remove(name)
                attempts = Attempts()  # a late reply would be for other keys
                if owners is not None:
                    owners.forget(name, owner, version)
            else:
                errors.append(reply)
                if kind is ErrorKind.IN_DOUBT and name not in in_doubt:
                    in_doubt.append(name)
        if not errors:
            return gone
        error, delay_s = min(errors, key=_rank), backoff.next_s(clock())
        if not is_node_error(error) or clock() + delay_s >= retry_until:
            raise error
        yield Sleep(delay_s)
