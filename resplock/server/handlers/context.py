"""The server state that the handlers of local commands can access."""

import asyncio
from collections.abc import Callable, Coroutine, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any, Protocol

import msgspec
import structlog

from resplock.config import Settings
from resplock.resp.local_call import LocalCall
from resplock.resp.values import SimpleString
from resplock.server.clients.connection import Connection
from resplock.server.clients.registry import Clients
from resplock.server.clients.topology import ClusterView, Topology, with_guessed_owner
from resplock.server.clients.users_file import UsersFileWatcher
from resplock.server.clocks import now_ms, unix_ms
from resplock.server.disk.budget import DiskBudget, maxmemory_warnings
from resplock.server.disk.snapshot_download import SnapshotDownload
from resplock.server.engine import Engine
from resplock.server.health import (
    DataPaths,
    Health,
    HealthTracker,
    annotate_disk,
    annotate_hashing,
    assess,
)
from resplock.server.membership.auto_join import AutoJoin
from resplock.server.membership.departures import Departures
from resplock.server.peer_protection import PeerProtection
from resplock.server.peers import Hello, Identity, LinkStatus
from resplock.server.process.memory_limit import set_limit
from resplock.server.process.tasks import start_task
from resplock.server.tls import TlsReloader
from resplock.types import NodeId

if TYPE_CHECKING:
    from resplock.server.history.recorder import Recorder  # imports sqlite3, which is optional

logger = structlog.get_logger()

_RATE_WINDOW_MS = 1_000


class Transport(Protocol):
    """The part of the peer transport that command handlers use."""

    @property
    def identity(self) -> Identity:
        """The identity that this node presents to its peers."""

    @property
    def tls_ports(self) -> Mapping[NodeId, int]:
        """The TLS client port of each peer, where known."""

    def status(self, peer_id: NodeId) -> LinkStatus:
        """Return the status of the link to a node."""

    async def probe(self, host: str, port: int, id: str) -> Hello:
        """Connect to the peer port of the node `id`, and return its handshake.

        Raises Unreachable, with a message for operators.
        """


class NodeReport(msgspec.Struct, frozen=True):
    """A node's status, as known to this node."""

    is_up: bool
    """Whether the node is up; also True if unknown."""
    has_failed: bool
    """Whether the node is down, although this node has a leader and reaches a quorum: Redis Cluster's FAIL.

    Clients forget a failed node. Without a quorum, the node that is cut off may be this one, and its clients
    need the other addresses.
    """
    offset: int
    """The last log index that the node is known to have; 0 if unknown."""


class Rate:
    """A counter's rate per second, sampled at irregular intervals.

    The rate is averaged since a sample that is at least 1 s old, so interleaved callers do not interfere.
    """

    __slots__ = ("_earlier", "_last")

    def __init__(self, timestamp_ms: int) -> None:
        self._earlier = self._last = (timestamp_ms, 0)
        """The two latest samples of (time, count), which are at least `_RATE_WINDOW_MS` apart."""

    def per_second(self, timestamp_ms: int, count: int) -> int:
        """Record the counter's value at `timestamp_ms`, and return its rate per second."""
        if timestamp_ms - self._last[0] >= _RATE_WINDOW_MS:
            self._earlier, self._last = self._last, (timestamp_ms, count)
        since_ms, before = self._earlier
        # CONFIG RESETSTAT can lower the count.
        return max(count - before, 0) * 1000 // max(timestamp_ms - since_ms, 1)


