"""Success markers for `resplock run --once`, stored on the servers.

Each marker is an expiring key, `<lock>:once:<ID>`. It is written while the lock is still held, so the next
holder sees it.
"""

from __future__ import annotations

from typing import Any

from resplock.client.effects import Words
from resplock.client.lock_base import USUAL
from resplock.client.retries import ask
from resplock.client.threads import ThreadRuntime


class Successes:
    """The success marker for one job ID under one lock."""

    def __init__(
        self, clients: Any, lock: str, work: str, kept_s: float, patience_s: float
    ) -> None:
        """Create a handle for the marker of the job ID `work`.

        clients: the same as for a `Lock`.
        kept_s: the marker's TTL.
        patience_s: how long to retry while no server replies.
        """
        self._threads = ThreadRuntime(clients)
        self._key = f"{lock}:once:{work}"
        self._kept_ms = max(round(kept_s * 1000), 1)
        self._patience_s = patience_s

    def are_known(self) -> bool:
        """Return whether the job has already succeeded. Raises redis-py's errors."""
        return bool(self._ask("EXISTS", self._key))

    def note(self, version: int | None) -> None:
        """Record the job's success, with the lock's fencing token as the value. Raises redis-py's errors."""
        self._ask("SET", self._key, version or 0, "PX", self._kept_ms)

    def _ask(self, *words: Any) -> Any:
        command: Words = words
        return self._threads.run(ask(command, USUAL, self._patience_s))
