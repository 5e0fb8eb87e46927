"""Scripts and transactions that free a lock with a waiter, on a real cluster."""

import pytest
import redis

from tests.framework import certificates
from tests.framework.waiting import eventually
from tests.framework.wire import by_field

REPLACE_VALUE = "redis.call('DEL', KEYS[1]) redis.call('SET', KEYS[1], ARGV[1])"


@pytest.fixture(params=["default", "password-and-tls"])
def clients(request, make_cluster, ports):
    """One redis-py client for each node of a cluster."""
    cluster = make_cluster(3)
    options = {node.id: {"port": node.port} for node in cluster}
    if request.param != "default":
        files = certificates.shared()
        for node in cluster:
            port, node.password = ports.take(), "secret"
            node.options += (f"--tls-port={port}", "--requirepass=secret", *files.flags)
            options[node.id] = {"port": port, "password": "secret", **files.redis_py}
    cluster.start()
    clients = [redis.Redis("127.0.0.1", protocol=3, **each) for each in options.values()]
    yield clients
    for client in clients:
        client.close()


def test_waiter_is_not_granted_lock_that_script_or_transaction_sets_again(clients):
    holder, waiter, observer = clients
    assert holder.set("orders", "first", nx=True)
    blocked = waiter.connection_pool.get_connection()
    blocked.send_command("LOCK.ACQUIRE", "orders", "w", "WAIT", 60_000)

    def waiter_count():
        return observer.execute_command("LOCK.GET", "orders")[b"waiter_count"]

    eventually(waiter_count)
    holder.eval(REPLACE_VALUE, 1, "orders", "second")
    assert (observer.get("orders"), waiter_count()) == (b"second", 1)
    holder.pipeline().delete("orders").set("orders", "third").execute()
    assert (observer.get("orders"), waiter_count()) == (b"third", 1)

    assert holder.pipeline().delete("orders").exists("orders").execute() == [1, 0]
    assert blocked.read_response()[b"status"] == b"granted"
    assert observer.get("orders") == b"w"


def test_lock_command_in_transaction_does_not_expose_grant_to_later_writes(cluster):
    cluster.wait_for_newest_level()
    with cluster.leader().wire() as holder, cluster.followers()[0].wire() as waiter:
        holder.call("LOCK.ACQUIRE", "job", "a")
        waiter.send("LOCK.ACQUIRE", "job", "b", "WAIT", 60_000)
        eventually(lambda: holder.map("LOCK.GET", "job")["waiter_count"])

        steps = ("DEL", "job"), ("LOCK.RENEW", "other", "a"), ("SET", "job", "a", "PX", 60_000)
        holder.pipeline(("MULTI",), *steps, ("EXEC",))
        info = holder.map("LOCK.GET", "job")
        assert (info["owner"], info["waiter_count"]) == (b"a", 1)

        steps = ("LOCK.RELEASE", "job", "a"), ("DEL", "job")
        released, deleted = holder.pipeline(("MULTI",), *steps, ("EXEC",))[-1]
        assert (by_field(released)["promoted"], deleted) == (b"b", 0)
        assert by_field(waiter.receive())["status"] == b"granted"
        assert holder.call("GET", "job") == b"b"
