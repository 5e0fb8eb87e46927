"""Parsing addresses and cluster lists, deriving settings, and rejecting conflicts."""

from typing import Any

import pytest

from resplock.cli.serve import serve
from resplock.cluster.addresses import (
    Address,
    ClusterNode,
    join_host,
    parse_address,
    parse_cluster,
    split_host,
)
from resplock.config import Settings, resolve_settings
from resplock.errors import ConfigError

THREE = "n1=10.0.0.1:7379,n2=10.0.0.2:7379@9000,n3=[::1]:7379"


class TestAddresses:
    @pytest.mark.parametrize(
        ("text", "expected"),
        [
            ("10.0.0.1:7379", Address("10.0.0.1", 7379, 17379)),
            ("db-1.example:1@2", Address("db-1.example", 1, 2)),
            ("[::1]:7379", Address("::1", 7379, 17379)),
            ("[fe80::1%eth0]:7379@65535", Address("fe80::1%eth0", 7379, 65535)),
            ("a:55535", Address("a", 55535, 65535)),
        ],
    )
    def test_valid_address_round_trips(self, text: str, expected: Address) -> None:
        assert parse_address(text) == expected
        assert parse_address(str(expected)) == expected

    @pytest.mark.parametrize(
        ("text", "words"),
        [
            ("", "'' is not an address: expected host:port[@peerport]"),
            ("n1", "'n1' is not an address"),
            (":7379", "is not an address"),
            ("::1:7379", "is not an address"),
            ("a:b", "is not an address"),
            ("a:1@", "is not an address"),
            ("a:1@2@3", "is not an address"),
            ("a b:1", "is not an address"),
            ("a:0", "0 is not a valid port: expected 1 to 65535"),
            ("a:65536@1", "65536 is not a valid port"),
            ("a:1@99999", "99999 is not a valid port"),
            ("a:55536", "'a:55536': 55536 + 10000 is not a valid port: add @peerport"),
            ("a:5@5", "the client port and the peer port must differ"),
            ("0.0.0.0:7379", "0.0.0.0 is a wildcard address"),
            ("[::]:7379", ":: is a wildcard address"),
        ],
    )
    def test_invalid_address_is_rejected_with_reason(self, text: str, words: str) -> None:
        with pytest.raises(ConfigError) as caught:
            parse_address(text)
        assert words in str(caught.value)

    @pytest.mark.parametrize("host", ["127.0.0.1", "::1", "name"])
    def test_split_host_reverses_join_host(self, host: str) -> None:
        assert split_host(join_host(host, 7379)) == (host, 7379)

    def test_empty_address_splits_into_empty_host_and_port_zero(self) -> None:
        assert split_host("") == ("", 0)

    def test_address_yields_client_and_peer_addresses(self) -> None:
        address = parse_address("[::1]:7379@8000")
        assert (address.client_address, address.peer_address) == ("[::1]:7379", "[::1]:8000")


class TestClusterLists:
    def test_nodes_are_parsed_and_sorted_by_id(self) -> None:
        assert parse_cluster(" n2=b:2 , n1=a:1@5") == (
            ClusterNode("n1", Address("a", 1, 5)),
            ClusterNode("n2", Address("b", 2, 10002)),
        )
        assert [str(node) for node in parse_cluster(THREE)] == [
            "n1=10.0.0.1:7379@17379",
            "n2=10.0.0.2:7379@9000",
            "n3=[::1]:7379@17379",
        ]

    @pytest.mark.parametrize(
        ("text", "words"),
        [
            ("", "'' does not have the form id=host:port[@peerport]"),
            ("n1=a:1,", "'' does not have the form"),
            ("a:1", "'a:1' does not have the form"),
            ("=a:1", "'' is not a valid node ID"),
            ("n 1=a:1", "'n 1' is not a valid node ID"),
            ("n1=a", "'a' is not an address"),
            ("n1=a:1,n1=b:1", "duplicate node ID n1"),
            ("n1=a:1@5,n2=a:1@6", "duplicate address a:1"),
            ("n1=a:1@5,n2=a:2@5", "duplicate address a:5"),
            ("n1=a:1@5,n2=a:5", "duplicate address a:5"),
        ],
    )
    def test_invalid_list_is_rejected_with_reason(self, text: str, words: str) -> None:
        with pytest.raises(ConfigError) as caught:
            parse_cluster(text)
        assert words in str(caught.value)


