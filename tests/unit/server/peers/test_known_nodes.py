"""Distinguishing node certificates from other certificates that the same CA has issued."""

from pathlib import Path
from typing import Any

import msgspec
import pytest

from resplock.cluster.addresses import parse_address, parse_cluster
from resplock.raft.configurations import tombstone
from resplock.server.peers import Unreachable
from resplock.server.peers.handshake import ConnectionKind, hello
from tests.framework.certificates import CLIENT, CertificateAuthority
from tests.unit.server.peers.nodes import Node, eventually, nodes, on_uvloop
from tests.unit.server.peers.tls_nodes import TlsNode, rejection

pytestmark = pytest.mark.standard


@pytest.fixture
def authority(tmp_path: Path) -> CertificateAuthority:
    return CertificateAuthority(tmp_path)


def error_of(one: Node, other: Node) -> str:
    return one.peers.status(other.id).last_error


@pytest.mark.parametrize("id", ["client", "n2", "n9"])
def test_client_certificate_may_probe_but_not_link(
    authority: CertificateAuthority, id: str
) -> None:
    """This holds whatever node ID the client claims."""

    async def run() -> None:
        one, two = (TlsNode(each, authority.issue(each)) for each in ("n1", "n2"))
        client = TlsNode(id, authority.issue("client", purposes=[CLIENT]), "stranger")
        async with nodes(one, two, client, acquainted=False):
            one.set_members(two)
            two.set_members(one)
            await one.linked(two)
            assert (await client.peers.probe("127.0.0.1", one.port, "n1")).server.id == "n1"
            for kind in (ConnectionKind.RAFT, ConnectionKind.COMMANDS, ConnectionKind.SNAPSHOT):
                assert await rejection(client, one.port, one.id, kind) == (
                    f"handshake rejected: the certificate of {id} names client, but n1 knows no node "
                    "with any of these names. If it is a node, set --tls-cluster-names to a pattern that "
                    "matches the names in all nodes' certificates"
                )
            client.set_members(one)
            await eventually(lambda: "names client" in error_of(client, one))
            assert client.events_of("up") == []
            assert set(one.events_of("seen")) == {("seen", two.member)}

    on_uvloop(run)()


def test_probe_rejects_certificate_with_wrong_name(
    authority: CertificateAuthority,
) -> None:
    async def run() -> None:
        for id in ("n2", "web"):
            one, web = TlsNode("n1", authority.issue("n1")), TlsNode(id, authority.issue("web"))
            async with nodes(one, web, acquainted=False):
                with pytest.raises(Unreachable, match="names web, but neither n2 nor"):
                    await one.peers.probe("127.0.0.1", web.port, "n2")

    on_uvloop(run)()


def test_callback_probe_requires_same_certificate_as_caller(
    authority: CertificateAuthority,
) -> None:
    """A standalone node is dialed by another cluster, and by a client that claims a node's address."""

    async def run() -> None:
        one = TlsNode("n1", authority.issue("n1"))
        two = TlsNode("n2", authority.issue("n2"), cluster_id="c2")
        client = TlsNode("n2", authority.issue("client", purposes=[CLIENT]), cluster_id="c2")
        for caller in (two, client):
            calls: list[Any] = []
            async with nodes(one, two, client, acquainted=False):
                one.peers.on_foreign_cluster = lambda *call, calls=calls: calls.append(call)
                caller.set_members(one)
                await eventually(lambda calls=calls: calls)
                certificate = calls[0][1]
                if caller is two:
                    answer = await one.peers.probe("127.0.0.1", two.port, "n2", certificate)
                    assert answer.cluster_id == "c2"
                    continue
                with pytest.raises(Unreachable, match="presented a different certificate"):
                    await one.peers.probe("127.0.0.1", two.port, "n2", certificate)
                with pytest.raises(Unreachable, match="purpose"):
                    await one.peers.probe("127.0.0.1", client.port, "n2", certificate)

    on_uvloop(run)()


