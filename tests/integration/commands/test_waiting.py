"""Wait queues on real servers: grant order, disconnects, and node or leader failures."""

import select
import signal
import threading
from collections.abc import Iterator, Sequence
from typing import Any

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from resplock import limits
from tests.framework.cluster import ELECTION_TIMEOUT_MS, Cluster, ClusterNode, paused
from tests.framework.fixtures import MakeCluster
from tests.framework.process import ServerProcess
from tests.framework.waiting import eventually, now_ms
from tests.framework.wire import ConnectionClosed, ErrorReply, Wire, by_field

WAIT = ("WAIT", 60_000)
ONCLOSE = ("ONCLOSE", "RELEASE")
GONE_MS_MAX = limits.NODE_GONE_MS + 4 * ELECTION_TIMEOUT_MS + 2_000
"""Within so long what was attached to a node that is killed has ended, on a busy machine."""


_opened: list[Wire] = []


@pytest.fixture(autouse=True)
def close_all() -> Iterator[None]:
    yield
    while _opened:
        _opened.pop().close()


def send_acquire(node: ServerProcess, key: str, owner: str, *more: object) -> Wire:
    """Open a connection and send LOCK.ACQUIRE, without reading the reply."""
    wire = node.wire()
    _opened.append(wire)
    wire.send("LOCK.ACQUIRE", key, owner, *more)
    return wire


def read_reply(wire: Wire) -> dict[str, Any]:
    reply = wire.receive()
    assert not isinstance(reply, ErrorReply), reply
    return by_field(reply)


def take(node: ServerProcess, key: str, owner: str, *more: object) -> Wire:
    """Acquire the lock on a new connection, and return the connection."""
    wire = send_acquire(node, key, owner, *more)
    assert read_reply(wire)["status"] == b"granted"
    return wire


def release(node: ServerProcess, key: str, owner: str) -> Any:
    """Release the lock, and return the promoted waiter's owner, if any."""
    with node.wire() as wire:
        return wire.map("LOCK.RELEASE", key, owner)["promoted"]


def info(node: ServerProcess, key: str) -> dict[str, Any]:
    with node.wire(protocol=3) as wire:
        reply = wire.call("LOCK.GET", key, "WAITERS")
    return by_field(reply) if reply is not None else {}


def owner(node: ServerProcess, key: str) -> Any:
    return info(node, key).get("owner")


def queue(node: ServerProcess, key: str) -> list[bytes]:
    """Return the owners of the waiters, in queue order."""
    return [by_field(waiter)["owner"] for waiter in info(node, key).get("waiters", [])]


def count(node: ServerProcess, key: str) -> int:
    """Return the number of waiters."""
    with node.wire() as wire:
        return int(wire.map("LOCK.GET", key)["waiter_count"])


def wait_for_queue(node: ServerProcess, key: str, *owners: str) -> None:
    expected = [each.encode() for each in owners]
    eventually(lambda: queue(node, key) == expected, f"{owners} in line, not {queue(node, key)}")


def readable(wires: Sequence[Wire]) -> list[Wire]:
    poll = select.poll()
    by_number = {wire.fileno(): wire for wire in wires}
    for number in by_number:
        poll.register(number, select.POLLIN)
    return [by_number[number] for number, _ in poll.poll(0)]


# --- one node ------------------------------------------------------------------------------------


def test_waiters_are_granted_by_priority_then_fifo(server: ServerProcess) -> None:
    take(server, "fifo", "a")
    waiting = {name: send_acquire(server, "fifo", name, *WAIT) for name in ("b",)}
    wait_for_queue(server, "fifo", "b")
    waiting["c"] = send_acquire(server, "fifo", "c", *WAIT)
    wait_for_queue(server, "fifo", "b", "c")
    waiting["urgent"] = send_acquire(server, "fifo", "urgent", *WAIT, "PRIORITY", 5)
    wait_for_queue(server, "fifo", "urgent", "b", "c")
    versions = []
    for holder, following in (("a", "urgent"), ("urgent", "b"), ("b", "c")):
        assert release(server, "fifo", holder) == following.encode()
        granted = read_reply(waiting[following])
        assert granted["status"] == b"granted"
        versions.append(granted["version"])
    assert versions == sorted(set(versions))


