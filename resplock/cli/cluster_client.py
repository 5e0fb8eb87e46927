"""Send commands to all nodes of a cluster concurrently, and pause client writes.

`resplock compare` needs snapshots with the same content from all nodes. Writes must be
paused on every node, or a write could land in one node's snapshot but not in another's.

Invariant: writes never pause for longer than requested, because each node times out its own pause. Normally
the pause is lifted earlier, even after an error or a signal.
"""

import signal
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import contextmanager
from types import FrameType
from typing import Any

from resplock.cli.common.target import Target
from resplock.cluster.addresses import split_host

_CONNECT_TIMEOUT_S = 2.0
_REPLY_TIMEOUT_S = 5.0
"""A node's reply timeout, in addition to the length of the pause."""
_POLL_INTERVAL_S = 0.02
_EXIT_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


class Unavailable(Exception):
    """A node did not reply, or rejected a command. The one-line message names the node and the reason."""


class NodeClient:
    """A client for one node. It does not retry: every Redis error raises Unavailable."""

    def __init__(self, id: str, target: Target, reply_timeout_s: float) -> None:
        """id: the node's ID for error messages, or "" if it is not known yet."""
        self.id = id
        self.target = target
        self.client = target.client(reply_timeout_s, connect_s=_CONNECT_TIMEOUT_S, retry=False)

    def execute(self, *args: object, **options: bool) -> Any:
        """Send a command and return its reply. Raises Unavailable."""
        import redis  # expensive import that `serve` does not need

        try:
            return self.client.execute_command(*args, **options)
        except redis.RedisError as error:
            name = f"{self.id} at {self.target}" if self.id else self.target
            raise Unavailable(f"{name}: {self.target.explain(error)}") from error

    def snapshot(self, info: dict[str, Any]) -> Iterator[bytes]:
        """Yield the snapshot file in parts. `info` is the reply to RAFT.SNAPSHOT. Raises Unavailable."""
        offset = 0
        where = (info["index"], info["term"])
        while part := self.execute("RAFT.READ", *where, offset, NEVER_DECODE=True):
            yield part
            offset += len(part)


def discover_members(entry: Target, reply_timeout_s: float) -> list[NodeClient]:
    """Return the members of the cluster that `entry` belongs to, sorted by ID. Raises Unavailable."""
    status = NodeClient("", entry, reply_timeout_s).execute("RAFT.STATUS")
    found = []
    for member in status["members"]:
        host, port = split_host(member["address"])
        is_entry = member["id"] == status["id"]  # keep the address that the user gave
        target = entry if is_entry else entry.at(host, port)
        found.append(NodeClient(member["id"], target, reply_timeout_s))
    return sorted(found, key=lambda node: node.id)


