"""An operator, who edits each node's configuration and secret files, and restarts or reloads the node.

Settings are keyword arguments, and None removes one. Two of them are not resplock's: `release` is the version
that the node starts next, and `secrets` lists the lines of its secret file.
"""

import json
import signal
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from resplock import __version__
from tests.campaigns.drills.peer_security.applications import Applications
from tests.framework.cluster import Cluster, ClusterNode
from tests.framework.process import COMMAND, ProcessResult, run
from tests.framework.waiting import eventually
from tests.framework.wire import by_field

_START_DEADLINE_S = 60.0
"""An earlier release first compiles its bytecode."""


class Operator:
    """Runs one cluster. After each step, it checks that the applications are undisturbed."""

    applications: Applications
    """Set by `serving`."""

    def __init__(self, cluster: Cluster, source_of: Callable[[str], Path]) -> None:
        """cluster: not started, and without a secret. source_of: returns an earlier release's checkout."""
        self.cluster = cluster
        self._source_of = source_of
        self._settings: dict[str, dict[str, Any]] = defaultdict(dict)
        for node in cluster:
            node.options = (f"--config={node.directory / 'resplock.toml'}",)
            self.configure(
                node, release=__version__, node_id=node.id, cluster=cluster.list, auto_join=True
            )

    @contextmanager
    def serving(self, **settings: Any) -> Iterator[None]:
        """Start the cluster, and run the applications during the block."""
        self.start(*self.cluster, **settings)
        self.cluster.wait_for_newest_level()
        with Applications(self.cluster) as self.applications:
            yield
        assert b"are consistent" in self.cluster.leader().call_when_available("RAFT.COMPARE")

    # --- steps ---

    def configure(self, node: ClusterNode, **changes: Any) -> None:
        """Edit a node's files."""
        self._settings[node.id] |= changes
        settings = {name: it for name, it in self._settings[node.id].items() if it is not None}
        release = settings.pop("release")
        node.settings = (
            {} if release == __version__ else {"PYTHONPATH": str(self._source_of(release))}
        )
        node.password = settings.get("requirepass", "")
        if secrets := settings.pop("secrets", None):
            settings["cluster_secret_file"] = file = node.directory / "cluster-secret"
            file.write_text("".join(f"{each}\n" for each in secrets))
        (node.directory / "resplock.toml").write_text(
            "".join(
                f"{name.replace('_', '-')} = {json.dumps(value, default=str)}\n"
                for name, value in settings.items()
            )
        )

    def launch(self, *nodes: ClusterNode, **changes: Any) -> None:
        """Start nodes, without waiting for them to join the cluster."""
        for node in nodes:
            self.configure(node, **changes)
            node.spawn()
        for node in nodes:
            node.wait_until_ready(_START_DEADLINE_S)
            assert node.start_line.split()[1] == self._settings[node.id]["release"]

    def start(self, *nodes: ClusterNode, **changes: Any) -> None:
        """Start nodes, and wait until the cluster is healthy."""
        self.launch(*nodes, **changes)
        self.wait_until_healthy()

    def stop(self, node: ClusterNode) -> None:
        """Stop a node. The others must keep serving."""
        self.applications.detach(node)
        assert node.terminate() == 0
        self.applications.check()

    def resume(self, node: ClusterNode, **changes: Any) -> None:
        """Start a node that `stop` has stopped, and wait until it serves."""
        self.launch(node, **changes)
        self.wait_until_serving(node)

    def wait_until_serving(self, node: ClusterNode) -> None:
        """Wait until a node has joined, and give it a scoped holder."""
        self.wait_until_healthy()
        self.applications.attach(node)
        self.applications.check()

    def replace_disk(self, node: ClusterNode) -> None:
        self.stop(node)
        node.wipe()
        self.resume(node)

    def rolling_restart(self, nodes: Iterable[ClusterNode] = (), **changes: Any) -> None:
        """Restart these nodes, or all, one at a time."""
        for node in nodes or self.cluster:
            self.stop(node)
            self.resume(node, **changes)

    def reload(self, *nodes: ClusterNode, **changes: Any) -> None:
        """Apply settings with SIGHUP, on one node at a time."""
        for node in nodes:
            self.configure(node, **changes)
            reloads = node.log().count("settings reloaded")
            node.signal(signal.SIGHUP)
            eventually(
                lambda it=node, known=reloads: it.log().count("settings reloaded") > known,
                f"{node.id} reloads its settings",
            )
            self.applications.check()

    @contextmanager
    def full_stop(self, **changes: Any) -> Iterator[None]:
        """Stop all nodes before the block, and start them after it."""
        with self.applications.outage():
            for node in self.cluster:
                node.signal(signal.SIGTERM)
            for node in self.cluster:
                assert node.wait() == 0
                self.configure(node, **changes)
            yield
            self.start(*self.cluster)

    # --- inspection ---

    def wait_until_healthy(self) -> None:
        """Wait for what a rolling restart requires before its next node: no lag, and no broken link."""

        nodes = self.cluster.nodes

        def is_linked() -> bool:
            statuses = self.cluster.statuses().values()
            links = [by_field(link) for each in statuses for link in each["links"]]
            up = [it for it in links if it["connected"] and it["id"].decode() in nodes]
            return len(up) == len(nodes) * (len(nodes) - 1)

        self.cluster.wait_until_healthy()
        eventually(is_linked, "all links are up")

    def wait_for_links(self, *, tls: bool) -> None:
        """Wait until all links of the leader are encrypted, or all are plaintext."""

        def is_so() -> bool:
            peers = [
                by_field(each) for each in (self.cluster.leader().status() or {}).get("peers", ())
            ]
            return {(peer["connected"], peer["tls"]) for peer in peers} == {(1, tls)}

        eventually(is_so, f"links with {tls=}")

    def preflight(self, node: ClusterNode) -> ProcessResult:
        """Run `resplock serve --check` on a node's settings."""
        flags = (f"--port={node.port}", f"--data-dir={node.data_dir}", *node.options)
        return run(*COMMAND, "serve", "--check", *flags, settings=node.settings)

    def tool(self, node: ClusterNode, *words: str) -> ProcessResult:
        """Run a command of the current release, such as `status`, against a node."""
        login = {"RESPLOCK_REQUIREPASS": node.password} if node.password else {}
        return run(*COMMAND, *words, f"--port={node.port}", settings=login)
