"""CLUSTER, SENTINEL, ROLE, HELLO and INFO on a leader, on a follower, and on a node without a leader."""

from typing import Any

import pytest

from resplock.server.clocks import now_ms, unix_ms
from resplock.server.peers import LinkStatus
from resplock.types import hash_slot, lock_name
from tests.framework.wire import by_field
from tests.unit.server.fake_cluster import member, server_of
from tests.unit.server.fakes import FakeClient, FakeServer
from tests.unit.server.monitoring.readings import info_fields


class FakePeers:
    """Links whose state a test sets."""

    def __init__(self, **links: LinkStatus) -> None:
        self.links = links

    def status(self, peer_id: str) -> LinkStatus:
        return self.links.get(peer_id, LinkStatus())


def ask(server: FakeServer, *argv: bytes, client: FakeClient | None = None) -> Any:
    client = client or server.connect()
    client.call(*argv)
    server.loop.run()
    [reply] = client.take()
    return reply


@pytest.fixture
def leader() -> FakeServer:
    return server_of("n1", "n1", match={"n2": 40, "n3": 38})


@pytest.fixture
def follower() -> FakeServer:
    return server_of("n2", "n1")


@pytest.fixture
def lost() -> FakeServer:
    """A follower that has lost its leader."""
    server = server_of("n2", "n1")
    ask(server, b"ROLE")
    server.engine.node.core.leader_id = None
    return server


@pytest.fixture
def newborn() -> FakeServer:
    """A node that has never heard of a leader."""
    return server_of("n2", None)


