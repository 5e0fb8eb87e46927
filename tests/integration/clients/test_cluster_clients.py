"""Clients on any node: redis-py (sync, asyncio, RedisCluster and Sentinel), with RESP2 and RESP3.

Also covers the errors that a client gets while there is no leader, and when its command is in doubt.
"""

import re
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from typing import Any

import pytest
import redis
import redis.asyncio
from redis.backoff import ConstantBackoff
from redis.cluster import ClusterNode as Place
from redis.retry import Retry
from redis.sentinel import Sentinel

from resplock import limits
from tests.framework.cluster import ELECTION_TIMEOUT_MS, Cluster, ClusterNode, paused
from tests.framework.fixtures import MakeCluster
from tests.framework.waiting import DEADLINE_S, eventually, now_ms
from tests.framework.wire import ConnectionClosed, ErrorReply, Wire, by_field

NODES = ["leader", "follower"]
TOLERANCE_MS = 1_500
"""How much later than it should something may come on a busy machine."""
COUNTS_AND_LISTS = [
    *(f"PUBSUB {each} silent" for each in ("NUMSUB", "SHARDNUMSUB", "CHANNELS", "SHARDCHANNELS")),
    "PUBSUB NUMPAT",
]


def node_with_role(cluster: Cluster, which: str) -> ClusterNode:
    return cluster.leader() if which == "leader" else cluster.followers()[0]


def client(node: ClusterNode, **options: Any) -> redis.Redis:
    return redis.Redis(host=node.host, port=node.port, **options)


class TestStandaloneClient:
    """A client that connects to a single node, leader or follower."""

    @pytest.mark.parametrize("protocol", [2, 3])
    @pytest.mark.parametrize("which", NODES)
    def test_acknowledged_write_is_visible_on_every_node(
        self, cluster: Cluster, which: str, protocol: int
    ) -> None:
        key = f"known/{which}/{protocol}"
        with closing(client(node_with_role(cluster, which), protocol=protocol)) as here:
            granted = by_field(here.execute_command("LOCK.ACQUIRE", key, "me", "META", 1, "a", "b"))
            assert granted["status"] == b"granted"
            for node in cluster:
                info = by_field(node.call("LOCK.GET", key))
                assert (info["owner"], info["version"]) == (b"me", granted["version"])
                assert info["metadata"] == {b"a": b"b"}
                assert node.call("LOCK.CHECK", key, granted["version"]) == 1
            assert by_field(here.execute_command("LOCK.RELEASE", key, "me"))["released"] == 1
            assert [node.call("LOCK.GET", key) for node in cluster] == [None] * 3

    @pytest.mark.parametrize("which", NODES)
    def test_every_role_returns_same_lock_errors(self, cluster: Cluster, which: str) -> None:
        key = f"refused/{which}"
        cluster.leader().call("LOCK.ACQUIRE", key, "me", "TTL", 0)
        with closing(client(node_with_role(cluster, which))) as here:
            held = by_field(here.execute_command("LOCK.ACQUIRE", key, "you"))
            assert (held["status"], held["owner"]) == (b"held", b"me")
            with pytest.raises(redis.ResponseError, match=r"^NOTOWNER .*'me' with version"):
                here.execute_command("LOCK.RELEASE", key, "you")
            with pytest.raises(redis.ResponseError, match=r"^STALE "):
                here.execute_command("LOCK.RENEW", key, "me", "VERSION", 10**9)
            with pytest.raises(redis.ResponseError, match=r"^NOTHELD "):
                here.execute_command("LOCK.RELEASE", f"{key}/free", "you")

    @pytest.mark.parametrize("protocol", [2, 3])
    @pytest.mark.parametrize("which", NODES)
    def test_pipeline_replies_keep_command_order(
        self, cluster: Cluster, which: str, protocol: int
    ) -> None:
        """The pipeline mixes local commands, reads and writes."""
        key = f"pipeline/{which}/{protocol}"
        with closing(client(node_with_role(cluster, which), protocol=protocol)) as here:
            pipe = here.pipeline(transaction=False)
            for number in range(100):
                pipe.echo(f"{number}")
                pipe.execute_command("LOCK.ACQUIRE", f"{key}/{number}", "me")
                pipe.execute_command("LOCK.GET", f"{key}/{number}")
                pipe.execute_command("LOCK.RELEASE", f"{key}/{number}", "me")
                pipe.execute_command("LOCK.GET", f"{key}/{number}")
            replies = pipe.execute()
        versions = []
        for number in range(100):
            echo, granted, info, released, gone = replies[5 * number : 5 * number + 5]
            assert echo == str(number).encode()
            versions.append(by_field(granted)["version"])
            assert by_field(info)["version"] == versions[-1]
            assert by_field(released)["released"] == 1
            assert gone is None
        assert versions == sorted(set(versions))

    async def test_lock_requested_on_every_node_is_granted_once(self, cluster: Cluster) -> None:
        clients = [redis.asyncio.Redis(host=node.host, port=node.port) for node in cluster]
        winners: dict[int, list[bytes]] = {}
        for number in range(20):
            pipes = [each.pipeline(transaction=False) for each in clients]
            for place, pipe in enumerate(pipes):
                pipe.execute_command("LOCK.ACQUIRE", f"race/{number}", f"owner{place}")
            replies = [by_field((await pipe.execute())[0]) for pipe in pipes]
            winners[number] = [each["status"] for each in replies]
        for each in clients:
            await each.aclose()
        assert all(statuses.count(b"granted") == 1 for statuses in winners.values()), winners

    def test_same_request_id_gets_same_version_on_every_node(self, cluster: Cluster) -> None:
        replies = [
            by_field(node.call("LOCK.ACQUIRE", "request", "me", "REQUEST", "request", "TTL", 0))
            for node in cluster
        ]
        assert len({reply["version"] for reply in replies}) == 1