class ClusterClient:
    """Clients for all nodes of a cluster, which are queried concurrently."""

    def __init__(self, entry: Target, pause_s: float) -> None:
        """entry: any one node. pause_s: the maximum length of a write pause. Raises Unavailable."""
        self.nodes = discover_members(entry, pause_s + _REPLY_TIMEOUT_S)
        self.pause_s = pause_s
        self.paused_s = 0.0
        """The length of the most recent write pause."""
        self._paused_at = 0.0
        # Two threads per node, so that UNPAUSE can be sent while another command is still waiting.
        self._threads = ThreadPoolExecutor(2 * len(self.nodes) or 1)
        self._resuming: list[Future[Any]] = []
        """The CLIENT UNPAUSE calls, which get time to finish before the connections close."""

    def __enter__(self) -> ClusterClient:
        return self

    def __exit__(self, *_: object) -> None:
        """Close all connections, to unblock threads that are still waiting for a reply."""
        wait(self._resuming, timeout=_CONNECT_TIMEOUT_S)
        for node in self.nodes:
            node.client.connection_pool.disconnect(inuse_connections=True)
        self._threads.shutdown(wait=False, cancel_futures=True)

    def execute(self, *args: object) -> list[Any]:
        """Send a command to every node and return the replies. Raises Unavailable."""
        return [future.result() for future in self._submit(lambda node: node.execute(*args))]

    def _submit(self, call: Callable[[NodeClient], Any]) -> list[Future[Any]]:
        return [self._threads.submit(call, node) for node in self.nodes]

    # --- pausing writes ---------------------------------------------------------------------------

    @contextmanager
    def writes_paused(self) -> Iterator[None]:
        """Pause client writes on all nodes with CLIENT PAUSE. Raises Unavailable."""
        # Connect first, so that slow DNS lookups do not use up the pause.
        self.execute("RAFT.STATUS")
        self._paused_at = time.monotonic()
        args = ("CLIENT", "PAUSE", round(self.pause_s * 1000), "WRITE")
        pausing = self._submit(lambda node: node.execute(*args))
        try:
            for each in pausing:
                each.result()
            yield
        finally:
            wait(pausing, timeout=_CONNECT_TIMEOUT_S)  # so that UNPAUSE does not overtake PAUSE
            self._resuming = self._submit(lambda node: node.execute("CLIENT", "UNPAUSE"))
            wait(self._resuming, timeout=_CONNECT_TIMEOUT_S)
            self.paused_s = min(time.monotonic() - self._paused_at, self.pause_s)

    def take_snapshots(self) -> list[dict[str, Any]]:
        """Take a snapshot on every node while writes are paused, and return the RAFT.SNAPSHOT replies.

        The snapshots contain all writes from before the pause. Their indexes may differ, because locks
        continue to expire. Raises Unavailable.
        """
        last_index = self._drain_writes()
        while True:
            info = self.execute("RAFT.SNAPSHOT")
            self._check_deadline("finish their snapshots")
            # A node that was already taking a snapshot replies with that one, which may be too old.
            if _minimum(info, "index") >= last_index:
                return info

    def _drain_writes(self) -> int:
        """Wait until all nodes have applied the writes from before the pause. Return the last log index."""
        self._wait_until(self._has_leader, "elect a leader")
        time.sleep(_POLL_INTERVAL_S)  # let each node propose or forward what it has read
        proposed = [each["total"] for each in self.execute("RAFT.PROPOSALS")]

        def are_proposals_resolved() -> bool:
            found = zip(proposed, self.execute("RAFT.PROPOSALS"), strict=True)
            return all(each["total"] - each["pending"] >= total for total, each in found)

        self._wait_until(are_proposals_resolved, "commit the pending writes")
        last_index = max(int(each["last_log_index"]) for each in self.execute("RAFT.STATUS"))
        self._wait_until(
            lambda: _minimum(self.execute("RAFT.STATUS"), "last_applied") >= last_index,
            "apply the pending writes",
        )
        return last_index

    def _has_leader(self) -> bool:
        """Return whether all nodes agree on a leader."""
        leaders = {each["leader_id"] for each in self.execute("RAFT.STATUS")}
        return len(leaders) == 1 and None not in leaders

    def _wait_until(self, condition: Callable[[], bool], what: str) -> None:
        while not condition():
            self._check_deadline(what)
            time.sleep(_POLL_INTERVAL_S)

    def _check_deadline(self, what: str) -> None:
        if time.monotonic() - self._paused_at >= self.pause_s:
            raise Unavailable(
                f"the nodes did not {what} within {self.pause_s:g} s. Check `resplock status`, "
                "or increase --pause"
            )


def _minimum(replies: Sequence[dict[str, Any]], field: str) -> int:
    return min(int(each[field]) for each in replies)


@contextmanager
def exit_on_signals() -> Iterator[None]:
    """Turn SIGINT, SIGTERM and SIGHUP into SystemExit, so that writes are unpaused before the exit."""

    def exit_process(number: int, _: FrameType | None) -> None:
        # The shell's convention for a process that a signal terminated.
        sys.exit(128 + number)

    previous = {number: signal.getsignal(number) for number in _EXIT_SIGNALS}
    for number, handler in previous.items():
        # Keep ignoring a signal that the parent disabled, as nohup(1) does.
        if handler is not signal.SIG_IGN:
            signal.signal(number, exit_process)
    try:
        yield
    finally:
        for number, handler in previous.items():
            signal.signal(number, handler)