def test_removed_node_is_notified_of_removal_over_tls(
    authority: CertificateAuthority,
) -> None:
    async def run() -> None:
        one, two = (TlsNode(id, authority.issue(id)) for id in ("n1", "n2"))
        async with nodes(one, two, acquainted=False):
            one.set_members(removed=(tombstone(two.member),))
            two.set_members(one)
            await eventually(lambda: two.events_of("removed"))

    on_uvloop(run)()


def test_unknown_member_is_admitted_if_peers_vouch_for_it(
    authority: CertificateAuthority,
) -> None:
    """n3 does not know n5. It asks n1, which is down, and n2, which lists n4, which lists n5."""

    async def run() -> None:
        ids = ("n1", "n2", "n3", "n4", "n5")
        one, two, three, four, five = found = [TlsNode(id, authority.issue(id)) for id in ids]
        async with nodes(*found, acquainted=False):
            two.set_members(three, four)
            four.set_members(two, three, five)
            three.set_members(one, two)
            one.peers.close()
            five.set_members(three, four)
            await five.linked(three, four)
            await three.linked(five)
            three.send(five, 7)
            await eventually(lambda: five.received_from("n3") == [7])

    on_uvloop(run)()


def test_removed_certificate_is_rejected_with_new_uuid(
    authority: CertificateAuthority,
) -> None:
    async def run() -> None:
        one, two, three, again = (
            TlsNode(id, authority.issue(id), uuid)
            for id, uuid in (("n1", ""), ("n2", ""), ("n3", "old"), ("n3", "new"))
        )
        async with nodes(one, two, three, again, acquainted=False):
            one.set_members(two)
            two.set_members(three)
            three.set_members(one)
            await three.linked(one)
            for each in (one, two):
                each.set_members(removed=(tombstone(three.member),))
            assert "n1 knows no node" in await rejection(
                again, one.port, one.id, ConnectionKind.RAFT
            )

    on_uvloop(run)()


def test_lagging_member_cannot_vouch_for_removed_certificate(
    authority: CertificateAuthority,
) -> None:
    async def run() -> None:
        one, two, three, again = (
            TlsNode(id, authority.issue(id), uuid)
            for id, uuid in (("n1", ""), ("n2", ""), ("n3", "old"), ("n3", "new"))
        )
        async with nodes(one, two, three, again, acquainted=False):
            one.set_members(two, removed=(tombstone(three.member),))
            two.set_members(one, three)
            assert "n1 knows no node" in await rejection(
                again, one.port, one.id, ConnectionKind.RAFT
            )

    on_uvloop(run)()


@pytest.mark.parametrize("is_join_node", [False, True])
def test_node_wiped_before_removal_cannot_vouch_for_itself(
    authority: CertificateAuthority, is_join_node: bool
) -> None:
    async def run() -> None:
        one, two, wiped, stranger = (
            TlsNode(id, authority.issue(id)) for id in ("n1", "n2", "n3", "n9")
        )
        async with nodes(one, two, wiped, stranger, acquainted=False):
            if is_join_node:
                one.use(join=parse_address(f"127.0.0.1:1@{wiped.port}"))
            three = msgspec.structs.replace(wiped.member, uuid="old")
            one.peers.set_members((two.member, three), ())
            await rejection(stranger, one.port, one.id, ConnectionKind.RAFT)  # n1 queries n3
            one.set_members(two, removed=(tombstone(three),))
            assert "n1 knows no node" in await rejection(
                wiped, one.port, one.id, ConnectionKind.RAFT
            )

    on_uvloop(run)()


def test_tls_cluster_names_admits_unknown_peer(authority: CertificateAuthority) -> None:
    """All nodes that n3 knew were replaced while it was down, so none can vouch for n4."""

    async def run() -> None:
        one, three, four = (
            TlsNode(id, authority.issue(id, f"{id}.db")) for id in ("n1", "n3", "n4")
        )
        async with nodes(one, three, four, acquainted=False):
            three.set_members(one)
            one.peers.close()
            four.set_members(three)
            words = "the certificate of n4 names n4.db, n4, but n3 knows no node with any of these names"
            await eventually(lambda: words in error_of(four, three))
            three.use(tls_cluster_names="other, *.db")
            await four.linked(three)

    on_uvloop(run)()


