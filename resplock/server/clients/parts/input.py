"""The input that a connection has received, but has not started to run.

Pure. Commands wait either unparsed, or in `parsed` if the reason to wait showed only after parsing.
"""

from typing import final

from resplock.limits import PIPELINE_BYTES_MAX, PIPELINE_DEPTH_MAX, QUERY_BUFFER_BYTES_MAX
from resplock.resp.parser import Parser


@final
class Input:
    """One connection's parser and waiting commands."""

    def __init__(self) -> None:
        self.parser = Parser()
        self.parsed: list[list[bytes]] = []
        """The parsed commands that must wait before they can start."""
        self.parsed_bulk_bytes = 0
        """Their estimated size if they are bulk input (see `write_window`), otherwise 0."""
        self.has_more = False
        """Whether some input is waiting to run, parsed or not."""
        self._pipeline_bytes = 0
        """The input that was buffered or received since no command was outstanding."""

    def feed(self, data: bytes) -> None:
        """Buffer received bytes."""
        self.parser.feed(data)
        self._pipeline_bytes += len(data)

    def capacity(self, outstanding: int) -> int:
        """Return how many commands may be parsed now, behind `outstanding` ones."""
        buffered = self.parser.buffered
        if not outstanding:
            self._pipeline_bytes = buffered
        elif self._pipeline_bytes - buffered > PIPELINE_BYTES_MAX:
            return 0
        return 0 if self.parsed else PIPELINE_DEPTH_MAX - outstanding

    def take_parsed(self) -> list[list[bytes]]:
        """Remove and return the parsed commands."""
        commands, self.parsed = self.parsed, []
        return commands

    def discard(self) -> None:
        """Drop the waiting commands."""
        self.parsed = []
        self.has_more = False

    @property
    def is_full(self) -> bool:
        """Whether so much input is waiting that the socket should not be read."""
        return self.has_more and self.parser.buffered > QUERY_BUFFER_BYTES_MAX

    @property
    def memory_bytes(self) -> int:
        """An estimate: the bytes of the input, plus overhead for each parsed argument."""
        total = self.parser.buffered
        if self.parsed:
            total += self.parsed_bulk_bytes + 64 * sum(map(len, self.parsed))
        return total
