"""An administrator's password protects the peer port, and never locks a healthy cluster out of itself."""

import asyncio
import random
import signal
import stat
from contextlib import suppress
from functools import cache, partial

import pytest

from resplock.acl.rules import password_hash as hash_of
from resplock.node.messages import decode, encode
from resplock.raft.entries import Member
from resplock.server.disk.small_files import PEER_KEYS
from resplock.server.peers import Identity, Peers, Unreachable
from resplock.server.peers.handshake import ConnectionKind
from resplock.server.peers.keyring import derive_key
from tests.framework import certificates
from tests.framework.outage_watch import no_outage
from tests.framework.process import COMMAND, run
from tests.framework.releases import PREVIOUS, check_out
from tests.framework.users import log_in, mount_users_file, password_hash
from tests.framework.waiting import eventually
from tests.framework.wire import ConnectionClosed, by_field

REJECTION = "share no administrator's password"
ADMINISTRATOR = ("on", "~*", "&*", "+@all")


@cache
def key_of(password):
    return derive_key(hash_of(password.encode()))


def admits(node, password=None):
    """Return whether a peer port replies to the probe of a process that knows only `password`."""

    async def probe():
        peers = Peers(Identity(Member("n9", "new", "", ""), 1), encode, decode, random.Random())
        if password:
            peers.security.keyring.set_passwords([key_of(password)], (), ())
        try:
            return await peers.probe(node.host, node.peer_port)
        finally:
            peers.close()

    try:
        return bool(asyncio.run(probe()))
    except Unreachable as error:
        if "revoked" in str(error):  # during this handshake
            return admits(node, password)
        if REJECTION not in str(error):
            raise
        return False


def wait_until_only(nodes, password, *revoked):
    """Wait until `password` admits a node, and neither plaintext nor the `revoked` ones do."""
    for node in nodes:
        for each in (None, *revoked):
            eventually(lambda: not admits(node, each), f"{node.id} rejects {each}")  # noqa: B023
        eventually(lambda: admits(node, password), f"{node.id} admits {password}")  # noqa: B023


def configure(node, password, **settings):
    """Set a node's environment for its next start, and the password with which the test logs in."""
    node.password = password
    node.settings = {**({"RESPLOCK_REQUIREPASS": password} if password else {}), **settings}


def start(cluster, password, **settings):
    for node in cluster:
        configure(node, password, **settings)
    return cluster.start()


def rolling_restart(cluster, contender, password, nodes=None, **settings):
    for node in nodes or cluster:
        node.terminate()
        contender.wait_for_grant()
        configure(node, password, **settings)
        cluster.start()


def rejoin(cluster, node):
    """Start a node that accepts the test's login only once it has caught up."""
    node.spawn()
    node.wait_for_start_line()

    def accepts_login():
        # A node closes the default user's connections when it learns that the log has changed that user.
        with suppress(ConnectionClosed):
            return log_in(node, node.user, node.password) == "OK"

    eventually(accepts_login, f"{node.id} catches up")
    cluster.wait_until_healthy()


def replace_disk(cluster, node):
    node.kill9()
    node.wipe()
    cluster.start()


def add_application(cluster):
    """Create a user without administrative permissions, whose password no test changes."""
    rules = ("on", ">app", "~*", "&*", "+@all", "-@admin")
    assert cluster.leader().call_when_available("ACL", "SETUSER", "app", *rules) == "OK"
    cluster.wait_until_healthy()
    return no_outage(cluster, "app", username="app")


def check(node):
    words = (
        "serve",
        "--check",
        f"--port={node.port}",
        f"--data-dir={node.data_dir}",
        *node.options,
    )
    return run(*COMMAND, *words, settings=node.settings)


def status(node):
    return run(*COMMAND, "status", f"--port={node.port}", settings=node.settings).output