def test_wait_times_out_on_idle_server(server: ServerProcess) -> None:
    take(server, "out", "a")
    began = now_ms()
    timeout = read_reply(send_acquire(server, "out", "b", "WAIT", 300))
    assert now_ms() - began >= 290
    assert timeout["status"] == b"timeout"
    assert timeout["owner"] == b"a"


def test_commands_pipelined_after_wait_run_after_grant(server: ServerProcess) -> None:
    take(server, "behind", "a")
    wire = send_acquire(server, "behind", "b", *WAIT)
    wire.send("LOCK.RELEASE", "behind", "b")
    wire.send("PING")
    wait_for_queue(server, "behind", "b")
    assert not readable([wire])
    release(server, "behind", "a")
    assert read_reply(wire)["status"] == b"granted"
    assert by_field(wire.receive())["released"] == 1
    assert wire.receive() == "PONG"


@pytest.mark.parametrize("how", ["closes", "shuts its side", "is killed"])
def test_disconnected_waiter_leaves_queue(server: ServerProcess, how: str) -> None:
    key = f"gone-{how}"
    take(server, key, "a")
    leaver = send_acquire(server, key, "b", *WAIT)
    wait_for_queue(server, key, "b")
    stayer = send_acquire(server, key, "c", *WAIT)
    wait_for_queue(server, key, "b", "c")
    match how:
        case "closes":
            leaver.close()
        case "shuts its side":
            leaver.shutdown_write()
        case _:
            [line] = [
                line
                for line in server.call("CLIENT", "LIST").decode().splitlines()
                if f":{leaver.port} " in line
            ]
            id = dict(pair.split("=", 1) for pair in line.split())["id"]
            assert server.call("CLIENT", "KILL", "ID", id) == 1
    wait_for_queue(server, key, "c")
    assert release(server, key, "a") == b"c"
    assert read_reply(stayer)["status"] == b"granted"


def test_client_unblock_ends_wait_with_timeout_or_error(server: ServerProcess) -> None:
    take(server, "unblock", "a")
    with server.wire() as one, server.wire() as two:
        for wire, name in ((one, "one"), (two, "two")):
            id = wire.call("CLIENT", "ID")
            wire.send("LOCK.ACQUIRE", "unblock", name, *WAIT)
            wait_for_queue(server, "unblock", name)
            assert " flags=b " in server.call("CLIENT", "LIST", "ID", id).decode()
            assert b"blocked_clients:1\r\n" in server.call("INFO", "clients")
            how = ["ERROR"] if wire is two else []
            assert server.call("CLIENT", "UNBLOCK", id, *how) == 1
            assert server.call("CLIENT", "UNBLOCK", id) == 0
            wait_for_queue(server, "unblock")
        assert read_reply(one)["status"] == b"timeout"
        assert two.receive().code == "UNBLOCKED"
        assert one.call("PING") == two.call("PING") == "PONG"


def test_second_wait_by_same_owner_takes_over_queue_position(server: ServerProcess) -> None:
    take(server, "again", "a")
    first = send_acquire(server, "again", "b", *WAIT, "REQUEST", "again-1")
    wait_for_queue(server, "again", "b")
    other = send_acquire(server, "again", "c", *WAIT)
    wait_for_queue(server, "again", "b", "c")
    second = send_acquire(server, "again", "b", *WAIT, "REQUEST", "again-2")
    assert first.receive().code == "UNBLOCKED"
    assert queue(server, "again") == [b"b", b"c"]
    third = send_acquire(server, "again", "b", *WAIT, "REQUEST", "again-2")
    assert second.receive().code == "INDOUBT", "one of the two asks has come late"
    assert queue(server, "again") == [b"b", b"c"]
    release(server, "again", "a")
    assert read_reply(third)["status"] == b"granted"
    assert not readable([other])


