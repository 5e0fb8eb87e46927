"""A node works with the restricted BLAKE2 of FIPS mode, and without the kernel's byte counters.

Both restrictions are imitated, by code that runs when the node's Python starts.
"""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.framework.cluster import Cluster
from tests.framework.fixtures import MakeServer
from tests.framework.process import COMMAND, run
from tests.framework.waiting import eventually

RESTRICTED_BLAKE2 = """
import _blake2, hashlib

def from_openssl(data=b"", *, usedforsecurity=True):  # has no digest_size
    raise ValueError("[digital envelope routines] unsupported")

def built_in(data=b"", *, usedforsecurity=True, real=_blake2.blake2b, **options):
    if usedforsecurity:
        raise ValueError("blake2 is not available in FIPS mode")
    return real(data, **options)

hashlib.blake2b, _blake2.blake2b = from_openssl, built_in
"""
BLAKE2_FAILS_WHILE_FILE_EXISTS = """
import _blake2, os

def built_in(*data, real=_blake2.blake2b, **options):
    if os.path.exists("broken"):
        raise ValueError("blake2 is disabled")
    return real(*data, **options)

_blake2.blake2b = built_in
"""
TCP_INFO_OF_FOUR_BYTES = "import socket; socket.TCP_INFO = socket.TCP_NODELAY"
TCP_INFO_FAILS = "import socket; socket.TCP_INFO = 9999"


def at_startup(directory: Path, code: str) -> dict[str, str]:
    """Return environment variables with which Python runs `code` first."""
    (directory / "sitecustomize.py").write_text(code)
    return {"PYTHONPATH": str(directory)}


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    """Two nodes that have not started."""
    cluster = Cluster(tmp_path, 2)
    yield cluster
    cluster.discard()


def test_restricted_blake2_yields_same_digests_and_scan_order(
    cluster: Cluster, tmp_path: Path
) -> None:
    restricted = cluster["n1"]
    restricted.settings = at_startup(tmp_path, RESTRICTED_BLAKE2)
    cluster.start().wait_for_newest_level()
    for start in range(0, 1200, 400):  # enough keys for the slot to get an index
        pairs = [word for number in range(start, start + 400) for word in (f"{{tag}}{number}", 1)]
        assert restricted.call_when_available("MSET", *pairs) == "OK"
    assert restricted.call("HSET", "hash", "field", "value") == 1
    assert restricted.call("RAFT.COMPARE") == b"n1 and n2 are consistent"
    pages = []
    for node in cluster:
        cluster.move_leadership(node.id)  # only the leader evaluates reads
        pages.append(node.call_when_available("SCAN", 0, "MATCH", "{tag}*", "COUNT", 100))
    assert pages[0] == pages[1]
    assert pages[0][1]
    compared = run(*COMMAND, "compare", f"--port={restricted.port}", settings=restricted.settings)
    assert compared.status == 0, compared
    cluster.assert_clean_logs()


def test_consistency_check_that_cannot_run_is_reported_until_one_succeeds(
    cluster: Cluster, tmp_path: Path
) -> None:
    node = cluster["n1"]
    node.settings = at_startup(tmp_path, BLAKE2_FAILS_WHILE_FILE_EXISTS)
    cluster.start().move_leadership("n1")
    (node.directory / "broken").touch()
    reason = "failed to hash its state (ValueError: blake2 is disabled)"
    assert f"not compared: n1 {reason}" in node.call("RAFT.COMPARE")
    status = (*COMMAND, "status", f"--port={node.port}")
    assert f"the consistency check cannot run: this node {reason}" in run(*status).output

    cluster.move_leadership("n2")
    assert "not compared" in node.call("RAFT.COMPARE")
    assert reason in run(*status).output

    (node.directory / "broken").unlink()
    assert node.call("RAFT.COMPARE") == b"n1 and n2 are consistent"
    assert "consistency check" not in run(*status).output


@pytest.mark.parametrize("code", [TCP_INFO_OF_FOUR_BYTES, TCP_INFO_FAILS], ids=["short", "error"])
def test_node_without_byte_counters_cleans_up_connections(
    code: str, make_server: MakeServer, tmp_path: Path
) -> None:
    server = make_server()
    server.settings = at_startup(tmp_path, code)
    server.start()
    with server.wire(protocol=3) as observer:
        assert server.call("LOCK.ACQUIRE", "a", "me", "TTL", 600_000, "ONCLOSE", "RELEASE")[
            b"version"
        ]
        eventually(lambda: not observer.call("EXISTS", "a"), "the lock is released")
        eventually(lambda: observer.call("CLIENT", "LIST").count(b"\n") == 1, "one client is left")
        assert b"tot-net-in=0 " in observer.call("CLIENT", "INFO")
        info = observer.call("INFO")
    assert b"total_commands_processed" in info
    assert b"total_net_" not in info
    server.assert_clean_log()