class TestCluster:
    def test_cluster_slots_assigns_all_slots_to_leader(
        self, leader: FakeServer, follower: FakeServer, lost: FakeServer
    ) -> None:
        [[first, last, *nodes]] = ask(leader, b"CLUSTER", b"SLOTS")
        assert (first, last) == (0, 16383)
        assert [node[:2] for node in nodes] == [
            [b"10.0.0.1", 7379],
            [b"10.0.0.2", 7379],
            [b"10.0.0.3", 7379],
        ]
        assert all(len(name) == 40 and metadata == [] for _, _, name, metadata in nodes)
        assert ask(follower, b"CLUSTER", b"SLOTS") == ask(lost, b"CLUSTER", b"SLOTS")
        assert ask(follower, b"CLUSTER", b"SLOTS") == [[first, last, *nodes]]

    def test_cluster_slots_is_empty_before_first_leader(self, newborn: FakeServer) -> None:
        assert ask(newborn, b"CLUSTER", b"SLOTS") == []

    def test_cluster_slots_metadata_is_map_in_resp3(self, leader: FakeServer) -> None:
        client = leader.connect()
        ask(leader, b"HELLO", b"3", client=client)
        before = len(client.received)
        client.call(b"CLUSTER", b"SLOTS")
        leader.loop.run()
        assert client.received[before:].endswith(b"\r\n%0\r\n")

    def test_learner_is_listed_in_shards_but_not_in_slots(self) -> None:
        server = server_of("n1", "n1", match={"n2": 1, "n3": 1}, learners=(member(4),))
        [[_, _, *nodes]] = ask(server, b"CLUSTER", b"SLOTS")
        assert len(nodes) == 3
        [shard] = ask(server, b"CLUSTER", b"SHARDS")
        shown = [by_field(node) for node in by_field(shard)["nodes"]]
        assert [node["health"] for node in shown] == [b"online", b"online", b"online", b"fail"]

    def test_cluster_shards_shows_one_shard_with_all_nodes(
        self, leader: FakeServer, lost: FakeServer, newborn: FakeServer
    ) -> None:
        [shard] = ask(leader, b"CLUSTER", b"SHARDS")
        assert by_field(shard)["slots"] == [0, 16383]
        shown = [by_field(node) for node in by_field(shard)["nodes"]]
        name = ask(leader, b"CLUSTER", b"MYID")
        assert shown[0] == {
            "id": name,
            "port": 7379,
            "ip": b"10.0.0.1",
            "endpoint": b"10.0.0.1",
            "role": b"master",
            "replication-offset": 40,
            "health": b"online",
        }
        assert [node["replication-offset"] for node in shown] == [40, 40, 38]
        assert [node["role"] for node in shown] == [b"master", b"replica", b"replica"]
        assert by_field(ask(lost, b"CLUSTER", b"SHARDS")[0])["slots"] == [0, 16383]
        assert by_field(ask(newborn, b"CLUSTER", b"SHARDS")[0])["slots"] == []

    def test_cluster_nodes_shows_roles_and_link_states(self, follower: FakeServer) -> None:
        follower.context.peers = FakePeers(n1=LinkStatus(True), n3=LinkStatus(last_error="refused"))
        lines = ask(follower, b"CLUSTER", b"NODES").decode().splitlines()
        [one, two, three] = [line.split(" ") for line in lines]
        assert one[1:4] == ["10.0.0.1:7379@17379", "master", "-"]
        assert one[4:] == ["0", "0", "5", "connected", "0-16383"]
        assert two[1:3] == ["10.0.0.2:7379@17379", "myself,slave"]
        assert two[3] == three[3] == one[0]
        assert two[0] == ask(follower, b"CLUSTER", b"MYID").decode()
        assert three[2] == "slave,fail"
        assert three[7:] == ["disconnected"]

    def test_cluster_nodes_shows_no_master_before_first_leader(self, newborn: FakeServer) -> None:
        lines = ask(newborn, b"CLUSTER", b"NODES").decode().splitlines()
        assert [line.split(" ")[3] for line in lines] == ["-"] * 3
        assert not any("0-16383" in line or "master" in line for line in lines)

    @pytest.mark.parametrize(
        ("which", "state", "assigned", "ok"),
        [
            ("leader", "ok", "16384", "16384"),
            ("follower", "ok", "16384", "16384"),
            ("lost", "fail", "16384", "0"),
            ("newborn", "fail", "0", "0"),
        ],
    )
    def test_cluster_info_state_is_ok_only_with_leader(
        self, request: pytest.FixtureRequest, which: str, state: str, assigned: str, ok: str
    ) -> None:
        shown = info_fields(ask(request.getfixturevalue(which), b"CLUSTER", b"INFO"))
        assert shown["cluster_state"] == state
        assert shown["cluster_slots_assigned"] == assigned
        assert shown["cluster_slots_ok"] == ok
        assert shown["cluster_known_nodes"] == "3"
        assert shown["cluster_size"] == "1"
        assert shown["cluster_current_epoch"] == "5"

    def test_cluster_links_lists_connected_peers(self, leader: FakeServer) -> None:
        assert ask(leader, b"CLUSTER", b"LINKS") == []
        leader.context.peers = FakePeers(n2=LinkStatus(True, since_ms=now_ms(), unsent_bytes=7))
        [link] = map(by_field, ask(leader, b"CLUSTER", b"LINKS"))
        assert (link["direction"], link["send-buffer-used"]) == (b"to", 7)
        assert 0 <= unix_ms() - link["create-time"] < 20_000

    def test_nodes_have_distinct_ids_and_same_shard_id(
        self, leader: FakeServer, follower: FakeServer
    ) -> None:
        assert ask(leader, b"CLUSTER", b"MYID") != ask(follower, b"CLUSTER", b"MYID")
        shard = ask(leader, b"CLUSTER", b"MYSHARDID")
        assert shard == ask(follower, b"CLUSTER", b"MYSHARDID")
        assert len(shard) == 40

    @pytest.mark.parametrize(
        ("key", "slot"),
        [(b"foo", 12182), (b"", 0), (b"{user1000}.following", 3443), (b"123456789", 12739)],
    )
    def test_cluster_keyslot_matches_redis(self, leader: FakeServer, key: bytes, slot: int) -> None:
        assert ask(leader, b"CLUSTER", b"KEYSLOT", key) == slot

    def test_keys_in_slot_are_counted_and_listed(self, leader: FakeServer) -> None:
        client = leader.connect()
        for number in range(5):
            client.call(b"LOCK.ACQUIRE", b"{t}%d" % number, b"me")
        leader.settle()
        slot = b"%d" % hash_slot(lock_name(0, b"t"))
        assert ask(leader, b"CLUSTER", b"COUNTKEYSINSLOT", slot) == 5
        assert ask(leader, b"CLUSTER", b"COUNTKEYSINSLOT", b"0") == 0
        assert ask(leader, b"CLUSTER", b"GETKEYSINSLOT", slot, b"3") == [b"{t}0", b"{t}1", b"{t}2"]
        assert ask(leader, b"CLUSTER", b"GETKEYSINSLOT", slot, b"0") == []
        wrong = ask(leader, b"CLUSTER", b"COUNTKEYSINSLOT", b"16384")
        assert str(wrong) == "ERR Invalid slot"

    def test_topology_changing_subcommands_are_rejected(self, leader: FakeServer) -> None:
        for name in (b"MEET", b"FAILOVER", b"ADDSLOTS", b"RESET"):
            reply = str(ask(leader, b"CLUSTER", name))
            assert reply.startswith(f"ERR unknown subcommand '{name.decode()}'. Try CLUSTER HELP.")
            assert "resplock has a single shard" in reply

    def test_readonly_lasts_until_readwrite_or_reset(self, follower: FakeServer) -> None:
        client = follower.connect()
        for words, read_only in [
            ([b"READONLY"], True),
            ([b"READWRITE"], False),
            ([b"READONLY"], True),
            ([b"ASKING"], True),
            ([b"RESET"], False),
        ]:
            assert ask(follower, *words, client=client) in (b"OK", b"RESET")
            assert client.connection.session.read_only is read_only