def test_waiter_with_request_id_keeps_position_after_disconnect(server: ServerProcess) -> None:
    take(server, "back", "a")
    send_acquire(server, "back", "b", *WAIT, "REQUEST", "back-1").close()
    wait_for_queue(server, "back", "b")
    late = send_acquire(server, "back", "c", *WAIT)
    wait_for_queue(server, "back", "b", "c")
    assert release(server, "back", "a") == b"b"
    granted = read_reply(send_acquire(server, "back", "b", *WAIT, "REQUEST", "back-1"))
    assert granted["status"] == b"granted"
    assert not readable([late])


def test_retry_after_read_timeout_keeps_queue_position(server: ServerProcess) -> None:
    """The client reconnects and repeats the command, as many libraries do automatically."""
    take(server, "patience", "a")

    def waiters() -> list[tuple[Any, Any]]:
        with server.wire() as wire:
            found = wire.map("LOCK.GET", "patience", "WAITERS")["waiters"]
        places = [by_field(each) for each in found]
        return [(each["owner"], each["client_id"]) for each in places]

    def wait() -> None:
        retry = Retry(NoBackoff(), 100)
        with redis.Redis(port=server.port, socket_timeout=0.2, retry=retry) as client:
            words = ("LOCK.ACQUIRE", "patience", "first", *WAIT, "REQUEST", "patience-1")
            replies.append(client.execute_command(*words))

    replies: list[Any] = []
    thread = threading.Thread(target=wait)
    thread.start()
    eventually(lambda: len(waiters()) == 1)
    late = send_acquire(server, "patience", "second", *WAIT)
    eventually(lambda: len(waiters()) == 2)
    former = waiters()[0]
    eventually(lambda: waiters()[0][1] not in (None, former[1]))
    assert [owner for owner, _ in waiters()] == [b"first", b"second"]
    assert release(server, "patience", "a") == b"first"
    thread.join(20)
    assert by_field(replies[0])["status"] == b"granted"
    assert release(server, "patience", "first") == b"second"
    assert read_reply(late)["status"] == b"granted"


def test_disconnect_releases_only_onclose_release_locks(server: ServerProcess) -> None:
    holder = take(server, "close", "a", "TTL", 0, *ONCLOSE)
    kept = take(server, "close-kept", "a", "TTL", 0, "ONCLOSE", "KEEP")
    waiter = send_acquire(server, "close", "b", *WAIT)
    wait_for_queue(server, "close", "b")
    holder.close()
    kept.close()
    assert read_reply(waiter)["status"] == b"granted"
    assert owner(server, "close-kept") == b"a"


def test_each_release_wakes_exactly_one_of_1000_waiters(own_server: ServerProcess) -> None:
    server, waiters = own_server, []
    take(server, "many", "w-1")
    for number in range(1_000):
        waiters.append(send_acquire(server, "many", f"w{number}", *WAIT))
        if number % 100 == 99:
            eventually(lambda: count(server, "many") == len(waiters))
    order = {}
    with server.wire() as wire:
        previous = "w-1"
        for _ in range(len(waiters)):
            promoted = wire.map("LOCK.RELEASE", "many", previous)["promoted"]
            previous = promoted.decode()
            waiter = waiters[int(previous[1:])]
            order[previous] = read_reply(waiter)["version"]
            waiter.close()
            if len(order) % 50 == 0:
                left = [each for number, each in enumerate(waiters) if f"w{number}" not in order]
                assert readable(left) == []
    assert len(order) == len(waiters)
    assert list(order.values()) == sorted(order.values())
    for waiter in waiters:
        waiter.close()


