"""Classify command errors, and compute the backoff between retries.

Pure; randomness is injected. redis-py maps some error codes to exception classes, and leaves the others in
the message.
"""

from __future__ import annotations

import math
import random
from collections.abc import Mapping
from enum import Enum, auto
from typing import Any

from redis import exceptions

from resplock.client.effects import REPLY_TIMEOUT_S, Dependencies, Send, Sleep, Steps, Words

# --- errors --------------------------------------------------------------------------------------

_NOT_EXECUTED = frozenset(
    {"CLUSTERDOWN", "LOADING", "BUSY", "NOQUORUM", "MASTERDOWN", "TRYAGAIN", "READONLY", "MOVED"}
)
_HOLD_GONE = frozenset({"NOTHELD", "NOTOWNER", "STALE"})


class Unsent(Exception):
    """The command was not sent, because of `error`."""

    def __init__(self, error: Exception) -> None:
        super().__init__(str(error))
        self.error = error


COMMAND_ERRORS = (Unsent, exceptions.RedisError, OSError)
"""The exceptions that sending a command can raise."""


class ErrorKind(Enum):
    """What an error implies about the outcome of its command."""

    NOT_EXECUTED = auto()
    """The command was not executed, and can be retried."""
    IN_DOUBT = auto()
    """The command may have been executed, and can be retried only if it is idempotent."""
    HOLD_GONE = auto()
    """The command referred to a hold that has ended."""
    QUEUE_FULL = auto()
    """The lock's queue is full. The command can be retried as a new request."""
    UNBLOCKED = auto()
    """An operator ended the wait with CLIENT UNBLOCK."""
    DEADLOCK = auto()
    """Waiting would create a cycle of owners that wait for each other."""
    FINAL = auto()
    """The command is invalid or not permitted, so a retry cannot succeed."""


_BY_CODE = {
    **dict.fromkeys(_NOT_EXECUTED, ErrorKind.NOT_EXECUTED),
    **dict.fromkeys(_HOLD_GONE, ErrorKind.HOLD_GONE),
    "INDOUBT": ErrorKind.IN_DOUBT,
    "QUEUEFULL": ErrorKind.QUEUE_FULL,
    "UNBLOCKED": ErrorKind.UNBLOCKED,
    "DEADLOCK": ErrorKind.DEADLOCK,
}
_BY_CLASS: tuple[tuple[tuple[type[Exception], ...], ErrorKind], ...] = (
    ((exceptions.AuthenticationError, exceptions.AuthorizationError), ErrorKind.FINAL),
    ((exceptions.BusyLoadingError,), ErrorKind.NOT_EXECUTED),
    ((exceptions.ConnectionError, exceptions.TimeoutError, OSError), ErrorKind.IN_DOUBT),
    (
        (
            exceptions.ClusterDownError,
            exceptions.MovedError,
            exceptions.TryAgainError,
            exceptions.MasterDownError,
            exceptions.ReadOnlyError,
        ),
        ErrorKind.NOT_EXECUTED,
    ),
)
"""The first match wins: the classes in the first two rows are subclasses of ConnectionError."""


def kind_of(error: Exception) -> ErrorKind:
    """Classify an error by what it implies about its command."""
    if isinstance(error, Unsent):
        is_final = kind_of(error.error) is ErrorKind.FINAL
        return ErrorKind.FINAL if is_final else ErrorKind.NOT_EXECUTED
    for kinds, meaning in _BY_CLASS:
        if isinstance(error, kinds):
            return meaning
    if isinstance(error, exceptions.ResponseError):
        return _BY_CODE.get(_code_of(error), ErrorKind.FINAL)
    return ErrorKind.FINAL


def _code_of(error: Exception) -> str:
    """Return the code (first word) of an error reply. redis-py keeps it if it has no class for the code."""
    return str(error).partition(" ")[0]


def cause_of(error: Exception) -> Exception:
    """Return the exception to raise to the application, unwrapping `Unsent`."""
    return error.error if isinstance(error, Unsent) else error


