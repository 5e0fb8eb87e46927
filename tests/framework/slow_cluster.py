"""A cluster of real nodes whose disks can slow down or stall."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple
from urllib.error import HTTPError
from urllib.request import urlopen

import redis

import resplock
from bench.systems.slow_syncs import SlowDisk
from tests.framework import certificates
from tests.framework.cluster import Cluster
from tests.framework.ports import Ports
from tests.framework.process import COMMAND, run

IDS = ("n1", "n2", "n3")


class SlowCluster(NamedTuple):
    """Three nodes that also have TLS and metrics ports. Each dictionary is by node ID."""

    nodes: Cluster
    disks: dict[str, SlowDisk]
    tls_ports: dict[str, int]
    metrics_ports: dict[str, int]

    def get(self, id: str, path: str) -> tuple[int, str]:
        try:
            with urlopen(f"http://127.0.0.1:{self.metrics_ports[id]}{path}", timeout=20) as page:
                return page.status, page.read().decode()
        except HTTPError as error:
            with error:
                return error.code, error.read().decode()

    def ready_ids(self) -> set[str]:
        return {id for id in IDS if self.get(id, "/readyz")[0] == 200}

    def output_of(self, *words: str) -> str:
        return run(*COMMAND, *words, f"--port={self.nodes['n1'].port}").output

    def hold(self, ttl_s: float) -> resplock.Lock:
        """Acquire a lock through TLS. Its renewals keep the disks busy."""
        files = certificates.shared().client_files
        settings = {"ssl_certfile": files.certificate, "ssl_keyfile": files.key}
        clients = [
            redis.Redis("127.0.0.1", port, ssl=True, ssl_ca_certs=files.authority, **settings)
            for port in self.tls_ports.values()
        ]
        lock = resplock.Lock(clients, "job", ttl=ttl_s)
        assert lock.acquire()
        return lock


@contextmanager
def slow_cluster(directory: Path) -> Iterator[SlowCluster]:
    """Run a cluster whose disks are still fast."""
    ports = Ports()
    disks = {id: SlowDisk(directory / f"{id}.delay") for id in IDS}
    through = {id: disk.prefix for id, disk in disks.items()}
    flags = (*certificates.shared().flags, "--tls-cluster=yes")
    nodes = Cluster(directory / "cluster", 3, *flags, through=through)
    made = SlowCluster(nodes, disks, *({id: ports.take() for id in IDS} for _ in range(2)))
    for node in nodes:
        node.options += (f"--tls-port={made.tls_ports[node.id]}",)
        node.options += (f"--metrics-port={made.metrics_ports[node.id]}",)
    try:
        nodes.start().wait_for_newest_level()
        yield made
    finally:
        nodes.discard()
        ports.release()
    nodes.assert_clean_logs()