class TestUnreachableNodes:
    """tests/integration/clients/test_dead_nodes.py compares these replies with Redis's."""

    def shown(self, server: FakeServer) -> tuple[int, list[bytes], list[bytes]]:
        """Return the number of nodes in CLUSTER SLOTS, and the flags of the nodes and of the Sentinels."""
        [[_, _, *nodes]] = ask(server, b"CLUSTER", b"SLOTS")
        flags = [line.split()[2] for line in ask(server, b"CLUSTER", b"NODES").splitlines()]
        sentinels = ask(server, b"SENTINEL", b"SENTINELS", b"resplock")
        return len(nodes), flags, [by_field(each)["flags"] for each in sentinels]

    def test_crashed_follower_fails_before_it_becomes_inactive(self, leader: FakeServer) -> None:
        leader.context.peers = FakePeers(n2=LinkStatus(True))
        assert self.shown(leader) == (
            2,
            [b"myself,master", b"slave", b"slave,fail"],
            [b"sentinel", b"s_down,sentinel,disconnected"],
        )
        assert info_fields(ask(leader, b"INFO", b"replication"))["connected_slaves"] == "1"

    def test_node_without_quorum_only_suspects_its_peers(self, leader: FakeServer) -> None:
        leader.context.peers = FakePeers()
        flags = [b"myself,master", b"slave,fail?", b"slave,fail?"]
        assert self.shown(leader) == (3, flags, [b"sentinel"] * 2)

    def test_leader_that_steps_down_stops_naming_itself(self, leader: FakeServer) -> None:
        words = (b"SENTINEL", b"GET-MASTER-ADDR-BY-NAME", b"resplock")
        assert ask(leader, *words)[0] == b"10.0.0.1"
        leader.engine.node.core.leader_id = None
        assert ask(leader, *words)[0] == ask(leader, b"ROLE")[1] == b"10.0.0.2"

    def test_node_without_leader_only_suspects_its_peer(self, lost: FakeServer) -> None:
        lost.context.peers = FakePeers(n3=LinkStatus(True))
        flags = [b"master,fail?", b"myself,slave", b"slave"]
        assert self.shown(lost) == (3, flags, [b"sentinel"] * 2)