def is_of_node(error: Exception) -> bool:
    """Return whether the error reply is specific to the node, so that another node might succeed."""
    return kind_of(error) in (ErrorKind.NOT_EXECUTED, ErrorKind.IN_DOUBT)


def is_silence(error: Exception, command: Send) -> bool:
    """Return whether the error is a read timeout of a waiting command, which is not a node failure."""
    return command.waits and isinstance(error, exceptions.TimeoutError)


def no_reply(command: object, timeout_s: float) -> exceptions.TimeoutError:
    """Return the exception for a reply timeout."""
    return exceptions.TimeoutError(f"no reply to {command} within {timeout_s:g} s")


# --- pauses --------------------------------------------------------------------------------------

RETRY_FIRST_S = 0.02
RETRY_MOST_S = 1.0
"""The maximum backoff while there is no leader or no server. An election takes at most about 1 s."""
_RETRY_FACTOR = 2.0
_RETRY_JITTER = 0.5


class RetryPauses:
    """Exponential backoff with jitter, for retries while no server is available."""

    def __init__(
        self, rng: random.Random, *, patience_s: float = math.inf, most_s: float = RETRY_MOST_S
    ) -> None:
        """Retry for `patience_s` after the first error, with pauses of at most `most_s`."""
        self._rng = rng
        self._patience_s = patience_s
        self._most_s = most_s
        self.reset()

    def reset(self) -> None:
        """Reset the backoff and the patience period, after a server has responded."""
        self._next_s = RETRY_FIRST_S
        self._until = math.inf

    def next_s(self, now: float) -> float:
        """Return the pause after an error at `now`, or infinity if it would outlast `patience_s`."""
        self._until = min(self._until, now + self._patience_s)
        pause_s = min(self._next_s, self._most_s)
        self._next_s = pause_s * _RETRY_FACTOR
        pause_s *= 1 - _RETRY_JITTER * self._rng.random()
        return pause_s if now + pause_s < self._until else math.inf


class AdvisedPauses:
    """The backoff for polling a held lock, as the server advises in each `held` reply.

    The first pause is `retry_after_ms`, and later pauses grow exponentially. Jitter keeps clients from
    retrying in lockstep.
    """

    def __init__(self, rng: random.Random, most_s: float | None = None) -> None:
        """Cap each pause at `most_s`, if given."""
        self._rng = rng
        self._most_s = most_s
        self._last_s = 0.0

    def next_s(self, refusal: Mapping[str, Any]) -> float:
        """Return the next pause, given the fields of a `held` reply."""
        if not self._last_s:
            pause_s = max(int(refusal["retry_after_ms"]), 1) / 1000
            self._last_s = int(refusal["backoff_initial_ms"]) / 1000
        else:
            pause_s = self._last_s
            longest_s = int(refusal["backoff_max_ms"]) / 1000
            self._last_s = min(pause_s * float(refusal["backoff_multiplier"]), longest_s)
        jitter = float(refusal["backoff_jitter"])
        pause_s *= 1 + jitter * (2 * self._rng.random() - 1)
        return pause_s if self._most_s is None else min(pause_s, self._most_s)


# --- idempotent commands -------------------------------------------------------------------------


def ask(words: Words, dependencies: Dependencies, patience_s: float) -> Steps[Any]:
    """Send an idempotent command and return its reply.

    Retries for `patience_s` while no server is available. Raises redis-py's exception after that, or if the
    server rejects the command.
    """
    pauses = RetryPauses(dependencies.rng, patience_s=patience_s)
    while True:
        try:
            return (yield Send(words, REPLY_TIMEOUT_S))
        except COMMAND_ERRORS as error:
            if kind_of(error) not in (ErrorKind.NOT_EXECUTED, ErrorKind.IN_DOUBT):
                raise cause_of(error) from None
            pause_s = pauses.next_s(dependencies.clock())
            if pause_s == math.inf:
                raise cause_of(error) from None
            yield Sleep(pause_s)
