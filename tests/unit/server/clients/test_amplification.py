"""A few short commands cannot make a node hold or send an unlimited amount of data."""

import pytest

from resplock import limits
from resplock.raft.messages import PAYLOAD_BYTES_MAX
from resplock.redis.payloads import append_footer, encode_length
from tests.unit.server.fakes import FakeClient, FakeServer, ask, call


@pytest.fixture
def client(server: FakeServer) -> FakeClient:
    return server.connect()


def compressed(size: int) -> bytes:
    """Return an RDB string of `size` equal bytes, compressed with LZF."""
    references, literals = divmod(size - 1, 264)
    packed = b"\0x" * (1 + literals) + b"\xe0\xff\0" * references
    return b"\xc3" + encode_length(len(packed)) + encode_length(size) + packed


def list_payload(sizes: list[int]) -> bytes:
    return append_footer(b"\1" + encode_length(len(sizes)) + b"".join(map(compressed, sizes)))


@pytest.mark.parametrize(
    "argv",
    [
        (b"RESTORE", b"k", b"0", append_footer(b"\0" + compressed(60_000))),
        (b"RESTORE", b"k", b"0", list_payload([60_000])),
        (b"FUNCTION", b"RESTORE", append_footer(b"\xf5" + compressed(60_000))),
    ],
    ids=["string", "list", "library"],
)
def test_queued_payload_counts_as_decompressed(
    server: FakeServer, client: FakeClient, argv: tuple[bytes, ...]
) -> None:
    call(server, client, "MULTI")
    assert ask(server, client, *argv) == [b"QUEUED"]
    assert client.memory_bytes > 60_000


@pytest.mark.parametrize("excess", [-1, 0, 1])
def test_transaction_whose_payloads_fit_no_entry_fails_early(
    server: FakeServer, client: FakeClient, excess: int
) -> None:
    count, rest = divmod(PAYLOAD_BYTES_MAX + excess, 60_000)
    sizes = [60_000] * count + [rest]
    call(server, client, "MULTI")
    for at in range(0, len(sizes), 16):
        [reply] = ask(server, client, b"RESTORE", b"k", b"0", list_payload(sizes[at : at + 16]))
    assert ("decompressed" if excess > 0 else "QUEUED") in str(reply)
    assert (client.memory_bytes == 0) == (excess > 0)


@pytest.mark.parametrize("bytes_left", [1, 0, -1])
def test_local_replies_of_transaction_are_limited(
    server: FakeServer, client: FakeClient, monkeypatch: pytest.MonkeyPatch, bytes_left: int
) -> None:
    monkeypatch.setattr(limits, "TRANSACTION_REPLY_BYTES_MAX", len("+PONG\r\n") + bytes_left)
    for line in ("MULTI", "PING", "CLIENT LIST", "SELECT 1"):
        call(server, client, line)
    _, listing, selected = call(server, client, "EXEC")
    assert ("addr=" if bytes_left > 0 else "not run") in str(listing)
    assert selected == b"OK"


@pytest.mark.parametrize(
    ("fields", "size", "concurrent"), [(10, 1, 40), (10_000, 1, 16), (16, 65_000, 17)]
)
def test_few_reads_of_full_collection_share_one_turn(
    server: FakeServer, client: FakeClient, fields: int, size: int, concurrent: int
) -> None:
    pairs = [f"{field} {'v' * size}" for field in range(fields)]
    for at in range(0, fields, 500):
        assert call(server, client, "HSET h " + " ".join(pairs[at : at + 500])) > 0
    for _ in range(40):
        server.connect().call(b"HGETALL", b"h")
    server.loop.run()
    assert len(server.engine.waiting) == concurrent
