"""Effects: the I/O that the client's pure logic can request.

That logic is written as rules: generators that yield effects and are resumed with the results. A runtime
executes the effects, `sync_runtime.py` by blocking and `async_runtime.py` by awaiting. The sync and asyncio
classes therefore share all decisions, and tests drive the rules with a fake clock and scripted replies. A
rule uses no socket, clock or thread directly, only its `Dependencies`.
"""

import math
import random
import time
from collections.abc import Callable, Generator
from enum import IntEnum
from typing import Any, NamedTuple, Protocol

type Arg = bytes | str | int
type Args = tuple[Arg, ...]
"""A command name and its arguments."""


REPLY_TIMEOUT_S = 5.0
"""The reply timeout of a command that does not wait in a queue. A server without a leader replies
-CLUSTERDOWN after about 1 s.
"""
PATIENCE_S = 2.0
"""How long a node may be silent before the next one is tried as well."""


def patience_s(retry_timeout_s: float) -> float:
    """Return when to try the next node, so that a reply has REPLY_TIMEOUT_S even without retries."""
    return max(PATIENCE_S, REPLY_TIMEOUT_S - retry_timeout_s)


class Priority(IntEnum):
    """The order in which queued commands are written."""

    RENEWAL = 0
    HOLDER = 1
    """Any other command for a lock that was granted."""
    OTHER = 2


class Attempts:
    """Ties the retries of a command together, so that a late reply to an earlier one is still used."""

    __slots__ = ("sent_at", "state")

    def __init__(self) -> None:
        self.sent_at: float | None = None
        """When the attempt that got the last reply was written, if the runtime knows."""
        self.state: Any = None
        """The unfinished attempts, which only the runtime uses."""


class Mutex(Protocol):
    """A mutex. A rule acquires it with the `LockMutex` effect and releases it directly."""

    def acquire(self) -> Any: ...

    def release(self) -> None: ...


class PushConnection(Protocol):
    """A connection for server pushes. It is opened on demand, outside the client's pool."""

    @property
    def is_client_closed(self) -> bool:
        """Whether the application has closed its client, and made no call since."""

    async def receive(self, args: Args, timeout_s: float) -> Any: ...

    def close(self, error: Exception | None = None) -> None:
        """Close without blocking. After an error, the next `receive` may connect to another node."""


class Send(NamedTuple):
    """Effect: send a command once and return its reply.

    Raises redis-py's exceptions: the error reply, or ConnectionError or TimeoutError if the outcome is
    unknown. Raises `Unsent` if the command was definitely not sent.

    timeout_s: how long to wait for the reply. The runtime extends it on a slow link.
    waits: whether the command waits in the server's queue. If so, the client's socket timeout does not apply,
        and the reply must not be nil.
    deadline: the local time at which to give up, however slow the link or busy the client is.
    attempts: shared by all retries of the command. Without it, a late reply is dropped.
    try_for: for an acquire that would otherwise wait, its keys. The runtime raises `Skipped` instead of
        sending it if this process already waits for one of them.
    is_poll: whether this is a periodic read, which the runtime keeps apart from the renewals if it can.
    more: further commands for the same write. With any, the result lists all replies, even errors.
    """

    args: Args
    timeout_s: float
    waits: bool = False
    priority: Priority = Priority.OTHER
    deadline: float = math.inf
    attempts: Attempts | None = None
    try_for: tuple[str | bytes, ...] = ()
    is_poll: bool = False
    more: tuple[Args, ...] = ()

    def reply_timeout_s(self, socket_timeout_s: float | None) -> float:
        """Return the effective reply timeout, given the client's socket timeout."""
        if self.waits or socket_timeout_s is None:
            return self.timeout_s
        return min(self.timeout_s, socket_timeout_s)


class SharedWait(NamedTuple):
    """Effect: wait in a lock's queue, on the connection that all waiters of the client share.

    Returns and raises like `Send`.

    command: returns the acquire, given the time at which it is written. It is repeated after its timeout.
    deadline: the local time at which to give up.
    patience_s: how long a node may take to accept a short wait, before the next one is tried.
    """

    names: tuple[str | bytes, ...]
    owner: bytes
    request: str
    command: Callable[[float], Send]
    deadline: float
    patience_s: float = PATIENCE_S


class Sleep(NamedTuple):
    """Effect: sleep."""

    seconds: float


class LockMutex(NamedTuple):
    """Effect: acquire a mutex."""

    mutex: Mutex


class Receive(NamedTuple):
    """Effect: send `args`, if any, on a push connection and return the next message.

    The result is a reply, a push (as a list), or None on timeout. Raises the same exceptions as `Send`.
    """

    connection: PushConnection
    args: Args
    timeout_s: float


type Effect = Send | SharedWait | Sleep | LockMutex | Receive
type Steps[Result] = Generator[Effect, Any, Result]
"""A rule: a generator that yields effects and returns a `Result`."""


class Dependencies(NamedTuple):
    """The injected inputs of a rule: a monotonic clock in seconds, randomness, and unique ids."""

    clock: Callable[[], float]
    rng: random.Random
    new_id: Callable[[], str]

    def deadline(self, timeout_s: float | None) -> float:
        """Return the clock time `timeout_s` from now, or infinity if `timeout_s` is None."""
        return math.inf if timeout_s is None else self.clock() + timeout_s


_MONOTONIC: int | None = getattr(time, "CLOCK_BOOTTIME", getattr(time, "CLOCK_MONOTONIC", None))
if not hasattr(time, "clock_gettime"):  # Windows
    _MONOTONIC = None


def clock() -> float:
    """Return the monotonic time in seconds, for both runtimes.

    Where CLOCK_BOOTTIME exists, this includes time spent suspended. The server's clock keeps running during a
    suspend, so another client may hold the lock when this machine resumes.
    """
    return time.monotonic() if _MONOTONIC is None else time.clock_gettime(_MONOTONIC)
