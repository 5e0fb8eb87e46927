"""One cluster with TLS and users, its clients, and the record of what happens to them."""

import itertools
import threading
import time
import traceback
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from pathlib import Path

from bench.systems.slow_syncs import SlowDisk
from tests.campaigns.drills.memory import call
from tests.campaigns.holders import security
from tests.campaigns.holders.applications import LANGUAGES, Application
from tests.campaigns.holders.clients import CLIENTS, DISTURBANCES, TTL_S, Candidate, Client
from tests.campaigns.holders.lock_types import Plan
from tests.campaigns.holders.monitor import Monitor
from tests.campaigns.holders.verdict import NODES, PROBES, Disturbance, Fate, Record
from tests.framework.cluster import Cluster, ClusterNode
from tests.framework.network import Network
from tests.framework.waiting import eventually

_POLL_INTERVAL_S = 0.1
_AFTERMATH_S = 6
"""Longer than the leader takes to release a failed node's ONCLOSE locks."""
_RECOVERY_DEADLINE_S = 120


class Site:
    """An event calls `start`, prepares its data, and then acts inside `observed`."""

    nodes: Cluster
    network: Network
    """Exists only after `start(has_network=True)`."""
    disks: dict[str, SlowDisk]
    """Exists only after `start(has_slow_disks=True)`."""

    def __init__(self, directory: Path, checkout: Path | None) -> None:
        """checkout: the directory from which the nodes import resplock; None for this one."""
        self.record = Record()
        self.cleanup = ExitStack()
        self._directory, self._checkout = directory, checkout
        self._clients: list[tuple[Client, Fate]] = []
        self._ttl_s = TTL_S
        self._serials = itertools.count()
        self._threads: list[threading.Thread] = []
        self._stopping = threading.Event()

    def start(
        self,
        *,
        has_network: bool = False,
        has_slow_disks: bool = False,
        ttl_s: int = TTL_S,
        rsa_bits: int = 0,
    ) -> Cluster:
        """Start the nodes on loopback, in network namespaces, or on disks that can slow down."""
        self._ttl_s = ttl_s
        hosts, through = None, None
        if has_network:
            self.network = Network(NODES)
            self.cleanup.callback(self.network.down)
            self.network.up()
            hosts, through = self.network.hosts, self.network.through
        elif has_slow_disks:
            self.disks = {id: SlowDisk(self._directory / f"{id}.delay") for id in NODES}
            through = {id: disk.prefix for id, disk in self.disks.items()}
        self.nodes = Cluster(self._directory, len(NODES), hosts=hosts, through=through)
        self.cleanup.callback(self._discard_nodes)
        for node in self.nodes:
            options = [each for each in node.options if not each.startswith("--election-timeout")]
            node.options = tuple(options)
            if self._checkout:
                node.settings = {"PYTHONPATH": str(self._checkout.resolve())}
        security.start(self.nodes, rsa_bits)
        self.nodes.wait_until_healthy()
        self.nodes.wait_for_newest_level()
        return self.nodes

    def _discard_nodes(self) -> None:
        logged = [node.id for node in self.nodes if "Traceback" in node.log()]
        exited = [node.id for node in self.nodes if not node.running]
        self.record.errors += [f"{id} logged a traceback" for id in logged]
        self.record.errors += [f"{id} is not running" for id in exited]
        self.nodes.discard()
        for node in self.nodes:
            node.wipe()

    @contextmanager
    def observed(self) -> Iterator[None]:
        """Start the clients before the block. After it, let the cluster recover, and verify them."""
        self.nodes.wait_until_healthy(_RECOVERY_DEADLINE_S)
        try:
            start_s = time.monotonic()
            for number, node in enumerate(self.nodes):
                # Spread the renewals over their interval.
                sleep_until(start_s + number * self._ttl_s / 3 / len(NODES))
                self.add_clients(node)
            for node in self.nodes:
                self._repeat(self._monitor(node).sample_progress)
                for name in PROBES:
                    self._repeat(partial(self._monitor(node).probe, name))
            term = self._term()
            self.record.start_s = time.monotonic()
            yield
            self.nodes.wait_until_healthy(_RECOVERY_DEADLINE_S)
            time.sleep(_AFTERMATH_S)
            self.record.elections = self._term() - term
        finally:
            self._stopping.set()
            for thread in self._threads:
                thread.join()
        for client, fate in self._clients:
            _check(client.verify, fate)
            fate.is_verified = fate.disturbance is None

    def add_clients(self, node: ClusterNode) -> None:
        """Start one client of each kind on a node, as soon as it serves."""
        first, *others = CLIENTS

        def serves() -> bool:
            try:
                self._add_client(first, first.__name__, node)
            except DISTURBANCES:
                return False
            return True

        eventually(serves, f"{node.id} grants a lock")
        for kind in others:
            self._add_client(kind, kind.__name__, node)

    def add_applications(self, plans: Sequence[Plan]) -> None:
        """Start an application for each plan, divided evenly among the nodes. The languages take turns."""
        nodes = [node for node in self.nodes for _ in range(len(plans) // len(NODES))]
        for (node, plan), language in zip(
            zip(nodes, plans, strict=True), itertools.cycle(LANGUAGES)
        ):
            self.add_application(language, plan, node)

    def add_application(self, language: str, plan: Plan, node: ClusterNode) -> Application:
        """Start an application whose first address is this node's."""
        return self._add_client(partial(Application, language, plan), language, node)

    def add_writer(self, node: ClusterNode, per_s: int) -> Monitor:
        """Send writes at this rate, until the end of `observed`. Slow replies make the pipelines deeper."""
        writer = self._monitor(node)
        self._repeat(partial(writer.write, per_s))
        return writer

    @property
    def application_locks(self) -> int:
        """The number of locks that the applications have acquired. Each key and each holder counts."""
        return sum(len(it.held) for it, _ in self._clients if isinstance(it, Application))

    def add_candidates(self) -> None:
        for node in self.nodes:
            self._add_client(Candidate, Candidate.__name__, node)

    def _add_client[ClientT: Client](
        self, kind: Callable[..., ClientT], label: str, node: ClusterNode
    ) -> ClientT:
        nodes = [node, *(each for each in self.nodes if each is not node)]
        with ExitStack() as cleanup:
            name = f"{security.KEY_PREFIX}{label}:{node.id}:{next(self._serials)}"
            client = kind(nodes, name, self._ttl_s, cleanup)
            self.cleanup.enter_context(cleanup.pop_all())
        fate = Fate(client.kind, node.id)
        self._clients.append((client, fate))
        self.record.fates.append(fate)
        self._repeat(partial(_check, client.poll, fate))
        return client

    def mark_failed(self, node: ClusterNode) -> None:
        """Record that a node is about to stop or be cut off. That never excuses its later clients."""
        for fate in self.record.fates:
            if fate.node == node.id:
                fate.node_failed_s = min(fate.node_failed_s, time.monotonic())

    def _monitor(self, node: ClusterNode) -> Monitor:
        monitor = self.cleanup.enter_context(closing(Monitor(node, self.record)))
        monitor.connect()
        return monitor

    def _term(self) -> int:
        return max(call(node, "RAFT.STATUS")[b"term"] for node in self.nodes)

    def _repeat(self, step: Callable[[], None]) -> None:
        """Call `step` periodically in a new thread, until the end of `observed`."""

        def run() -> None:
            try:
                while not self._stopping.wait(_POLL_INTERVAL_S):
                    step()
            except Exception:  # noqa: BLE001 - fails the event
                self.record.errors.append(traceback.format_exc())

        self._threads.append(threading.Thread(target=run, daemon=True))
        self._threads[-1].start()


def sleep_until(deadline_s: float) -> None:
    time.sleep(max(0, deadline_s - time.monotonic()))


def _check(step: Callable[[], None], fate: Fate) -> None:
    """Run a step of a client that is still undisturbed, and record its first disturbance."""
    if fate.disturbance is None:
        try:
            step()
        except DISTURBANCES as error:
            fate.disturbance = Disturbance(time.monotonic(), str(error) or type(error).__name__)
