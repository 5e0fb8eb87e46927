"""What the clients did and saw. Times are Unix milliseconds.

A client knows only that a command took effect between sending it and receiving the reply. After an error, it
does not know whether or when. The journal keeps this uncertainty, so a stall widens an interval but never
makes it wrong.
"""

import math
import time
from dataclasses import dataclass, field
from typing import NamedTuple

from resplock import limits

SKEW_MS = 60_000
"""How far the wall clock of the skewed leader is behind."""
DRIFT_MS = limits.UNIX_OFFSET_DRIFT_MS + 100
"""How far the server's timestamps may differ from its leader's wall clock."""

_UNIX_OFFSET_S = time.time() - time.monotonic()


def now() -> float:
    return (time.monotonic() + _UNIX_OFFSET_S) * 1000


class Span(NamedTuple):
    """A closed interval of times or durations."""

    low: float
    high: float

    def has(self, value: float) -> bool:
        return self.low <= value <= self.high

    def overlaps(self, other: Span) -> bool:
        return self.low <= other.high and other.low <= self.high


NEVER = Span(math.inf, math.inf)


class Call(NamedTuple):
    """One call to a library. `succeeded` is None if the outcome is unknown."""

    sent: float
    replied: float
    succeeded: bool | None

    @property
    def span(self) -> Span:
        """When the call can have taken effect."""
        return Span(self.sent, math.inf if self.succeeded is None else self.replied)


class Identity(NamedTuple):
    """A client, and what the server should report about it."""

    library: str
    user: str
    name: str | None
    mode: str
    is_native: bool
    """Whether the client uses the LOCK commands, and therefore waits in the server's queue."""

    @property
    def has_secret_owner(self) -> bool:
        return self.mode == "exclusive" and not self.is_native

    @property
    def retries(self) -> bool:
        """Whether the library resends commands, and renews or gives up grants, without being asked to."""
        return self.library == "resplock.Lock"


@dataclass(eq=False)
class Attempt:
    """An attempt to acquire a lock, and the rest of the hold's life. Each attempt has its own owner."""

    client: Identity
    key: str
    owner: str
    ttl_ms: int
    acquire: Call
    version: int | None = None
    """The fencing token, if the client learned it."""
    renewals: list[Call] = field(default_factory=list)
    endings: list[tuple[str, Call]] = field(default_factory=list)
    """The calls that tried to end the hold, each with the `end` that it would cause."""
    closed_at: float = math.inf
    """When the client closed its connection."""
    gone_at: float = math.inf
    """A time by which the hold had ended."""
    waited: Span | None = None
    """A period during which the server is known to have seen the client wait."""
    behind: Attempt | None = None
    """The holder during `waited`."""

    @property
    def is_granted(self) -> bool:
        return self.acquire.succeeded is True

    @property
    def is_open(self) -> bool:
        """Whether the hold certainly still exists."""
        return self.is_granted and not self.ttl_ms and not self.endings

    def possible_ends(self) -> list[tuple[str, Span]]:
        """Return each way in which the hold can have ended, and when."""
        causes = [(end, call) for end, call in self.endings if call.sent < self.gone_at]
        if self.is_granted and (certain := [each for each in causes if each[1].succeeded]):
            return [(end, call.span) for end, call in certain]
        starts = [(end, call.sent) for end, call in causes if call.succeeded is not False]
        if self.ttl_ms:
            starts.append(("expired", self.acquire.sent + self.ttl_ms - 2))
        if self.client.library == "ONCLOSE":  # The server may also give up on a stalled node.
            starts.append(("disconnected", self.acquire.sent))
        if self.client.is_native and not self.is_granted:
            starts.append(("unclaimed", self.acquire.sent))
        return [(end, Span(at, self.gone_at)) for end, at in starts if at <= self.gone_at]

    def end_span(self) -> Span:
        """Return when the hold can have ended, in any way."""
        spans = [span for _, span in self.possible_ends()] or [NEVER]
        return Span(min(each.low for each in spans), max(each.high for each in spans))

    def failed_calls(self) -> list[Call]:
        """Return the holder's calls that can have found the hold gone."""
        releases = [call for end, call in self.endings if end == "released"]
        return [call for call in (*self.renewals, *releases) if not call.succeeded]


@dataclass
class Journal:
    """The attempts of all clients, and what the campaign did to the cluster."""

    attempts: list[Attempt] = field(default_factory=list)
    stable: list[Span] = field(default_factory=list)
    """The periods without a fault or an election, during which the replicated clock kept pace."""
    skewed: Span = NEVER
    """The period during which the leader's wall clock may have been behind."""
    flooded_at: float = math.inf
    """Until this time, the load was below the sampling thresholds."""

    def is_stable(self, span: Span) -> bool:
        return any(each.has(span.low) and each.has(span.high) for each in self.stable)

    def clock_error_ms(self, span: Span) -> int:
        """Return how far the server's timestamps can have been behind during `span`."""
        return DRIFT_MS + SKEW_MS * self.skewed.overlaps(span)

    def timestamps(self, span: Span) -> Span:
        """Return the timestamps that the server can have given to an event during `span`."""
        return Span(span.low - self.clock_error_ms(span), span.high + DRIFT_MS)
