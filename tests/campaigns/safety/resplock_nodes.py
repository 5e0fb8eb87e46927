"""The system under test: a cluster of three resplock nodes."""

import random
from collections.abc import Collection
from contextlib import ExitStack
from pathlib import Path

from resplock.raft.config import TAIL_BYTES_MAX
from resplock.server.membership.bootstrap import find_quarantine
from tests.campaigns.safety import clocks, mutants, workloads
from tests.campaigns.safety.disks import Disk
from tests.campaigns.safety.faults import CONNECTION_FAULTS
from tests.campaigns.safety.rounds import NODE_IDS, RECOVERY_DEADLINE_S
from tests.framework.cluster import SECRET, Cluster, ClusterNode
from tests.framework.histories.cluster_load import ClusterLoad, holds_at
from tests.framework.histories.history import State, Violation
from tests.framework.mutation import with_patches
from tests.framework.network import Network
from tests.framework.peer_proxy import PeerProxy
from tests.framework.waiting import eventually
from tests.framework.wire import ErrorReply

SNAPSHOT_ENTRIES = 2_000
"""Low, so that nodes restart from snapshots."""
_FILLER_KEY, _FILLER = "filler", bytes(64 * 1024)
_FILLER_DEPTH = 8
_WITHOUT_FORK_SERVER = ("env",)
"""A command prefix. Ctrl-C would kill the fork server, after which its processes cannot be waited for."""


class ResplockNodes:
    """Implements `rounds.System`. Only rounds with those faults use loop devices, libfaketime and proxies."""

    def __init__(
        self, directory: Path, network: Network | None, actions: Collection[str], mutant: str = ""
    ) -> None:
        options = [f"--snapshot-entries={SNAPSHOT_ENTRIES}"]
        if network:
            options.append("--no-protected-mode")  # the clients are not in the nodes' namespaces
        self._clocks = {
            id: clocks.WallClock(directory / id) for id in NODE_IDS if "clock" in actions
        }
        hosts = network.hosts if network else None
        has_proxy = bool(set(actions) & set(CONNECTION_FAULTS))
        secret = "" if has_proxy else SECRET  # the proxy reads the handshakes
        self._cluster = Cluster(directory, len(NODE_IDS), *options, hosts=hosts, secret=secret)
        self.nodes = list(self._cluster)
        self._proxy = PeerProxy(network)
        for node in self.nodes:
            node.through = (
                *(network.through[node.id] if network else _WITHOUT_FORK_SERVER),
                *(self._clocks[node.id].through if self._clocks else ()),
                *(self._proxy.add(node) if has_proxy else ()),
                *(with_patches(mutants.MUTANTS[mutant].patch) if mutant else ()),
            )
        self._disks = {node.id: Disk(node.data_dir) for node in self.nodes if "power" in actions}
        self._mutant = mutant
        self._pids: set[int] = set()

    def start(self) -> str:
        for disk in self._disks.values():
            disk.create()
        self.restart(self.nodes)
        self.wait_until_healthy()
        self._cluster.wait_for_newest_level()
        status = eventually(self.nodes[0].status, "a status", deadline_s=RECOVERY_DEADLINE_S)
        suffix = f", mutant {self._mutant}" if self._mutant else ""
        return f"{status['version']} ({status['build']}{suffix})"

    def restart(self, nodes: list[ClusterNode]) -> None:
        for node in nodes:
            node.spawn()
            self._pids.add(node.pid)
        for node in nodes:
            node.wait_until_ready(RECOVERY_DEADLINE_S)
            # The cluster may hide this by resyncing the node, or may never serve a command again.
            if find_quarantine(node.data_dir):
                raise Violation(f"{node.id} lost acknowledged writes; see {node.log_file}")

    def discard_unsynced_writes(self, node: ClusterNode) -> None:
        self._disks[node.id].lose_power()

    def shift_clock(self, node: ClusterNode, offset_s: float) -> None:
        self._clocks[node.id].shift(offset_s)

    def disturb_connection(self, action: str, nodes: list[ClusterNode], rng: random.Random) -> bool:
        return self._proxy.disturb(action, [node.id for node in nodes], rng)

    def compact_log(self) -> None:
        """The leader keeps recent entries in memory, and on disk those after its previous snapshot."""
        leader = self.leader()

        def run(*commands: tuple[object, ...]) -> None:
            def succeeds() -> bool:
                with leader.wire(patience_s=RECOVERY_DEADLINE_S) as wire:
                    return not any(
                        isinstance(each, ErrorReply) for each in wire.pipeline(*commands)
                    )

            eventually(succeeds, f"a reply to {commands[-1][0]}", deadline_s=RECOVERY_DEADLINE_S)

        for _ in range(TAIL_BYTES_MAX // (_FILLER_DEPTH * len(_FILLER)) + 1):
            run(*[("SET", _FILLER_KEY, _FILLER)] * _FILLER_DEPTH)
        for _ in range(2):
            run(("SET", _FILLER_KEY, "small"))
            run(("RAFT.SNAPSHOT",))

    def wait_until_healthy(self) -> None:
        for node in self.nodes:
            assert node.running, f"{node.id} exited unexpectedly; see {node.log_file}"
        self._cluster.wait_until_healthy(RECOVERY_DEADLINE_S)

    def leader(self) -> ClusterNode:
        return self._cluster.leader(RECOVERY_DEADLINE_S)

    def start_clients(self, rng: random.Random) -> ClusterLoad:
        return ClusterLoad(lambda: self.nodes, rng, more=workloads.CLIENTS)

    def final_state(self) -> State:
        def read() -> list[State]:
            try:
                return [holds_at(self.leader())]
            except OSError, ValueError:  # a timeout, or an error reply during an election
                return []

        state = eventually(read, "a reply to LOCK.LIST", deadline_s=RECOVERY_DEADLINE_S)[0]
        return {key: hold for key, hold in state.items() if key != _FILLER_KEY}

    def count_snapshots_received(self) -> int:
        return sum(node.log().count("snapshot received") for node in self.nodes)

    def check_logs(self) -> None:
        for node in self.nodes:
            assert "Traceback" not in node.log(), f"{node.log_file} contains a traceback"

    def discard(self) -> None:
        with ExitStack() as stack:
            stack.callback(self._proxy.close)
            for disk in self._disks.values():
                stack.callback(disk.unmount)
            self._cluster.discard()
        for pid in self._pids if self._clocks else ():
            clocks.remove_shared_memory(pid)
