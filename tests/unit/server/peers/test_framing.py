"""Length-prefixed framing of peer messages."""

import itertools
import time

import pytest
from hypothesis import given
from hypothesis import strategies as st

from resplock.raft.messages import PeerError
from resplock.server.peers.framing import FrameDecoder, frame

payloads = st.lists(st.binary(min_size=1, max_size=200), max_size=20)


def cut(data: bytes, cuts: list[int]) -> list[bytes]:
    places = [0, *sorted(place % (len(data) + 1) for place in cuts), len(data)]
    return [data[begin:end] for begin, end in itertools.pairwise(places)]


def read(
    frames: FrameDecoder, pieces: list[bytes], found: list[bytes] | None = None
) -> list[bytes]:
    found = [] if found is None else found
    for piece in pieces:
        frames.feed(piece)
        while (payload := frames.next()) is not None:
            found.append(bytes(payload))
    return found


@given(payloads, st.lists(st.integers(min_value=0), max_size=30))
def test_frames_decode_however_input_is_split(wanted: list[bytes], cuts: list[int]) -> None:
    frames = FrameDecoder(200)
    assert read(frames, cut(b"".join(map(frame, wanted)), cuts)) == wanted
    assert len(frames) == 0


@given(payloads, st.integers(min_value=0), st.lists(st.integers(min_value=0), max_size=10))
def test_frames_before_invalid_frame_are_decoded(
    wanted: list[bytes], size: int, cuts: list[int]
) -> None:
    bad = 0 if size % 3 == 0 else 201 + size % (2**32 - 201)
    data = b"".join(map(frame, wanted)) + bad.to_bytes(4, "big") + b"whatever follows"
    found: list[bytes] = []
    with pytest.raises(PeerError, match=f"invalid frame size of {bad} bytes"):
        read(FrameDecoder(200), cut(data, cuts), found)
    assert found == wanted


def test_oversized_length_is_rejected_before_payload_arrives() -> None:
    frames = FrameDecoder(1000)
    frames.feed(b"GET ")
    with pytest.raises(PeerError):
        frames.next()


def test_frame_size_limit_is_inclusive() -> None:
    assert read(FrameDecoder(5), [frame(b"12345")]) == [b"12345"]
    with pytest.raises(PeerError):
        read(FrameDecoder(5), [frame(b"123456")])


def test_frame_size_limit_can_change_between_frames() -> None:
    frames = FrameDecoder(5)
    frames.feed(frame(b"12345") + frame(b"x" * 500))
    assert frames.next() == b"12345"
    frames.bytes_max = 500
    assert frames.next() == b"x" * 500


def test_frame_in_many_pieces_decodes_in_linear_time() -> None:
    """Eight times the bytes take about 8 times the CPU time. A quadratic decoder would take 64 times."""

    def measure(size: int) -> float:
        data = frame(bytes(size))
        pieces = [data[at : at + 256] for at in range(0, len(data), 256)]
        frames = FrameDecoder(size)
        begun = time.thread_time()
        assert len(read(frames, pieces)) == 1
        return time.thread_time() - begun

    short, long = zip(*[(measure(1 << 20), measure(8 << 20)) for _ in range(5)], strict=True)
    assert min(long) < 32 * min(short)
