"""Classify command errors, and compute the backoff between retries.

Pure; randomness is injected. redis-py maps some error codes to exception classes, and leaves the others in
the message.
"""

import math
import random
from collections.abc import Mapping
from enum import Enum, auto
from typing import Any

from redis import exceptions

from resplock.client.protocol.effects import (
    Args,
    Attempts,
    Dependencies,
    Send,
    Sleep,
    Steps,
    patience_s,
)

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


class Skipped(Exception):
    """The runtime has declined an optional effect, and sent nothing."""


COMMAND_ERRORS = (Unsent, exceptions.RedisError)
"""The exceptions that sending a command can raise. Any other is an interrupt, as from a signal handler."""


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
    """The command is invalid or not permitted, or the server is out of memory. It is not retried."""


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


def classify(error: Exception) -> ErrorKind:
    """Classify an error by what it implies about its command."""
    if isinstance(error, Unsent):
        # Even a connection error leaves no doubt, because the command was never written.
        is_final = classify(error.error) is ErrorKind.FINAL
        return ErrorKind.FINAL if is_final else ErrorKind.NOT_EXECUTED
    for classes, kind in _BY_CLASS:
        if isinstance(error, classes):
            return kind
    if isinstance(error, exceptions.ResponseError):
        return _BY_CODE.get(_error_code(error), ErrorKind.FINAL)
    return ErrorKind.FINAL


def _error_code(error: Exception) -> str:
    """Return the code (first word) of an error reply. redis-py keeps it if it has no class for the code."""
    return str(error).partition(" ")[0]


def unwrap(error: Exception) -> Exception:
    """Return the exception to raise to the application, unwrapping `Unsent`."""
    return error.error if isinstance(error, Unsent) else error


def is_node_error(error: Exception) -> bool:
    """Return whether the error reply is specific to the node, so that another node might succeed."""
    return classify(error) in (ErrorKind.NOT_EXECUTED, ErrorKind.IN_DOUBT)


def is_interrupt(error: Exception) -> bool:
    """Return whether an error during I/O is a signal handler's TimeoutError. The kernel's has an errno."""
    return type(error) is TimeoutError and error.errno is None


def is_connection_limit(error: Exception) -> bool:
    """Return whether the server has rejected a connection because of `maxclients` or `max-connections`."""
    text = str(error)
    return "max number of clients" in text or (
        text.startswith("BUSY") and "connections per" in text
    )


def is_throttled(error: Exception) -> bool:
    """Return whether the server asks to back off. Its connection is healthy."""
    return _error_code(error) == "BUSY" and not is_connection_limit(error)


def is_about_one_request(error: Exception) -> bool:
    """Return whether the error calls for a retry, but says nothing about the connection's other requests."""
    return is_throttled(error) or _error_code(error) == "INDOUBT"


def reply_timeout_error(
    command: object, timeout_s: float, node: str | None = None
) -> exceptions.TimeoutError:
    """Return the exception for a reply timeout. `node` is the server's address, if known."""
    source = f" from {node}" if node else ""
    return exceptions.TimeoutError(f"no reply to {command}{source} within {timeout_s:g} s")


def explain(error: Exception, command: Send, node: str) -> None:
    """Add the likely cause to the message of an error reply from `node`. The exception keeps its class."""
    name = str(command.args[0])
    if isinstance(error, exceptions.OutOfMemoryError):
        cause = f"the server at {node} has reached its memory limit and rejected {name}"
        error.args = (f"{cause}; free some memory or raise maxmemory (OOM {error})",)
    elif name.startswith("LOCK.") and str(error).startswith("unknown command"):
        cause = f"the server at {node} is not a resplock server, or is too old"
        error.args = (f"{cause}: unknown command {name} (resplock's default port is 7379)",)


def missing_colon_hint(settings: Mapping[str, Any]) -> str:
    """Return the text to append to a failed login with these redis-py connection settings, or "".

    redis-cli reads `redis://secret@host` as a password, and redis-py as a user name. The text therefore
    omits that name.
    """
    if not settings.get("username") or settings.get("password"):
        return ""
    return (
        " (there is a user name but no password; if a URL is missing the colon before its password, "
        "write redis://:PASSWORD@host)"
    )


