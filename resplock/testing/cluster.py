"""A throwaway cluster of real resplock processes on the loopback interface, with fault injection."""

import secrets
import shutil
import signal
import socket
import sys
import time
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from typing import TYPE_CHECKING, Any, Self, override
from urllib.parse import quote

from resplock.testing.launcher import ClusterError, Launcher

if TYPE_CHECKING:
    import redis  # imported lazily, because the launcher imports this module but does not need redis-py

__all__ = ["Cluster", "ClusterError", "Node"]


_HOST = "127.0.0.1"
_NODES_MAX = 9
_TIMEOUT_S = 30.0
"""How long to wait for a node to start or stop, or for an election."""
_STATUS_TIMEOUT_S = 1.0
_POLL_INTERVAL_S = 0.01
_LOG_LINES_SHOWN = 10
_MANAGED_SETTINGS = frozenset(
    {"host", "port", "peer_port", "data_dir", "node_id", "cluster", "join"}
)


class Cluster:
    """A cluster that runs for the duration of a `with` block, on free ports and in a temporary directory.

    Entering the block starts the nodes and waits until they serve commands. Leaving it kills them and deletes
    their data. Methods that wait raise ClusterError after 30 seconds, or if a node exits unexpectedly.

    `settings` apply to all nodes, which get no RESPLOCK_* environment variables.
    """

    def __init__(self, nodes: int = 1, **settings: object) -> None:
        """Describe a cluster of 1 to 9 nodes without starting it.

        settings: options of `resplock serve` for all nodes, such as `requirepass="secret"`.
        """
        if not 1 <= nodes <= _NODES_MAX:
            raise ValueError(f"nodes must be between 1 and {_NODES_MAX}, not {nodes!r}")
        if managed := sorted(_MANAGED_SETTINGS & settings.keys()):
            raise ValueError(f"{managed[0]} cannot be set: a test cluster chooses it for each node")
        self._size = nodes
        self._settings = settings
        self._nodes: list[Node] = []
        self._cleanup = ExitStack()

    def __enter__(self) -> Self:
        if self._nodes:
            raise ClusterError("the cluster is already running")
        try:
            self._start()
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the clients that `client()` returned, kill the nodes and delete their data."""
        self._nodes = []
        self._cleanup.close()

    @property
    def nodes(self) -> list[Node]:
        """All nodes, including those that are stopped or paused."""
        if not self._nodes:
            raise ClusterError("the cluster is not running: use it in a `with` statement")
        return [*self._nodes]

    @property
    def url(self) -> str:
        """The `redis://` URL of the first node."""
        return self.nodes[0].url

    @property
    def urls(self) -> list[str]:
        """The `redis://` URLs of all nodes."""
        return [node.url for node in self.nodes]

    def client(self, **options: Any) -> "redis.Redis":
        """Return a new client for the first node. `options` are passed to `redis.Redis`."""
        return self.nodes[0].client(**options)

    def clients(self, **options: Any) -> "list[redis.Redis]":
        """Return a new client for each node. `resplock.Lock` accepts this list, and fails over within it."""
        return [node.client(**options) for node in self.nodes]

    def leader(self) -> Node:
        """Wait until all running nodes follow the same leader and serve commands. Return the leader."""
        return _wait_for(self._find_leader, "a leader", self.nodes)

    def kill_leader(self) -> Node:
        """Kill the leader with SIGKILL and return it, without waiting for the next election."""
        leader = self.leader()
        leader.kill()
        return leader

    def reset(self) -> None:
        """Restart all nodes with no data, on the same ports, and wait until they serve commands.

        Unlike FLUSHALL, this also discards waiters, lock-delays, minimum hold times, users and scripts.
        """
        for node in self.nodes:
            node.kill()
        for node in self.nodes:
            shutil.rmtree(node._data_dir)
            node._launch()
        self.leader()

    def _start(self) -> None:
        launcher = Launcher()
        self._cleanup.callback(launcher.close)
        with ExitStack() as reservations:
            ports = {
                f"n{number}": (_reserve_port(reservations), _reserve_port(reservations))
                for number in range(1, self._size + 1)
            }
            if sys.platform == "linux":
                # Linux lets a server listen on a reserved port, so the port stays reserved across restarts.
                self._cleanup.push(reservations.pop_all())
        members = ",".join(f"{id}={_HOST}:{port}@{peer}" for id, (port, peer) in ports.items())
        secret = {"cluster_secret": secrets.token_hex()}
        if "cluster_secret_file" in self._settings:
            secret.clear()
        for id, (port, peer_port) in ports.items():
            addresses = {"port": port, "peer_port": peer_port}
            membership = {"cluster": members} if self._size > 1 else {}
            settings = {**secret, **self._settings, **addresses, **membership}
            self._nodes.append(Node(id, port, settings, launcher, self._cleanup))
        for node in self._nodes:
            node._launch()
        self.leader()

    def _find_leader(self) -> Node | None:
        running = {node.id: node for node in self._nodes if node._is_responsive}
        if len(running) <= self._size // 2:
            raise ClusterError(f"no quorum: {len(running)} of {self._size} nodes are running")
        leader_ids = set()
        for node in running.values():
            status = node._status()
            if (
                status is None
                or status["state"] not in ("leading", "following")
                # A new cluster enables the newest commands shortly after its first election.
                or status["feature_level"] < status["newest_level"]
            ):
                return None
            leader_ids.add(status["leader_id"])
        return running.get(leader_ids.pop()) if len(leader_ids) == 1 else None


class Node:
    """One node of a `Cluster`. It keeps its port and its data across restarts."""

    def __init__(
        self,
        id: str,
        port: int,
        settings: Mapping[str, object],
        launcher: Launcher,
        cleanup: ExitStack,
    ) -> None:
        self.id = id
        self.host = _HOST
        self.port = port
        self._data_dir = launcher.directory / id
        self._settings = {**settings, "node_id": id, "data_dir": self._data_dir}
        self._password = str(settings.get("requirepass") or "")
        self._launcher = launcher
        self._cleanup = cleanup
        self._log_file = launcher.directory / f"{id}.log"
        self._is_running = False
        self._is_paused = False

    @override
    def __repr__(self) -> str:
        return f"<Node {self.id} at {self.host}:{self.port}>"

    @property
    def url(self) -> str:
        """The node's `redis://` URL, including the password if `requirepass` is set."""
        credentials = f":{quote(self._password, safe='')}@" if self._password else ""
        return f"redis://{credentials}{self.host}:{self.port}"

    def client(self, **options: Any) -> "redis.Redis":
        """Return a new client, which is closed with the cluster. `options` are passed to `redis.Redis`."""
        client = self._new_client(**options)
        self._cleanup.enter_context(client)
        return client

    def log(self) -> str:
        """Return everything that the node has logged, across restarts."""
        return self._log_file.read_text(errors="replace")

    def kill(self) -> None:
        """Crash the node with SIGKILL, and wait until it has exited."""
        self._terminate(signal.SIGKILL)

    def stop(self) -> None:
        """Shut the node down gracefully with SIGTERM, and wait until it has exited."""
        self.resume()  # a paused process cannot handle SIGTERM
        self._terminate(signal.SIGTERM)

    def start(self) -> None:
        """Start the node after `kill` or `stop`, and wait until it accepts connections."""
        if self._is_running and self._launcher.exit_status(self.id) is None:
            raise ClusterError(f"{self.id} is already running")
        self._launch()
        _wait_for(self._status, f"{self.id} to start", [self])

    def pause(self) -> None:
        """Freeze the node with SIGSTOP. Its connections stay open, but it does not reply."""
        self._launcher.send_signal(self.id, signal.SIGSTOP)
        self._is_paused = True

    def resume(self) -> None:
        """Let a paused node continue."""
        self._launcher.send_signal(self.id, signal.SIGCONT)
        self._is_paused = False

    @property
    def _is_responsive(self) -> bool:
        return self._is_running and not self._is_paused

    def _launch(self) -> None:
        self._log_file.touch()
        self._launcher.start(self.id, _as_flags(self._settings), self._log_file)
        self._is_running, self._is_paused = True, False

    def _terminate(self, number: int) -> None:
        self._is_running = False
        self._launcher.send_signal(self.id, number)
        _wait_for(
            lambda: self._launcher.exit_status(self.id) is not None, f"{self.id} to exit", [self]
        )

    def _new_client(self, **options: Any) -> "redis.Redis":
        import redis

        options.setdefault("password", self._password or None)
        return redis.Redis(self.host, self.port, **options)

    def _status(self) -> dict[str, Any] | None:
        """Return the reply to RAFT.STATUS, or None if there is none. Raises ClusterError after a crash."""
        import redis
        from redis.backoff import NoBackoff
        from redis.retry import Retry

        if (exit_status := self._launcher.exit_status(self.id)) is not None:
            raise ClusterError(f"{self.id} exited with status {exit_status}\n{_log_tail(self)}")
        try:
            with self._new_client(
                protocol=3,
                decode_responses=True,
                socket_timeout=_STATUS_TIMEOUT_S,
                retry=Retry(NoBackoff(), 0),
            ) as client:
                status: dict[str, Any] = client.execute_command("RAFT.STATUS")
                return status
        except redis.AuthenticationError as error:
            raise ClusterError(
                f"{self.id} rejected the test cluster's status request: {error}. Set the password of the "
                "default user only with Cluster(requirepass=...)."
            ) from error
        except redis.RedisError:
            return None


