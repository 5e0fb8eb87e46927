"""ACL users in a cluster: a change takes effect on every node, immediately and permanently."""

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
from tests import ROOT
from tests.framework import pages
from tests.framework.cluster import Cluster, paused
from tests.framework.fixtures import MakeCluster
from tests.framework.pages import documented_acl_rules
from tests.framework.process import COMMAND, environment
from tests.framework.waiting import eventually
from tests.framework.wire import ConnectionClosed, ErrorReply, Wire, by_field


def error_code(reply: Any) -> str:
    assert isinstance(reply, ErrorReply), reply
    return reply.code


def is_rate_limited(client: Wire, *words: str) -> bool:
    """Whether a burst of this command gets BUSY. A single command can succeed after a refill."""
    replies = (client.call(*words) for _ in range(200))
    return any(isinstance(reply, ErrorReply) and reply.code == "BUSY" for reply in replies)


def has_user(node: Any, user: str) -> bool:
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

    def test_setuser_on_any_node_applies_on_all(self, cluster: Cluster, stack: ExitStack) -> None:
        for number, node in enumerate(cluster):
            assert node.call("ACL", "SETUSER", "team", "on", f">pw{number}", "~a*", "+@all") == "OK"
            for other in cluster:
                eventually(partial(agree_about, node, other, "team"))
                logged_in(stack, other, "team", f"pw{number}")
        assert len(by_field(node.call("ACL", "GETUSER", "team"))["passwords"]) == 3

    def test_user_can_access_only_own_key_prefix(self, cluster: Cluster, stack: ExitStack) -> None:
        admin = cluster.leader()
        admin.call("ACL", "SETUSER", "team", "on", ">secret", "~team:*", "&*", "+@all")
        admin.call("LOCK.ACQUIRE", "other:1", "somebody", "TTL", 0)
        for node in cluster:
            eventually(partial(has_user, node, "team"))
            team = logged_in(stack, node, "team")
            assert by_field(team.call("LOCK.ACQUIRE", "team:1", "me"))["status"] == b"granted"
            assert error_code(team.call("LOCK.ACQUIRE", "other:1", "me")) == "NOPERM"
            assert by_field(team.call("LOCK.RELEASE", "team:1", "me"))["released"] == 1
            assert error_code(team.call("LOCK.BREAK", "other:1")) == "NOPERM"
            assert error_code(team.call("LOCK.GET", "other:1")) == "NOPERM"
            assert error_code(team.call("DEL", "team:1", "other:1")) == "NOPERM"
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
    def test_documented_user_can_use_every_client_type(
        self, cluster: Cluster, stack: ExitStack, protocol: int
    ) -> None:
        """No library sends a command that the documented rules deny."""
        leader = cluster.leader()
        leader.call("ACL", "LOG", "RESET")
        leader.call("ACL", "SETUSER", "team", *documented_acl_rules("users.md", "shipping"))
        for node in cluster:
            eventually(partial(has_user, node, "team"))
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

    def test_documented_rotation_shows_old_password_on_any_node(
        self, cluster: Cluster, stack: ExitStack
    ) -> None:
        examples = pages.read((ROOT / "docs" / "users.md").read_text()).examples
        leader = cluster.leader()

        def run_step(part: str) -> list[str]:
            [command] = (each.command for each in examples if part in each.command)
            command = command.replace("7379", str(leader.port))
            return subprocess.check_output(command, shell=True, text=True).split()

        def connect(node: Any, password: str) -> Wire:
            wire = stack.enter_context(node.wire())
            eventually(lambda: wire.call("AUTH", "shipping", password) == "OK")
            return wire

        run_step("ACL SETUSER shipping on")
        stack.callback(leader.call, "ACL", "DELUSER", "shipping")
        old = [connect(node, "a-password") for node in cluster]
        run_step("'>a-new-password'")
        assert run_step("CLIENT LIST") == ["3", "auth=password-1"]
        for node in cluster:
            connect(node, "a-new-password")
        assert run_step("CLIENT LIST") == ["3", "auth=password-1", "3", "auth=password-2"]
        for wire in old:
            assert wire.call("QUIT") == "OK"
        eventually(lambda: run_step("CLIENT LIST") == ["3", "auth=password-2"])
        connect(cluster.followers()[0], "a-password")  # a client that was overlooked
        run_step("'<a-password'")
        expected = ["3", "auth=password-1", "1", "auth=revoked"]
        eventually(lambda: run_step("CLIENT LIST") == expected)

    def test_revocation_and_deluser_take_effect_on_all_nodes(
        self, cluster: Cluster, stack: ExitStack
    ) -> None:
        leader = cluster.leader()
        for _ in range(20):
            leader.call("ACL", "SETUSER", "team", "on", ">secret", "~*", "+@all")
            leader.call("SET", "revoked", "0")
            clients = []
            for node in cluster:
                eventually(partial(has_user, node, "team"))
                clients.append(logged_in(stack, node, "team"))
            leader.call("ACL", "SETUSER", "team", "-incr")
            for client in clients:
                client.send("INCR", "revoked")
            for client in clients:
                assert error_code(client.receive()) in ("NOPERM", "BUSY")
            assert leader.call("GET", "revoked") == b"0"
            leader.call("ACL", "DELUSER", "team")
            for client in clients:
                with pytest.raises(ConnectionClosed):
                    ping_until_closed(client)

    def test_password_change_does_not_fail_in_flight_commands(
        self, cluster: Cluster, stack: ExitStack
    ) -> None:
        leader = cluster.leader()
        leader.call("ACL", "SETUSER", "team", "on", ">secret", "~team:*", "+@all")
        clients = []
        for node in cluster:
            eventually(partial(has_user, node, "team"))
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

    def test_rule_change_does_not_fail_still_allowed_commands(
        self, cluster: Cluster, stack: ExitStack
    ) -> None:
        """In-flight commands are checked again against the new rules."""
        leader = cluster.leader()
        leader.call("ACL", "SETUSER", "team", "on", ">secret", "~team:*", "+@all")
        clients = []
        for node in cluster:
            eventually(partial(has_user, node, "team"))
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

    def test_release_script_survives_loss_of_unrestricted_access(
        self, cluster: Cluster, stack: ExitStack
    ) -> None:
        """A script's log entry names its user only if that user is restricted, so this changes mid-flight."""
        leader = cluster.leader()
        leader.call("ACL", "SETUSER", "team", "on", ">secret", "~*", "&*", "+@all")
        clients = []
        for node in cluster:
            eventually(partial(has_user, node, "team"))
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

    def test_recreated_user_loses_old_clients(self, cluster: Cluster, stack: ExitStack) -> None:
        """This holds even on a node that applies both changes in one batch."""
        leader, follower = cluster.leader(), cluster.followers()[0]
        leader.call("ACL", "SETUSER", "team", "on", ">secret", "~*", "+@all")
        eventually(partial(has_user, follower, "team"))
        client = logged_in(stack, follower, "team")
        with paused(follower):
            leader.call("ACL", "DELUSER", "team")
            leader.call("ACL", "SETUSER", "team", "on", ">new", "~*", "+@all")
        with pytest.raises(ConnectionClosed):
            ping_until_closed(client)

    def test_waiter_is_disconnected_when_permission_is_revoked(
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

    def test_rate_limit_allows_renew_and_release(self, cluster: Cluster, stack: ExitStack) -> None:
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
    def test_lock_libraries_keep_lock_while_user_is_rate_limited(
        self, cluster: Cluster, stack: ExitStack, library: Any
    ) -> None:
        """They also have to reconnect, check their connections, or load a script."""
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
                break  # redis-py's Lock does not renew itself
        assert is_rate_limited(loop, "GET", "x")
        lock.release()
        client.close()

    def test_events_of_forbidden_keys_are_hidden(self, cluster: Cluster, stack: ExitStack) -> None:
        node = cluster.followers()[0]
        node.call("ACL", "SETUSER", "team", "on", ">secret", "~team:*", "&*", "+@all")
        team = logged_in(stack, node, "team")
        team.call("PSUBSCRIBE", "__lock__:*")
        for key in ("other:5", "team:5"):
            node.call("LOCK.ACQUIRE", key, "me")
        assert team.receive()[2] == b"__lock__:team:5"

    def test_holder_address_needs_permission(self, cluster: Cluster, stack: ExitStack) -> None:
        leader = cluster.leader()
        one, two, _ = sorted(cluster, key=lambda node: node is leader)
        leader.call("ACL", "SETUSER", "team", "on", ">secret", "~*", "+@all")
        rules = "on", ">secret", "~*", "+lock.get", "+lock.list", "+multi", "+exec"
        leader.call("ACL", "SETUSER", "other", *rules)
        eventually(lambda: all(has_user(node, "other") for node in cluster), "the users")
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

    def test_users_survive_restart(self, cluster: Cluster, stack: ExitStack) -> None:
        node = cluster.followers()[0]
        node.call("ACL", "SETUSER", "team", "on", ">secret", "~team:*", "+@all")
        for snapshots in (False, True):
            if snapshots:
                node.call("SAVE")
            node.restart()
            cluster.wait_until_healthy()
            team = logged_in(stack, node, "team")
            assert error_code(team.call("GET", "other")) == "NOPERM"


def test_default_user_accepts_two_passwords_for_rotation(cluster: Cluster) -> None:
    node = cluster.leader()
    try:
        assert node.call("ACL", "SETUSER", "default", ">old", ">new") == "OK"
        for each in cluster:
            for password in ("old", "new"):
                client = redis.Redis(host=each.host, port=each.port, password=password)
                eventually(client.ping)
                client.close()
        with node.wire() as wire:
            assert error_code(wire.call("PING")) == "NOAUTH"
    finally:
        with node.wire(password="new") as wire:
            assert wire.call("ACL", "SETUSER", "default", "nopass") == "OK"


@pytest.mark.timeout(90)
def test_user_can_log_in_and_get_status_without_leader(make_cluster: MakeCluster) -> None:
    """The runbooks start with this step, so it must also work right after a restart."""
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
        assert error_code(client.call("GET", "k")) == "CLUSTERDOWN"
        assert error_code(client.call("FUNCTION", "DUMP")) == "CLUSTERDOWN"


def test_client_kill_checks_keys_of_connections_on_other_nodes(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(2, "--election-timeout-ms=2000").start()
    here, there = cluster.followers()[0], cluster.leader()
    assert here.call_when_available("ACL", "SETUSER", "u", "on", ">pw", "~own", "+@all") == "OK"
    with here.wire() as killer, there.wire() as own, there.wire() as other:
        assert killer.call("AUTH", "u", "pw") == "OK"
        counts = []
        for key, holder in (("own", own), ("other", other)):
            holder.call("LOCK.ACQUIRE", key, "me", "ONCLOSE", "RELEASE")
            counts.append(killer.call("CLIENT", "KILL", "ID", holder.call("CLIENT", "ID")))
        assert counts == [1, 0]
        assert other.call("EXISTS", "other") == 1


def test_handshake_on_restarted_node_without_leader_selects_database(
    make_cluster: MakeCluster,
) -> None:
    cluster = make_cluster().start()
    cluster.wait_for_newest_level()
    node, *others = cluster
    assert node.call("ACL", "SETUSER", "app", "on", ">secret", "~*", "&*", "+@all") == "OK"
    handshake = ("AUTH", "app", "secret"), ("SELECT", 3)
    with node.wire() as holder:
        assert holder.pipeline(*handshake, ("SET", "job", "holder", "NX")) == ["OK"] * 3
    for each in cluster:
        each.kill9()
    node.spawn()
    eventually(node.status)
    with node.wire() as rival, node.wire() as subscriber:
        assert rival.pipeline(*handshake) == ["OK"] * 2
        assert error_code(subscriber.call("SUBSCRIBE", "__lock__:job")) == "CLUSTERDOWN"
        assert subscriber.receive_until_closed() == []
        cluster.start_nodes(*others)
        node.call_when_available("GET", "job")
        assert rival.call("SET", "job", "rival", "NX") is None
