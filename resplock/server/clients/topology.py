"""The cluster as clients see it: its leader and members. All discovery commands use this view.

I/O layer, but it performs no I/O. The view is rebuilt from the settings and the Raft core whenever the term,
the leader or the configuration changes.

For Redis clients, the leader owns all data. While no leader is known, the last known leader is reported as
the owner. Clients that contact it learn that it is no longer the leader, and repeat the discovery. An
isolated node may never learn of the next leader, so it guesses, as does a leader that has stepped down; see
`with_guessed_owner`.
"""

import hashlib
from collections.abc import Collection, Mapping
from typing import Protocol

import msgspec

from resplock.cluster.addresses import WILDCARD_HOSTS, join_host, split_host
from resplock.config import Settings
from resplock.raft.entries import Configuration, Member
from resplock.types import NodeId, Term

SHARD_NAME = hashlib.sha1(b"resplock shard", usedforsecurity=False).hexdigest()
"""The ID of the only shard, for Redis Cluster clients."""
_GUESS_INTERVAL_MS = 10_000
"""How long an isolated node names the same owner. Clients that poll the topology reconnect at each change."""


class NodeView(msgspec.Struct, frozen=True):
    """A node as clients see it."""

    id: NodeId
    name: str
    """The Redis Cluster node ID: 40 hex digits. It changes with the data directory's UUID."""
    host: str
    port: int
    peer_port: int
    is_voter: bool
    """Whether the node votes. Learners have not caught up yet, so they are not shown as replicas."""

    @property
    def address(self) -> str:
        """The client address, as `host:port`."""
        return join_host(self.host, self.port)


class ClusterView(msgspec.Struct, frozen=True):
    """The cluster as one node knows it."""

    term: Term
    me: NodeView
    nodes: tuple[NodeView, ...]
    """All nodes, including this one, sorted by ID."""
    leader: NodeView | None
    owner: NodeView | None
    """The leader, or the last known one if it is still a member. None if there has been no leader."""

    @property
    def is_leader(self) -> bool:
        """Whether this node is the leader."""
        return self.leader is self.me

    @property
    def replicas(self) -> tuple[NodeView, ...]:
        """The voters other than the owner."""
        return tuple(node for node in self.nodes if node.is_voter and node is not self.owner)

    @property
    def others(self) -> tuple[NodeView, ...]:
        """The nodes other than this one."""
        return tuple(node for node in self.nodes if node is not self.me)

    @property
    def quorum(self) -> int:
        """The number of voters needed to elect a leader."""
        return sum(node.is_voter for node in self.nodes) // 2 + 1


class Core(Protocol):
    """The properties of `RaftCore` that the view is built from."""

    @property
    def term(self) -> Term: ...
    @property
    def leader_id(self) -> NodeId | None: ...
    @property
    def configuration(self) -> Configuration: ...


class Topology:
    """Builds the view of one node, and remembers the last leader."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._owner_id: NodeId | None = None
        """The last known leader, which Redis clients see as the owner of all hash slots."""
        self._inputs: tuple[object, ...] = ()
        """What `_view` was built from. While that is unchanged, callers get the same object."""
        self._view: ClusterView | None = None

    def host_for(self, local_address: str) -> str:
        """Return the host that this node advertises in a single-node cluster.

        local_address: the `host:port` that the client connected to. Its host is used if the node listens on
            all addresses.
        """
        settings = self._settings
        if settings.announce_host:
            return settings.announce_host
        if settings.host not in WILDCARD_HOSTS:
            return settings.host
        if not local_address and settings.own_address is not None:
            return settings.own_address.host  # for health reports, which belong to no connection
        return split_host(local_address)[0]

    def view(
        self,
        core: Core,
        port: int,
        local_address: str = "",
        tls_ports: Mapping[NodeId, int] | None = None,
    ) -> ClusterView:
        """Return the current view.

        port: this node's client port.
        tls_ports: the TLS port of each node, if the view is for a TLS client. A node that is missing from the
        mapping has not connected yet. If the cluster's configuration gives it the same port as this node, it
        is assumed to have the same TLS port too.
        """
        ports = dict(tls_ports or {})
        host = self.host_for(local_address)
        inputs = (core.term, core.leader_id, core.configuration, port, host, ports)
        if self._view is None or inputs != self._inputs:
            self._inputs = inputs
            self._view = self._build(core, port, host, ports)
        return self._view

    def _build(self, core: Core, port: int, host: str, tls_ports: dict[NodeId, int]) -> ClusterView:
        configuration, settings = core.configuration, self._settings
        members = {member.id: (member, True) for member in configuration.voters}
        members |= {member.id: (member, False) for member in configuration.learners}
        my_id = NodeId(settings.node_id)
        # A node that was removed or is not added yet still shows itself, as a non-voter.
        members.setdefault(my_id, (Member(my_id), False))
        _, my_port = split_host(members[my_id][0].client_address)
        nodes = {}
        for id, (member, is_voter) in sorted(members.items()):
            node = _node_view(member, is_voter)
            if id == my_id and (len(members) == 1 or not node.port):
                # A standalone node's address may have changed since it was created. In a larger cluster,
                # peers know a node by the address with which it was added.
                node = msgspec.structs.replace(
                    node,
                    host=host,
                    port=settings.announce_port or port,
                    peer_port=settings.peer_port_for(port),
                )
            assumed_tls_port = tls_ports.get(my_id, 0) if node.port == my_port else 0
            if tls_port := tls_ports.get(id, assumed_tls_port):
                node = msgspec.structs.replace(node, port=tls_port)
            nodes[id] = node
        leader = nodes.get(core.leader_id) if core.leader_id is not None else None
        if leader is not None:
            self._owner_id = leader.id
        return ClusterView(
            term=core.term,
            me=nodes[my_id],
            nodes=tuple(nodes.values()),
            leader=leader,
            owner=nodes.get(self._owner_id) if self._owner_id is not None else None,
        )


def with_guessed_owner(
    view: ClusterView, linked: Collection[NodeId], isolated_ms: int
) -> ClusterView:
    """Return an isolated node's view, with an owner that may still be part of a quorum.

    Naming no owner would strand clients such as Lettuce, which ask only the first Sentinel that they can
    reach. Any node of the quorum will do, because followers forward commands. The candidates take turns, in
    case one is down.

    linked: the peers that this node is connected to. None of them is the leader, or this node would know.
    """
    voters = [node for node in view.others if node.is_voter]
    candidates = [node for node in voters if node.id not in linked] or voters
    if view.leader is not None or view.owner in candidates or not candidates:
        return view
    owner = candidates[isolated_ms // _GUESS_INTERVAL_MS % len(candidates)]
    return msgspec.structs.replace(view, owner=owner)


def _node_view(member: Member, is_voter: bool) -> NodeView:
    host, port = split_host(member.client_address)
    _, peer_port = split_host(member.peer_address)
    identity = f"{member.id}/{member.uuid}".encode()
    name = hashlib.sha1(identity, usedforsecurity=False).hexdigest()
    return NodeView(member.id, name, host, port, peer_port, is_voter)
