"""Upgrade clusters to the cluster secret, and operate them with it, while applications hold locks.

The procedures are those of docs/upgrading.md, docs/security.md, docs/cluster.md and docs/recovery.md.
"""

import shutil
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import cache
from pathlib import Path
from secrets import token_hex

import pytest

from resplock import __version__
from resplock.server.peers.security import PeerTls
from tests.campaigns.drills.peer_security.operator import Operator
from tests.framework import certificates
from tests.framework.cluster import ClusterNode
from tests.framework.fixtures import MakeCluster
from tests.framework.monitoring import fetch
from tests.framework.mutation import with_patches
from tests.framework.ports import Ports
from tests.framework.process import COMMAND, run
from tests.framework.releases import check_out
from tests.framework.users import log_in
from tests.framework.waiting import eventually

pytestmark = pytest.mark.nightly

OLD, NEW = "0.12.0", __version__
"""The last release without the cluster secret, and this one."""
PASSWORD = "a-long-password"
SECRET, OTHER = token_hex(), token_hex()
PRODUCTION = {"requirepass": PASSWORD, "secrets": [SECRET]}
NEW_USER = ("ACL", "SETUSER", "shipping", "on", ">a-password", "~shipping:*", "+@lock")
REJECTION, REMEDY, OPEN_PORT = "share no cluster secret", "openssl rand", "peer port is open"


@pytest.fixture(scope="module")
def source_of(tmp_path_factory: pytest.TempPathFactory) -> Callable[[str], Path]:
    return cache(lambda version: check_out(version, tmp_path_factory.mktemp(version), "resplock"))


@pytest.fixture
def operator(make_cluster: MakeCluster, source_of: Callable[[str], Path]) -> Operator:
    return Operator(make_cluster(3, secret=""), source_of)


def move_to_certificates(operator: Operator) -> None:
    settings = certificates.shared().settings
    files = {name: value for name, value in settings.items() if name.endswith("_file")}
    operator.rolling_restart(tls_cluster="optional", **files)
    operator.rolling_restart(tls_cluster="yes", secrets=None)
    operator.wait_for_links(tls=True)


def assert_refuses_to_start(operator: Operator, node: ClusterNode, **changes: object) -> None:
    operator.configure(node, **changes)
    checked = operator.preflight(node)
    assert (checked.status, REMEDY in checked.output) == (1, True), checked
    node.spawn()
    assert node.wait() == 1
    assert REMEDY in node.log()


def assert_stays_out(operator: Operator, node: ClusterNode, cause: str) -> None:
    """Check that a running node names the cause, serves nothing, and leaves the other nodes alone."""
    eventually(lambda: cause in (node.status() or {}).get("message", ""), "the node is rejected")
    assert cause in operator.tool(node, "status").output
    node.wait_for_log(cause)
    assert node.call("LOCK.ACQUIRE", "free", "me").code == "CLUSTERDOWN"
    assert node.status()["state"] != "conflict", "a failed handshake is not a rival cluster"
    operator.applications.check()