@pytest.fixture
def previous(tmp_path):
    """The settings that run the previous release."""
    return {"PYTHONPATH": str(check_out(PREVIOUS, tmp_path, "resplock"))}


def reinstall_without_password(cluster):
    assert cluster.leader().call_when_available("SET", "secret", "value") == "OK"
    node = cluster["n3"]
    node.kill9()
    node.wipe()
    configure(node, "")
    node.spawn()
    return node


class TestRejection:
    def test_node_reinstalled_without_password_is_rejected(self, make_cluster):
        cluster = start(make_cluster(3), "one")
        assert not any(admits(node) for node in cluster), "closed from the start"
        node = reinstall_without_password(cluster)
        eventually(lambda: REJECTION in (node.status() or {}).get("message", ""), "the cause")
        node.wait_for_log(REJECTION)
        cluster["n1"].wait_for_log(REJECTION)
        assert node.call("GET", "secret").code == "CLUSTERDOWN"
        checked = check(node)
        assert checked.status == 1
        assert REJECTION in checked.output

    @pytest.mark.parametrize("other", ["", "two"])
    def test_founders_must_share_password(self, make_cluster, other):
        cluster = make_cluster(2)
        configure(cluster["n1"], "one")
        configure(cluster["n2"], other)
        for node in cluster:
            node.spawn()
        for node in cluster:
            node.wait_for_log(REJECTION)
            assert node.status()["state"] == "forming"

    def test_single_node_admits_only_administrators(self, make_cluster):
        cluster = start(make_cluster(1), "one")
        node = cluster["n1"]
        assert stat.S_IMODE((node.data_dir / PEER_KEYS.name).stat().st_mode) == 0o600
        node.call("ACL", "SETUSER", "app", "on", ">app", "~*", "&*", "+@all", "-acl|setuser")
        node.call("ACL", "SETUSER", "disabled", *ADMINISTRATOR, ">disabled", "off")
        node.call("ACL", "SETUSER", "ops", "on", ">ops", "+acl")
        wait_until_only(cluster, "ops", "app", "disabled", "wrong")

    def test_node_without_any_settings_learns_that_closed_cluster_claims_it(self, make_cluster):
        node = start(make_cluster(3), "one")["n3"]
        node.kill9()
        node.wipe()
        configure(node, "")
        node.options = ("--node-id=n3", f"--peer-port={node.peer_port}")
        node.start()
        eventually(lambda: node.status()["state"] == "claimed", "the claim")

    def test_joining_node_closes_when_closed_cluster_adopts_it(self, make_cluster):
        """Its --join node is down, and it knows no member to dial until its snapshot has arrived."""
        node, contact = make_cluster(2)
        node.options = (
            "--node-id=n1",
            f"--peer-port={node.peer_port}",
            f"--join={contact.address}",
        )
        configure(node, "one")
        node.start()

        async def connect_as_leader():
            leader = Identity(Member("n9", "new", "", ""), 1, "cluster")
            peers = Peers(leader, encode, decode, random.Random())
            peers.security.keyring.set_passwords([key_of("one")], (), ())
            peers.security.keyring.close()
            destination = await peers.resolve(node.host, node.peer_port)
            stream, _ = await peers.dial(destination, peers.hello(ConnectionKind.RAFT, "n1"), "n1")
            stream.close("adopted")
            peers.close()

        asyncio.run(connect_as_leader())
        assert not admits(node)

    def test_corrupt_key_file_prevents_start(self, make_cluster):
        node = start(make_cluster(1), "one")["n1"]
        node.kill9()
        path = node.data_dir / PEER_KEYS.name
        path.write_text(path.read_text().replace('"is_closed":true', '"is_closed":false'))
        assert "peer-keys: is corrupt" in check(node).output
        node.spawn()
        assert node.wait() != 0
        assert "peer-keys: is corrupt" in node.log()
        path.unlink()
        assert not admits(node.start())

    def test_deleted_key_file_is_written_again(self, make_cluster):
        node = start(make_cluster(1), "one")["n1"]
        stored = PEER_KEYS.read(node.data_dir)
        (node.data_dir / PEER_KEYS.name).unlink()
        eventually(lambda: PEER_KEYS.read(node.data_dir) == stored, "the same keys")

    def test_check_reports_exposed_node_whose_certificates_are_optional(self, make_cluster):
        flags = ("--host=0.0.0.0", "--tls-cluster=optional", *certificates.shared().flags)
        assert "peer port is open" in check(make_cluster(3, *flags)["n1"]).output

    def test_exposed_node_without_password_refuses_to_start(self, make_cluster):
        node = make_cluster(3, "--host=0.0.0.0")["n1"]
        checked = check(node)
        assert checked.status == 1
        assert "--no-protected-mode" in checked.output
        node.spawn()
        assert node.wait() != 0
        assert "--requirepass" in node.log()
        assert "--no-protected-mode" in node.log()