def explain_login(error: Exception, settings: Mapping[str, Any]) -> None:
    """Add the likely cause to the message of a failed login. Other errors stay unchanged."""
    if isinstance(error, exceptions.AuthenticationError) and (hint := missing_colon_hint(settings)):
        error.args = (str(error).rstrip(".") + hint,)


# --- backoff -------------------------------------------------------------------------------------

BACKOFF_INITIAL_S = 0.02
BACKOFF_MAX_S = 1.0
"""The maximum backoff while there is no leader or no server. An election takes at most about 1 s."""
_BACKOFF_MULTIPLIER = 2.0
_BACKOFF_JITTER = 0.5


class RetryBackoff:
    """Exponential backoff with jitter, for retries while no server is available."""

    def __init__(
        self, rng: random.Random, *, retry_timeout_s: float = math.inf, max_s: float = BACKOFF_MAX_S
    ) -> None:
        """Retry for `retry_timeout_s` after the first error, with delays of at most `max_s`."""
        self._rng = rng
        self._retry_timeout_s = retry_timeout_s
        self._max_s = max_s
        self.reset()

    def reset(self) -> None:
        """Reset the backoff and the retry timeout, after a server has responded."""
        self._next_s = BACKOFF_INITIAL_S
        self._deadline = math.inf

    def next_s(self, now: float) -> float:
        """Return the delay after an error at `now`, or infinity if it would outlast the retry timeout."""
        self._deadline = min(self._deadline, now + self._retry_timeout_s)
        delay_s = min(self._next_s, self._max_s)
        self._next_s = delay_s * _BACKOFF_MULTIPLIER
        delay_s *= 1 - _BACKOFF_JITTER * self._rng.random()
        return delay_s if now + delay_s < self._deadline else math.inf


class AdvisedBackoff:
    """The backoff for polling a held lock, as the server advises in each `held` reply.

    The first pause is `retry_after_ms`, and later pauses grow exponentially. Jitter keeps clients from
    retrying in lockstep.
    """

    def __init__(self, rng: random.Random, max_s: float | None = None) -> None:
        """Cap each pause at `max_s`, if given."""
        self._rng = rng
        self._max_s = max_s
        self._last_s = 0.0
        """The next pause before jitter; 0 until the first reply."""

    def next_s(self, rejection: Mapping[str, Any]) -> float:
        """Return the next pause, given the fields of a `held` reply."""
        if not self._last_s:
            delay_s = max(int(rejection["retry_after_ms"]), 1) / 1000
            self._last_s = int(rejection["backoff_initial_ms"]) / 1000
        else:
            delay_s = self._last_s
            longest_s = int(rejection["backoff_max_ms"]) / 1000
            self._last_s = min(delay_s * float(rejection["backoff_multiplier"]), longest_s)
        jitter = float(rejection["backoff_jitter"])
        delay_s *= 1 + jitter * (2 * self._rng.random() - 1)
        return delay_s if self._max_s is None else min(delay_s, self._max_s)


# --- idempotent commands -------------------------------------------------------------------------


def send_with_retries(args: Args, dependencies: Dependencies, retry_timeout_s: float) -> Steps[Any]:
    """Send an idempotent command and return its reply.

    Retries for `retry_timeout_s` while no server is available. Raises redis-py's exception after that, or if
    the server rejects the command.
    """
    backoff = RetryBackoff(dependencies.rng, retry_timeout_s=retry_timeout_s)
    command = Send(args, patience_s(retry_timeout_s), attempts=Attempts())
    while True:
        try:
            return (yield command)
        except COMMAND_ERRORS as error:
            delay_s = backoff.next_s(dependencies.clock())
            if not is_node_error(error) or delay_s == math.inf:
                raise unwrap(error) from None
            yield Sleep(delay_s)