class TestUpgrades:
    def test_password_cluster_in_full_stop_and_back(self, operator: Operator) -> None:
        n1, n2, n3 = operator.cluster
        with operator.serving(release=OLD, requirepass=PASSWORD):
            operator.wait_for_links(tls=True)
            with operator.full_stop(release=NEW, secrets=[SECRET]):
                assert [operator.preflight(node).status for node in (n1, n2, n3)] == [0, 0, 0]
            operator.wait_for_links(tls=True)
            # The old release must continue from a snapshot, users and a directory that the new one made.
            assert n1.call(*NEW_USER) == "OK"
            assert isinstance(n2.call("RAFT.SNAPSHOT"), dict)
            operator.replace_disk(n3)
            with operator.full_stop(release=OLD, secrets=None):
                pass
            operator.wait_for_links(tls=True)
            assert log_in(n3, "shipping", "a-password") == "OK"

    def test_password_cluster_through_certificates_and_back(self, operator: Operator) -> None:
        with operator.serving(release=OLD, requirepass=PASSWORD):
            move_to_certificates(operator)
            operator.rolling_restart(release=NEW)
            operator.rolling_restart(release=OLD)

    def test_open_cluster_node_by_node_and_back(self, operator: Operator) -> None:
        with operator.serving(release=OLD):
            operator.rolling_restart(release=NEW)
            operator.wait_for_links(tls=False)
            operator.rolling_restart(release=OLD)

    def test_open_cluster_with_users_node_by_node_and_back(self, operator: Operator) -> None:
        """The old release leaves its port open, because no administrator has a password."""
        n1, n2, n3 = operator.cluster
        transition = {"release": NEW, "secrets": [SECRET], "allow_plaintext_peers": True}
        with operator.serving(release=OLD):
            assert n1.call(*NEW_USER) == "OK"
            operator.stop(n1)
            assert_refuses_to_start(operator, n1, release=NEW)
            operator.resume(n1, **transition)
            operator.rolling_restart([n2, n3], **transition)
            operator.rolling_restart(release=OLD, secrets=None, allow_plaintext_peers=None)
            operator.wait_for_links(tls=False)

            operator.rolling_restart(**transition)
            assert OPEN_PORT in operator.tool(n1, "status").output
            operator.reload(n1, n2, n3, allow_plaintext_peers=None)
            operator.wait_for_links(tls=True)
            assert OPEN_PORT not in operator.tool(n1, "status").output
            assert log_in(n3, "shipping", "a-password") == "OK"

    def test_node_upgraded_too_early_says_why_and_rolls_back(
        self, operator: Operator, ports: Ports
    ) -> None:
        node, metrics_port = operator.cluster["n3"], ports.take()
        with operator.serving(release=OLD, requirepass=PASSWORD):
            uuid = (node.data_dir / "identity").read_bytes()
            operator.stop(node)
            assert_refuses_to_start(operator, node, release=NEW)
            operator.resume(node, release=OLD)

            operator.stop(node)
            operator.launch(node, release=NEW, secrets=[SECRET], metrics_port=metrics_port)
            assert_stays_out(operator, node, f"the peer runs {OLD}")
            status, text = fetch(metrics_port, "/readyz")
            assert (status, f"the peer runs {OLD}" in text) == (503, True), text
            operator.stop(node)
            operator.resume(node, release=OLD, secrets=None)
            assert (node.data_dir / "identity").read_bytes() == uuid
            assert "snapshot received" not in node.log(), "the node did not continue from its data"


class TestOperations:
    def test_open_cluster_moves_to_secret_and_then_certificates(self, operator: Operator) -> None:
        n1 = operator.cluster["n1"]
        with operator.serving():
            operator.wait_for_links(tls=False)
            operator.rolling_restart(secrets=[SECRET], allow_plaintext_peers=True)
            assert OPEN_PORT in operator.tool(n1, "status").output
            operator.rolling_restart(allow_plaintext_peers=None)
            operator.wait_for_links(tls=True)
            assert OPEN_PORT not in operator.tool(n1, "status").output
            move_to_certificates(operator)

    @pytest.mark.standard
    @pytest.mark.timing
    def test_rotation_with_node_down(self, operator: Operator) -> None:
        with operator.serving(**PRODUCTION):
            rotate_with_node_down(operator)

    @pytest.mark.parametrize("is_empty", [False, True], ids=["with its data", "with an empty disk"])
    def test_node_with_wrong_secret_joins_once_corrected(
        self, operator: Operator, is_empty: bool
    ) -> None:
        with operator.serving(**PRODUCTION):
            node = operator.cluster.leader()
            operator.stop(node)
            if is_empty:
                node.wipe()
            operator.configure(node, secrets=[OTHER])
            node.spawn()  # an empty node prints no start line until it has a cluster
            assert_stays_out(operator, node, REJECTION)
            assert REJECTION in operator.preflight(node).output
            node.terminate()
            operator.resume(node, secrets=[SECRET])

    def test_each_disk_is_replaced_in_turn(self, operator: Operator) -> None:
        with operator.serving(**PRODUCTION):
            for node in operator.cluster:
                operator.replace_disk(node)

    @pytest.mark.parametrize("is_manual", [False, True], ids=["auto-join", "RAFT.ADD"])
    def test_node_joins(
        self, make_cluster: MakeCluster, source_of: Callable[[str], Path], is_manual: bool
    ) -> None:
        operator = Operator(cluster := make_cluster(4, secret=""), source_of)
        n1, n2, n3, n4 = cluster
        del cluster.nodes["n4"]
        three = cluster.list.rpartition(",")[0]
        try:
            with operator.serving(**PRODUCTION, cluster=three, auto_join=not is_manual):
                if is_manual:
                    joining = {"join": n1.address, "host": n4.host, "peer_port": n4.peer_port}
                    operator.launch(n4, **PRODUCTION, **joining, cluster=None, auto_join=False)
                    assert n2.call("RAFT.ADD", n4.id, n4.address) == "OK"
                else:
                    operator.launch(n4, **PRODUCTION)
                    operator.rolling_restart([n1, n2, n3], cluster=cluster.list)
                cluster.nodes["n4"] = n4
                operator.wait_until_serving(n4)
                operator.stop(n1)  # the quorum now needs the new node
                operator.resume(n1)
        finally:
            cluster.nodes["n4"] = n4

    def test_restore_with_new_secret_raises_tokens(
        self, operator: Operator, tmp_path: Path
    ) -> None:
        """The backup is older than tokens that the contenders have used."""
        n1, backup = operator.cluster["n1"], tmp_path / "backup"
        with operator.serving(**PRODUCTION):
            assert operator.tool(n1, "backup", str(backup)).status == 0
            with operator.full_stop(secrets=[OTHER]):
                for node in operator.cluster:
                    node.wipe()
                done = run(
                    *COMMAND, "restore", str(backup), f"--data-dir={n1.data_dir}", "--node-id=n1"
                )
                assert done.status == 0, done


