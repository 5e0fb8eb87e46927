"""Runs one case on real processes: grants access, revokes it, and logs in to a node in the case's state."""

import shutil
import signal
import ssl
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path

from resplock import limits
from tests.campaigns.access import oracle
from tests.campaigns.access.cases import Case, Login, Revocation, Source, State
from tests.campaigns.access.degraded import fails_and_stays_degraded
from tests.campaigns.access.oracle import CLOSED, OK, Outcome
from tests.framework.certificates import CertificateAuthority
from tests.framework.cluster import Cluster, ClusterNode, paused
from tests.framework.fixtures import MakeCluster
from tests.framework.mutation import with_patches
from tests.framework.poison import expect_poison_tracebacks
from tests.framework.ports import Ports
from tests.framework.process import COMMAND, run, spawn_all
from tests.framework.users import log_in, mount_users_file, password_hash
from tests.framework.waiting import DEADLINE_S, eventually
from tests.framework.wire import ConnectionClosed, ErrorReply, Wire, command

Patch = Callable[[], None]

_ALL = "~* &* +@all"
_OPERATOR = f"on {password_hash('ops')} {_ALL}"
_GRANTED = f"on {password_hash('new')} {_ALL}"
_LONG_MS = 180_000
"""A wait that outlasts a case."""
_STEADY = "--election-timeout-ms=2000"
"""Prevents elections on a busy machine, which would fail the probes."""


class Probe:
    """A client that has logged in or is trying to, without having read a reply."""

    def __init__(self, wire: Wire, login: Sequence[object]) -> None:
        self._wire = wire
        self._logins = 1 if login else 0
        if login:
            wire.send(*login)

    def send(self) -> Probe:
        """Send a status command and a write."""
        write = command("LOCK.ACQUIRE", f"app:{self._wire.port}", "me")
        with suppress(ConnectionError):  # `outcome` reports it
            self._wire.send_bytes(command("INFO", "server") + write)
        return self

    def outcome(self) -> Outcome:
        """Return what the commands got. It shows whether the login succeeded."""
        codes = [self.next_code() for _ in range(self._logins + 2)]
        self._logins = 0
        return Outcome(*codes[-2:])

    def wait_for(self, key: str) -> None:
        """Start waiting for a lock."""
        self._wire.send("LOCK.ACQUIRE", key, "me", "WAIT", _LONG_MS)

    def next_code(self) -> str:
        try:
            reply = self._wire.receive()
        except ConnectionClosed, ConnectionError, ssl.SSLError:
            return CLOSED
        return reply.code if isinstance(reply, ErrorReply) else OK


