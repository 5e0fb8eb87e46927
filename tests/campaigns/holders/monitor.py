"""Measure the latency of short commands on a node and how far it has applied the log, and send it writes."""

import time
from contextlib import suppress
from typing import Any

from tests.campaigns.holders.verdict import Progress, Record
from tests.framework.cluster import ClusterNode
from tests.framework.wire import ConnectionClosed, ErrorReply, Wire

_COMMANDS = {"read": ("LOCK.CHECK", "probe", 1), "write": ("SET", "probe", "value")}


class Monitor:
    """One connection to a node, which is reopened after a failure. Only one thread may use it."""

    def __init__(self, node: ClusterNode, record: Record) -> None:
        self._node, self._record = node, record
        self._wire: Wire | None = None
        self._written_until_s = time.monotonic()
        self.writes = 0
        """The number of acknowledged commands of `write`."""

    def connect(self) -> None:
        """Log in before the event, so that a probe does not measure a handshake among those of a load."""
        self._call("PING")

    def probe(self, name: str) -> None:
        """Time one of `verdict.PROBES`."""
        key, sent_s = (self._node.id, name), time.monotonic()
        reply = self._call(*_COMMANDS[name])
        if isinstance(reply, ErrorReply):
            self._record.probe_errors.setdefault(key, reply)
        else:
            latency_s = time.monotonic() - sent_s
            self._record.latency_s[key] = max(latency_s, self._record.latency_s.get(key, 0))

    def sample_progress(self) -> None:
        status = self._call("RAFT.STATUS")
        if not isinstance(status, ErrorReply):
            indexes = status[b"commit_index"], status[b"last_applied"]
            self._record.progress.append(Progress(time.monotonic(), self._node.id, *indexes))

    def write(self, per_s: int) -> None:
        """Send the writes that have become due since the last call, in one pipeline."""
        due = int((time.monotonic() - self._written_until_s) * per_s)
        self._written_until_s += due / per_s
        self.writes += self._pipeline(*[_COMMANDS["write"]] * due).count("OK")

    def _call(self, *words: object) -> Any:
        return self._pipeline(words)[0]

    def _pipeline(self, *commands: tuple[object, ...]) -> list[Any]:
        """Return the replies, or one `ErrorReply` that describes the connection's failure."""
        try:
            self._wire = self._wire or self._node.wire(protocol=3)
            return self._wire.pipeline(*commands)
        except (OSError, ConnectionClosed) as error:
            self.close()
            return [ErrorReply(repr(error))]

    def close(self) -> None:
        if self._wire:
            with suppress(OSError):
                self._wire.close()
        self._wire = None
