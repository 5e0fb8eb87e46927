"""A node reads a waiter's disconnect in the same event loop iteration as the command that ends the wait."""

from functools import partial
from pathlib import Path

import pytest

from tests.framework import certificates
from tests.framework.cluster import paused
from tests.framework.waiting import eventually
from tests.framework.wire import Wire

pytestmark = pytest.mark.parametrize("disconnect", [Wire.close, Wire.reset])

TTL_MS = 600_000
UNCLAIMED_MS = 10_000


@pytest.fixture(params=["plain", "TLS"])
def wires(request, make_cluster, ports):
    """A single node, a waiter's connection to it, and another connection."""
    files, tls_port = certificates.shared(), ports.take()
    node = make_cluster(1, f"--tls-port={tls_port}", *files.flags).start().leader()
    connect = partial(Wire, tls_port, tls=files.context()) if request.param == "TLS" else node.wire
    with connect() as waiter, connect() as other:
        yield node, waiter, other


def race(wires, disconnect, *command):
    node, waiter, other = wires
    status = Path(f"/proc/{node.pid}/status")
    with paused(node):
        eventually(lambda: "(stopped)" in status.read_text(), "the node has stopped")
        other.send(*command)
        disconnect(waiter)
    other.receive()


@pytest.mark.parametrize("hello", ["HELLO 3", "HELLO 3 ASYNCWAIT"])
def test_grant_to_disconnected_waiter_is_unclaimed(wires, disconnect, hello):
    _, waiter, other = wires
    other.call("LOCK.ACQUIRE", "lock", "holder", "TTL", TTL_MS)
    waiter.call(*hello.split())
    waiter.send("LOCK.ACQUIRE", "lock", "waiter", "TTL", TTL_MS, "WAIT", TTL_MS, "REQUEST", "r")
    if "ASYNCWAIT" in hello:
        assert waiter.receive() == "WAITING"
    eventually(lambda: other.map("LOCK.GET", "lock", "WAITERS")["waiters"], "a waiter")
    race(wires, disconnect, "LOCK.RELEASE", "lock", "holder")
    eventually(lambda: other.call("PTTL", "lock") <= UNCLAIMED_MS, "an unclaimed grant")


def test_element_for_disconnected_waiter_is_put_back(wires, disconnect):
    _, waiter, other = wires
    waiter.call("PING")
    waiter.send("BLPOP", "list", 0)
    eventually(lambda: b"blocked_clients:1" in other.call("INFO", "clients"), "a blocked client")
    race(wires, disconnect, "RPUSH", "list", "element")
    eventually(lambda: other.call("LLEN", "list") == 1, "the element is back")
