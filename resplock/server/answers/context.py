"""The server as the handlers of local commands see it."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Protocol, TypeAlias

import msgspec

from resplock.config import Settings
from resplock.resp.binder import Call
from resplock.resp.values import Simple
from resplock.server.clients.connection import Connection
from resplock.server.clients.registry import Clients
from resplock.server.clocks import now_ms, unix_ms
from resplock.server.engine import Engine
from resplock.server.health import Condition, ConditionLog, DataPaths, judge
from resplock.server.peers import Hello, Identity, LinkStatus
from resplock.server.tls import TlsKeeper
from resplock.server.topology import Topology, View
from resplock.types import NodeId

_RATE_OVER_MS = 1_000


class Transport(Protocol):
    """The links to the other nodes, as commands use them."""

    @property
    def identity(self) -> Identity:
        """The identity of this node, as the others know it."""

    @property
    def tls_ports(self) -> Mapping[NodeId, int]:
        """The ports with which clients reach the other nodes with TLS, as far as they are known."""

    def status(self, peer_id: NodeId) -> LinkStatus:
        """Return the status of the link to a node."""

    async def probe(self, host: str, port: int, id: str) -> Hello:
        """Return the greeting of the node that is to be at a peer port. Raises Unreachable, with a text for
        operators.
        """


class NodeReport(msgspec.Struct, frozen=True):
    """The state of a node, as far as this node knows it."""

    is_up: bool
    """Whether the node is up. True also if nothing is known."""
    offset: int
    """The last log index that the node is known to have; 0 if nothing is known."""


class Rate:
    """The growth of a counter per second, for callers that ask now and then.

    It is the mean since a call at least a second ago, so callers that take turns do not disturb each other.
    """

    __slots__ = ("_earlier", "_last")

    def __init__(self, stamp_ms: int) -> None:
        self._earlier = self._last = (stamp_ms, 0)

    def per_second(self, stamp_ms: int, count: int) -> int:
        """Note the count at this moment, and return its growth per second."""
        if stamp_ms - self._last[0] >= _RATE_OVER_MS:
            self._earlier, self._last = self._last, (stamp_ms, count)
        since_ms, before = self._earlier
        return max(count - before, 0) * 1000 // max(stamp_ms - since_ms, 1)


@dataclass
class ServerContext:
    """One server, as the handlers of its local commands see it."""

    settings: Settings
    clients: Clients
    engine: Engine
    shut_down: Callable[[], None]
    """Begins an orderly shutdown."""
    run_id: str
    """40 hex digits, new with every start, as in Redis."""
    port: int = 0
    """The port for clients, which differs from `settings.port` if that is 0. It is the one for TLS if there
    is no other."""
    tls: TlsKeeper | None = None
    started_ms: int = field(default_factory=now_ms)
    started_unix_ms: int = field(default_factory=unix_ms)
    """The wall-clock time of the start. It is read once, because monitoring systems take another value for
    a restart."""
    start_bytes: int = 0
    """The resident memory of the process when it was ready, its locks included."""
    peers: Transport | None = None
    paths: DataPaths = field(default_factory=lambda: DataPaths(Path()))
    rate: Rate = field(init=False)
    """The rate of commands of this node's clients."""
    topology: Topology = field(init=False)
    condition: ConditionLog = field(init=False)
    info_totals: dict[object, tuple[int, dict[str, object]]] = field(default_factory=dict)
    """The fields of INFO that are sums over all connections, each group with the time it was computed at."""
    _tasks: set[asyncio.Task[None]] = field(default_factory=set, init=False)

    def __post_init__(self) -> None:
        self.topology = Topology(self.settings)
        self._tls_topology = Topology(self.settings)
        self.condition = ConditionLog(self._judge)
        self.rate = Rate(self.started_ms)

    def _judge(self) -> Condition:
        node = self.engine.node
        awaits_users = bool(self.clients.starting) and not node.is_abreast
        return judge(node, self.view(), self.link, self.paths, awaits_users)

    def run_in_background(self, work: Coroutine[Any, Any, None]) -> None:
        """Run the rest of a handler that waits for other nodes. It replies through its connection."""
        task = asyncio.get_running_loop().create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    def change_settings(self, values: Mapping[str, Any]) -> None:
        """Use other values for some settings, by name, for all that is done from now on."""
        self.settings = msgspec.structs.replace(self.settings, **values)
        self.clients.settings = msgspec.structs.replace(self.clients.settings, **values)

    def view(self, connection: Connection | None = None) -> View:
        """Return the cluster as this node knows it, with addresses that this connection can reach."""
        asked_at = connection.local_address if connection else ""
        if connection and connection.is_tls:
            return self.tls_view(asked_at)
        return self.topology.view(self.engine.node.core, self.port, asked_at)

    def tls_view(self, asked_at: str = "") -> View:
        """Return the cluster as clients with TLS see it. asked_at: see `Topology.host_for`."""
        settings = self.settings
        ports = dict(self.peers.tls_ports) if self.peers else {}
        ports[NodeId(settings.node_id)] = settings.announce_tls_port or settings.tls_port
        return self._tls_topology.view(self.engine.node.core, self.port, asked_at, ports)

    def tls_address(self, address: str) -> str:
        """Return where clients reach a node with TLS, given its address in the cluster."""
        pairs = zip(self.view().nodes, self.tls_view().nodes, strict=True)
        return next((tls.address for plain, tls in pairs if plain.address == address), address)

    def link(self, id: NodeId) -> LinkStatus | None:
        """Return the status of the link to a node; None if this node has no links."""
        return self.peers.status(id) if self.peers else None

    def reports(self, view: View) -> dict[NodeId, NodeReport]:
        """Return the state of each node. The leader knows all, the others only their links."""
        core = self.engine.node.core
        peers = {peer.id: peer for peer in core.status().peers}
        found = {}
        for node in view.nodes:
            if node is view.me:
                found[node.id] = NodeReport(True, core.applied_index)
            elif (peer := peers.get(node.id)) is not None:
                found[node.id] = NodeReport(peer.is_active, peer.match_index)
            else:
                link = self.link(node.id)
                found[node.id] = NodeReport(link is None or link.connected, 0)
        return found

    @property
    def uptime_ms(self) -> int:
        """The number of milliseconds since the start."""
        return now_ms() - self.started_ms

    @property
    def last_save_s(self) -> int:
        """The time of this process's last snapshot, or else of its start, in unix seconds."""
        return (self.engine.snapshots.last_unix_ms or self.started_unix_ms) // 1000


Handler: TypeAlias = Callable[[ServerContext, Connection, Call], Any]
"""Returns the value of the reply, NO_REPLY or REPLIES_LATER; raises CommandError."""

OK = Simple("OK")
