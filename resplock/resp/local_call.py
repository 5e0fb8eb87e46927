"""`LocalCall`: a node-local command with its validated arguments. Pure data."""

from typing import TYPE_CHECKING, Any

import msgspec

if TYPE_CHECKING:
    from resplock.resp.command import Command


class LocalCall(msgspec.Struct, frozen=True):
    """A bound node-local command. `values` maps the declared arguments' field names to their values.

    Strings are bytes, numbers are int, a choice of keywords is an upper-case str, and lists are tuples. An
    omitted argument is None, or False for a keyword without a value, or () for a list.
    """

    command: Command
    values: dict[str, Any]
    argv: list[bytes]
