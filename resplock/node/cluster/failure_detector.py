"""Detects nodes that have exited or hang, so that the leader can end their clients' holds and waits.

Pure. Such a node cannot propose the cleanup itself. The leader proposes `NodeGone` once the node's process
has had no working link for `NodeSettings.outage_ms`, or immediately if the node is known to have restarted.
An incarnation is a number that identifies one process of a node.

Invariant: a running process is not declared gone within that time of its last forwarded request, or of this
leader's election. `connection_lease` relies on both.
"""

from collections.abc import Iterable
from typing import final

from resplock.operations import NodeGone
from resplock.types import NodeId

_SEARCH_EVERY_MS = 500


@final
class FailureDetector:
    """Tracks, on the leader, which node processes are gone."""

    __slots__ = (
        "_exited",
        "_heard_ms",
        "_id",
        "_incarnation",
        "_missing_since_ms",
        "_next_search_ms",
        "_outage_ms",
        "_requesters",
        "replaced",
    )

    def __init__(self, id: NodeId, incarnation: int, outage_ms: int) -> None:
        """id, incarnation: identify this node and its process."""
        self._id = id
        self._incarnation = incarnation
        self._outage_ms = outage_ms
        self.replaced: dict[NodeId, int] = {}
        """The previous incarnation of each node whose current one has connected, but not yet replied."""
        self._exited: dict[NodeId, int] = {}
        """Each node's last incarnation that is known to have exited, because another one replied."""
        self._missing_since_ms: dict[tuple[NodeId, int], int] = {}
        """Since when each (node, incarnation) has been missing, or when its last `NodeGone` was proposed."""
        self._requesters: dict[tuple[NodeId, int], None] = {}
        """The processes that have forwarded a request since the last search."""
        self._heard_ms: dict[tuple[NodeId, int], int] = {}
        """For each process that may still have a lease, the time of the search after its last request."""
        self._next_search_ms = 0

    def on_restart(self, node: NodeId, previous: int) -> None:
        """Record that a node has connected with another incarnation than `previous`.

        That does not show which of the two has exited: the handshake of a dead process can arrive late.
        """
        self.replaced[node] = previous

    def on_reply(self, node: NodeId) -> None:
        """Record that a node's connected incarnation has replied, so the one that it replaced has exited.

        The transport must not deliver a dead process's replies after its successor has connected.
        """
        previous = self.replaced.pop(node, None)
        if previous is not None:
            self._exited[node] = previous
            self._missing_since_ms.pop((node, previous), None)

    def on_request(self, node: NodeId, incarnation: int) -> None:
        """Record a forwarded request. Its link may come and go between two calls of `find_failed`."""
        self._requesters[node, incarnation] = None

    def reset(self) -> None:
        """Forget how long nodes have been missing, because this node is no longer the leader."""
        self._missing_since_ms.clear()

    def is_due(self, now_ms: int) -> bool:
        """Return whether it is time for `find_failed`."""
        return now_ms >= self._next_search_ms

    def find_failed(
        self, attached: Iterable[tuple[NodeId, int]], linked: dict[NodeId, int], now_ms: int
    ) -> list[NodeGone]:
        """Return a `NodeGone` for each process that is gone and still has clients in the state machine.

        attached: the (node, incarnation) pairs that have clients in the state machine.
        linked: the incarnation of each connected and responsive peer.

        A link to a different incarnation may be a stale link whose failure this node has not noticed. So the
        attached incarnation counts as gone only after `outage_ms`, unless it is known to be the older one.
        """
        self._next_search_ms = now_ms + _SEARCH_EVERY_MS
        self._update_heard(now_ms)
        missing: dict[tuple[NodeId, int], int] = {}
        failed: list[NodeGone] = []
        for node, incarnation in attached:
            process = node, incarnation
            # 0 if the node is not connected. `NodeGone` spares only the clients of this incarnation.
            current = self._incarnation if node == self._id else linked.get(node, 0)
            if current == incarnation:
                continue
            has_exited = current and (node == self._id or self._exited.get(node) == incarnation)
            since_ms = self._missing_since_ms.get(process)
            if since_ms is None:
                missing[process] = now_ms
                is_due = has_exited
            else:
                missing[process] = since_ms
                is_due = now_ms - since_ms >= self._outage_ms and not self._ends_lease(
                    node, current
                )
            if is_due:
                failed.append(NodeGone(node, current))
                # Restart the timer, so that the command is repeated only if it was lost.
                missing[process] = now_ms
        self._missing_since_ms = missing
        return failed

    def _update_heard(self, now_ms: int) -> None:
        heard = {each: ms for each, ms in self._heard_ms.items() if now_ms - ms < self._outage_ms}
        for process in self._requesters:
            heard[process] = now_ms
        self._heard_ms, self._requesters = heard, {}

    def _ends_lease(self, node: NodeId, spared: int) -> bool:
        """Return whether a `NodeGone` would hit a process that may have a lease, such as a successor."""
        return any(id == node and incarnation != spared for id, incarnation in self._heard_ms)