def test_shutdown_replies_indoubt_to_waiters(own_server: ServerProcess) -> None:
    server = own_server
    take(server, "a", "me")
    waiters = [send_acquire(server, "a", f"w{number}", *WAIT) for number in range(20)]
    eventually(lambda: count(server, "a") == len(waiters))
    assert server.terminate() == 0
    for waiter in waiters:
        [refusal] = waiter.receive_until_closed()
        assert refusal.startswith("INDOUBT this node is shutting down")


def test_restart_keeps_only_waiters_with_request_id(own_server: ServerProcess) -> None:
    server = own_server
    take(server, "a", "me", "TTL", 0)
    take(server, "tied", "me", "TTL", 0, *ONCLOSE)
    send_acquire(server, "a", "gone", *WAIT)
    wait_for_queue(server, "a", "gone")
    send_acquire(server, "a", "back", *WAIT, "REQUEST", "r1")
    wait_for_queue(server, "a", "gone", "back")
    server.restart()
    wait_for_queue(server, "a", "back")
    assert owner(server, "tied") is None
    assert release(server, "a", "me") == b"back"
    again = read_reply(send_acquire(server, "a", "back", *WAIT, "REQUEST", "r1"))
    assert again["status"] == b"granted"


# --- three nodes ---------------------------------------------------------------------------------


def test_waiters_on_all_nodes_are_granted_in_order(cluster: Cluster) -> None:
    leader = cluster.leader()
    take(leader, "each", "holder")
    waiting: list[tuple[str, Wire]] = []
    for node in [*cluster, *cluster]:
        name = f"{node.id}-{len(waiting)}"
        waiting.append((name, send_acquire(node, "each", name, *WAIT)))
        wait_for_queue(leader, "each", *(each for each, _ in waiting))
    holder, versions = "holder", []
    for name, wire in waiting:
        for node in cluster:
            eventually(lambda node=node: owner(node, "each"), "a leader")
        assert release(cluster["n2"], "each", holder) == name.encode()
        versions.append(read_reply(wire)["version"])
        holder = name
    assert versions == sorted(set(versions))


def test_queue_positions_survive_leader_failover(cluster: Cluster) -> None:
    """A waiter on the killed leader repeats its request. Waiters on followers do nothing."""
    leader, (one, two) = cluster.leader(), cluster.followers()
    take(one, "killed", "holder", "TTL", 0)
    first = send_acquire(leader, "killed", "first", *WAIT, "REQUEST", "killed-1")
    wait_for_queue(one, "killed", "first")
    second = send_acquire(one, "killed", "second", *WAIT)
    wait_for_queue(one, "killed", "first", "second")
    third = send_acquire(two, "killed", "third", *WAIT)
    wait_for_queue(one, "killed", "first", "second", "third")
    leader.kill9()
    with pytest.raises(ConnectionClosed):
        first.receive()
    new = cluster.leader()
    again = send_acquire(new, "killed", "first", *WAIT, "REQUEST", "killed-1")
    wait_for_queue(new, "killed", "first", "second", "third")
    versions = []
    for holder, wire in (("holder", again), ("first", second), ("second", third)):
        release(new, "killed", holder)
        granted = read_reply(wire)
        assert granted["status"] == b"granted"
        versions.append(granted["version"])
    assert versions == sorted(set(versions))


def test_retry_returns_grant_made_while_client_was_away(cluster: Cluster) -> None:
    leader, (one, two) = cluster.leader(), cluster.followers()
    take(one, "away", "holder", "TTL", 0)
    send_acquire(leader, "away", "first", *WAIT, "REQUEST", "away-1")
    wait_for_queue(one, "away", "first")
    leader.kill9()
    new = cluster.leader()
    assert release(two, "away", "holder") == b"first"
    granted = read_reply(
        send_acquire(one if new is two else two, "away", "first", *WAIT, "REQUEST", "away-1")
    )
    assert granted["status"] == b"granted"
    assert info(new, "away")["version"] == granted["version"]


