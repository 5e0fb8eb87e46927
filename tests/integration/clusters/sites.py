"""Clusters that run with --auto-join, as under the Helm chart."""

from collections.abc import Iterable
from typing import Any

from resplock.limits import AUTO_JOIN_INTERVAL_MS
from tests.framework.cluster import Cluster, ClusterNode
from tests.framework.waiting import eventually
from tests.framework.wire import ConnectionClosed, by_field

SETTINGS = {"RESPLOCK_AUTO_JOIN": "true"}


class Site:
    """Nodes n1, n2, ... that get their settings from the environment, and their list from one shared file."""

    def __init__(self, cluster: Cluster, listed: int, password: str = "") -> None:
        self.cluster = cluster
        self.nodes = list(cluster)
        self.file = cluster.directory / "list"
        self.password = password
        self.list_first(listed)
        for node in cluster:
            node.options = tuple(each for each in node.options if not each.startswith("--cluster="))
            node.options += (f"--peer-port={node.peer_port}",)
            node.settings = {**SETTINGS, "RESPLOCK_CLUSTER_FILE": str(self.file)}
            if password:
                node.settings["RESPLOCK_REQUIREPASS"] = password

    def list_first(self, count: int) -> None:
        staged = self.file.with_suffix(".new")
        staged.write_text(list_of(self.nodes[:count]).replace(",", "\n"))
        staged.replace(self.file)

    def call(self, node: ClusterNode, *words: object) -> Any:
        """Send a command until the node is available, and return the reply."""
        replies = []

        def is_available() -> bool:
            with node.wire(protocol=3, password=self.password) as wire:
                replies.append(wire.call(*words))
            return getattr(replies[-1], "code", "") not in ("CLUSTERDOWN", "LOADING")

        eventually(is_available, f"{node.id} accepts {words[0]}")
        return replies[-1]

    def acquire(self, node: ClusterNode, name: str) -> int:
        return int(by_field(self.call(node, "LOCK.ACQUIRE", name, "me", "TTL", 0))["version"])

    def health(self, node: ClusterNode) -> dict[str, str]:
        """Return the text fields of RAFT.HEALTH; none while the node is starting."""
        try:
            with node.wire(protocol=3, password=self.password) as wire:
                fields = by_field(wire.call("RAFT.HEALTH"))
        except OSError, ConnectionClosed:
            return {}
        return {name: value.decode() for name, value in fields.items() if type(value) is bytes}

    def wait_for(self, node: ClusterNode, state: str, text: str = "") -> dict[str, str]:
        def matching() -> dict[str, str]:
            health = self.health(node)
            return health if health.get("state") == state and text in health["message"] else {}

        return eventually(matching, f"{node.id} is {state}: {text}")

    def wait_until_serving(self, node: ClusterNode) -> None:
        eventually(lambda: self.health(node).get("status") == "SERVING", f"{node.id} serves")

    def wait_for_voters(self, count: int) -> None:
        """Wait until the first `count` nodes serve, and are the only members."""
        expected = {node.id.encode(): 1 for node in self.nodes[:count]}

        def is_complete() -> bool:
            nodes = self.nodes[:count]
            if any(self.health(node).get("status") != "SERVING" for node in nodes):
                return False
            members = map(by_field, self.status()["members"])
            return {member["id"]: member["is_voter"] for member in members} == expected

        eventually(is_complete, f"{count} voters")

    def status(self) -> dict[str, Any]:
        return by_field(self.call(self.nodes[0], "RAFT.STATUS"))

    def assert_stays(self, node: ClusterNode, state: str) -> None:
        """Assert that the node keeps a state for four rounds."""
        for_ms = 4 * AUTO_JOIN_INTERVAL_MS

        def has_lasted() -> bool:
            with node.wire(protocol=3, password=self.password) as wire:
                health = by_field(wire.call("RAFT.HEALTH"))
            assert health["state"] == state.encode(), health
            return bool(health["state_ms"] >= for_ms)

        eventually(has_lasted)


def list_of(nodes: Iterable[ClusterNode]) -> str:
    return ",".join(f"{node.id}={node.address}" for node in nodes)


def spawn(*nodes: ClusterNode) -> None:
    for node in nodes:
        node.spawn()


def destroy(*nodes: ClusterNode) -> None:
    for node in nodes:
        node.discard()
        node.wipe()
