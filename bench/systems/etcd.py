"""A local etcd cluster, and its load generator: etcdbench/, a Go program that uses the official client."""

import base64
import http.client
import itertools
import json
import os
import select
import signal
import subprocess
import time
from collections import Counter
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Self, override

from bench.clients.load import GRANTED, Grant
from bench.output.report import Point
from bench.systems.cluster import STATUS_TIMEOUT_S, Member, RaftCluster, Status
from bench.systems.peer import ExternalServer
from bench.systems.security import KEY_PREFIX, PASSWORD, USER, Security
from bench.systems.servers import (
    ROOT,
    START_DEADLINE_S,
    BenchError,
    Server,
    find_program,
    free_port,
    output_of,
)

ELECTION_TIMEOUT_MS = 1000
"""etcd's default."""


class EtcdNode(Member):
    """An etcd server. By default, it syncs its log before it replies."""

    mode = "etcd"

    def __init__(self, parent: Path, node_id: str, program: Path) -> None:
        super().__init__(parent)
        self.id = node_id
        self.name = f"etcd {node_id}"
        self.port = free_port()
        self.peer_port = free_port()
        self.members: list[EtcdNode] = []
        self.requires_login = False
        self._token = ""
        self._program = program

    @override
    def command(self) -> list[str]:
        client_url, peer_url = self._url(self.port), self._url(self.peer_port)
        members = ",".join(f"{each.id}={self._url(each.peer_port)}" for each in self.members)
        command = [
            *(str(self._program), "--name", self.id, "--data-dir", str(self.directory)),
            *("--listen-client-urls", client_url, "--advertise-client-urls", client_url),
            *("--listen-peer-urls", peer_url, "--initial-advertise-peer-urls", peer_url),
            *("--initial-cluster", members, "--election-timeout", str(ELECTION_TIMEOUT_MS)),
        ]
        if security := self.security:
            command += [
                *("--cert-file", security.certificate, "--key-file", security.key),
                *("--peer-cert-file", security.certificate, "--peer-key-file", security.key),
                *("--peer-trusted-ca-file", security.ca, "--peer-client-cert-auth"),
                *(
                    "--bcrypt-cost",
                    "4",
                ),  # logins are not measured, and thousands would take minutes
            ]
        return command

    def _url(self, port: int) -> str:
        return f"{'https' if self.security else 'http'}://{self.host}:{port}"

    @override
    def version(self) -> str:
        # The output starts with "etcd Version: 3.6.0".
        return "etcd " + output_of([str(self._program), "--version"]).split()[2]

    @override
    def stop(self, signum: signal.Signals) -> None:
        """Always kill the process: after SIGTERM, a leader without a quorum takes seconds to exit."""
        super().stop(signal.SIGKILL)

    def post(self, path: str, token: str = "", **fields: object) -> Any:
        """Send a request to etcd's JSON gateway, and return the reply. Raises BenchError."""
        connection = http.client.HTTPConnection(self.host, self.port, timeout=STATUS_TIMEOUT_S)
        if self.security:
            connection = http.client.HTTPSConnection(
                self.host, self.port, timeout=STATUS_TIMEOUT_S, context=self.security.client_context
            )
        try:
            headers = {"Authorization": token} if token else {}
            connection.request("POST", f"/v3/{path}", json.dumps(fields), headers)
            reply = json.load(connection.getresponse())
        except (OSError, http.client.HTTPException, ValueError) as error:
            raise BenchError(f"{path} failed on {self.name}: {error}") from error
        finally:
            connection.close()
        if "header" not in reply:
            raise BenchError(f"{self.name} rejected {path}: {reply}")
        return reply

    @override
    def status(self) -> Status | None:
        try:
            if self.requires_login and not self._token:
                self._token = self.post("auth/authenticate", name="root", password=PASSWORD)[
                    "token"
                ]
            reply = self.post("maintenance/status", self._token)
            member_id, leader_id = reply["header"]["member_id"], reply.get("leader")
        except BenchError, KeyError:
            self._token = ""  # it may have expired
            return None
        return Status(
            id=member_id,
            role="leader" if leader_id == member_id else "follower",
            term=int(reply.get("raftTerm", 0)),
            leader_id=leader_id,
            last_log_index=int(reply.get("raftIndex", 0)),
            last_applied=int(reply.get("raftAppliedIndex", 0)),
        )

    @override
    def _is_ready(self) -> bool:
        return self.status() is not None


