"""Start a cluster of `resplock serve` processes, find its leader, and inject faults into its nodes.

The `wait_*` methods and `leader` poll RAFT.STATUS with a short timeout, because a node may be stopped, paused
or partitioned.
"""

import secrets
import shutil
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from tests.framework.ports import Ports
from tests.framework.process import ServerProcess
from tests.framework.waiting import DEADLINE_S, eventually
from tests.framework.wire import ConnectionClosed, ErrorReply, by_field

ELECTION_TIMEOUT_MS = 500
STATUS_TIMEOUT_S = 1.0
"""The time after which a node that does not reply counts as unavailable."""
SECRET = secrets.token_hex()
"""The cluster secret of all clusters of this process, unless a test chooses another or none."""
VOTERS = ("leader", "follower", "candidate")

type Status = dict[str, Any]
"""A RAFT.STATUS reply, with bytes decoded to strings."""


class ClusterNode(ServerProcess):
    """One node of a `Cluster`. `address` is its `host:port@peerport`."""

    def __init__(
        self, directory: Path, id: str, host: str, port: int, peer_port: int, **more: Any
    ) -> None:
        super().__init__(directory, host=host, port=port, **more)
        self.id = id
        self.peer_port = peer_port
        self.secret = SECRET

    @property
    def address(self) -> str:
        return f"{self.host}:{self.port}@{self.peer_port}"

    # --- faults ---

    def wipe(self) -> None:
        """Delete the data directory. The node must be stopped."""
        assert not self.running
        if self.data_dir.exists():
            shutil.rmtree(self.data_dir)

    # --- inspection ---

    def status(self) -> Status | None:
        """Return RAFT.STATUS, or None if the node does not reply."""
        return self.try_map("RAFT.STATUS")

    def try_map(self, *words: object) -> Status | None:
        """Return a command's map reply, or None if the node replies with an error or not in time."""
        if not self.running or self.paused:
            return None
        try:
            with self.wire(protocol=3, patience_s=STATUS_TIMEOUT_S) as wire:
                reply = wire.call(*words)
        except OSError, ConnectionClosed:
            return None
        if isinstance(reply, ErrorReply):
            return None
        return {name: _as_text(value) for name, value in by_field(reply).items()}

    def call_when_available(self, *words: object) -> Any:
        """Send a command until the reply is not CLUSTERDOWN, and return that reply.

        A node replies CLUSTERDOWN for a short time after a restart or a leader change.
        """
        reply = None

        def is_available() -> bool:
            nonlocal reply
            reply = self.call(*words)
            return not (isinstance(reply, ErrorReply) and reply.startswith("CLUSTERDOWN"))

        eventually(is_available, f"{self.id} accepts {words[0]}")
        return reply

    def wait_for_log(self, text: str, deadline_s: float = DEADLINE_S) -> None:
        """Wait until the node's log contains `text`."""
        eventually(lambda: text in self.log(), f"{self.id} logs {text!r}", deadline_s=deadline_s)


def _as_text(value: Any) -> Any:
    return value.decode() if isinstance(value, bytes) else value


