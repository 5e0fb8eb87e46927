"""Decide whether a node with an empty disk forms a new cluster, or belongs to an existing one.

Pure. The node probes all other nodes in its --cluster list, in rounds, and passes the replies to `Formation`.
A probe is a connection that only exchanges handshakes (`Hello`). `bootstrap` does the I/O for the server; the
simulator runs the same rules.

Invariants:

- A cluster forms only if all listed nodes were empty at one instant, with the same list and the same
  --initial-token. One node that has data, or does not reply, therefore prevents a second cluster, however
  many listed nodes are empty.
- All initial members, the *founders*, compute the same cluster ID and initial configuration.
- The ID names the feature level that all founders supported, so no leader serves below it.
"""

import hashlib
import re
from collections.abc import Mapping, Sequence
from typing import NamedTuple

import msgspec

from resplock import levels
from resplock.cluster.addresses import ClusterNode
from resplock.raft.entries import Member
from resplock.server.disk.file_contents import ClusterFile
from resplock.server.peers.handshake import Hello, JoinReport, is_peer_down
from resplock.types import InitialToken, NodeId

_LEVEL_PART = re.compile(r"-level([0-9]+)")
"""Follows the digest in a cluster's ID, unless one of its founders ran a release before 0.12.0."""

type Replies = Mapping[str, Hello | str]
"""The results of one round of probes, by node ID: each node's `Hello`, or the text of the error."""


START_ADVICE = "start all nodes in the --cluster list: a new cluster forms once all of them respond"
SAME_LIST_ADVICE = (
    "restart the nodes that have the wrong list, so that all have the same --cluster list"
)


class Obstacle(NamedTuple):
    """Why a node keeps waiting, and what an operator can do about it."""

    reason: str
    advice: str


def combine(obstacles: Sequence[Obstacle]) -> Obstacle:
    """Return all reasons, and each piece of advice once."""
    advice = dict.fromkeys(each.advice for each in obstacles if each.advice)
    return Obstacle("; ".join(each.reason for each in obstacles), "; ".join(advice))


def new_cluster(
    members: tuple[Member, ...],
    me: Member,
    *,
    initial_token: InitialToken = "one",
    level: int = levels.NEWEST,
) -> ClusterFile:
    """Return the cluster file for a new cluster. Every member computes the same ID and member list.

    initial_token: ends the ID, which every member knows before it can lead, whatever its own setting is.
    level: the highest feature level that all `members` support.
    """
    initial = tuple(sorted(members, key=lambda member: member.id))
    names = "\n".join(f"{member.id}/{member.uuid}" for member in initial)
    id = hashlib.sha256(names.encode()).hexdigest()[:32] + f"-level{level}"
    return ClusterFile(id if initial_token == "one" else f"{id}-{initial_token}", initial, me)


def level_floor(cluster_id: str) -> int:
    """Return the lowest feature level at which a cluster may serve."""
    found = _LEVEL_PART.search(cluster_id)
    return max(int(found[1]) if found else 0, levels.FLOOR)


def initial_token_of(cluster_id: str) -> InitialToken:
    """Return where a cluster's fencing tokens started. A revival may have changed their unit since."""
    if cluster_id.endswith("-compact"):
        return "compact"
    return "clock" if cluster_id.endswith("-clock") else "one"


class Formation:
    """Turns successive rounds of probes into a decision.

    The probes of a round are answered at different times, between which a node can join a cluster or lose its
    disk. A data directory never becomes empty again under the same UUID. So if two successive rounds find the
    same empty directories, all of them were empty between those rounds.
    """

    def __init__(self, me: Member, *, initial_token: InitialToken = "one") -> None:
        self._me = me
        self._initial_token = initial_token
        self._previous: ClusterFile | Obstacle | None = None
        """What the previous round suggested."""

    def on_round(
        self, configured: tuple[ClusterNode, ...], replies: Replies
    ) -> ClusterFile | Obstacle | None:
        """Return this node's cluster, or the reason to keep waiting, or None to probe again immediately."""
        found = decide(configured, self._me, replies, initial_token=self._initial_token)
        previous, self._previous = self._previous, found
        # Only a new cluster needs a second round, not one that already exists.
        exists = any(isinstance(reply, Hello) and reply.cluster_id for reply in replies.values())
        return found if isinstance(found, Obstacle) or exists or found == previous else None


def decide(
    configured: tuple[ClusterNode, ...],
    me: Member,
    replies: Replies,
    *,
    initial_token: InitialToken = "one",
) -> ClusterFile | Obstacle:
    """Return the cluster that one round of probes suggests, or the reason to keep waiting.

    configured: the --cluster list.
    replies: the result for every other listed member.
    """
    if endpoint(me) not in [endpoint(listed_member(node)) for node in configured]:
        return Obstacle(
            f"{me.id}={address_of(me)} is not in this node's --cluster list",
            "add it to the list of all nodes",
        )
    problems: list[Obstacle] = []
    in_cluster: list[Hello] = []
    members = [
        msgspec.structs.replace(listed_member(node), uuid=me.uuid)
        for node in configured
        if node.id == me.id
    ]
    for node in configured:
        reply = replies.get(node.id)
        if node.id == me.id or reply is None:
            continue
        if problem := probe_problem(node, reply, START_ADVICE):
            problems.append(problem)
            continue
        assert isinstance(reply, Hello)
        if reply.cluster_id:
            in_cluster.append(reply)
        elif problem := _mismatch(node, configured, reply, initial_token):
            problems.append(problem)
        else:
            members.append(msgspec.structs.replace(listed_member(node), uuid=reply.server.uuid))
    if in_cluster:
        return _existing_cluster(me, in_cluster, problems)
    if problems or len(members) < len(configured):
        return combine(problems)
    supported = [reply.level for reply in replies.values() if isinstance(reply, Hello)]
    level = min([levels.NEWEST, *supported])
    return new_cluster(tuple(members), me, initial_token=initial_token, level=level)


