"""`resplock cluster` and `resplock status`, run as subprocesses."""

import json
import os
import re
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
import redis
from redis.cluster import RedisCluster
from redis.sentinel import Sentinel

from resplock.cli.common.target import Target
from resplock.cli.node_query import query_status
from resplock.cluster.status import StatusUnavailable
from resplock.system.build import source_kind
from tests.framework.ports import free_ports
from tests.framework.process import COMMAND, ProcessResult, environment, run
from tests.framework.redis_process import RedisProcess
from tests.framework.tools import find_tool
from tests.framework.waiting import DEADLINE_S, eventually
from tests.framework.wire import Wire

NODE_LINE = re.compile(
    r"(?P<id>n\d)  127\.0\.0\.1:(?P<port>\d+)@(?P<peer_port>\d+)  data (?P<data>\S+)  pid (?P<pid>\d+)"
)


def replies_to_ping(port: int) -> bool:
    try:
        with Wire(port) as wire:
            return bool(wire.call("PING") == "PONG")
    except OSError:
        return False


class ClusterCommand:
    """`resplock cluster` in a process of its own."""

    def __init__(self, directory: Path, *options: str, nodes: int = 3, port: int = 0) -> None:
        self.directory = directory
        self.nodes = nodes
        self.port = port or free_ports(nodes)
        self.options = options
        self.output: list[str] = []
        self.errors: list[str] = []
        self.process: subprocess.Popen[str]
        self._readers: list[threading.Thread] = []

    def begin(self) -> ClusterCommand:
        self.output, self.errors = [], []
        flags = (f"--nodes={self.nodes}", f"--port={self.port}", f"--data-dir={self.directory}")
        self.process = subprocess.Popen(
            (*COMMAND, "cluster", *flags, "--election-timeout-ms=300", *self.options),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            env=environment(),
        )
        self._readers = [
            threading.Thread(target=lines.extend, args=(stream,), daemon=True)
            for stream, lines in (
                (self.process.stdout, self.output),
                (self.process.stderr, self.errors),
            )
        ]
        for reader in self._readers:
            reader.start()
        return self

    def start(self) -> ClusterCommand:
        """Start the command, and wait for the ready line."""
        self.begin()
        eventually(lambda: self.ready_line or self.process.poll() is not None, "the ready line")
        assert self.ready_line, self.everything
        return self

    @property
    def everything(self) -> str:
        return "".join(self.output + self.errors)

    @property
    def ready_line(self) -> str:
        return next((line for line in self.output if line.startswith("ready: ")), "")

    @property
    def leader(self) -> str:
        return self.ready_line.split()[1]

    @property
    def pids(self) -> dict[str, int]:
        found = map(NODE_LINE.fullmatch, map(str.rstrip, self.output))
        return {match["id"]: int(match["pid"]) for match in found if match}

    def port_of(self, id: str) -> int:
        return self.port + int(id[1:]) - 1

    def wire(self, id: str = "n1", **options: object) -> Wire:
        return Wire(self.port_of(id), **options)

    def kill(self, id: str) -> None:
        os.kill(self.pids[id], signal.SIGKILL)
        eventually(lambda: any(line.startswith(f"{id} was killed") for line in self.errors))

    def stop(self, number: int = signal.SIGTERM) -> int:
        """Send the signal, and return the exit status."""
        self.process.send_signal(number)
        return self.wait()

    def wait(self) -> int:
        status = self.process.wait(DEADLINE_S)
        for reader in self._readers:
            reader.join(DEADLINE_S)
        for stream in (self.process.stdout, self.process.stderr):
            assert stream is not None
            stream.close()
        return status

    def discard(self) -> None:
        """Kill the command, and wait until its nodes have exited."""
        if self.process.poll() is None:
            self.process.kill()
        self.wait()
        for pid in self.pids.values():
            eventually(lambda pid=pid: not is_running(pid))