def rotate_with_node_down(operator: Operator) -> None:
    """The quorum needs the link that is replaced, and the third node returns with the old secret."""
    leader, (follower, down) = operator.cluster.leader(), operator.cluster.followers()
    operator.stop(down)
    operator.reload(leader, follower, secrets=[SECRET, OTHER])
    operator.reload(leader, follower, secrets=[OTHER])
    operator.launch(down)
    assert_stays_out(operator, down, REJECTION)
    operator.reload(down, secrets=[OTHER])
    operator.wait_until_serving(down)


def removed_secret_stays_valid() -> None:
    """A mutant whose reload only adds secrets."""
    real = PeerTls.configure
    PeerTls.configure = lambda self, secrets, **more: real(
        self, [*dict.fromkeys([*self._secrets, *secrets])], **more
    )


@contextmanager
def detected(operator: Operator, failure: str) -> Iterator[None]:
    """Start a cluster and its applications, and expect the block or the final check to fail."""
    with ExitStack() as stack:
        stack.enter_context(operator.serving(**PRODUCTION))
        with pytest.raises(AssertionError, match=failure), stack.pop_all():
            yield


class TestControls:
    """The checks fail on a broken server, and on steps that the documentation forbids."""

    def test_server_that_keeps_removed_secret(self, operator: Operator) -> None:
        for node in operator.cluster:
            node.through = with_patches(removed_secret_stays_valid)
        with detected(operator, "the node is rejected"):
            rotate_with_node_down(operator)

    def test_rotation_in_one_step(self, operator: Operator) -> None:
        n1, _, n3 = operator.cluster
        with detected(operator, "outage"):
            operator.stop(n3)
            operator.reload(n1, secrets=[OTHER])

    def test_restore_from_disk_images(self, operator: Operator) -> None:
        with detected(operator, r"\d+ after \d+"):
            with operator.full_stop():
                for node in operator.cluster:
                    shutil.copytree(node.data_dir, node.directory / "image")
            with operator.full_stop():
                for node in operator.cluster:
                    node.wipe()
                    (node.directory / "image").rename(node.data_dir)

    @pytest.mark.parametrize("kind", ["holders", "scoped"])
    def test_broken_lock(self, operator: Operator, kind: str) -> None:
        with detected(operator, "n2 lost its lock|two holders"):
            key = getattr(operator.applications, kind)["n2"].key
            operator.cluster["n1"].call("LOCK.BREAK", key)
