"""ACL users in a cluster: a change takes effect on every node, immediately and permanently."""

from __future__ import annotations

import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from typing import Any

import pytest
import redis
import redis.lock
from redis.cluster import RedisCluster
from redis.sentinel import Sentinel

import resplock
from tests.e2e.cluster import Cluster, paused
from tests.e2e.conftest import MakeCluster
from tests.e2e.pages import documented_acl_rules
from tests.e2e.process import COMMAND, environment
from tests.e2e.waiting import eventually
from tests.e2e.wire import ConnectionClosed, ErrorReply, Wire, by_field


def refusal(reply: Any) -> str:
    """The code of an error."""
    assert isinstance(reply, ErrorReply), reply
    return reply.code


def is_rate_limited(client: Wire, *words: str) -> bool:
    """Whether a burst of this command gets BUSY. A single command can succeed after a refill."""
    replies = (client.call(*words) for _ in range(200))
    return any(isinstance(reply, ErrorReply) and reply.code == "BUSY" for reply in replies)


def knows(node: Any, user: str) -> bool:
    """Whether a node has applied the change that created a user."""
    return node.call("ACL", "GETUSER", user) is not None


def agree_about(node: Any, other: Any, user: str) -> bool:
    """Whether two nodes have the same rules for a user."""
    asked = "ACL", "GETUSER", user
    return bool(node.call(*asked) == other.call(*asked))


def ping_until_closed(client: Wire) -> None:
    while True:
        client.call("PING")


def logged_in(stack: ExitStack, node: Any, user: str, password: str = "secret") -> Wire:
    wire: Wire = stack.enter_context(node.wire())
    assert wire.call("AUTH", user, password) == "OK"
    return wire