def test_tls_cluster_names_applies_to_known_nodes_too(
    authority: CertificateAuthority,
) -> None:
    async def run() -> None:
        one = TlsNode("n1", authority.issue("n1.db"), tls_cluster_names="*.db")
        two = TlsNode("n2", authority.issue("n2"))
        async with nodes(one, two):
            words = "names n2, but --tls-cluster-names on n1 allows none of these names"
            await eventually(lambda: words in error_of(two, one))
            with pytest.raises(Unreachable, match="--tls-cluster-names allows none of these names"):
                await one.peers.probe("127.0.0.1", two.port, "n2")

    on_uvloop(run)()


def test_cluster_ca_admits_only_certificates_that_it_issued(
    authority: CertificateAuthority, tmp_path: Path
) -> None:
    """Two intermediate CAs share a root, and the node certificates contain no known name."""
    ours = CertificateAuthority(tmp_path / "nodes", "nodes", issuer=authority)
    others = CertificateAuthority(tmp_path / "others", "others", issuer=authority)

    def issued(by: CertificateAuthority, name: str) -> dict[str, Any]:
        files = by.issue(name)
        chain = files["tls_cert_file"].read_bytes() + by.file.read_bytes()
        files["tls_cert_file"].write_bytes(chain)
        return {**files, "tls_ca_cert_file": authority.file}

    async def run() -> None:
        setting = {"tls_cluster_ca_cert_file": ours.file}
        one, two = (TlsNode(id, issued(ours, f"node {id}"), **setting) for id in ("n1", "n2"))
        web = TlsNode("n2", issued(others, "n2"))
        async with nodes(one, two):
            await one.linked(two)
            async with nodes(web):
                web.set_members(one)
                await eventually(lambda: "certificate" in error_of(web, one))
                with pytest.raises(Unreachable, match="certificate verification failed"):
                    await one.peers.probe("127.0.0.1", web.port, "n2")
                assert web.events_of("up") == []

    on_uvloop(run)()


@pytest.mark.parametrize("contact", ["a node", "the leader"])
def test_joining_node_admits_leader_but_rejects_unknown_certificate(
    authority: CertificateAuthority, contact: str
) -> None:
    """The joining node knows only an address, and the certificates contain no host names."""

    async def run() -> None:
        one, leader = (TlsNode(id, authority.issue(id)) for id in ("n1", "n2"))
        async with nodes(one, leader):
            port = one.port if contact == "a node" else leader.port
            join = parse_address(f"127.0.0.1:1@{port}")
            new = TlsNode("n4", authority.issue("n4"), cluster_id="", join=join)
            async with nodes(new, acquainted=False):
                leader.set_members(one, new)
                await leader.linked(new)
                assert new.events_of("adopt") == [("adopt", "c1")]
                client = TlsNode("client", authority.issue("client"), "stranger")
                async with nodes(client):
                    assert "n4 knows no node" in await rejection(
                        client, new.port, new.id, ConnectionKind.RAFT
                    )

    on_uvloop(run)()


@pytest.mark.parametrize(
    ("of_n1", "of_n2"),
    [
        (("n1",), ("n2",)),
        (("node one", "127.0.0.1"), ("node two", "127.0.0.1")),
        (("nodes", "n1", "n2"), ("nodes", "n1", "n2")),
        (("old", "n1"), ("new", "n1", "n2")),
    ],
)
def test_listed_nodes_link_with_various_certificate_names(
    authority: CertificateAuthority, of_n1: tuple[str, ...], of_n2: tuple[str, ...]
) -> None:
    """The nodes are in the `--cluster` list, and have no log yet."""
    listed = parse_cluster("n1=one.db:1@2,n2=two.db:3@4")

    async def run() -> None:
        one, two = (
            TlsNode(id, authority.issue(*names), cluster=listed)
            for id, names in (("n1", of_n1), ("n2", of_n2))
        )
        async with nodes(one, two, acquainted=False):
            for each, other in ((one, two), (two, one)):
                mine = hello(each.identity, ConnectionKind.RAFT, other.id, 1)
                stream, _ = await each.peers.dial(other.destination, mine, other.id)
                stream.abort("enough")

    on_uvloop(run)()