@pytest.mark.slow
@pytest.mark.timeout(180)
class TestNoLockout:
    def test_upgrade_rollback_and_second_upgrade(self, make_cluster, previous):
        cluster = start(make_cluster(3), "one", **previous)
        with no_outage(cluster, "one") as contender:
            rolling_restart(cluster, contender, "one", [cluster["n1"]])
            replace_disk(cluster, cluster["n1"])
            rolling_restart(cluster, contender, "one", [cluster["n2"], cluster["n3"]])
            assert not any(admits(node) for node in cluster), "closed before the level rises"
            rolling_restart(cluster, contender, "one", **previous)
            rolling_restart(cluster, contender, "one")
            eventually(lambda: cluster.leader().call("RAFT.UPGRADE") == "OK", "the upgrade")
            wait_until_only(cluster, "one")
            eventually(lambda: "peer port" not in status(cluster["n1"]), "no warning")
            assert "peer port" not in check(cluster["n1"]).output
            # A node that joins is no founder, and an absent member cannot authenticate.
            cluster["n2"].terminate()
            joiner = cluster.join("n4", cluster["n1"].settings)
            assert not admits(joiner)

    def test_founders_of_two_releases(self, make_cluster, previous):
        cluster = make_cluster(3)
        for node in cluster:
            configure(node, "one", **(previous if node.id == "n3" else {}))
        cluster.start()
        eventually(lambda: cluster["n3"].call("SET", "k", "v") == "OK", "a write")

    def test_upgrade_with_administrator_only_in_log(self, make_cluster, previous):
        cluster = start(make_cluster(3, "--upgrade-after=0"), "", **previous)
        watch = add_application(cluster)
        cluster.leader().call("ACL", "SETUSER", "ops", *ADMINISTRATOR, ">ops")
        cluster.leader().call("ACL", "SETUSER", "default", "off")
        for node in cluster:
            node.user, node.password = "ops", "ops"
        with watch as contender:
            for node in cluster:
                node.terminate()
                node.settings = None
                cluster.start()
            wait_until_only(cluster, "ops", "app")
            contender.wait_for_grant()
            cluster["n3"].settings = {"RESPLOCK_REQUIREPASS": "ops"}
            cluster["n3"].kill9()
            cluster["n3"].wipe()
            rejoin(cluster, cluster["n3"])

    def test_first_password_by_rolling_restart_and_its_removal(self, make_cluster):
        cluster = start(make_cluster(3), "")
        with add_application(cluster) as contender:
            rolling_restart(cluster, contender, "one", [cluster["n1"], cluster["n2"]])
            eventually(lambda: "n3 has not authenticated" in status(cluster["n1"]), "the reason")
            rolling_restart(cluster, contender, "one", [cluster["n3"]])
            wait_until_only(cluster, "one")
            rolling_restart(cluster, contender, "")
            replace_disk(cluster, cluster["n1"])

    def test_first_password_at_run_time_with_node_down(self, make_cluster):
        cluster = start(make_cluster(3), "")
        with add_application(cluster):
            cluster["n3"].terminate()
            assert cluster.leader().call_when_available("ACL", "SETUSER", "default", ">x") == "OK"
            for node in cluster:
                node.password = "x"
            eventually(
                lambda: "n3 has not" in (cluster["n1"].status() or {}).get("peer_port_warning", ""),
                "the reason",
            )
            cluster.start()
            wait_until_only(cluster, "x")
            eventually(
                lambda: [each["tls"] for each in peers_of(cluster.leader())] == [1, 1],
                "the plaintext links are replaced",
            )

    def test_new_requirepass_by_rolling_restart(self, make_cluster):
        cluster = start(make_cluster(3), "one")
        with add_application(cluster) as contender:
            rolling_restart(cluster, contender, "two")
            wait_until_only(cluster, "two", "one")
            replace_disk(cluster, cluster["n2"])

    def test_password_file_changes_twice_while_node_is_down(self, make_cluster, tmp_path):
        file = tmp_path / "password"
        file.write_text("one")
        cluster = make_cluster(3, f"--requirepass-file={file}")
        for node in cluster:
            node.password = "one"
        with add_application(cluster.start()) as contender:
            cluster["n3"].kill9()
            running = [cluster["n1"], cluster["n2"]]
            for old, new in (("one", "two"), ("two", "three")):
                file.write_text(new)
                for node in running:
                    node.signal(signal.SIGHUP)
                    wait_until_only([node], new, old)
                    contender.wait_for_grant()
            for node in cluster:
                node.password = "three"
            cluster.start()
            wait_until_only(cluster, "three", "one", "two")

    def test_acl_password_changes_twice_while_node_is_down(self, make_cluster):
        cluster = start(make_cluster(3), "one")
        with add_application(cluster):
            cluster["n3"].kill9()
            for old, new in (("one", "two"), ("two", "three")):
                rules = (f">{new}", f"<{old}")
                assert (
                    cluster.leader().call_when_available("ACL", "SETUSER", "default", *rules)
                    == "OK"
                )
                for node in cluster:
                    node.password = new
                wait_until_only([cluster["n1"], cluster["n2"]], new, old)
            rejoin(cluster, cluster["n3"])
            wait_until_only(cluster, "three", "one", "two")
        # Even without a quorum, a restart does not reinstate the revoked password of the settings.
        for node in cluster:
            node.kill9()
        cluster["n1"].spawn()
        cluster["n1"].wait_for_start_line()
        assert not admits(cluster["n1"], "one")

    def test_new_password_introduces_returning_node_to_unknown_leader(self, make_cluster):
        cluster = start(make_cluster(3), "one")
        n1, _, n3 = cluster
        n3.terminate()
        assert n1.call_when_available("ACL", "SETUSER", "default", ">two", "<one") == "OK"
        for node in cluster:
            node.password = "two"
        n4 = cluster.join("n4", {"RESPLOCK_REQUIREPASS": "two"})
        n4.password = "two"
        assert n1.call_when_available("RAFT.ADD", "n4", n4.address) == "OK"
        eventually(lambda: n1.call("RAFT.TRANSFER", "n4") == "OK", "n4 leads")
        configure(n3, "two")
        rejoin(cluster, n3)

    def test_users_file_changes_twice_while_node_is_down(self, make_cluster):
        def mount(node, revision):
            return mount_users_file(
                node,
                f"revision {revision}\nuser default off\n"
                f"user ops on {password_hash(f'ops{revision}')} ~* &* +@all\n"
                f"user app on {password_hash('app')} ~* &* +@all -@admin\n",
            )

        cluster = make_cluster(3)
        for node in cluster:
            node.options += (f"--users-file={mount(node, 1)}",)
            node.spawn()
        for node in cluster:
            node.wait_for_start_line()
            node.user, node.password = "ops", "ops1"
            eventually(lambda: log_in(node, "ops", "ops1") == "OK", "the users")  # noqa: B023
        cluster.wait_until_healthy()
        with no_outage(cluster, "app", username="app"):
            cluster["n3"].kill9()
            for revision in (2, 3):
                mount(cluster["n1"], revision)
                wait_until_only(
                    [cluster["n1"], cluster["n2"]], f"ops{revision}", f"ops{revision - 1}"
                )
            for node in cluster:
                node.password = "ops3"
            rejoin(cluster, cluster["n3"])
            wait_until_only(cluster, "ops3", "ops1", "app")
            mount(cluster["n2"], 3)
            cluster["n2"].kill9()
            cluster["n2"].wipe()
            rejoin(cluster, cluster["n2"])

    def test_chart_moves_to_certificates_and_back(self, make_cluster, ports):
        """Replay the settings that the chart renders for `tls.peers`, and for `tls.enabled=false`."""
        files = certificates.shared()
        cluster = start(make_cluster(3, "--auto-join"), "one")
        plain = {node.id: node.options for node in cluster}
        with no_outage(cluster, "one") as contender:
            for mode in ("optional", "yes", "optional", "no"):
                for node in cluster:
                    tls = (f"--tls-port={ports.take()}", "--tls-cluster-names=*", *files.flags)
                    node.options = plain[node.id] + (() if mode == "no" else tls)
                rolling_restart(cluster, contender, "one", RESPLOCK_TLS_CLUSTER=mode)
                if mode == "yes":
                    assert not (cluster["n1"].data_dir / PEER_KEYS.name).exists()
                else:
                    wait_until_only(cluster, "one")

    def test_restored_node_admits_only_password_of_its_users(self, make_cluster):
        old = start(make_cluster(1), "one")["n1"]
        assert old.call("ACL", "SETUSER", "default", ">two", "<one") == "OK"
        old.terminate()
        cluster = make_cluster(1)
        node = cluster["n1"]
        restored = run(*COMMAND, "restore", str(old.data_dir), f"--data-dir={node.data_dir}")
        assert restored.status == 0, restored
        configure(node, "one")
        node.password = "two"
        cluster.start()
        assert [admits(node, each) for each in (None, "one", "two")] == [False, False, True]

    def test_joining_node_needs_password(self, make_cluster):
        cluster = start(make_cluster(3), "one")
        node = cluster.leader()
        with no_outage(cluster, "one"):
            new = cluster.join("n4")
            assert REJECTION in node.call("RAFT.ADD", "n4", new.address)
            new.terminate()
            configure(new, "one")
            new.start()
            assert not admits(new)
            assert node.call("RAFT.ADD", "n4", new.address) == "OK"
            cluster.wait_until_healthy()

    def test_restore_of_backup_with_former_password(self, make_cluster):
        old = start(make_cluster(1), "one")["n1"]
        assert old.call("ACL", "SETUSER", "default", ">one") == "OK"
        old.terminate()
        cluster = make_cluster(3, "--auto-join")
        node = cluster["n1"]
        restored = run(*COMMAND, "restore", str(old.data_dir), f"--data-dir={node.data_dir}")
        assert restored.status == 0, restored
        for each in cluster:
            configure(each, "two")
            each.spawn()
        node.wait_for_start_line()
        node.password = "one"
        eventually(lambda: log_in(node, "default", "one") == "OK", "the login")
        assert node.call_when_available("ACL", "SETUSER", "default", ">two") == "OK"
        for each in cluster:
            each.password = "one"
            eventually(partial(accepts, each), f"{each.id} joins")
        cluster.wait_until_healthy()


def accepts(node):
    with suppress(OSError):
        return log_in(node, node.user, node.password) == "OK"
    return False


def peers_of(node):
    return [by_field(each) for each in node.status()["peers"]]
