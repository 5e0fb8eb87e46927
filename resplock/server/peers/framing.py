"""Length-prefixed framing of the byte stream between nodes.

Pure. A frame is a 4-byte big-endian length followed by a payload of at least one byte. The extracted payloads
do not depend on how the bytes are split when they arrive.
"""

from typing import Final, final

from resplock.raft.messages import PeerError

PREFIX_BYTES: Final = 4


def frame(payload: bytes) -> bytes:
    """Return a payload with its length prefix."""
    return len(payload).to_bytes(PREFIX_BYTES, "big") + payload


def payload_size(data: bytes) -> int:
    """Return the size in the length prefix at the start of `data`."""
    # `int.from_bytes` costs the compiled build 1,000 instructions.
    return data[0] << 24 | data[1] << 16 | data[2] << 8 | data[3]


@final
class FrameDecoder:
    """Extracts payloads from received bytes.

    A frame's length is checked as soon as it arrives, so the buffer never holds more than one frame of
    `bytes_max` plus the bytes that arrived with its end. `bytes_max` can be changed between frames.
    """

    __slots__ = ("_buffer", "_needed", "bytes_max")

    def __init__(self, bytes_max: int) -> None:
        self.bytes_max = bytes_max
        self._buffer = bytearray()
        self._needed = PREFIX_BYTES
        """The bytes to wait for: the prefix, or the whole frame once its length is known."""

    def __len__(self) -> int:
        """Return the number of bytes in the buffer."""
        return len(self._buffer)

    def feed(self, data: bytes) -> None:
        """Add received bytes. Then call `next` until it returns None."""
        self._buffer += data

    def next(self) -> bytearray | None:
        """Return the next complete payload, or None. Raises PeerError, after which the stream is unusable."""
        buffer = self._buffer
        if len(buffer) < self._needed:
            return None
        if self._needed == PREFIX_BYTES:
            size = payload_size(bytes(buffer[:PREFIX_BYTES]))
            if not 0 < size <= self.bytes_max:
                raise PeerError(
                    f"invalid frame size of {size} bytes: must be 1 to {self.bytes_max}"
                )
            self._needed += size
            if len(buffer) < self._needed:
                return None
        payload = buffer[PREFIX_BYTES : self._needed]
        del buffer[: self._needed]  # O(1): a bytearray only advances its start
        self._needed = PREFIX_BYTES
        return payload
