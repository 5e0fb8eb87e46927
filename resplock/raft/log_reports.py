"""The log positions that servers exchange when they connect, to detect stale disks (see `stale_disk`).

Pure. This is a wire format: add new fields only at the end, with a default that preserves the old behavior.
"""

from typing import Annotated

import msgspec
from msgspec import Meta

from resplock.raft.messages import Uuid
from resplock.types import Natural

WATERMARKS_MAX = 64


class AckWatermark(msgspec.Struct, frozen=True, array_like=True):
    """The latest committed entry that the server `uuid` is known to have acknowledged."""

    uuid: Uuid
    term: Natural = 0
    index: Natural = 0


class LogReport(msgspec.Struct, frozen=True, array_like=True):
    """A server's last log position, and the watermarks that it knows."""

    term: Natural
    """The sender's current term."""
    last_term: Natural
    last_index: Natural
    """The last index in the sender's log."""
    watermarks: Annotated[tuple[AckWatermark, ...], Meta(max_length=WATERMARKS_MAX)] = ()
    """One watermark per voter in the sender's configuration; term 0 means unknown."""

    @property
    def last_position(self) -> tuple[int, int]:
        """The (term, index) of the sender's last entry."""
        return self.last_term, self.last_index
