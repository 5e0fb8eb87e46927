"""Types and answers shared by several kinds of operations.

Pure. See the package docstring for the encoding rules.
"""

from typing import Annotated, Final, TypeAlias

import msgspec
from msgspec import Meta

from resplock import limits
from resplock.types import Natural, NodeId

KEEP_TTL: Final = -1
"""The `ttl_ms` value that leaves the TTL unchanged."""

ALL_DATABASES = -1
"""The `db` value that selects every database."""

Metadata: TypeAlias = tuple[tuple[bytes, bytes], ...]
"""Pairs of (field, value), as the client sent them."""

TtlOrKeep: TypeAlias = Annotated[int, Meta(ge=KEEP_TTL, le=limits.INTEGER_MAX)]

Database: TypeAlias = Annotated[int, Meta(ge=ALL_DATABASES, lt=limits.DATABASES)]

Int64: TypeAlias = Annotated[int, Meta(ge=-limits.INTEGER_MAX - 1, le=limits.INTEGER_MAX)]

Priority: TypeAlias = Annotated[int, Meta(ge=limits.PRIORITY_MIN, le=limits.PRIORITY_MAX)]


class ClientId(msgspec.Struct, frozen=True, order=True, gc=False, array_like=True):
    """Identifies a client connection in the log. Its waits and ONCLOSE holds end when it closes.

    `incarnation` changes each time the node's process starts; `serial` numbers that process's connections.
    """

    node: NodeId
    incarnation: Natural
    serial: Natural


class Done(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=11):
    """The operation succeeded, and has no return value."""


class Rejected(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=48):
    """The state machine rejected the command. `code` and `text` form the error reply."""

    text: str
    code: str = "ERR"


class Busy(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=14):
    """The command hit a limit and had no effect. `reason` describes the limit."""

    reason: str


CommonAnswer: TypeAlias = Done | Rejected | Busy