class TestReadonly:
    @pytest.mark.parametrize("read", [b"GET k", b"KEYS *", b"LOCK.CHECK k 1"])
    def test_readonly_read_waits_for_leader(self, follower: FakeServer, read: bytes) -> None:
        client = follower.connect()
        ask(follower, b"READONLY", client=client)
        client.call(*read.split())
        follower.loop.run()
        assert client.take() == []
        follower.settle()
        assert len(client.take()) == 1

    def test_readonly_read_reports_errors(self, follower: FakeServer) -> None:
        client = follower.connect()
        ask(follower, b"READONLY", client=client)
        reply = ask(follower, b"SCAN", b"nonsense", client=client)
        assert "invalid cursor" in str(reply)

    def test_readonly_takes_effect_in_pipeline_order(self, follower: FakeServer) -> None:
        client = follower.connect()
        for words in (
            [b"LOCK.ACQUIRE", b"k", b"me"],
            [b"GET", b"k"],
            [b"READONLY"],
            [b"GET", b"k"],
            [b"LOCK.RELEASE", b"k", b"me"],
            [b"GET", b"k"],
            [b"READWRITE"],
            [b"GET", b"k"],
        ):
            client.call(*words)
        assert client.take() == []
        follower.settle()
        granted, *rest = client.take()
        assert granted[1] == b"granted"
        assert rest[:3] == [b"me", b"OK", b"me"]
        assert rest[4:] == [None, b"OK", None]

    def test_readonly_reads_keep_their_order(self, follower: FakeServer) -> None:
        client = follower.connect()
        client.call(b"LOCK.ACQUIRE", b"k", b"me")
        follower.settle()
        client.take()
        ask(follower, b"READONLY", client=client)
        for words in ([b"GET", b"k"], [b"LOCK.CHECK", b"k", b"1"], [b"GET", b"k"]):
            client.call(*words)
        follower.settle()
        assert client.take() == [b"me", 1, b"me"]

    def test_readonly_read_honors_client_reply_skip(self, follower: FakeServer) -> None:
        client = follower.connect()
        ask(follower, b"READONLY", client=client)
        client.call(b"CLIENT", b"REPLY", b"SKIP")
        client.call(b"GET", b"k")
        client.call(b"PING")
        follower.settle()
        assert client.take() == [b"PONG"]


class TestSentinel:
    MASTER = b"resplock"

    def test_get_master_addr_returns_last_known_leader(
        self, leader: FakeServer, follower: FakeServer, lost: FakeServer, newborn: FakeServer
    ) -> None:
        words = (b"SENTINEL", b"GET-MASTER-ADDR-BY-NAME")
        for server in (leader, follower, lost):
            assert ask(server, *words, self.MASTER) == [b"10.0.0.1", b"7379"]
        assert ask(newborn, *words, self.MASTER) is None
        assert ask(leader, *words, b"mymaster") is None

    def test_sentinel_master_describes_leader(
        self, leader: FakeServer, follower: FakeServer, lost: FakeServer
    ) -> None:
        master = by_field(ask(leader, b"SENTINEL", b"MASTER", self.MASTER))
        assert (master["name"], master["ip"], master["port"]) == (b"resplock", b"10.0.0.1", b"7379")
        assert master["flags"] == b"master"
        assert (master["num-slaves"], master["num-other-sentinels"]) == (b"2", b"2")
        assert (master["quorum"], master["config-epoch"]) == (b"2", b"5")
        assert all(isinstance(value, bytes) for value in master.values())
        assert [by_field(each) for each in ask(leader, b"SENTINEL", b"MASTERS")] == [master]
        assert by_field(ask(follower, b"SENTINEL", b"MASTER", self.MASTER)) == master
        assert by_field(ask(lost, b"SENTINEL", b"MASTER", self.MASTER))["flags"] == (
            b"s_down,o_down,master"
        )

    def test_sentinel_shows_self_as_down_master_before_first_leader(
        self, newborn: FakeServer
    ) -> None:
        [master] = map(by_field, ask(newborn, b"SENTINEL", b"MASTERS"))
        assert (master["ip"], master["flags"]) == (b"10.0.0.2", b"s_down,o_down,master")

    @pytest.mark.parametrize("name", [b"REPLICAS", b"SLAVES"])
    def test_sentinel_replicas_lists_followers(self, leader: FakeServer, name: bytes) -> None:
        two, three = map(by_field, ask(leader, b"SENTINEL", name, self.MASTER))
        assert (two["name"], two["ip"], two["port"]) == (b"10.0.0.2:7379", b"10.0.0.2", b"7379")
        assert (two["flags"], two["master-link-status"]) == (b"slave", b"ok")
        assert (two["master-host"], two["slave-repl-offset"]) == (b"10.0.0.1", b"40")
        assert three["slave-repl-offset"] == b"38"

    def test_sentinel_flags_inactive_replica_as_down(self) -> None:
        server = server_of("n1", "n1", match={"n2": 40})
        two, three = map(by_field, ask(server, b"SENTINEL", b"REPLICAS", self.MASTER))
        assert two["flags"] == b"slave"
        assert three["flags"] == b"s_down,slave,disconnected"
        assert three["master-link-status"] == b"err"

    def test_sentinel_sentinels_lists_other_nodes(self, follower: FakeServer) -> None:
        shown = [by_field(each) for each in ask(follower, b"SENTINEL", b"SENTINELS", self.MASTER)]
        assert [each["ip"] for each in shown] == [b"10.0.0.1", b"10.0.0.3"]
        assert ask(follower, b"SENTINEL", b"MYID") not in [each["runid"] for each in shown]

    def test_ckquorum_fails_without_majority(self) -> None:
        words = (b"SENTINEL", b"CKQUORUM", self.MASTER)
        good = server_of("n1", "n1", match={"n2": 1})
        assert ask(good, *words) == (
            b"OK 2 usable Sentinels. Quorum and failover authorization can be reached"
        )
        reply = str(ask(server_of("n1", "n1", match={}), *words))
        assert reply.startswith("NOQUORUM 1 usable Sentinels. Not enough")

    @pytest.mark.parametrize("name", [b"MASTER", b"REPLICAS", b"SLAVES", b"SENTINELS", b"CKQUORUM"])
    def test_unknown_master_name_is_rejected(self, leader: FakeServer, name: bytes) -> None:
        assert str(ask(leader, b"SENTINEL", name, b"mymaster")) == (
            "ERR No such master with that name"
        )