def resolved(**values: Any) -> Settings:
    """Resolve settings, treating each given value as set explicitly."""
    if isinstance(values.get("cluster"), str):
        values["cluster"] = parse_cluster(values["cluster"])
    return resolve_settings(Settings(**values), values)


def test_each_setting_has_one_option() -> None:
    """Beside them are --config, --check and the files with secrets."""
    others = ("config", "is_check")
    shown = [each.name for each in serve.params if each.expose_value and each.name not in others]
    assert sorted(map(str, shown)) == sorted(Settings.__struct_fields__)


class TestResolvedSettings:
    def test_host_and_ports_come_from_cluster_list(self) -> None:
        settings = resolved(cluster=THREE, node_id="n2")
        assert (settings.host, settings.port, settings.peer_port) == ("10.0.0.2", 7379, 9000)

    def test_flags_that_match_cluster_list_are_accepted(self) -> None:
        said = {"host": "10.0.0.2", "port": 7379, "peer_port": 9000}
        settings = resolved(cluster=THREE, node_id="n2", **said)
        assert {name: getattr(settings, name) for name in said} == said

    def test_announce_port_allows_different_listen_port(self) -> None:
        settings = resolved(cluster=THREE, port=7000, announce_port=7379)
        assert (settings.port, settings.announce_port) == (7000, 7379)
        assert resolved(cluster=THREE, announce_port=7379).port == 7379

    @pytest.mark.parametrize("host", ["0.0.0.0", "::", "*"])
    def test_wildcard_host_does_not_conflict_with_cluster_list(self, host: str) -> None:
        settings = resolved(cluster=THREE, node_id="n2", host=host)
        assert (settings.host, settings.port, settings.peer_port) == (host, 7379, 9000)

    @pytest.mark.parametrize(
        ("values", "words"),
        [
            ({"cluster": THREE, "node_id": "n4"}, "n4 is not in --cluster, which lists n1, n2, n3"),
            (
                {"cluster": THREE, "port": 1},
                "--port 1 conflicts with --cluster, where n1 is 10.0.0.1",
            ),
            ({"cluster": THREE, "port": 0}, "--port 0 conflicts with --cluster"),
            ({"cluster": THREE, "peer_port": 1}, "--peer-port 1 conflicts with --cluster"),
            (
                {"cluster": THREE, "host": "10.0.0.2"},
                "omit --host to use the listed value, or use --host 0.0.0.0",
            ),
            ({"cluster": THREE, "join": Address("a", 1, 2)}, "specify only one of them"),
            ({"cluster": THREE, "announce_port": 1}, "--announce-port 1 conflicts with --cluster"),
            ({"cluster": THREE, "announce_host": "a"}, "--announce-host cannot be used with"),
            ({"join": Address("a", 1, 2), "port": 60_000}, "specify --peer-port"),
            ({"join": Address("a", 1, 2), "host": "0.0.0.0"}, "needs --announce-host"),
            ({"port": 5, "peer_port": 5}, "two different ports"),
        ],
    )
    def test_conflicting_settings_are_rejected(self, values: dict[str, Any], words: str) -> None:
        with pytest.raises(ConfigError) as caught:
            resolved(**values)
        assert words in str(caught.value)

    def test_peer_port_defaults_to_client_port_plus_10000(self) -> None:
        assert Settings().peer_port_for(7379) == 17379
        assert Settings(peer_port=5).peer_port_for(7379) == 5
        assert Settings().peer_port_for(60_000) == 0
        assert Settings().peer_port_for(0) == 0
        join = Address("a", 1, 2)
        assert resolved(join=join, port=60_000, peer_port=9000).peer_port == 9000
        assert resolved(join=join, port=0).join == join

    def test_join_with_wildcard_host_uses_announce_host(self) -> None:
        settings = resolved(join=Address("a", 1, 2), host="0.0.0.0", announce_host="10.0.0.4")
        assert (settings.host, settings.announce_host) == ("0.0.0.0", "10.0.0.4")
