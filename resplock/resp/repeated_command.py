"""A fast path for commands that a client repeats with only the key changed.

Pure. Most traffic has this form: `LOCK.ACQUIRE key owner TTL 30000` for one key after another, pipelined or
not. The command's encoding and bound operation are cached, and later commands only need their key extracted.
On one node, this raises LOCK.ACQUIRE and LOCK.RELEASE throughput by 17% with 16 connections at pipeline depth
16, and by 7% with 64 unpipelined connections (medians of 21 interleaved pairs).

The parser and the binders define the correct result. None means only that the fast path does not apply, and
that the bytes must take the normal path.

Why the fast path is correct: let `head` be a command's canonical encoding up to the digits of its key's
length, and `tail` everything after the key. Then, by construction,

    data == head + (tail + head).join(bulks) + tail

for the `bulks` that `split` returns, whatever bytes they contain. If each bulk also has the form `length CRLF
key`, with the canonical length of exactly that key, then `data` is the canonical encoding of these commands,
and the exact scanner (`Parser._scan`) would read the same commands. A key that contains CRLF, or even `tail +
head`, can disable the fast path but cannot produce a wrong result. Binders validate the key independently of
the other arguments, so arguments that were accepted once are valid with any key of a valid length.
"""

from itertools import repeat
from typing import Any, Final, final

from msgspec.structs import astuple, replace

from resplock.limits import ARGUMENT_BYTES_MAX, KEY_BYTES_MAX, PIPELINE_DEPTH_MAX
from resplock.operations import Operation
from resplock.operations.connection_bound import is_connection_bound
from resplock.resp.parser import CRLF
from resplock.types import DB_PREFIXES

CHUNK_BYTES_MAX: Final = 16 * 1024
"""The largest chunk for the fast path. This bounds the search time on adversarial input, and the number of
commands in a chunk (the shortest command with a key has 17 bytes).
"""
assert CHUNK_BYTES_MAX < 17 * PIPELINE_DEPTH_MAX
assert CHUNK_BYTES_MAX < ARGUMENT_BYTES_MAX

TEMPLATE_BYTES_MAX: Final = 512
"""The size of the largest command that is cached, excluding its key."""
TEMPLATES_MAX: Final = 8
"""The maximum number of cached commands per client."""
PREFIX_BYTES: Final = 16
"""The length of the prefix that serves as the cache key. It is long enough to tell `LOCK.A` from `LOCK.R`."""

_NO_MATCH = bytes(CHUNK_BYTES_MAX + 1)
"""A sentinel that is too long to be a prefix of any chunk."""


def _length_lines() -> list[bytes]:
    """Return a table that maps `len(line) + len(key)` to `line`, the key's length followed by CRLF."""
    by_size = [_NO_MATCH] * (CHUNK_BYTES_MAX + 1)
    for length in range(1, KEY_BYTES_MAX + 1):
        line = b"%d\r\n" % length
        by_size[len(line) + length] = line
    return by_size


_LENGTH_LINES: Final = _length_lines()


@final
class RepeatedCommand:
    """A template for commands that differ only in their first argument, the key."""

    __slots__ = ("_fixed_fields", "_operation", "_separator", "_tail", "head", "name")

    def __init__(self, arguments: list[bytes], operation: Operation) -> None:
        """Build the template from one command and its bound `operation`, whose first field is `name`."""
        self.name = arguments[0]
        """The command name, as the client spelled it."""
        self.head = b"*%d\r\n$%d\r\n%b\r\n$" % (len(arguments), len(self.name), self.name)
        bulks = [b"$%d\r\n%b\r\n" % (len(argument), argument) for argument in arguments[2:]]
        self._tail = CRLF + b"".join(bulks)
        self._separator = self._tail + self.head
        self._operation = operation
        self._fixed_fields = astuple(operation)[1:]

    def match(self, data: bytes, db: int) -> Operation | list[Operation] | None:
        """Return the operation if `data` is one matching command, a list if it is a pipeline of matching
        commands, or else None.
        """
        head, tail = self.head, self._tail
        if not (data.startswith(head) and data.endswith(tail)):
            return None
        # In an incomplete command, the head and the tail can overlap.
        if not len(head) + len(tail) <= len(data) <= CHUNK_BYTES_MAX:
            return None
        bulk = data[len(head) : -len(tail)]
        line = _LENGTH_LINES[len(bulk)]
        if bulk.startswith(line):
            return replace(self._operation, name=DB_PREFIXES[db] + bulk[len(line) :])
        bulks = bulk.split(self._separator)
        lines = [_LENGTH_LINES[len(each)] for each in bulks]
        if not all(map(bytes.startswith, bulks, lines)):
            return None
        keys = map(bytes.removeprefix, bulks, lines)
        names = map(DB_PREFIXES[db].__add__, keys)
        kind: Any = type(self._operation)
        return list(map(kind, names, *map(repeat, self._fixed_fields)))


def cache_template(
    templates: dict[bytes, RepeatedCommand], arguments: list[bytes], operation: Operation
) -> None:
    """Cache a command and its bound operation as a template for later commands.

    `templates` maps the first PREFIX_BYTES bytes of each cached command to its template. The command's first
    argument must be a `Key`. A command is not cached if its operation does not start with `name` (such as a
    multi-key DEL), or if it is tied to its connection: it may block, and then later commands must not run.
    """
    if sum(map(len, arguments)) - len(arguments[1]) > TEMPLATE_BYTES_MAX:
        return
    if operation.__struct_fields__[0] != "name" or is_connection_bound(operation):
        return
    # A REQUEST ID or a fencing token never returns with another key.
    if getattr(operation, "request", None) or getattr(operation, "version", None):
        return
    if len(templates) >= TEMPLATES_MAX:
        templates.clear()
    repeated = RepeatedCommand(arguments, operation)
    templates[repeated.head[:PREFIX_BYTES]] = repeated