class Scenario:
    """One case. Clients log in to n1, which runs with `patches`."""

    def __init__(
        self,
        case: Case,
        make_cluster: MakeCluster,
        ports: Ports,
        directory: Path,
        release_0_5_0: Callable[[], Path],
        patches: Sequence[Patch] = (),
    ) -> None:
        self._case = case
        self._make_cluster = make_cluster
        self._release_0_5_0 = release_0_5_0
        self._patches = tuple(patches)
        self._authority = CertificateAuthority(directory / "certificates")
        self._tls_port = ports.take()
        self._wires = ExitStack()
        # `requirepass` applies despite `nopass`. But without it, an empty users file admits no operator.
        is_open = case.login is Login.ANONYMOUS and case.source is not Source.FIRST_FILE
        self._requirepass = "" if is_open else "old" if case.user == "default" else "unknown"

    def run(self) -> list[str]:
        """Return the violations of the oracle."""
        with self._wires:
            if self._case.is_restored:
                return self._run_restored()
            if self._case.state in (State.STUCK, State.RESYNCING):
                return self._run_degraded()
            return self._run_starting() if self._case.state is State.STARTING else self._run_alone()

    # --- the states ------------------------------------------------------------------------------

    def _run_starting(self) -> list[str]:
        cluster = self._cluster(3)
        node = cluster["n1"]
        self._start(cluster, leader="n2")
        node.kill9()
        self._revoke(cluster["n2"])
        # Without a leader, it would allow status commands after two election timeouts.
        node.options += ("--election-timeout-ms=10000",)
        with paused(cluster["n2"], cluster["n3"]):
            spawn_all(node)
            probes = self._send_probes(node)
        return self._check(*probes)

    def _run_alone(self) -> list[str]:
        cluster = self._cluster(2)
        node = cluster["n1"]
        self._start(cluster, leader="n1")
        assert isinstance(node.call("RAFT.SNAPSHOT"), dict)
        found = self._revoke_during_wait(node)
        if self._case.state is State.LEADERLESS:
            with node.wire() as wire:
                for _ in range(limits.APPLY_LAG_MAX // 500 + 4):
                    wire.pipeline(*[("SET", "k", "v")] * 500)
        for each in cluster:
            each.kill9()
        if self._case.state is State.EMPTIED:
            shutil.rmtree(node.data_dir / "log")
        if self._case.source is Source.FILE:
            mount_users_file(node, self._file(1))  # the log must have the newer revision
        node.options += ("--election-timeout-ms=200",)
        spawn_all(node)
        return found + self._check(*self._send_probes(node))

    def _run_restored(self) -> list[str]:
        case = self._case
        source = self._cluster(1, is_probed=False)
        if case.source is Source.FIRST_FILE:
            source["n1"].settings = {"PYTHONPATH": str(self._release_0_5_0())}
            source["n1"].options = tuple(o for o in source["n1"].options if "users-file" not in o)
        self._start(source, leader="n1")
        if not case.has_file:
            assert isinstance(source["n1"].call("RAFT.SNAPSHOT"), dict)
            self._revoke(source["n1"])
        assert source["n1"].terminate() == 0
        node = self._cluster(3 if case.state is State.VERIFYING else 1, "--auto-join")["n1"]
        words = ("restore", str(source["n1"].data_dir), f"--data-dir={node.data_dir}")
        done = run(*with_patches(*self._patches), *COMMAND, *words, "--node-id=n1")
        assert done.status == 0, done
        if case.has_file:
            mount_users_file(
                node, self._file(2) + "user typo +nosuch\n" * (case.source is Source.INVALID_FILE)
            )
        node.options += ("--election-timeout-ms=500",)
        spawn_all(node)
        return self._check(*self._send_probes(node))

    def _run_degraded(self) -> list[str]:
        is_stuck = self._case.state is State.STUCK
        cluster = self._cluster(2)
        node, leader = cluster["n1"], cluster["n2"]
        node.through = with_patches(fails_and_stays_degraded, *self._patches)
        self._start(cluster, leader="n2")
        connected = self._connect(node, self._case.user, "old")
        assert connected.send().outcome() == (OK, OK)
        with expect_poison_tracebacks(*[node] * is_stuck):
            assert leader.call("APPEND", "poison" if is_stuck else "k", "x") == 1
            if not is_stuck:
                assert b"diverged" in leader.call("RAFT.COMPARE", "TRUST", "n2")
            state = "stuck" if is_stuck else "differing"
            eventually(lambda: (node.status() or {}).get("state") == state, f"n1 is {state}")
            self._revoke(leader)
            # A node that never learns of the new user fails the check below.
            with suppress(AssertionError):
                deadline_s = 3 if self._patches else DEADLINE_S  # a mutant is expected to time out
                eventually(lambda: log_in(node, "next", "new") == OK, deadline_s=deadline_s)
            found = self._check(*self._send_probes(node))
            allowed = oracle.for_connected(self._case)
            return found + allowed.violations("connected", connected.send().outcome())

    # --- the operator ----------------------------------------------------------------------------

    def _cluster(self, size: int, *options: str, is_probed: bool = True) -> Cluster:
        """Configure nodes with the case's source of users."""
        cluster = self._make_cluster(size, _STEADY, *options)
        for node in cluster:
            node.user, node.password = "ops", "ops"
            if self._requirepass:
                node.options += (f"--requirepass={self._requirepass}",)
            if self._case.has_file:
                # Until the first valid file is committed, `requirepass` and ACL SETUSER apply.
                text = "" if self._case.source is Source.FIRST_FILE else self._file(1)
                node.options += (f"--users-file={mount_users_file(node, text)}",)
        if is_probed:
            node = cluster["n1"]
            node.through = with_patches(*self._patches)
            if self._case.login is Login.CERTIFICATE:
                files = self._authority.issue("server", node.host)
                node.options += tuple(f"--{k.replace('_', '-')}={v}" for k, v in files.items())
                node.options += (f"--tls-port={self._tls_port}", "--tls-auth-clients-user=CN")
        return cluster

    def _start(self, cluster: Cluster, leader: str) -> None:
        """Start a new cluster, and grant access."""
        case = self._case
        spawn_all(*cluster)
        if case.source not in (Source.FILE, Source.INVALID_FILE):

            def creates_operator() -> bool:
                with cluster[leader].wire(password="") as wire:
                    if self._requirepass:
                        wire.call("AUTH", self._requirepass)
                    return wire.call("ACL", "SETUSER", "ops", *_OPERATOR.split()) == OK

            eventually(lambda: _unless_closed(creates_operator), "the user ops")
        for node in cluster:
            eventually(lambda n=node: _unless_closed(lambda: log_in(n, "ops", "ops") == OK), "ops")
        cluster.wait_for_newest_level()
        cluster.move_leadership(leader)
        if case.source in (Source.COMMANDS, Source.FIRST_FILE):
            self._set_user(cluster[leader], case.user, self._rules(is_revoked=False))
        cluster.wait_until_healthy()
        # After a restart, only the revocation may reject an anonymous client.
        if case.login is Login.ANONYMOUS:
            for node in cluster:
                node.options = tuple(o for o in node.options if "requirepass" not in o)

    def _revoke(self, leader: ClusterNode) -> None:
        """Revoke access, and create the user `next` in the same or a later entry."""
        case = self._case
        if case.has_file:
            mount_users_file(leader, self._file(2))
            leader.signal(signal.SIGHUP)
            eventually(lambda: log_in(leader, "next", "new") == OK, "the new users file")
            return
        if case.revocation is Revocation.DELETION:
            assert leader.call_when_available("ACL", "DELUSER", case.user) == 1
        else:
            self._set_user(leader, case.user, self._rules(is_revoked=True))
        self._set_user(leader, "next", _GRANTED)

    def _revoke_during_wait(self, leader: ClusterNode) -> list[str]:
        """Revoke access while the user waits for a lock, and release that lock. Return the violations."""
        waiter = self._connect(leader, self._case.user, "old")
        assert waiter.send().outcome() == (OK, OK)
        assert leader.call("SET", "app:held", "ops") == OK
        waiter.wait_for("app:held")
        eventually(lambda: leader.call("LOCK.GET", "app:held", "WAITERS")[b"waiters"], "the waiter")
        self._revoke(leader)
        assert leader.call("DEL", "app:held") == 1
        got, expected = waiter.next_code(), oracle.for_waiter(self._case)
        return [] if got == expected else [f"waiter: got {got}, not {expected}"]

    def _set_user(self, node: ClusterNode, name: str, rules: str) -> None:
        assert node.call_when_available("ACL", "SETUSER", name, "reset", *rules.split()) == OK

    def _rules(self, *, is_revoked: bool) -> str:
        """Return the rules of the case's user."""
        password = "nopass" if self._case.login is Login.ANONYMOUS else password_hash("old")
        if not is_revoked:
            return f"on {password} {_ALL}"
        return {
            Revocation.PASSWORD: f"on {password_hash('changed')} {_ALL}",
            Revocation.OFF: f"off {password} {_ALL}",
            Revocation.DELETION: "",
            Revocation.KEY: f"on {password} ~other:* &* +@all",
            Revocation.COMMAND: f"on {password} {_ALL} -info -lock.acquire",
        }[self._case.revocation]

    def _file(self, revision: int) -> str:
        """Return the users file before (1) or after (2) the revocation."""
        users = {"default": f"on {password_hash('unknown')} {_ALL}", "ops": _OPERATOR}
        if rules := self._rules(is_revoked=revision == 2):
            users[self._case.user] = rules
        if revision == 2:
            users["next"] = _GRANTED
        return f"revision {revision}\n" + "".join(f"user {k} {v}\n" for k, v in users.items())

    # --- the clients -----------------------------------------------------------------------------

    def _connect(self, node: ClusterNode, user: str, password: str) -> Probe:
        """Connect with the case's method. A user other than `default` needs a name."""
        method = self._case.login
        if method is Login.CERTIFICATE:
            files = self._authority.issue(user)
            context = ssl.create_default_context(cafile=files["tls_ca_cert_file"])
            context.load_cert_chain(files["tls_cert_file"], files["tls_key_file"])
            return Probe(self._wires.enter_context(Wire(self._tls_port, tls=context)), ())
        login: tuple[object, ...] = ("AUTH", user, password)
        if method is Login.HELLO:
            login = ("HELLO", 3, *login)
        elif user == "default":
            login = ("AUTH", password) if method is Login.DEFAULT else ()
        return Probe(self._wires.enter_context(node.wire(password="")), login)

    def _send_probes(self, node: ClusterNode) -> tuple[Probe, Probe]:
        revoked = self._connect(node, self._case.user, "old").send()
        return revoked, self._connect(node, "next", "new").send()

    def _check(self, revoked: Probe, granted: Probe) -> list[str]:
        return [
            *oracle.for_revoked(self._case).violations("revoked", revoked.outcome()),
            *oracle.for_granted(self._case).violations("granted", granted.outcome()),
        ]


def _unless_closed(attempt: Callable[[], bool]) -> bool:
    """Return False if a node closes the connection, as it does for a login that preceded its first users."""
    try:
        return attempt()
    except ConnectionClosed, ConnectionError:
        return False
