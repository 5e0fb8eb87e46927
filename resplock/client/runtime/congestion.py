"""Pace a burst of commands that need more connections than a client can provide at once.

Without pacing, a thousand concurrent calls each open a connection and probe the node. The probes delay each
other until they time out, and are retried on new connections, so that no call succeeds.

A command that finds the pool exhausted, or too many probes in flight, waits for as long as other commands
get connections. It sleeps and polls, because a blocking primitive would have to survive forks, gevent's
patching, and changes of the event loop.
"""

from __future__ import annotations

import math
import random
import weakref
from collections.abc import Iterator
from contextlib import contextmanager

from redis.exceptions import MaxConnectionsError

from resplock.client.process import PerProcess
from resplock.client.protocol.effects import Send, clock
from resplock.client.protocol.retries import BACKOFF_MAX_S, RetryBackoff, Unsent
from resplock.client.runtime.connectors import AnyConnector, get_or_create

PROBES_MAX = 16
"""How many commands of one client may connect and probe concurrently."""


class Congested(Unsent):
    """The command was not sent, because the client had no connection for it. The node has not failed."""


def raise_if_congested(error: Exception) -> None:
    """Raise Congested if `error` means that there were too many connections or probes."""
    # The pools of older redis-py versions raise a plain ConnectionError.
    if isinstance(error, MaxConnectionsError) or str(error) == "Too many connections":
        raise Congested(error) from error


class _Probes:
    def __init__(self) -> None:
        self.in_flight: set[object] = set()
        self.last_success_at = -math.inf


_probes: PerProcess[weakref.WeakKeyDictionary[AnyConnector, _Probes]] = PerProcess(
    weakref.WeakKeyDictionary
)


def _probes_of(connector: AnyConnector) -> _Probes:
    return get_or_create(_probes.get(), connector, lambda _: _Probes())


@contextmanager
def probing(connector: AnyConnector) -> Iterator[None]:
    """Count the block as a probe in flight. Raises MaxConnectionsError if there are too many."""
    probes, entry = _probes_of(connector), object()
    if len(probes.in_flight) >= PROBES_MAX:  # racing threads may exceed the limit slightly
        node = connector.node or "the server"
        raise MaxConnectionsError(f"{PROBES_MAX} connections to {node} are waiting for a reply")
    try:
        probes.in_flight.add(entry)
        yield
        probes.last_success_at = clock()
    finally:
        probes.in_flight.discard(entry)


class CongestionBackoff:
    """The delays between one command's attempts to get a connection."""

    def __init__(self, command: Send) -> None:
        self._timeout_s = command.timeout_s
        self._started_at = clock()
        self._backoff = RetryBackoff(random.Random(), max_s=min(self._timeout_s / 2, BACKOFF_MAX_S))

    def next_s(self, connector: AnyConnector, congested: Congested) -> float:
        """Return the next delay. Raises `congested` if no command has advanced within the timeout."""
        advanced_at = max(connector.last_reply_at, _probes_of(connector).last_success_at)
        if clock() - max(advanced_at, self._started_at) > self._timeout_s:
            connector.failed(congested.error)
            raise congested
        return self._backoff.next_s(clock())
