"""Parse replies with hiredis, as clients do, working around two of its pitfalls."""

from typing import Any

import hiredis


def parse_replies(data: bytes) -> tuple[list[Any], bool]:
    """Return all replies in `data`, and whether `data` ends at a reply boundary."""
    missing = object()  # hiredis's own sentinel is False, which equals the reply 0
    reader = hiredis.Reader(notEnoughData=missing)
    end = b"the end of the replies"  # a sentinel: has_data() misses a partial array
    reader.feed(data)
    replies = []
    while (reply := reader.gets()) is not missing:
        replies.append(reply)
    reader.feed(b"+%b\r\n" % end)
    try:
        return replies, reader.gets() == end
    except hiredis.ProtocolError:  # the sentinel was appended to a partial integer
        return replies, False