class TestUsers:
    @pytest.fixture
    def stack(self, cluster: Cluster) -> Iterator[ExitStack]:
        with ExitStack() as stack:
            yield stack
            cluster.leader().call("ACL", "DELUSER", "team", "other", "admin")

    def test_a_change_on_any_node_applies_on_all(self, cluster: Cluster, stack: ExitStack) -> None:
        for number, node in enumerate(cluster):
            assert node.call("ACL", "SETUSER", "team", "on", f">pw{number}", "~a*", "+@all") == "OK"
            for other in cluster:
                eventually(partial(agree_about, node, other, "team"))
                logged_in(stack, other, "team", f"pw{number}")
        assert len(by_field(node.call("ACL", "GETUSER", "team"))["passwords"]) == 3

    def test_a_team_uses_only_its_own_locks(self, cluster: Cluster, stack: ExitStack) -> None:
        admin = cluster.leader()
        admin.call("ACL", "SETUSER", "team", "on", ">secret", "~team:*", "&*", "+@all")
        admin.call("LOCK.ACQUIRE", "other:1", "somebody", "TTL", 0)
        for node in cluster:
            eventually(partial(knows, node, "team"))
            team = logged_in(stack, node, "team")
            for _ in range(40):  # the fast paths learn commands that are repeated
                assert by_field(team.call("LOCK.ACQUIRE", "team:1", "me"))["status"] == b"granted"
                assert refusal(team.call("LOCK.ACQUIRE", "other:1", "me")) == "NOPERM"
                assert by_field(team.call("LOCK.RELEASE", "team:1", "me"))["released"] == 1
            assert refusal(team.call("LOCK.BREAK", "other:1")) == "NOPERM"
            assert refusal(team.call("LOCK.GET", "other:1")) == "NOPERM"
            assert refusal(team.call("DEL", "team:1", "other:1")) == "NOPERM"
            replies = team.pipeline(
                *[("SET", f"{whose}:2", "x") for whose in ("team", "other") * 3]
            )
            assert [isinstance(reply, ErrorReply) for reply in replies] == [False, True] * 3
            assert team.call("KEYS", "*") == [b"team:2"]
            assert team.call("EVAL", "return redis.call('get', KEYS[1])", 1, "team:2") == b"x"
            script = "return redis.call('get', 'oth' .. 'er:1')"
            assert "ACL failure in script" in str(team.call("EVAL", script, 0))
            team.call("DEL", "team:2")

    @pytest.mark.parametrize("protocol", [2, 3])
    def test_the_user_of_the_page_can_use_every_way_to_connect(
        self, cluster: Cluster, stack: ExitStack, protocol: int
    ) -> None:
        """No library asks for anything that is denied."""
        leader = cluster.leader()
        leader.call("ACL", "LOG", "RESET")
        leader.call("ACL", "SETUSER", "team", *documented_acl_rules("users.md", "shipping"))
        for node in cluster:
            eventually(partial(knows, node, "team"))
        login: dict[str, Any] = {"username": "team", "password": "a-password", "protocol": protocol}
        place = leader.host, leader.port
        sentinel = Sentinel([place], sentinel_kwargs=login, **login)
        for client in (
            redis.Redis(*place, **login),
            sentinel.master_for("resplock"),
            RedisCluster(*place, **login),
        ):
            with client, resplock.Lock(client, "shipping:1", ttl=10):
                client.set("shipping:2", "x")
                assert client.execute_command("LOCK.BREAK", "shipping:2") == 1
        assert leader.call("ACL", "LOG") == []

    def test_what_was_revoked_is_over_everywhere(self, cluster: Cluster, stack: ExitStack) -> None:
        leader = cluster.leader()
        for _ in range(20):
            leader.call("ACL", "SETUSER", "team", "on", ">secret", "~*", "+@all")
            leader.call("SET", "revoked", "0")
            clients = []
            for node in cluster:
                eventually(partial(knows, node, "team"))
                clients.append(logged_in(stack, node, "team"))
            leader.call("ACL", "SETUSER", "team", "-incr")
            for client in clients:
                client.send("INCR", "revoked")
            for client in clients:
                assert refusal(client.receive()) in ("NOPERM", "BUSY")
            assert leader.call("GET", "revoked") == b"0"
            leader.call("ACL", "DELUSER", "team")
            for client in clients:
                with pytest.raises(ConnectionClosed):
                    ping_until_closed(client)

    def test_nobody_notices_a_new_password(self, cluster: Cluster, stack: ExitStack) -> None:
        """Commands pass that are on their way, on each node, and open transactions are carried out."""
        leader = cluster.leader()
        leader.call("ACL", "SETUSER", "team", "on", ">secret", "~team:*", "+@all")
        clients = []
        for node in cluster:
            eventually(partial(knows, node, "team"))
            clients.append(logged_in(stack, node, "team"))
        for number in range(30):
            for client in clients:
                client.call("MULTI")
                client.call("SET", "team:1", number)
            for client in clients:
                client.send("EXEC")
            with leader.wire() as admin:
                admin.send("ACL", "SETUSER", "team", f">pw{number % 5}")
                for client in clients:
                    client.send("INCR", "team:2")
                assert admin.receive() == "OK"
            for client in clients:
                assert client.receive() == ["OK"]
                assert isinstance(client.receive(), int)

    def test_what_the_new_permissions_still_allow_is_carried_out(
        self, cluster: Cluster, stack: ExitStack
    ) -> None:
        """Commands that are on their way are checked again."""
        leader = cluster.leader()
        leader.call("ACL", "SETUSER", "team", "on", ">secret", "~team:*", "+@all")
        clients = []
        for node in cluster:
            eventually(partial(knows, node, "team"))
            clients.append(logged_in(stack, node, "team"))
        with leader.wire() as admin:
            for number in range(60):
                admin.send("ACL", "SETUSER", "team", ("-hset", "+hset")[number % 2])
                for client in clients:
                    for words in (("INCR", "team:n"), ("MULTI",), ("INCR", "team:n"), ("EXEC",)):
                        client.send(*words)
                assert admin.receive() == "OK"
                for client in clients:
                    assert isinstance(client.receive(), int)
                    assert [client.receive(), client.receive()] == ["OK", "QUEUED"]
                    assert isinstance(client.receive(), list)

    def test_locks_are_released_while_their_user_loses_full_access(
        self, cluster: Cluster, stack: ExitStack
    ) -> None:
        """Libraries release by a script, which names its user only if that may not do everything."""
        leader = cluster.leader()
        leader.call("ACL", "SETUSER", "team", "on", ">secret", "~*", "&*", "+@all")
        clients = []
        for node in cluster:
            eventually(partial(knows, node, "team"))
            clients.append(logged_in(stack, node, "team"))
        release = (
            "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end"
        )
        with leader.wire() as admin:
            for number in range(60):
                for client in clients:
                    assert client.call("SET", f"a{id(client)}", "me", "NX", "PX", 60_000) == "OK"
                admin.send("ACL", "SETUSER", "team", ("-hset", "+@all")[number % 2])
                for client in clients:
                    client.send("EVAL", release, 1, f"a{id(client)}", "me")
                assert admin.receive() == "OK"
                assert [client.receive() for client in clients] == [1, 1, 1]

    def test_a_user_that_exists_again_has_no_old_clients(
        self, cluster: Cluster, stack: ExitStack
    ) -> None:
        """Even on a node that learns of both changes at once."""
        leader, follower = cluster.leader(), cluster.followers()[0]
        leader.call("ACL", "SETUSER", "team", "on", ">secret", "~*", "+@all")
        eventually(partial(knows, follower, "team"))
        client = logged_in(stack, follower, "team")
        with paused(follower):
            leader.call("ACL", "DELUSER", "team")
            leader.call("ACL", "SETUSER", "team", "on", ">new", "~*", "+@all")
        with pytest.raises(ConnectionClosed):
            ping_until_closed(client)

    def test_who_waits_loses_its_place_with_the_permission_for_the_command(
        self, cluster: Cluster, stack: ExitStack
    ) -> None:
        leader = cluster.leader()
        for words in (("LOCK.ACQUIRE", "held", "me", "WAIT", 60_000), ("BLPOP", "list", 0)):
            leader.call("LOCK.ACQUIRE", "held", "somebody")
            leader.call("ACL", "SETUSER", "team", "on", ">secret", "~*", "+@all")
            client = logged_in(stack, leader, "team")
            client.send(*words)
            eventually(lambda: "blocked_clients:1\r" in leader.call("INFO", "clients").decode())
            leader.call("ACL", "SETUSER", "team", "-@all")
            leader.call("LOCK.RELEASE", "held", "somebody")
            leader.call("RPUSH", "list", "item")
            with pytest.raises(ConnectionClosed):
                client.receive()
            assert leader.call("LOCK.GET", "held") is None
            assert leader.call("LPOP", "list") == b"item"

    def test_other_commands_do_not_use_up_what_renewals_need(
        self, cluster: Cluster, stack: ExitStack
    ) -> None:
        leader = cluster.leader()
        leader.call("ACL", "SETUSER", "team", "on", ">secret", "~*", "+@all", "max-commands=20")
        client = logged_in(stack, leader, "team")
        client.call("LOCK.ACQUIRE", "kept", "me")
        assert is_rate_limited(client, "GET", "x")
        assert "version" in by_field(client.call("LOCK.RENEW", "kept", "me"))
        assert client.call("LOCK.KEEPALIVE", "me") == 1
        assert is_rate_limited(client, "LOCK.KEEPALIVE", "nobody")
        assert by_field(client.call("LOCK.RELEASE", "kept", "me"))["released"] == 1

    @pytest.mark.parametrize("library", [resplock.Lock, redis.lock.Lock])
    def test_libraries_keep_their_locks_beside_a_loop_of_the_same_user(
        self, cluster: Cluster, stack: ExitStack, library: Any
    ) -> None:
        """They also have to connect, to test their connections, or to load a script."""
        leader = cluster.leader()
        leader.call("ACL", "SETUSER", "team", "on", ">secret", "~*", "+@all", "max-commands=20")
        leader.call("SCRIPT", "FLUSH")
        loop = logged_in(stack, leader, "team")
        client = redis.Redis(leader.host, leader.port, 3, "secret", username="team", protocol=3)
        lock = library(client, "kept", 1.0)
        assert lock.acquire()
        client.connection_pool.disconnect()
        begun = time.monotonic()
        while time.monotonic() - begun < 1.5:
            loop.call("GET", "x")
            if library is redis.lock.Lock and time.monotonic() - begun > 0.5:
                break  # it is not renewed by itself
        assert is_rate_limited(loop, "GET", "x")
        lock.release()
        client.close()

    def test_events_of_other_teams_stay_hidden(self, cluster: Cluster, stack: ExitStack) -> None:
        node = cluster.followers()[0]
        node.call("ACL", "SETUSER", "team", "on", ">secret", "~team:*", "&*", "+@all")
        team = logged_in(stack, node, "team")
        team.call("PSUBSCRIBE", "__lock__:*")
        for key in ("other:5", "team:5"):
            node.call("LOCK.ACQUIRE", key, "me")
        assert team.receive()[2] == b"__lock__:team:5"

    def test_who_holds_a_lock_is_shown_by_the_rules_of_who_asks(
        self, cluster: Cluster, stack: ExitStack
    ) -> None:
        """Whichever nodes they use."""
        leader = cluster.leader()
        one, two, _ = sorted(cluster, key=lambda node: node is leader)
        leader.call("ACL", "SETUSER", "team", "on", ">secret", "~*", "+@all")
        rules = "on", ">secret", "~*", "+lock.get", "+lock.list", "+multi", "+exec"
        leader.call("ACL", "SETUSER", "other", *rules)
        eventually(lambda: all(knows(node, "other") for node in cluster), "the users")
        holder = logged_in(stack, one, "team")
        holder.call("CLIENT", "SETNAME", "importer")
        assert holder.call("SET", "imports", "123f316b890ea5", "NX", "PX", 60_000) == "OK"
        ours = logged_in(stack, two, "team").call("LOCK.GET", "imports")
        asker = logged_in(stack, leader, "other")
        theirs = asker.call("LOCK.GET", "imports")
        for reply in (ours, theirs):
            assert by_field(reply)["user"] == b"team"
            assert by_field(reply)["client_name"] == b"importer"
        assert by_field(ours)["address"].startswith(b"127.")
        assert by_field(theirs)["address"] is None
        asker.call("MULTI")
        asker.call("LOCK.GET", "imports")
        assert by_field(asker.call("EXEC")[0])["address"] is None
        assert by_field(asker.call("LOCK.LIST", "MATCH", "imports")[1][0])["address"] is None

    def test_users_survive_a_restart(self, cluster: Cluster, stack: ExitStack) -> None:
        node = cluster.followers()[0]
        node.call("ACL", "SETUSER", "team", "on", ">secret", "~team:*", "+@all")
        for snapshots in (False, True):
            if snapshots:
                node.call("SAVE")
            node.restart()
            cluster.wait_until_healthy()
            team = logged_in(stack, node, "team")
            assert refusal(team.call("GET", "other")) == "NOPERM"


