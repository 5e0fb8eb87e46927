"""A workload that fills the disk of a server whose file size is limited."""

from tests.framework.process import ServerProcess
from tests.framework.wire import ConnectionClosed, by_field

OWNER = "o" * 4_000
"""Long, so that the disk fills up soon. The log's files have up to 8 MB each."""
BATCH = 50
"""The number of acquires in flight."""


def fill_disk(server: ServerProcess, locks_max: int) -> dict[str, int]:
    """Acquire locks until the connection closes. Return the acknowledged fencing tokens, by key."""
    granted: dict[str, int] = {}
    with server.wire() as wire:
        try:
            while len(granted) < locks_max:
                keys = [f"k{len(granted) + number}" for number in range(BATCH)]
                replies = wire.pipeline(*[("LOCK.ACQUIRE", key, OWNER, "TTL", 0) for key in keys])
                for key, reply in zip(keys, map(by_field, replies), strict=True):
                    granted[key] = reply["version"]
        except ConnectionClosed, ConnectionError:
            return granted
    raise AssertionError(f"the disk is not full after {locks_max} locks")