@pytest.mark.timing
def test_killed_follower_loses_onclose_locks_and_waiters(cluster: Cluster) -> None:
    leader, (victim, other) = cluster.leader(), cluster.followers()
    take(victim, "node", "tied", "TTL", 0, *ONCLOSE)
    send_acquire(victim, "node", "gone", *WAIT)
    wait_for_queue(leader, "node", "gone")
    waiter = send_acquire(other, "node", "next", *WAIT)
    wait_for_queue(leader, "node", "gone", "next")
    victim.kill9()
    began = now_ms()
    assert read_reply(waiter)["status"] == b"granted"
    assert limits.NODE_GONE_MS - 500 <= now_ms() - began <= GONE_MS_MAX
    assert queue(leader, "node") == []


@pytest.mark.parametrize("leads", [True, False])
def test_paused_node_loses_onclose_locks(cluster: Cluster, leads: bool) -> None:
    """When the node resumes, it closes the holders' connections."""
    leader, (follower, other) = cluster.leader(), cluster.followers()
    victim = leader if leads else follower
    tied = take(victim, f"hang-{leads}", "tied", "TTL", 0, *ONCLOSE)
    waiter = send_acquire(other, f"hang-{leads}", "next", *WAIT)
    wait_for_queue(other, f"hang-{leads}", "next")
    with paused(victim):
        assert read_reply(waiter)["status"] == b"granted"
    with pytest.raises(ConnectionClosed):
        tied.receive()


def test_killed_leader_loses_onclose_locks(cluster: Cluster) -> None:
    leader, (other, _) = cluster.leader(), cluster.followers()
    take(leader, "head", "tied", "TTL", 0, *ONCLOSE)
    waiter = send_acquire(other, "head", "next", *WAIT)
    wait_for_queue(other, "head", "next")
    leader.kill9()
    assert read_reply(waiter)["status"] == b"granted"


def test_quickly_restarted_node_loses_onclose_locks(cluster: Cluster) -> None:
    leader, (victim, _) = cluster.leader(), cluster.followers()
    take(victim, "life", "former", "TTL", 0, *ONCLOSE)
    victim.kill9()
    cluster.start_nodes(victim)
    present = send_acquire(victim, "life", "present", "TTL", 0, *WAIT, *ONCLOSE)
    assert read_reply(present)["status"] == b"granted"
    assert owner(leader, "life") == b"present"
    cluster.wait_until_healthy()
    assert present.call("PING") == "PONG"


def test_disconnect_from_follower_cancels_wait_and_releases_lock(cluster: Cluster) -> None:
    leader, (one, two) = cluster.leader(), cluster.followers()
    holder = take(one, "leave", "tied", "TTL", 0, *ONCLOSE)
    leaver = send_acquire(one, "leave", "gone", *WAIT)
    wait_for_queue(leader, "leave", "gone")
    waiter = send_acquire(two, "leave", "next", *WAIT)
    wait_for_queue(leader, "leave", "gone", "next")
    leaver.close()
    wait_for_queue(leader, "leave", "next")
    holder.close()
    assert read_reply(waiter)["status"] == b"granted"


def test_disconnect_without_leader_releases_lock_after_election(cluster: Cluster) -> None:
    leader, (one, two) = cluster.leader(), cluster.followers()
    holder = take(one, "lost", "tied", "TTL", 0, *ONCLOSE)
    leader.kill9()
    two.pause()
    holder.close()
    two.resume()
    new = cluster.leader()
    eventually(lambda: owner(new, "lost") is None, "the hold ends")


def test_isolated_node_closes_connections_with_onclose_locks(make_cluster: MakeCluster) -> None:
    """The leader will release these locks, so their holders must not continue to use them."""
    cluster = make_cluster().start()
    leader, (one, two) = cluster.leader(), cluster.followers()
    tied = take(one, "cut", "tied", "TTL", 0, *ONCLOSE)
    kept = take(one, "cut-kept", "kept", "TTL", 0)
    leader.pause()
    two.pause()
    with pytest.raises(ConnectionClosed):
        tied.receive()
    assert kept.call("PING") == "PONG"
    leader.resume()
    two.resume()