def _existing_cluster(
    me: Member, replies: list[Hello], problems: list[Obstacle]
) -> ClusterFile | Obstacle:
    """Return this node's place in the cluster that the replies come from, or the reason to keep waiting."""
    cluster_id, *others = ids = sorted({reply.cluster_id for reply in replies})
    if others:
        names = " and ".join(ids)
        return Obstacle(
            f"the members belong to different clusters, {names}: only one of them can be correct",
            "keep only one cluster: restart the nodes of the other one with empty data directories",
        )
    for reply in replies:
        # Stay empty, because that cluster may yet be abandoned.
        if reply.join is not None and reply.join.is_verifying:
            waiting = f"{reply.server.id} has the data, and waits for all listed nodes"
            advice = f"RAFT.HEALTH on {reply.server.id} shows what it is waiting for"
            return combine([Obstacle(waiting, advice), *problems])
    initial = next((reply.initial_members for reply in replies if reply.initial), ())
    if any((member.id, member.uuid) == (me.id, me.uuid) for member in initial):
        # The others formed the cluster with this data directory, before this node had seen enough replies.
        return ClusterFile(cluster_id, initial, me)
    current = {member.uuid for reply in replies for member in reply.members}
    # Join as a new server if this one is neither an initial nor a current member. If every node replied and
    # none knows the initial members, those members are gone.
    if initial or not problems or (current and me.uuid not in current):
        return ClusterFile(cluster_id, (), me)
    reason = f"cluster {cluster_id} exists, but none of its initial members responds"
    return combine([*problems, Obstacle(reason, "")])


def probe_problem(node: ClusterNode, reply: Hello | str, start_advice: str) -> Obstacle | None:
    """Return why `reply` is not a reply from the listed node, or None if it is.

    start_advice: the advice if the node seems to be down.
    """
    if isinstance(reply, str):
        reason = f"{node.id} at {node.address.peer_address}: {reply}"
        if is_peer_down(reply):
            return Obstacle(reason, start_advice)
        return Obstacle(reason, "correct the settings or the network problem that the error names")
    if reply.server.id != node.id:
        return Obstacle(
            f"{reply.server.id} is at {node.address.peer_address} instead of {node.id}",
            "correct the address in the --cluster list, or the --node-id of the node at that address",
        )
    return None


def _mismatch(
    node: ClusterNode,
    configured: tuple[ClusterNode, ...],
    reply: Hello,
    initial_token: InitialToken,
) -> Obstacle | None:
    """Return why a server without a cluster cannot be the listed member, or None if it can."""
    if reply.level < levels.FLOOR:
        return Obstacle(
            f"{node.id} supports feature levels up to {reply.level}, but this node requires {levels.FLOOR}",
            f"upgrade {node.id}",
        )
    if not reply.empty:
        return Obstacle(
            f"{node.id} has data, but does not belong to a cluster", data_advice(node.id)
        )
    theirs = {endpoint(member) for member in reply.initial_members}
    mine = {endpoint(listed_member(each)) for each in configured}
    if not theirs:
        return Obstacle(f"{node.id} was started without --cluster", SAME_LIST_ADVICE)
    if theirs != mine:
        only_mine, only_theirs = format_endpoints(mine - theirs), format_endpoints(theirs - mine)
        return Obstacle(
            f"{node.id} was started with a different --cluster: this node lists {only_mine or 'nothing'} "
            f"where it lists {only_theirs or 'nothing'}",
            SAME_LIST_ADVICE,
        )
    report = reply.join or JoinReport()
    other = "compact" if report.compact_tokens else "clock" if report.clock_tokens else "one"
    if other != initial_token:
        return Obstacle(
            f"{node.id} has --initial-token {other}, and this node has {initial_token}",
            "give all nodes the same --initial-token; 'clock' gives the highest fencing tokens",
        )
    return None


def data_advice(id: str) -> str:
    """Return the advice about a node that has data, but reports no cluster."""
    return f"wait until {id} has started; if it does not, its log says why"


def listed_member(node: ClusterNode) -> Member:
    """Convert an item of the --cluster list to a `Member` without a UUID."""
    return Member(NodeId(node.id), "", node.address.client_address, node.address.peer_address)


def endpoint(member: Member) -> tuple[str, str, str]:
    """Return what a --cluster list says about a member: its ID, client address and peer address."""
    return member.id, member.client_address, member.peer_address


def format_endpoints(endpoints: set[tuple[str, str, str]]) -> str:
    """Format the results of `endpoint` as a --cluster list."""
    return ",".join(
        f"{id}={clients}@{peers.rpartition(':')[2]}" for id, clients, peers in sorted(endpoints)
    )


def address_of(member: Member) -> str:
    """Format the member's address as `host:port@peer_port`."""
    return f"{member.client_address}@{member.peer_address.rpartition(':')[2]}"


def add_command(member: Member) -> str:
    """Return the command that adds the member to a cluster."""
    return f"RAFT.ADD {member.id} {address_of(member)}"
