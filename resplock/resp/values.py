"""Wrappers for the RESP types that have no Python equivalent, for `replies.encode`. Pure."""

from typing import Any

import msgspec


class SimpleString(msgspec.Struct, frozen=True):
    """A simple string, such as OK."""

    text: str


class ErrorValue(msgspec.Struct, frozen=True):
    """An error reply."""

    code: str
    text: str


class VerbatimString(msgspec.Struct, frozen=True):
    """A RESP3 verbatim string, such as the reply to INFO. A bulk string in RESP2."""

    text: str


class RespSet(msgspec.Struct, frozen=True):
    """A RESP3 set with a fixed order, whose items need not be hashable. An array in RESP2."""

    items: tuple[Any, ...]


class Push(msgspec.Struct, frozen=True):
    """A RESP3 push (an out-of-band message), such as a Pub/Sub message. An array in RESP2."""

    items: tuple[Any, ...]


class Encoded(msgspec.Struct, frozen=True):
    """A value that is already encoded in the connection's protocol."""

    data: bytes


class Constant(msgspec.Struct, frozen=True, eq=False):
    """An immutable value whose encoding is cached, regardless of its size.

    The cache is never evicted, so instances must never be created per request.
    """

    value: Any