def count_stale_reads(cluster: Cluster) -> int:
    """Return how many of 200 locks look free on a follower's READONLY connection just after their grant."""
    stale = 0
    with ExitStack() as stack:
        leader, *followers = (
            stack.enter_context(node.wire(protocol=3))
            for node in (cluster.leader(), *cluster.followers())
        )
        assert [wire.call("READONLY") for wire in followers] == ["OK", "OK"]
        for number in range(200):
            assert leader.call("SET", f"fresh/{number}", "me", "NX", "PX", 30_000) == "OK"
            stale += followers[number % 2].call("GET", f"fresh/{number}") != b"me"
    return stale


class TestReadOnly:
    def test_followers_see_every_acknowledged_grant(self, cluster: Cluster) -> None:
        assert count_stale_reads(cluster) == 0

    def test_writes_are_still_forwarded_to_leader(self, cluster: Cluster) -> None:
        with cluster.followers()[0].wire(protocol=3) as wire:
            wire.call("READONLY")
            granted = wire.map("LOCK.ACQUIRE", "written", "me")
        info = by_field(cluster.leader().call("LOCK.GET", "written"))
        assert info["version"] == granted["version"]


class TestWithoutQuorum:
    @pytest.mark.timing
    def test_unproposed_write_gets_clusterdown_and_has_no_effect(self, cluster: Cluster) -> None:
        """A follower queues it for two election timeouts first."""
        leader, (follower, other) = cluster.leader(), cluster.followers()
        with paused(leader, other), follower.wire(protocol=3) as wire:
            eventually(lambda: follower.status()["leader_id"] is None, "no leader is known")
            began = now_ms()
            reply = wire.call("LOCK.ACQUIRE", "down", "me", "TTL", 0)
            took_ms = now_ms() - began
            assert isinstance(reply, ErrorReply)
            assert reply.code == "CLUSTERDOWN"
            assert took_ms < 2 * ELECTION_TIMEOUT_MS + TOLERANCE_MS
            assert wire.call("LOCK.GET", "down").code == "CLUSTERDOWN"
            assert wire.map("RAFT.HEALTH")["status"] == b"NOT_SERVING"
            assert wire.call("PING") == "PONG"
        cluster.restore()
        assert [node.call("LOCK.GET", "down") for node in cluster] == [None] * 3

    def test_write_waits_for_new_leader(self, cluster: Cluster) -> None:
        leader, (follower, _) = cluster.leader(), cluster.followers()
        with follower.wire(protocol=3) as wire:
            leader.kill9()
            eventually(lambda: follower.status()["leader_id"] != leader.id, "the leader is missed")
            assert wire.map("LOCK.ACQUIRE", "patience", "me")["status"] == b"granted"

    @pytest.mark.timing
    def test_proposed_write_is_in_doubt_and_safe_to_retry(self, cluster: Cluster) -> None:
        """Retries with the same REQUEST ID take effect once, on any node."""
        leader, followers = cluster.leader(), cluster.followers()
        acquire = ("LOCK.ACQUIRE", "doubt", "me", "TTL", 0, "REQUEST", "doubt")
        with leader.wire(protocol=3) as wire:
            with paused(*followers):
                began = now_ms()
                reply = wire.call(*acquire)
                assert isinstance(reply, ErrorReply)
                assert reply.code == "INDOUBT"
                assert now_ms() - began < 4 * ELECTION_TIMEOUT_MS + TOLERANCE_MS
            cluster.leader()
            versions = {by_field(node.call(*acquire))["version"] for node in cluster}
        assert len(versions) == 1
        assert by_field(leader.call("LOCK.GET", "doubt"))["version"] == versions.pop()

    def test_read_fails_with_clusterdown_not_indoubt(self, cluster: Cluster) -> None:
        leader, followers = cluster.leader(), cluster.followers()
        with leader.wire(protocol=3) as wire, paused(*followers):
            reply = wire.call("LOCK.GET", "asked")
            assert isinstance(reply, ErrorReply)
            assert reply.code == "CLUSTERDOWN"


