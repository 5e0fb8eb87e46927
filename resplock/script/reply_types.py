"""The replies of commands and scripts. They have their own module, because mypyc cannot compile structs.

Pure.
"""

import msgspec


class StatusReply(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=1):
    """A status reply: `+OK`."""

    text: bytes


class ErrorReply(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=2):
    """An error reply without the leading `-`. The first word is the error code."""

    text: bytes


type Reply = None | int | bytes | StatusReply | ErrorReply | list[Reply]