class TestRoles:
    def test_role_shows_master_or_replica_state(
        self, leader: FakeServer, follower: FakeServer, lost: FakeServer, newborn: FakeServer
    ) -> None:
        replicas = [[b"10.0.0.2", b"7379", b"40"], [b"10.0.0.3", b"7379", b"38"]]
        assert ask(leader, b"ROLE") == [b"master", 40, replicas]
        assert ask(follower, b"ROLE") == [b"slave", b"10.0.0.1", 7379, b"connected", 40]
        assert ask(lost, b"ROLE") == [b"slave", b"10.0.0.1", 7379, b"connect", 40]
        assert ask(newborn, b"ROLE") == [b"slave", b"", 0, b"connect", 40]

    def test_inactive_replica_is_omitted_from_role_and_info(self) -> None:
        server = server_of("n1", "n1", match={"n3": 7})
        assert ask(server, b"ROLE")[2] == [[b"10.0.0.3", b"7379", b"7"]]
        shown = info_fields(ask(server, b"INFO", b"replication"))
        assert shown["connected_slaves"] == "1"

    def test_info_replication_shows_role_and_offsets(
        self, leader: FakeServer, follower: FakeServer
    ) -> None:
        shown = info_fields(ask(leader, b"INFO", b"replication"))
        assert (shown["role"], shown["connected_slaves"]) == ("master", "2")
        assert shown["slave1"] == "ip=10.0.0.3,port=7379,state=online,offset=38,lag=0"
        assert shown["master_repl_offset"] == "40"
        other = info_fields(ask(follower, b"INFO", b"replication"))
        assert (other["role"], other["master_link_status"]) == ("slave", "up")
        assert (other["master_host"], other["master_port"]) == ("10.0.0.1", "7379")
        assert other["slave_repl_offset"] == "40"
        assert "master_link_down_since_seconds" not in other
        assert other["master_replid"] == shown["master_replid"]

    def test_info_replication_shows_link_down_without_leader(
        self, lost: FakeServer, newborn: FakeServer
    ) -> None:
        lost.engine.node.unavailable_ms = 7900
        shown = info_fields(ask(lost, b"INFO", b"replication"))
        assert (shown["master_link_status"], shown["master_link_down_since_seconds"]) == (
            "down",
            "7",
        )
        shown = info_fields(ask(newborn, b"INFO", b"replication"))
        assert (shown["master_host"], shown["master_port"]) == ("", "0")

    @pytest.mark.parametrize(
        ("announce", "mode", "enabled"), [(False, b"standalone", "0"), (True, b"cluster", "1")]
    )
    def test_announce_cluster_sets_mode_in_hello_and_info(
        self, announce: bool, mode: bytes, enabled: str
    ) -> None:
        for me in ("n1", "n2"):
            server = server_of(me, "n1", match={}, announce_cluster=announce)
            greeting = by_field(ask(server, b"HELLO", b"2"))
            assert greeting["mode"] == mode
            assert greeting["role"] == (b"master" if me == "n1" else b"replica")
            info = info_fields(ask(server, b"INFO"))
            assert info["redis_mode"] == mode.decode()
            assert info["cluster_enabled"] == enabled
            assert ask(server, b"CLUSTER", b"SLOTS") != []