def moved_to(reply: Any) -> tuple[int, str]:
    """The slot and the address of a redirection."""
    assert isinstance(reply, ErrorReply), reply
    match = re.fullmatch(r"MOVED (\d+) (\S+:\d+)", reply)
    assert match, reply
    return int(match[1]), match[2]


def owner_in_slots(node: ClusterNode) -> str:
    """The node to which CLUSTER SLOTS gives all slots."""
    [[first, last, owner, *_]] = node.call("CLUSTER", "SLOTS")
    assert (first, last) == (0, 16383)
    return f"{owner[0].decode()}:{owner[1]}"


@pytest.fixture(scope="module")
def redirecting(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Three nodes whose followers redirect."""
    cluster = Cluster(tmp_path_factory.mktemp("redirecting"), 3, "--on-follower=redirect")
    try:
        yield cluster.start()
        cluster.assert_clean_logs()
    finally:
        cluster.discard()


class TestRedirection:
    def test_follower_redirects_to_leader(self, redirecting: Cluster) -> None:
        redirecting.restore()
        leader = redirecting.leader()
        address = f"{leader.host}:{leader.port}"
        for follower in redirecting.followers():
            with follower.wire(protocol=3) as wire:
                slot = wire.call("CLUSTER", "KEYSLOT", "moved")
                for words in (("LOCK.ACQUIRE", "moved", "me"), ("LOCK.GET", "moved")):
                    assert moved_to(wire.call(*words)) == (slot, address)
                assert owner_in_slots(follower) == address
                assert wire.call("READONLY") == "OK"
                assert wire.call("LOCK.GET", "moved") is None
                assert wire.call("KEYS", "moved") == []
                assert moved_to(wire.call("DEL", "moved")) == (slot, address)
                assert wire.call("READWRITE") == "OK"
                assert moved_to(wire.call("GET", "moved")) == (slot, address)
        assert owner_in_slots(leader) == address
        assert by_field(leader.call("LOCK.ACQUIRE", "moved", "me"))["status"] == b"granted"

    def test_readonly_reads_see_every_acknowledged_grant(self, redirecting: Cluster) -> None:
        redirecting.restore()
        assert count_stale_reads(redirecting) == 0

    def test_readonly_pipeline_keeps_its_order(self, redirecting: Cluster) -> None:
        redirecting.restore()
        assert redirecting.leader().call("SET", "piped", "me") == "OK"
        with client(redirecting.followers()[0]) as follower:
            pipeline = follower.pipeline(transaction=False)
            for line in ("READONLY", "GET piped", "DEL piped", "STRLEN piped", "KEYS piped"):
                pipeline.execute_command(*line.split())
            _, value, moved, *rest = pipeline.execute(raise_on_error=False)
        assert isinstance(moved, redis.exceptions.MovedError)
        assert [value, *rest] == [b"me", 2, [b"piped"]]

    def test_redirect_points_to_new_leader_after_failover(self, redirecting: Cluster) -> None:
        redirecting.restore()
        old = redirecting.leader()
        old.kill9()
        new = redirecting.leader()
        [follower] = [node for node in redirecting if node not in (old, new)]
        address = f"{new.host}:{new.port}"
        assert moved_to(follower.call("LOCK.GET", "moved"))[1] == address
        assert owner_in_slots(follower) == address
        old.start()
        eventually(lambda: isinstance(old.call("LOCK.GET", "moved"), ErrorReply), "it follows")
        assert moved_to(old.call("LOCK.GET", "moved"))[1] == address


def assert_survives_failover(cluster: Cluster, prefix: str, acquire: Callable[[str], Any]) -> None:
    """Check that an existing client acquires a lock after the leader is killed."""
    assert by_field(acquire(f"{prefix}/before"))["status"] == b"granted"
    leader = cluster.leader()
    leader.kill9()

    def acquired() -> bool:
        try:
            return by_field(acquire(f"{prefix}/after"))["status"] == b"granted"
        except redis.RedisError:
            return False

    eventually(acquired, "a grant after the failover")
    info = by_field(cluster.leader().call("LOCK.GET", f"{prefix}/after"))
    assert info["owner"] == b"me"
    leader.start()


class TestRedisCluster:
    @pytest.mark.parametrize("protocol", [2, 3])
    @pytest.mark.parametrize("mode", ["forward", "redirect"])
    def test_cluster_client_follows_failover(
        self, request: pytest.FixtureRequest, mode: str, protocol: int
    ) -> None:
        cluster = request.getfixturevalue("redirecting" if mode == "redirect" else "cluster")
        cluster.restore()
        eventually(lambda: all(b"fail" not in node.call("CLUSTER", "NODES") for node in cluster))
        for node in cluster:
            node.call(
                "COMMAND"
            )  # on a busy machine, building the first reply can cause an election
        cluster.wait_until_healthy()
        places = [Place(node.host, node.port) for node in cluster.followers()]
        retry = Retry(ConstantBackoff(0.05), 3)
        with redis.RedisCluster(startup_nodes=places, protocol=protocol, retry=retry) as program:
            primary = program.get_node_from_key("any")
            assert (primary.host, primary.port) == (cluster.leader().host, cluster.leader().port)
            assert len(program.get_replicas()) == 2
            prefix = f"{protocol}/{mode}"
            assert_survives_failover(
                cluster, prefix, lambda key: program.execute_command("LOCK.ACQUIRE", key, "me")
            )


class TestSentinel:
    @pytest.mark.parametrize("protocol", [2, 3])
    def test_sentinel_client_follows_failover(self, cluster: Cluster, protocol: int) -> None:
        places = [(node.host, node.port) for node in cluster]
        options = {"protocol": protocol, "retry": Retry(ConstantBackoff(0.05), 3)}
        sentinel = Sentinel(places, sentinel_kwargs={"protocol": protocol}, **options)
        leader = cluster.leader()
        assert sentinel.discover_master("resplock") == (leader.host, leader.port)
        followers = sorted((node.host, node.port) for node in cluster.followers())
        assert sorted(sentinel.discover_slaves("resplock")) == followers
        with closing(sentinel.master_for("resplock")) as program:
            assert_survives_failover(
                cluster,
                f"sentinel/{protocol}",
                lambda key: program.execute_command("LOCK.ACQUIRE", key, "me"),
            )

    def test_sentinel_name_works_beside_the_default(self, make_cluster: MakeCluster) -> None:
        cluster = make_cluster(3, "--sentinel-name=mymaster").start()
        leader, (follower, _) = cluster.leader(), cluster.followers()
        names = ["mymaster", "resplock"]
        with closing(client(follower, socket_timeout=DEADLINE_S)) as program:
            eventually(lambda: follower.call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster"))
            with closing(program.pubsub(ignore_subscribe_messages=True)) as listener:
                listener.subscribe("+switch-master")
                assert listener.get_message(timeout=DEADLINE_S) is None, "the subscription"
                leader.kill9()
                messages = [eventually(lambda: listener.get_message(timeout=1)) for _ in names]
        assert [message["data"].split()[0].decode() for message in messages] == names
        sentinel = Sentinel([(follower.host, follower.port)])
        for name in names:
            with closing(sentinel.master_for(name)) as master:
                assert master.set(name, "me", nx=True)
            assert len(follower.call("SENTINEL", "REPLICAS", name)) == 2
        sentinel.sentinels[0].close()

    def test_failover_publishes_switch_master(self, cluster: Cluster) -> None:
        leader, (follower, _) = cluster.leader(), cluster.followers()
        with closing(client(follower, socket_timeout=DEADLINE_S)) as program:
            listener = program.pubsub(ignore_subscribe_messages=True)
            listener.subscribe("+switch-master")
            assert listener.get_message(timeout=DEADLINE_S) is None, "the subscription"
            leader.kill9()
            message = eventually(lambda: listener.get_message(timeout=1), "the message")
            listener.close()
        new = cluster.leader()
        assert message["data"] == (
            f"resplock {leader.host} {leader.port} {new.host} {new.port}".encode()
        )


class TestNodeSelfReports:
    def test_role_reports_master_and_replicas(self, cluster: Cluster) -> None:
        leader = cluster.leader()
        role, _, replicas = leader.call("ROLE")
        assert role == b"master"
        assert len(replicas) == 2
        for follower in cluster.followers():
            role, host, port, state, _ = follower.call("ROLE")
            assert (role, state) == (b"slave", b"connected")
            assert (host.decode(), port) == (leader.host, leader.port)

    def test_info_replication_reports_master_and_replicas(self, cluster: Cluster) -> None:
        leader = cluster.leader()
        with closing(client(leader)) as program:
            info = program.info("replication")
        assert (info["role"], info["connected_slaves"]) == ("master", 2)
        with closing(client(cluster.followers()[0])) as program:
            info = program.info("replication")
        assert (info["role"], info["master_link_status"]) == ("slave", "up")
        assert (info["master_host"], info["master_port"]) == (leader.host, leader.port)

    def test_health_reports_serving_and_leader(self, cluster: Cluster) -> None:
        leader = cluster.leader()
        for node in cluster:
            health = by_field(node.call("RAFT.HEALTH"))
            assert health["status"] == b"SERVING"
            assert health["leader"] == leader.id.encode()

    def test_leader_without_quorum_reports_not_serving(self, cluster: Cluster) -> None:
        leader = cluster.leader()
        with paused(*cluster.followers()), leader.wire(protocol=3) as wire:
            eventually(lambda: wire.map("RAFT.HEALTH")["status"] == b"NOT_SERVING", "not serving")
            assert wire.map("RAFT.STATUS")["role"] != b"leader"


def test_follower_routes_replies_to_100_connections_in_order(cluster: Cluster) -> None:
    follower = cluster.followers()[0]
    wires = [Wire(follower.port, host=follower.host) for _ in range(100)]
    try:
        for number, wire in enumerate(wires):
            wire.send_bytes(
                b"".join(
                    b"*3\r\n$12\r\nLOCK.ACQUIRE\r\n$7\r\nm/%05d\r\n$2\r\nme\r\n"
                    % (number * 5 + part)
                    for part in range(5)
                )
            )
        versions = [
            [by_field(wire.receive())["version"] for _ in range(5)] for wire in reversed(wires)
        ]
    finally:
        for wire in wires:
            wire.close()
    assert all(each == sorted(set(each)) for each in versions)
    assert len({version for each in versions for version in each}) == 500


class TestClusterWideClientCommands:
    @pytest.fixture
    def named_clients(self, cluster: Cluster) -> Iterator[dict[bytes, Wire]]:
        """One connection to each node, by client name."""
        with ExitStack() as stack:
            found = {}
            for place, node in enumerate(cluster):
                wire = found[b"client%d" % place] = stack.enter_context(node.wire())
                assert wire.call("CLIENT", "SETNAME", f"client{place}") == "OK"
            yield found

    def test_client_list_and_kill_reach_other_nodes(
        self, cluster: Cluster, named_clients: dict[bytes, Wire]
    ) -> None:
        ids = {name: wire.call("CLIENT", "ID") for name, wire in named_clients.items()}
        assert len(set(ids.values())) == 3
        for node in cluster:
            lines = node.call("CLIENT", "LIST").decode().splitlines()
            found = [dict(each.split("=", 1) for each in line.split(" ")) for line in lines]
            by_name = {each["name"].encode(): int(each["id"]) for each in found}
            assert by_name.items() >= ids.items()
        survivor, victim = b"client0", b"client2"
        assert named_clients[survivor].call("CLIENT", "KILL", "ID", ids[victim]) == 1
        with pytest.raises(ConnectionClosed):
            named_clients[victim].call("PING")
        assert named_clients[survivor].call("CLIENT", "KILL", "ID", ids[victim]) == 0
        assert (
            named_clients[survivor].call("CLIENT", "KILL", "ID", ids[survivor], "SKIPME", "no") == 1
        )

    def test_pubsub_counts_subscribers_on_all_nodes(self, cluster: Cluster) -> None:
        with ExitStack() as stack:
            for node in cluster:
                wire = stack.enter_context(node.wire())
                wire.call("SUBSCRIBE", "everywhere")
                wire.call("PSUBSCRIBE", "every*")
            for node in cluster:
                assert node.call("PUBSUB", "NUMSUB", "everywhere", "no") == [
                    b"everywhere",
                    3,
                    b"no",
                    0,
                ]
                assert node.call("PUBSUB", "CHANNELS", "everyw*") == [b"everywhere"]
                assert node.call("PUBSUB", "NUMPAT") == 1

    @pytest.mark.parametrize("reason", ["TIMEOUT", "ERROR"])
    def test_client_unblock_reaches_other_node(self, cluster: Cluster, reason: str) -> None:
        cluster.leader().call("LOCK.ACQUIRE", "unblock", "me", "TTL", 0)
        there, here, _ = cluster
        with there.wire() as waiting:
            id = waiting.call("CLIENT", "ID")
            waiting.send("LOCK.ACQUIRE", "unblock", "you", "WAIT", 60_000)
            eventually(lambda: here.call("CLIENT", "UNBLOCK", id, reason) == 1)
            assert isinstance(waiting.receive(), ErrorReply) == (reason == "ERROR")
            assert here.call("CLIENT", "UNBLOCK", id, reason) == 0

    def test_counts_and_lists_fail_while_node_is_silent(self, cluster: Cluster) -> None:
        asked, silent = cluster.followers()
        with silent.wire() as wire:
            wire.call("SUBSCRIBE", "silent")
            with paused(silent), ExitStack() as stack:
                callers = [stack.enter_context(asked.wire()) for _ in COUNTS_AND_LISTS]
                for caller, command in zip(callers, COUNTS_AND_LISTS, strict=True):
                    caller.send(*command.split())
                for caller in callers:
                    assert re.match(f"CLUSTERDOWN .*{silent.id}", str(caller.receive()))
                assert asked.call("CLIENT", "KILL", "ADDR", "127.0.0.1:1") == 0
                assert b"cmd=client|list" in asked.call("CLIENT", "LIST")
            assert asked.call_when_available("PUBSUB", "NUMSUB", "silent") == [b"silent", 1]

    @pytest.mark.parametrize("which", NODES)
    def test_count_omits_node_after_its_connection_scoped_locks_have_ended(
        self, make_cluster: MakeCluster, which: str
    ) -> None:
        cluster = make_cluster().start()
        silent = node_with_role(cluster, which)
        others = [node for node in cluster if node is not silent]
        with silent.wire() as subscriber, silent.wire() as holder:
            subscriber.call("SUBSCRIBE", "silent")
            holder.call("LOCK.ACQUIRE", "tied", "me", "TTL", 0, "ONCLOSE", "RELEASE")
            with paused(silent):
                for node in others:
                    assert node.call_when_available("PUBSUB", "NUMSUB", "silent") == [b"silent", 0]
                    assert node.call("EXISTS", "tied") == 0

    def test_node_without_quorum_never_omits_the_others(self, make_cluster: MakeCluster) -> None:
        """It cannot tell their crash from a partition, behind which their subscribers hold locks."""
        cluster = make_cluster().start()
        alone = cluster.leader()
        for node in cluster.followers():
            node.kill9()
        until_ms = now_ms() + 2 * limits.NODE_GONE_MS

        def has_failed_throughout() -> bool:
            assert str(alone.call("PUBSUB", "NUMSUB", "a")).startswith("CLUSTERDOWN")
            return now_ms() > until_ms

        eventually(has_failed_throughout)

    def test_node_that_has_not_joined_counts_nothing(self, make_cluster: MakeCluster) -> None:
        outsider = make_cluster(1).start().join("n2")
        assert re.match("CLUSTERDOWN .*not a member", outsider.call("PUBSUB", "NUMSUB", "a"))