@dataclass
class ServerContext:
    """The components and state of one server, passed to every local command handler."""

    settings: Settings
    clients: Clients
    engine: Engine
    shut_down: Callable[[], None]
    """Starts a graceful shutdown."""
    run_id: str
    """40 hex digits, regenerated at every start, as in Redis."""
    port: int = 0
    """The bound client port (the TLS port on a TLS-only node). Differs from `settings.port` if that is 0."""
    tls: TlsReloader | None = None
    users_file: UsersFileWatcher | None = None
    snapshot_download: SnapshotDownload = field(default_factory=SnapshotDownload)
    started_ms: int = field(default_factory=now_ms)
    started_unix_ms: int = field(default_factory=unix_ms)
    """The wall-clock start time. Read only once, because monitoring systems treat a change as a restart."""
    startup_memory_bytes: int = 0
    """The process's resident memory at the end of startup, including the loaded state."""
    peers: Transport | None = None
    history: Recorder | None = None
    """None if the lock history is disabled, or SQLite is unusable."""
    paths: DataPaths = field(default_factory=lambda: DataPaths(Path()))
    disk_budget: DiskBudget = field(default_factory=DiskBudget)
    auto_join: AutoJoin | None = None
    departures: Departures | None = None
    protection: PeerProtection | None = None
    oldest_locks: Callable[[], dict[str | None, int]] = dict
    """Returns the age of the oldest lock by pattern, in milliseconds. Only --metrics-port runs that scan."""
    alerts: Callable[[int], Sequence[tuple[str, str]]] = lambda _: ()
    """Returns the name and message of each alert that is active at a time; see `server.alerts`."""
    rate: Rate = field(init=False)
    """The command rate of this node's clients."""
    topology: Topology = field(init=False)
    condition: HealthTracker = field(init=False)
    info_totals: dict[object, tuple[int, dict[str, object]]] = field(default_factory=dict)
    """Cached INFO fields that are sums over all connections, each group with the time of its computation."""
    _tasks: set[asyncio.Task[None]] = field(default_factory=set, init=False)

    def __post_init__(self) -> None:
        self.topology = Topology(self.settings)
        self._tls_topology = Topology(self.settings)
        self.condition = HealthTracker(self._assess_health)
        self.rate = Rate(self.started_ms)

    def _assess_health(self) -> Health:
        node = self.engine.node
        awaits_users = bool(self.clients.startup_gate) and not node.is_caught_up
        waiting = None if self.auto_join is None else self.auto_join.waiting_reason()
        health = assess(node, self.view(), self.link, self.paths, awaits_users, waiting)
        # Raft is ready, but clients are still rejected until the users file is committed.
        if health.is_serving and (wait := self.clients.startup_gate.users_file_wait) is not None:
            return Health("loading", wait.message, wait.advice)
        if self.departures is not None:
            health = self.departures.annotate(health)
        return annotate_hashing(annotate_disk(health, node), node)

    def run_in_background(self, work: Coroutine[Any, Any, None]) -> None:
        """Run a handler's asynchronous part as a task. The task must reply through its connection."""
        task = start_task(work)
        self._tasks.add(task)  # the event loop keeps only a weak reference
        task.add_done_callback(self._tasks.discard)

    def change_settings(self, values: Mapping[str, Any]) -> None:
        """Override settings by field name, for all later operations."""
        self.settings = msgspec.structs.replace(self.settings, **values)
        self.clients.settings = msgspec.structs.replace(self.clients.settings, **values)

    def set_maxmemory(self, maxmemory: int | None) -> None:
        """Change this node's memory limit, in bytes; 0 for none, and None for the default."""
        for warning in maxmemory_warnings(maxmemory, self.disk_budget):
            logger.warning(warning)
        set_limit(self.engine.node, maxmemory, self.disk_budget)
        self.engine.schedule()

    def view(self, connection: Connection | None = None) -> ClusterView:
        """Return this node's view of the cluster, with addresses that `connection` can reach."""
        local_address = connection.local_address if connection else ""
        if connection and connection.is_tls:
            return self.tls_view(local_address)
        view = self.topology.view(self.engine.node.core, self.port, local_address)
        return self._guess_owner_if_isolated(view)

    def tls_view(self, local_address: str = "") -> ClusterView:
        """Return the cluster view with TLS ports. local_address: where the client connected to."""
        settings = self.settings
        ports = dict(self.peers.tls_ports) if self.peers else {}
        ports[NodeId(settings.node_id)] = settings.announce_tls_port or settings.tls_port
        view = self._tls_topology.view(self.engine.node.core, self.port, local_address, ports)
        return self._guess_owner_if_isolated(view)

    def _guess_owner_if_isolated(self, view: ClusterView) -> ClusterView:
        isolated_ms = self.engine.node.isolated_ms
        # A leader that has stepped down already knows that the last known leader is the wrong answer.
        has_stepped_down = view.leader is None and view.owner is view.me
        if isolated_ms is None and not has_stepped_down:
            return view
        linked = [
            node.id for node in view.others if (link := self.link(node.id)) and link.connected
        ]
        return with_guessed_owner(view, linked, isolated_ms or 0)

    def tls_address(self, address: str) -> str:
        """Map a node's client address to its TLS address."""
        pairs = zip(self.view().nodes, self.tls_view().nodes, strict=True)
        return next((tls.address for plain, tls in pairs if plain.address == address), address)

    def link(self, id: NodeId) -> LinkStatus | None:
        """Return the status of the link to a node; None if there is no peer transport."""
        return self.peers.status(id) if self.peers else None

    def reports(self, view: ClusterView) -> dict[NodeId, NodeReport]:
        """Return each node's status. The leader tracks replication progress; followers only know their
        links."""
        core = self.engine.node.core
        peers = {peer.id: peer for peer in core.status().peers}
        offsets = {id: peer.match_index for id, peer in peers.items()}
        offsets[view.me.id] = core.applied_index
        up = {view.me.id}
        for node in view.others:
            # A crash closes the link immediately, whereas a peer stays active for an election timeout.
            link, peer = self.link(node.id), peers.get(node.id)
            if (link is None or link.connected) and (peer is None or peer.is_active):
                up.add(node.id)
        voters_up = sum(node.is_voter and node.id in up for node in view.nodes)
        has_quorum = view.leader is not None and voters_up >= view.quorum
        return {
            node.id: NodeReport(
                is_up=node.id in up,
                has_failed=has_quorum and node.id not in up,
                offset=offsets.get(node.id, 0),
            )
            for node in view.nodes
        }

    @property
    def uptime_ms(self) -> int:
        return now_ms() - self.started_ms

    @property
    def last_save_s(self) -> int:
        """The Unix time in seconds of this process's last snapshot, or of its start if it has taken none."""
        return (self.engine.snapshots.last_unix_ms or self.started_unix_ms) // 1000


type Handler = Callable[[ServerContext, Connection, LocalCall], Any]
"""A command handler. Returns the reply value, NO_REPLY or REPLIES_LATER; raises CommandError."""

OK = SimpleString("OK")