def is_running(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except OSError:
        return False


type MakeCluster = Callable[..., ClusterCommand]


@pytest.fixture
def make_cluster(tmp_path: Path) -> Iterator[MakeCluster]:
    made: list[ClusterCommand] = []

    def make(*options: str, **more: object) -> ClusterCommand:
        made.append(ClusterCommand(tmp_path / f"cluster{len(made)}", *options, **more))
        return made[-1]

    yield make
    for cluster in made:
        cluster.discard()


def status(port: int, *options: str, **settings: str) -> ProcessResult:
    return run(*COMMAND, "status", f"--port={port}", *options, settings=settings)


class TestCluster:
    def test_locks_survive_stop_and_restart(self, make_cluster: MakeCluster) -> None:
        cluster = make_cluster().start()
        assert cluster.ready_line == (
            f"ready: {cluster.leader} is the leader; try: redis-cli -p {cluster.port} "
            "LOCK.ACQUIRE orders/42 me TTL 30000\n"
        )
        assert list(cluster.pids) == ["n1", "n2", "n3"]
        secret, *directories = sorted(cluster.directory.iterdir())
        assert [path.name for path in directories] == ["n1", "n2", "n3"]
        assert (secret.name, secret.stat().st_mode & 0o777) == ("cluster-secret", 0o600)
        words = cluster.ready_line.partition("try: ")[2].split()
        assert "granted" in run(find_tool("redis-cli"), *words[1:]).output
        for id in cluster.pids:
            with cluster.wire(id) as wire:
                assert wire.map("LOCK.ACQUIRE", f"of {id}", "me", "TTL", 0)["status"] == b"granted"
                assert wire.call("HELLO", 3)[b"mode"] == b"standalone"

        assert cluster.stop(signal.SIGINT) == 0
        assert not any(map(is_running, cluster.pids.values()))
        assert not [line for line in cluster.errors if " ended " in line or " killed" in line]
        stopped = [line[:2] for line in cluster.errors if re.search(r"stopped +applied", line)]
        assert len(stopped) == 3

        cluster.start()
        with cluster.wire("n2") as wire:
            for id in cluster.pids:
                assert wire.map("LOCK.GET", f"of {id}")["owner"] == b"me"
        assert cluster.stop() == 0

    def test_cluster_and_sentinel_clients_follow_failover(self, make_cluster: MakeCluster) -> None:
        cluster = make_cluster("--log-level=warning").start()
        old, entry = cluster.leader, next(id for id in cluster.pids if id != cluster.leader)
        with cluster.wire(entry) as wire:
            eventually(lambda: b"fail" not in wire.call("CLUSTER", "NODES"), "links to both peers")
        nodes = RedisCluster("127.0.0.1", cluster.port_of(entry))
        assert nodes.get_primaries()[0].port == cluster.port_of(old)
        assert len(nodes.get_replicas()) == 2
        addresses = [("127.0.0.1", cluster.port_of(id)) for id in cluster.pids]
        sentinel = Sentinel(addresses)
        assert sentinel.discover_master("resplock") == ("127.0.0.1", cluster.port_of(old))
        assert len(sentinel.discover_slaves("resplock")) == 2
        master = sentinel.master_for("resplock")
        with redis.Redis(port=cluster.port_of(entry)).pubsub() as listener:
            listener.subscribe("+switch-master")
            assert listener.get_message(timeout=DEADLINE_S)["type"] == "subscribe"
            cluster.kill(old)
            text = listener.get_message(timeout=DEADLINE_S)["data"].decode().split()
        assert text[:3] == ["resplock", "127.0.0.1", str(cluster.port_of(old))]
        new = int(text[4])
        assert nodes.execute_command("LOCK.ACQUIRE", "by the cluster client", "me")
        assert nodes.get_primaries()[0].port == new
        assert master.execute_command("LOCK.ACQUIRE", "by the sentinel client", "me")
        assert sentinel.discover_master("resplock") == ("127.0.0.1", new)

    @pytest.mark.slow
    def test_killed_node_is_reported_with_restart_command(self, make_cluster: MakeCluster) -> None:
        flags = ("--log-level=error", "--announce-cluster", "--no-protected-mode")
        cluster = make_cluster(*flags).start()
        cluster.kill("n2")
        [line] = [line for line in cluster.errors if line.startswith("n2 was killed")]
        how, _, again = line.rstrip().partition("; to restart it: ")
        assert how == "n2 was killed by signal 9"
        with cluster.wire("n1") as wire:
            granted = wire.call("LOCK.ACQUIRE", "still", "me")
            assert b"granted" in granted
        assert again.startswith("resplock serve --node-id n2 ")
        assert set(flags) <= set(again.split())
        n2 = subprocess.Popen(
            [*COMMAND, *again.split()[1:]], stdout=subprocess.PIPE, env=environment(), text=True
        )
        try:
            assert n2.stdout is not None
            assert " ready on " in n2.stdout.readline()
            with cluster.wire("n2") as wire:
                held = eventually(lambda: wire.map("LOCK.GET", "still"))
                assert held["owner"] == b"me"
        finally:
            n2.terminate()
            n2.communicate(timeout=DEADLINE_S)
        assert cluster.stop() == 0

    def test_restart_command_hides_password(self, make_cluster: MakeCluster) -> None:
        cluster = make_cluster("--log-level=error", "--requirepass=sesame", nodes=1).start()
        cluster.kill("n1")
        assert cluster.wait() == 1
        [line] = [line for line in cluster.errors if line.startswith("n1 was killed")]
        assert " --requirepass=... " in line
        assert "sesame" not in line
        assert f" --cluster-secret-file={cluster.directory}/cluster-secret " in line

    def test_last_surviving_node_rejects_readonly_get(self, make_cluster: MakeCluster) -> None:
        cluster = make_cluster("--log-level=error").start()
        last, *others = sorted(cluster.pids, key=lambda id: id == cluster.leader)
        with cluster.wire(last) as wire:
            assert wire.map("LOCK.ACQUIRE", "k", "me", "TTL", 0)["status"] == b"granted"
            assert wire.call("READONLY") == "OK"
            assert wire.call("GET", "k") == b"me"
            for id in others:
                cluster.kill(id)
            assert wire.call("LOCK.ACQUIRE", "j", "me").code in ("CLUSTERDOWN", "INDOUBT")
            assert wire.call("GET", "k").code == "CLUSTERDOWN"

    def test_exits_with_status_1_when_last_node_dies(self, make_cluster: MakeCluster) -> None:
        cluster = make_cluster("--log-level=error", nodes=1).start()
        cluster.kill("n1")
        assert cluster.wait() == 1

    def test_runs_with_unwritable_output_and_stops_on_sighup(self, tmp_path: Path) -> None:
        before = signal.signal(signal.SIGHUP, signal.SIG_DFL)  # the tests may be run by nohup
        port = free_ports(1)
        flags = ("--nodes=1", f"--port={port}", f"--data-dir={tmp_path}", "--log-level=debug")
        with open("/dev/full", "w") as full:
            process = subprocess.Popen(
                (*COMMAND, "cluster", *flags), stdout=full, stderr=full, env=environment()
            )
        try:
            eventually(lambda: replies_to_ping(port))
        finally:
            process.send_signal(signal.SIGHUP)
            status = process.wait(DEADLINE_S)
            signal.signal(signal.SIGHUP, before)
        assert status == 0

    def test_port_in_use_exits_with_status_1(self, make_cluster: MakeCluster) -> None:
        port = free_ports(1)
        with socket.create_server(("127.0.0.1", port)):
            cluster = make_cluster(nodes=1, port=port).begin()
            assert cluster.wait() == 1
        assert f"n1 | resplock: cannot listen on 127.0.0.1:{port}" in cluster.everything
        assert "n1 exited with status 1" in cluster.everything
        assert not cluster.ready_line

    @pytest.mark.slow
    def test_changed_node_count_is_rejected_with_advice(self, make_cluster: MakeCluster) -> None:
        cluster = make_cluster("--log-level=error", port=free_ports(5)).start()
        assert cluster.stop() == 0
        for cluster.nodes, advice in ((2, "use RAFT.REMOVE n3"), (5, "Then add n4: ")):
            assert cluster.begin().wait() == 1
            assert cluster.output == []
            [message] = cluster.errors
            assert "contains a 3-node cluster, which " in message
            assert advice in message
        serve, add = re.findall("`(.*?)`", message)
        cluster.nodes = 3
        cluster.start()
        new = subprocess.Popen(
            [*COMMAND, *serve.split()[1:]], stdout=subprocess.PIPE, env=environment(), text=True
        )
        try:
            assert new.stdout is not None
            assert " ready on " in new.stdout.readline()
            with cluster.wire() as wire:
                assert wire.call(*add.split()) == "OK"
            eventually(lambda: re.search("n4 +follower", status(cluster.port).output), "n4 votes")
        finally:
            new.terminate()
            new.communicate(timeout=DEADLINE_S)
        assert cluster.stop() == 0
        cluster.nodes = 4
        cluster.start()
        eventually(lambda: status(cluster.port).output.startswith("4 nodes, 4 up"))

    @pytest.mark.skipif(sys.platform != "linux", reason="only Linux tells the children")
    def test_nodes_exit_when_command_is_killed(self, make_cluster: MakeCluster) -> None:
        cluster = make_cluster("--log-level=error").start()
        cluster.process.kill()
        for pid in cluster.pids.values():
            eventually(lambda pid=pid: not is_running(pid))

    def test_flags_reach_nodes_without_password_in_argv(self, make_cluster: MakeCluster) -> None:
        cluster = make_cluster(
            "--requirepass=open sesame", "--on-follower=redirect", "--announce-cluster"
        ).start()
        assert " --askpass " in cluster.ready_line
        follower = next(id for id in cluster.pids if id != cluster.leader)
        with cluster.wire(follower, password="open sesame") as wire:
            moved = wire.call("LOCK.ACQUIRE", "foo", "me")
            assert moved == f"MOVED 12182 127.0.0.1:{cluster.port_of(cluster.leader)}"
            assert b"cluster" in wire.call("HELLO")
        for pid in cluster.pids.values():
            assert b"sesame" not in Path(f"/proc/{pid}/cmdline").read_bytes()
        assert status(cluster.port).status == 1
        told = status(cluster.port, RESPLOCK_REQUIREPASS="open sesame")
        assert told.output.startswith("3 nodes, 3 up")

    @pytest.mark.parametrize(
        ("flags", "words"),
        [
            (["--nodes=0"], ["--nodes", "1<=x<=9"]),
            (["--nodes=two"], ["--nodes", "'two'"]),
            (["--port=0"], ["--port", "1<=x<=65535"]),
            (["--port=60000"], ["60000 + 10000 is not a valid port"]),
            (["--host=0.0.0.0"], ["0.0.0.0 is a wildcard address"]),
            (["--on-follower=no"], ["'forward', 'redirect'"]),
            (["--join=a:1"], ["--join"]),
        ],
    )
    def test_invalid_flag_is_usage_error(
        self, tmp_path: Path, flags: list[str], words: list[str]
    ) -> None:
        done = run(*COMMAND, "cluster", *flags, cwd=tmp_path)
        assert done.status == 2, done
        assert "cluster --help" in done.errors
        for word in words:
            assert word in done.errors
        assert list(tmp_path.iterdir()) == []


class TestStatus:
    def test_status_lists_nodes_and_fails_without_quorum(self, make_cluster: MakeCluster) -> None:
        cluster = make_cluster("--log-level=error").start()
        followers = [id for id in cluster.pids if id != cluster.leader]

        def all_linked() -> ProcessResult | None:
            done = status(cluster.port)
            return done if done.output.count("  up, TLS\n") == 2 else None

        done = eventually(all_linked)
        assert done.status == 0
        text, _, after = done.output.partition("\n\nbuild: ")
        assert after.startswith(f"{source_kind()}, ")
        headline, blank, header, *rows = text.splitlines()
        assert headline.startswith(f"3 nodes, 3 up; {cluster.leader} leads term ")
        assert blank == ""
        assert header.split() == [
            *("NODE", "ROLE", "ADDRESS", "TERM", "COMMIT", "APPLIED", "LAG", "VERSION", "LINK")
        ]
        assert [row.split()[:3] for row in rows] == [
            [
                id,
                "leader" if id == cluster.leader else "follower",
                f"127.0.0.1:{cluster.port_of(id)}",
            ]
            for id in ("n1", "n2", "n3")
        ]
        assert "\x1b" not in done.output, "no colors into a pipe"

        cluster.kill(followers[0])
        done = status(cluster.port_of(followers[1]))
        assert done.status == 0
        [down] = [row for row in done.output.splitlines() if row.startswith(followers[0])]
        assert down.split()[1] == "down"
        assert "down: " in down

        cluster.kill(followers[1])
        done = status(cluster.port_of(cluster.leader))
        assert done.status == 1
        assert "3 nodes, 1 up" in done.output

    def test_json_status_falls_back_to_second_url(self, make_cluster: MakeCluster) -> None:
        cluster = make_cluster("--log-level=error").start()
        dead, live = (id for id in cluster.pids if id != cluster.leader)
        urls = ",".join(f"redis://127.0.0.1:{cluster.port_of(id)}" for id in (dead, live))
        cluster.kill(dead)

        def available() -> ProcessResult | None:
            done = run(*COMMAND, "status", "--json", settings={"RESPLOCK_URL": urls})
            return done if done.status == 0 else None

        report = json.loads(eventually(available).output)
        nodes = {node["id"]: node for node in report["nodes"]}
        assert report["available"] is True
        assert report["leader_id"] in (live, cluster.leader)
        assert nodes[live]["address"] == f"127.0.0.1:{cluster.port_of(live)}"
        assert (nodes[live]["error"], nodes[live]["term"] >= 1) == (None, True)
        assert (nodes[dead]["role"], nodes[dead]["term"]) == (None, None)
        assert nodes[dead]["error"]
        assert nodes[dead].keys() == nodes[live].keys()

        done = status(cluster.port_of(dead), "--json")
        failed = json.loads(done.output)
        assert (done.status, failed["available"], failed["nodes"]) == (1, False, [])
        assert failed.keys() == report.keys()

    def test_status_summarizes_single_node(self, make_cluster: MakeCluster) -> None:
        cluster = make_cluster(nodes=1).start()
        done = status(cluster.port)
        assert done.output.startswith("1 node, 1 up; n1 leads term 1\n")

    def test_status_reports_missing_or_wrong_password(self, make_cluster: MakeCluster) -> None:
        port = make_cluster("--requirepass=open sesame", nodes=1).start().port
        assert status(port).errors.endswith(": authentication required; specify --password\n")
        wrong = status(port, "--password=x").errors
        assert wrong.endswith(": wrong user or password\n")
        assert status(port, "--password=open sesame").status == 0

    def test_protected_mode_error_is_reported_as_denied(self) -> None:
        with socket.create_server(("127.0.0.1", 0)) as listener:

            def refuse() -> None:
                connection, _ = listener.accept()
                connection.recv(1000)
                connection.sendall(b"-DENIED resplock is running in protected mode\r\n")
                connection.close()

            threading.Thread(target=refuse, daemon=True).start()
            with pytest.raises(StatusUnavailable, match="accepts only local clients") as caught:
                query_status(Target(*listener.getsockname()))
        assert caught.value.is_denied

    def test_status_reports_connection_refused(self) -> None:
        port = free_ports(1)
        done = status(port)
        assert (done.status, done.output) == (1, "")
        assert done.errors == f"resplock: cannot query 127.0.0.1:{port}: connection refused\n"

    def test_status_of_redis_server_reports_unknown_command(self) -> None:
        port = free_ports(1)
        other = RedisProcess(port=port)
        try:
            assert "unknown command" in status(port).errors
        finally:
            other.stop()