class Cluster:
    """Nodes n1, n2, ..., each with its own directory."""

    def __init__(
        self,
        directory: Path,
        size: int = 3,
        *options: str,
        hosts: Mapping[str, str] | None = None,
        through: Mapping[str, Sequence[str]] | None = None,
        secret: str = SECRET,
    ) -> None:
        """Configure a cluster of `size` nodes, without starting it.

        options: additional flags for every node.
        hosts, through: each node's address and command prefix, by ID (see `ServerProcess`). By default, nodes
        run on 127.0.0.1.
        secret: the cluster secret. Without one, the nodes use plaintext, which 0.12.0 also supports.
        """
        self.directory = directory
        self.options = (f"--election-timeout-ms={ELECTION_TIMEOUT_MS}", *options)
        self.nodes: dict[str, ClusterNode] = {}
        self._ports = Ports()
        self.secret = secret
        self._hosts = hosts or {}
        self._through = through or {}
        for number in range(1, size + 1):
            self._make(f"n{number}")
        self.list = ",".join(f"{node.id}={node.address}" for node in self)
        for node in self:
            node.options += (f"--cluster={self.list}",)

    def _make(self, id: str) -> ClusterNode:
        node = ClusterNode(
            self.directory / id,
            id,
            self._hosts.get(id, "127.0.0.1"),
            self._ports.take(),
            self._ports.take(),
            through=self._through.get(id, ()),
        )
        node.options = (f"--node-id={id}", *self.options)
        node.secret = self.secret
        self.nodes[id] = node
        return node

    def __iter__(self) -> Iterator[ClusterNode]:
        return iter(list(self.nodes.values()))

    def __getitem__(self, id: str) -> ClusterNode:
        return self.nodes[id]

    # --- starting and stopping ---

    def start(self) -> Cluster:
        """Start all stopped nodes, and wait until they all follow one leader."""
        self.start_nodes(*self)
        self.wait_until_healthy()
        return self

    def start_nodes(self, *nodes: ClusterNode) -> None:
        """Start these nodes concurrently, unless they are running, and wait until they reply."""
        starting = [node for node in nodes if not node.running]
        for node in starting:
            node.spawn()
        for node in starting:
            node.wait_until_ready()

    def join(self, id: str, settings: Mapping[str, str] | None = None) -> ClusterNode:
        """Start a new node with --join. `settings` are its environment variables."""
        contact = next(node for node in self if node.running)
        node = self._make(id)
        node.options += (f"--join={contact.address}", f"--host={node.host}")
        node.options += (f"--peer-port={node.peer_port}",)
        node.settings = settings
        node.start()
        return node

    def grow(self, *ids: str) -> None:
        """Restart all nodes with --auto-join, beside any new ones, and wait until they all vote."""
        for id in ids:
            self._make(id)
        self.list = ",".join(f"{node.id}={node.address}" for node in self)
        for node in self:
            if node.running:
                node.terminate()
            node.options = (f"--node-id={node.id}", *self.options)
            node.options += ("--auto-join", f"--cluster={self.list}")
        self.start_nodes(*self)
        for node in self:
            eventually(
                lambda node=node: (node.status() or {}).get("role") in VOTERS, f"{node.id} votes"
            )
        self.wait_until_healthy()

    def forget(self, node: ClusterNode) -> None:
        """Kill a node and stop tracking it, so that later waits ignore it."""
        node.discard()
        del self.nodes[node.id]

    def restore(self) -> None:
        """Resume paused nodes, start stopped ones, and wait until the cluster is healthy."""
        for node in self:
            if node.paused:
                node.resume()
        self.start()

    def move_leadership(self, id: str) -> None:
        """Transfer leadership to a node, retrying if a transfer times out."""

        def leads() -> bool:
            leader = self.leader()
            if leader.id != id:
                leader.call("RAFT.TRANSFER", id)
            return leader.id == id

        eventually(leads, f"{id} leads")

    def discard(self) -> None:
        """Kill all nodes and release their ports."""
        for node in self:
            node.discard()
        self._ports.release()

    # --- inspection ---

    def statuses(self) -> dict[str, Status]:
        """Return RAFT.STATUS of each node that replies, by ID."""
        found = {node.id: node.status() for node in self}
        return {id: status for id, status in found.items() if status is not None}

    def leader(self, deadline_s: float = DEADLINE_S) -> ClusterNode:
        """Wait until a majority follows one leader in its term, and return that leader."""
        return self[eventually(self._agreed_leader, "a leader", deadline_s=deadline_s)]

    def followers(self) -> list[ClusterNode]:
        """Return all nodes except the leader."""
        leader = self.leader()
        return [node for node in self if node is not leader]

    def _agreed_leader(self) -> str | None:
        statuses = self.statuses()
        learners = sum(status["role"] not in VOTERS for status in statuses.values())
        for id, status in statuses.items():
            view = (id, status["term"])
            agreeing = [each for each in statuses.values() if _view(each) == view]
            if status["role"] == "leader" and len(agreeing) > (len(self.nodes) - learners) // 2:
                return id
        return None

    def wait_until_healthy(self, deadline_s: float = DEADLINE_S) -> None:
        """Wait until every node is a voter, follows the same leader, and has applied all committed
        entries."""

        def whole() -> bool:
            committed = max((each["commit_index"] for each in self.statuses().values()), default=0)
            statuses = self.statuses().values()
            if len(statuses) < len(self.nodes):
                return False
            views = {_view(status) for status in statuses}
            if len(views) != 1 or views.pop()[0] is None:
                return False
            return all(
                status["role"] in VOTERS and status["last_applied"] >= committed
                for status in statuses
            )

        try:
            eventually(whole, "a healthy cluster", deadline_s=deadline_s)
        except AssertionError as error:
            raise AssertionError(f"{error}: {self.describe()}") from None

    def wait_for_newest_level(self) -> None:
        """Wait for the newest feature level, which a new cluster reaches shortly after it starts."""

        def is_newest() -> bool:
            found = self.statuses().values()
            return {each["feature_level"] == each["newest_level"] for each in found} == {True}

        eventually(is_newest, "the newest feature level")

    def describe(self) -> str:
        """Return every node's status, for a failure message."""
        lines = []
        for node in self:
            status = node.status() or {}
            shown = {name: value for name, value in status.items() if name != "peers"}
            state = "paused" if node.paused else "running" if node.running else "stopped"
            lines.append(f"{node.id} {state}: {shown}")
        return "\n".join(lines)

    def assert_clean_logs(self) -> None:
        """Assert that no node has logged a traceback."""
        for node in self:
            node.assert_clean_log()


def _view(status: Status) -> tuple[str | None, int]:
    return status["leader_id"], status["term"]


@contextmanager
def paused(*nodes: ClusterNode) -> Iterator[None]:
    """Suspend the nodes with SIGSTOP for the duration of the block."""
    for node in nodes:
        node.pause()
    try:
        yield
    finally:
        for node in nodes:
            node.resume()