@pytest.mark.timing
def test_stopping_leader_replies_indoubt_to_its_waiters(cluster: Cluster) -> None:
    """A client that repeats its REQUEST on another node keeps its queue position. Other clients lose it."""
    leader, (one, two) = cluster.leader(), cluster.followers()
    take(one, "stop", "holder", "TTL", 0)
    first = send_acquire(leader, "stop", "first", *WAIT, "REQUEST", "stop-1")
    wait_for_queue(one, "stop", "first")
    gone = send_acquire(leader, "stop", "gone", *WAIT)
    wait_for_queue(one, "stop", "first", "gone")
    last = send_acquire(two, "stop", "last", *WAIT)
    wait_for_queue(one, "stop", "first", "gone", "last")
    began = now_ms()
    leader.signal(signal.SIGTERM)
    for wire in (first, gone):
        [refusal] = wire.receive_until_closed()
        assert refusal.code == "INDOUBT"
    assert leader.wait() == 0
    wait_for_queue(one, "stop", "first", "last")
    assert now_ms() - began < limits.NODE_GONE_MS, "it has said so itself"
    again = send_acquire(one, "stop", "first", *WAIT, "REQUEST", "stop-1")
    assert release(two, "stop", "holder") == b"first"
    assert read_reply(again)["status"] == b"granted"
    assert release(two, "stop", "first") == b"last"
    assert read_reply(last)["status"] == b"granted"


def test_client_unblock_works_on_follower(cluster: Cluster) -> None:
    leader, (one, _) = cluster.leader(), cluster.followers()
    take(leader, "unblock", "holder")
    with one.wire() as wire:
        id = wire.call("CLIENT", "ID")
        wire.send("LOCK.ACQUIRE", "unblock", "b", *WAIT)
        wait_for_queue(leader, "unblock", "b")
        assert one.call("CLIENT", "UNBLOCK", id, "ERROR") == 1
        assert wire.receive().code == "UNBLOCKED"


def leads(node: ClusterNode) -> bool:
    status = node.status()
    return status is not None and status["role"] == "leader"


def test_queue_order_survives_leadership_transfers(cluster: Cluster) -> None:
    take(cluster.leader(), "chain", "w-1", "TTL", 0)
    nodes, waiting = list(cluster), []
    for number in range(40):
        name = f"w{number}"
        waiting.append(send_acquire(nodes[number % 3], "chain", name, *WAIT, "TTL", 0))
        eventually(lambda: count(nodes[0], "chain") == len(waiting), "a place in line")
    versions = []
    for number, wire in enumerate(waiting):
        if number % 10 == 5:
            old = cluster.leader()
            nodes[0].call("RAFT.TRANSFER")
            eventually(lambda old=old: not leads(old), "another leader")
            cluster.leader()
        assert release(nodes[number % 3], "chain", f"w{number - 1}") == b"w%d" % number
        versions.append(read_reply(wire)["version"])
    assert versions == sorted(set(versions))


# --- HELLO 3 ASYNCWAIT ---------------------------------------------------------------------------


def async_wire(node: ServerProcess, *login: str) -> Wire:
    wire = node.wire()
    _opened.append(wire)
    assert wire.map("HELLO", 3, *login, "ASYNCWAIT")["proto"] == 3
    return wire


def start_wait(wire: Wire, key: str, owner: str) -> None:
    assert wire.call("LOCK.ACQUIRE", key, owner, *WAIT, "REQUEST", "r") == "WAITING"


def pushed(wire: Wire, owner: str) -> Any:
    kind, pushed_owner, request, reply = wire.receive()
    assert (kind, pushed_owner, request) == (b"wait", owner.encode(), b"r")
    return reply


