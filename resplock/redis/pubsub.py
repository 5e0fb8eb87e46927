"""Argument parsers for PUBLISH and SPUBLISH.

Pure. Shared by clients and scripts.
"""

from typing import Final

from resplock.errors import LimitExceeded
from resplock.limits import CHANNEL_BYTES_MAX
from resplock.operations import Publish
from resplock.redis.strings import Grammar, Parse


def _publish(*, is_sharded: bool) -> Parse:
    def parse(argv: list[bytes], db: int) -> Publish:
        if len(argv[1]) > CHANNEL_BYTES_MAX:
            raise LimitExceeded(
                f"channel must be at most {CHANNEL_BYTES_MAX} bytes, got {len(argv[1])}"
            )
        return Publish(argv[1], argv[2], is_sharded)

    return parse


GRAMMARS: Final[dict[bytes, Grammar]] = {
    b"PUBLISH": Grammar("PUBLISH", 3, _publish(is_sharded=False)),
    b"SPUBLISH": Grammar("SPUBLISH", 3, _publish(is_sharded=True)),
}
"""Grammars by upper-case command name."""