def test_the_password_of_default_can_be_replaced(cluster: Cluster) -> None:
    """Two valid passwords for a while, and no client is refused."""
    node = cluster.leader()
    try:
        assert node.call("ACL", "SETUSER", "default", ">old", ">new") == "OK"
        for each in cluster:
            for password in ("old", "new"):
                client = redis.Redis(host=each.host, port=each.port, password=password)
                eventually(client.ping)
                client.close()
        with node.wire() as wire:
            assert refusal(wire.call("PING")) == "NOAUTH"
    finally:
        with node.wire(password="new") as wire:
            assert wire.call("ACL", "SETUSER", "default", "nopass") == "OK"


@pytest.mark.timeout(90)
def test_without_a_leader_users_can_still_ask_for_the_state(make_cluster: MakeCluster) -> None:
    """After a restart, too, which is when the runbooks begin with it."""
    cluster = make_cluster(3).start()
    node, *others = cluster
    for words in (("ops", "on", ">secret", "~*", "+@all"), ("default", "off")):
        assert node.call("ACL", "SETUSER", *words) == "OK"
    for other in others:
        other.kill9()
    node.kill9()
    node.spawn()
    asked = [*COMMAND, "status", "--port", str(node.port), "--user", "ops", "--password", "secret"]

    def shows_state() -> bool:
        shown = subprocess.run(asked, capture_output=True, text=True, env=environment({}))
        return "3 nodes, 1 up; no leader is known" in shown.stdout

    eventually(shows_state, "the state")
    with node.wire() as client:
        assert client.call("AUTH", "ops", "secret") == "OK"
        assert refusal(client.call("GET", "k")) == "CLUSTERDOWN"
        assert refusal(client.call("FUNCTION", "DUMP")) == "CLUSTERDOWN"