def test_pipelined_script_sees_earlier_async_wait(cluster: Cluster) -> None:
    for node in cluster:
        key = f"ordered/{node.id}"
        wire = async_wire(node)
        waiting, push = wire.pipeline(
            ("LOCK.ACQUIRE", key, "a", *WAIT),
            ("EVAL_RO", "return redis.call('GET', KEYS[1])", 1, key),
        )
        assert (waiting, wire.receive()) == ("WAITING", b"a")
        assert by_field(push[3])["status"] == b"granted"


def test_async_waits_share_a_connection_and_resume_on_another_node(cluster: Cluster) -> None:
    leader, follower = cluster.leader(), cluster.followers()[0]
    take(leader, "async", "a")
    wire = async_wire(follower)
    for name in ("b", "c", "d", "e"):
        start_wait(wire, "async", name)
    wait_for_queue(leader, "async", "b", "c", "d", "e")
    release(leader, "async", "a")
    assert by_field(pushed(wire, "b"))["status"] == b"granted"
    with leader.wire() as other:
        assert other.call("LOCK.CANCEL", "async", "d", "REQUEST", "r") == 1
    assert pushed(wire, "d").code == "UNBLOCKED"

    wire.close()
    wire = async_wire(leader)
    start_wait(wire, "async", "e")
    start_wait(wire, "async", "c")
    release(leader, "async", "b")
    assert by_field(pushed(wire, "c"))["status"] == b"granted"
    assert queue(leader, "async") == [b"e"]


def test_async_waits_report_deadlock_and_end_like_blocked_ones(server: ServerProcess) -> None:
    take(server, "async-x", "a")
    take(server, "async-y", "b")
    wire = async_wire(server)
    start_wait(wire, "async-y", "a")
    start_wait(wire, "async-x", "b")
    assert pushed(wire, "b").code == "DEADLOCK"
    assert wire.call("LOCK.MACQUIRE", 2, "async-y", "async-z", "c", *WAIT) == "WAITING"
    wait_for_queue(server, "async-y", "a", "c")
    with server.wire() as other:
        assert other.call("CLIENT", "UNBLOCK", wire.call("CLIENT", "ID")) == 1
    assert by_field(pushed(wire, "a"))["status"] == b"timeout"
    wire.close()
    wait_for_queue(server, "async-y")


def test_async_wait_needs_only_permission_to_acquire(own_server: ServerProcess) -> None:
    admin = take(own_server, "k", "a")
    admin.call("ACL", "SETUSER", "u", "on", ">pw", "~k", "~other", "+lock.acquire", "max-waiters=9")
    wire = async_wire(own_server, "AUTH", "u", "pw")
    assert wire.call("LOCK.ACQUIRE", "denied", "b", *WAIT).code == "NOPERM"
    start_wait(wire, "k", "b")
    wait_for_queue(own_server, "k", "b")
    admin.call("ACL", "SETUSER", "u", "resetkeys", "~k")
    assert wire.map("HELLO", 3)["proto"] == 3
    admin.call("ACL", "SETUSER", "u", "resetkeys", "~other")
    with pytest.raises(ConnectionClosed):
        wire.receive()


def test_async_waits_for_free_lock_respect_max_waiters(own_server: ServerProcess) -> None:
    admin = take(own_server, "unrelated", "a")
    admin.call("ACL", "SETUSER", "u", "on", ">pw", "~*", "+@all", "max-waiters=2")
    wire = async_wire(own_server, "AUTH", "u", "pw")
    requests = [(f"free{number}", "a") for number in range(10)] + [("k", each) for each in "abcdef"]
    with paused(own_server):  # so that the server reads all requests before it applies one
        for key, owner in requests:
            wire.send("LOCK.ACQUIRE", key, owner, *WAIT)
    wait_for_queue(own_server, "k", "b", "c")
    assert admin.call("EXISTS", *(f"free{number}" for number in range(10))) == 10
