"""Success markers for `resplock run --once`, stored on the servers.

Each marker is an expiring key, `<lock>:once:<ID>`. It is written while the lock is still held, so the next
holder sees it. It is never overwritten, so a delayed write cannot shorten the marker of a later run.

If the cluster is unreachable, reads and writes are retried for as long as the lock is held. If the marker
cannot be read, the command does not run, and the exit status is 125. SIGHUP often means "reload", so it does
not keep a running command's success from being recorded.
"""

from typing import Any

import redis

from resplock.client.lock_base import DEFAULT_DEPENDENCIES
from resplock.client.protocol.commands import parse_lock_info
from resplock.client.protocol.retries import send_with_retries
from resplock.client.runtime.sync_runtime import SyncRuntime
from resplock.keys.once_markers import describes_marker, marker_key


class OnceMarker:
    """The success marker for one job ID under one lock."""

    def __init__(
        self, clients: Any, lock: str, job_id: str, ttl_s: float, retry_timeout_s: float
    ) -> None:
        """Create a handle for the marker, without contacting a server.

        clients: the same as for a `Lock`.
        ttl_s: the marker's TTL.
        retry_timeout_s: how long to retry while no server replies.
        """
        self._runtime = SyncRuntime(clients)
        self._key = marker_key(lock, job_id)
        self._ttl_ms = max(round(ttl_s * 1000), 1)
        self._retry_timeout_s = retry_timeout_s

    def exists(self) -> bool:
        """Return whether the job has already succeeded. Raises redis-py's errors, also for a foreign key."""
        reply = self._execute("LOCK.GET", self._key)
        if reply is None:
            return False
        try:
            # A client that waits for the marker's key, as if it were a lock, does not undo the success.
            is_marker = describes_marker(parse_lock_info(reply) | {"waiter_count": 0})
        except KeyError, TypeError, ValueError:
            raise redis.ConnectionError(f"malformed reply to LOCK.GET: {reply!r:.100}") from None
        if not is_marker:
            raise redis.ResponseError(
                f"the key {self._key!r} is in use, but is not a --once marker; choose another ID or lock name"
            )
        return True

    def write(self, version: int | None) -> None:
        """Record the job's success, with the lock's fencing token as the value. Raises redis-py's errors."""
        reply = self._execute("SET", self._key, version or 0, "NX", "PX", self._ttl_ms)
        # Nil normally means that an earlier copy of the command has written the marker.
        if reply != b"OK" and not self.exists():
            raise redis.ConnectionError(f"malformed reply to SET: {reply!r:.100}")

    def _execute(self, *args: Any) -> Any:
        return self._runtime.run(
            send_with_retries(args, DEFAULT_DEPENDENCIES, self._retry_timeout_s)
        )
