"""The condition of a node: whether it can serve commands, since when, and what an operator can do.

I/O layer, but without any I/O. RAFT.HEALTH, RAFT.STATUS and `resplock status` show it. A node can answer
them as soon as its ports are open, whatever else it is waiting for.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

import msgspec

from resplock.node import Node
from resplock.server.clocks import now_ms
from resplock.server.peers.peers import LinkStatus
from resplock.server.topology import View
from resplock.types import NodeId


class Condition(msgspec.Struct, frozen=True):
    """A condition of the node."""

    state: str
    """`leading` or `following`; or, if the node cannot serve, `loading`, `forming`, `joining`, `claimed`,
    `deleted`, `differing`, `stuck`, `removed`, `leaderless` or `unlinked`."""
    message: str
    """What the node is doing, or what prevents it from serving."""
    advice: str = ""
    """What an operator can do, or an empty string if nothing needs to be done."""

    @property
    def is_serving(self) -> bool:
        return self.state in ("leading", "following")


_MEANS_DOWN = (
    *("not connected yet", "connect call failed", "connection refused", "no answer in time"),
    *("it closed the connection", "connection reset", "unreachable", "no route to host"),
)
"""Reasons for a missing connection that do not say more than that nobody is there."""


class Links(Protocol):
    """Returns the state of the link to a node, or None if there is no transport."""

    def __call__(self, id: NodeId, /) -> LinkStatus | None: ...


class ConditionLog:
    """Keeps track of how long the node has been in its current state."""

    def __init__(self, judge: Callable[[], Condition]) -> None:
        self._judge = judge
        self._state = ""
        self._since_ms = now_ms()

    def look(self) -> tuple[Condition, int]:
        """Determine the condition. Return it, and how long its state has lasted, in milliseconds."""
        condition, stamp_ms = self._judge(), now_ms()
        if condition.state != self._state:
            self._state, self._since_ms = condition.state, stamp_ms
        return condition, stamp_ms - self._since_ms


def judge(node: Node, view: View, link: Links, awaits_users: bool = False) -> Condition:
    """Return the condition of a node. awaits_users: whether it refuses clients until it knows the users."""
    if node.hindrance is not None:
        return Condition(*node.hindrance)
    if node.core.is_unfit and not node.fitness.wrong:
        return _stuck(node)
    if node.core.is_unfit:
        return Condition(
            "differing",
            f"this node answers nothing from its own lock table: {node.fitness.why}",
            "wait until it has the leader's table. If that takes longer than a few minutes, see "
            "ResplockTablesDiffer in docs/runbooks.md",
        )
    if view.leads:
        if node.is_loading or awaits_users:
            return Condition("loading", "this node is the leader, but is still applying its log")
        return Condition("leading", "this node is the leader")
    if node.core.is_removed:
        return Condition(
            "removed",
            "this node was removed from the cluster",
            "stop it; to add it again, start it with --join and an empty data directory, then call "
            "RAFT.ADD",
        )
    if view.leader is None:
        return _leaderless(view, link, node.core.has_forgotten)
    status = link(view.leader.id)
    follows = f"following {view.leader.id}"
    if status is not None and not status.connected:
        reason = status.last_error or "not connected yet"
        return Condition(
            "unlinked",
            f"{follows}, but not connected to it: {reason}",
            f"check that this machine can reach {view.leader.address} and its peer port",
        )
    if awaits_users:
        return Condition("loading", f"{follows}, but does not know the present users yet")
    return Condition("following", follows)


def _stuck(node: Node) -> Condition:
    message = f"this node stands still: {node.fitness.why}"
    failure, skipping = node.fitness.failure, node.skipping
    if node.fitness.tainted:
        return Condition(
            "stuck",
            message,
            "start the nodes that skipped the command: this node resyncs from one of them. If their data "
            "is lost, create a new cluster with `resplock restore`",
        )
    if not node.core.is_leader:
        return Condition("stuck", message, "`resplock status` shows what the leader waits for")
    obstacle = skipping.obstacle()
    if not obstacle:
        return Condition("stuck", message, "wait: no node can apply it, so it will be skipped")
    advice = f"it is not skipped, because {obstacle}"
    if skipping.awaits_operator and failure is not None and failure.skipped is not None:
        advice += (
            ". Start the nodes that are missing, or install a release without this fault. If nobody can have "
            f"relied on the command, call RAFT.SKIP {failure.skipped[0]}"
        )
    return Condition("stuck", message, advice)


def _leaderless(view: View, link: Links, has_forgotten: bool) -> Condition:
    if view.nodes == (view.me,) and not view.me.is_voter:
        return Condition(
            "joining",
            "waiting to be added with RAFT.ADD",
            f"call RAFT.ADD {view.me.id} {view.me.address}@{view.me.peer_port} on a node of the cluster",
        )
    if has_forgotten:
        return Condition(
            "leaderless",
            f"no leader is known, and {view.me.id} does not vote, because an old copy of its data "
            "directory was put back",
            "start all other nodes: they have what it lacks. If the data of one is lost for good, make a new "
            "cluster with `resplock restore` from the node with the newest log",
        )
    missing, is_refused = [], False
    for other in view.others:
        status = link(other.id)
        if status is not None and not status.connected:
            reason = status.last_error or "not connected yet"
            is_refused = is_refused or not any(each in reason.lower() for each in _MEANS_DOWN)
            missing.append(f"{other.id} at {other.address} ({reason})")
    if not missing:
        return Condition("leaderless", "no leader is known")
    return Condition(
        "leaderless",
        f"no leader is known, and there is no connection to {' and '.join(missing)}",
        ("mend what keeps the nodes apart" if is_refused else "start the missing nodes")
        + f": {view.quorum} of {len(view.nodes)} nodes are needed to elect a leader",
    )