def _reserve_port(reservations: ExitStack) -> int:
    """Bind a free port without listening on it, so that the kernel gives it to no other process."""
    reservation = reservations.enter_context(socket.socket())
    reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reservation.bind((_HOST, 0))
    port: int = reservation.getsockname()[1]
    return port


def _as_flags(settings: Mapping[str, object]) -> list[str]:
    """Convert settings to flags of `resplock serve`. None and False leave a setting at its default."""
    flags = []
    for name, value in settings.items():
        flag = "--" + name.replace("_", "-")
        if value is True:
            flags.append(flag)
        elif value is not None and value is not False:
            flags.append(f"{flag}={value}")
    return flags


def _wait_for[T](poll: Callable[[], T | None], what: str, nodes: list[Node]) -> T:
    """Return the first true result of `poll`. Raises ClusterError, with the nodes' logs, on a timeout."""
    deadline = time.monotonic() + _TIMEOUT_S
    while not (result := poll()):
        if time.monotonic() > deadline:
            logs = "\n".join(map(_log_tail, nodes))
            raise ClusterError(f"timed out after {_TIMEOUT_S:g} s waiting for {what}\n{logs}")
        time.sleep(_POLL_INTERVAL_S)
    return result


def _log_tail(node: Node) -> str:
    return "\n".join(f"{node.id} | {line}" for line in node.log().splitlines()[-_LOG_LINES_SHOWN:])