class EtcdCluster(RaftCluster[EtcdNode]):
    """An etcd cluster with default settings."""

    def __init__(self, parent: Path, nodes: int, program: Path) -> None:
        super().__init__("etcd", [EtcdNode(parent, f"n{n + 1}", program) for n in range(nodes)])
        for node in self.nodes:
            node.members = self.nodes

    @override
    def _bootstrap(self) -> None:
        """Create the users, and require a login, if the cluster is secured."""
        if not self.nodes[0].security:
            return
        leader = self.leader()
        for name in ("root", USER):
            leader.post("auth/user/add", name=name, password=PASSWORD)
            leader.post("auth/role/add", name=name)
            leader.post("auth/user/grant", user=name, role=name)
        start, end = (
            base64.b64encode(KEY_PREFIX.encode() + end).decode() for end in (b"", b"\xff")
        )
        keys = {"permType": "READWRITE", "key": start, "range_end": end}
        leader.post("auth/role/grant", name=USER, perm=keys)
        leader.post("auth/enable")
        for node in self.nodes:
            node.requires_login = True


class Etcdbench:
    """The etcdbench binary, which is built on creation. Raises BenchError if Go is missing."""

    def __init__(self, security: Security | None = None) -> None:
        self._flags = security.client_flags() if security else []
        self._binary = ROOT / "build" / "etcdbench"
        self._numbers = itertools.count(1)
        go = find_program("go", "install Go to build the load generator for etcd")
        output_of([go, "build", "-o", str(self._binary)], ROOT / "bench" / "etcdbench")

    def command(
        self,
        server: Server | ExternalServer,
        point: Point,
        seconds: float,
        warmup_s: float,
        scripts: tuple[str, ...] = (),
        *,
        others: Sequence[Server | ExternalServer] = (),
    ) -> list[str]:
        """Return the command line for one run, like `Lockbench.command`."""
        assert not scripts, "etcd has no scripts"
        return [
            *self._start_of_command([server, *others], point.connections),
            *("-P", str(point.pipeline), "-d", str(seconds), "-w", str(warmup_s)),
        ]

    def grants_command(self, nodes: Sequence[Server], clients_per_node: int) -> list[str]:
        """Return the command line that loads all nodes and prints each grant."""
        return [*self._start_of_command(nodes, clients_per_node), "-grants"]

    def _start_of_command(
        self, servers: Sequence[Server | ExternalServer], connections: int
    ) -> list[str]:
        endpoints = ",".join(f"{server.host}:{server.port}" for server in servers)
        prefix = f"{KEY_PREFIX}-{next(self._numbers)}"
        return [
            str(self._binary),
            "-e",
            endpoints,
            "-c",
            str(connections),
            "-k",
            prefix,
            *self._flags,
        ]


class EtcdLoad:
    """The counterpart of `Load` for etcd. The clients run from `connect` until `drain`."""

    def __init__(self, generator: Etcdbench, nodes: list[EtcdNode], clients_per_node: int) -> None:
        self.outcomes: Counter[str] = Counter()
        self.grants: list[Grant] = []
        self._generator = generator
        self._nodes = nodes
        self._clients_per_node = clients_per_node
        self._process: subprocess.Popen[bytes] | None = None
        self._partial_line = b""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.drain(0)

    def connect(self) -> None:
        """Start the clients, and wait until each node has granted a lock."""
        command = self._generator.grants_command(self._nodes, self._clients_per_node)
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self._partial_line = b""
        self.clear_grants()
        if not self.run_until(
            lambda: len({grant.node for grant in self.grants}) == len(self._nodes), START_DEADLINE_S
        ):
            raise BenchError(f"not every etcd node granted a lock within {START_DEADLINE_S:.0f} s")

    def clear_grants(self) -> None:
        """Clear the recorded grants."""
        self.grants.clear()

    def run(self, seconds: float) -> None:
        """Record grants for `seconds`."""
        self.run_until(lambda: False, seconds)

    def run_until(self, done: Callable[[], bool], seconds_max: float) -> bool:
        """Record grants until `done()` is true. Return False if `seconds_max` elapses first."""
        assert self._process is not None, "the clients have not been started"
        assert self._process.stdout is not None
        output = self._process.stdout.fileno()
        deadline = time.perf_counter() + seconds_max
        while not done():
            left = deadline - time.perf_counter()
            if left <= 0:
                return False
            if select.select([output], [], [], left)[0]:
                self._record(os.read(output, 1 << 16))
        return True

    def drain(self, seconds_max: float) -> None:
        """Stop the clients immediately."""
        if self._process is not None:
            with self._process as process:
                process.kill()
            self._process = None

    def _record(self, data: bytes) -> None:
        if not data:
            raise BenchError("etcdbench exited unexpectedly")
        *lines, self._partial_line = (self._partial_line + data).split(b"\n")
        unix_s = time.time()
        now_s = time.perf_counter()
        for line in lines:
            position, sent_unix_ns = map(int, line.split())
            sent_s = now_s - (unix_s - sent_unix_ns / 1e9)
            self.grants.append(Grant(self._nodes[position], sent_s, now_s))
        self.outcomes[GRANTED] += len(lines)
