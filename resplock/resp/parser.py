r"""Parse a client's bytes into RESP commands, in bounded memory and time.

Pure. Like Redis, the parser accepts arrays of bulk strings and inline commands. The exact scanner
(`Parser._scan`) defines the behavior, and `take_canonical` is a fast path for the canonical encoding that
real clients use.

Invariants:

- The commands and any error do not depend on how the bytes are split across `feed` calls. Each decision is
  made at a position that depends only on the stream, not on how many later bytes have arrived.
- An incomplete command is not scanned again from its start when more of it arrives: `_bytes_needed` is the
  number of bytes that must be available before another attempt can make progress.
- The parser buffers at most one incomplete command, plus bytes that were fed but not yet processed. A command
  that exceeds the limits in `resplock.limits` is counted and discarded as it arrives, and is replaced by an
  `Oversized`.

The fast path takes only complete commands in the canonical encoding, which the exact scanner would read in
the same way. It stops before anything else: a header of another type or spelling (`*03`, `$+4`, `>3`, `:1`,
`$-1`), an inline command, a blank line, a bulk string without its CRLF, or a command that may exceed a limit.

hiredis is not used, because its Reader parses replies: it has no inline commands, accepts types that are
invalid in a request, and allocates memory for the element count in a header before the elements arrive.

The parser is intentionally stricter than Redis 7 in these cases:

- CRLF must follow the count, each length and each bulk string. Redis skips two bytes without checking them,
  so a proxy and the server can disagree about where a command starts.
- The limits for unauthenticated clients also apply to inline commands.
- A NUL byte in an inline command is an error. Redis never finds the end of such a line, and hangs.
- HTTP requests and TLS handshakes get a specific error message.
"""

import re
from typing import TYPE_CHECKING, Final, final

from resplock.errors import ProtocolError
from resplock.integers import parse_integer
from resplock.limits import (
    ARGUMENT_BYTES_MAX,
    ARGUMENT_BYTES_SKIPPED_MAX,
    ARGUMENT_BYTES_UNAUTHENTICATED_MAX,
    ARGUMENTS_MAX,
    ARGUMENTS_SKIPPED_MAX,
    ARGUMENTS_UNAUTHENTICATED_MAX,
    COMMAND_BYTES_MAX,
    HEADER_BYTES_MAX,
    INLINE_BYTES_MAX,
    PIPELINE_DEPTH_MAX,
)
from resplock.redis.value_arguments import is_value
from resplock.resp.oversized import Oversized

if TYPE_CHECKING:
    from mypy_extensions import i64  # an `int` without overflow checks in the compiled build

CRLF: Final = b"\r\n"
ARRAY: Final = 0x2A  # *
BULK: Final = 0x24  # $
TLS_HANDSHAKE: Final = 0x16
_CR: Final = 0x0D
_LF: Final = 0x0A
_DIGIT_0: Final = 0x30

INLINE_BYTES_UNAUTHENTICATED_MAX = (
    ARGUMENTS_UNAUTHENTICATED_MAX * ARGUMENT_BYTES_UNAUTHENTICATED_MAX
)
"""The maximum size of an inline command before authentication; roughly the limit for arrays."""

TOO_MANY_ARGUMENTS = (
    "too many arguments: at most {most} are allowed, including the command name, got {sent}"
)
ARGUMENT_TOO_LONG = "argument too long: at most {most} bytes are allowed, got {sent}"
COMMAND_TOO_LARGE = "command too large: at most {most} bytes are allowed, got {sent}"
_HEAD_ARGUMENTS: Final = 4
_HEAD_BYTES: Final = 128
"""How much of an oversized command is kept: enough for the pattern of a script's first key."""

# --- lookup tables, so that the headers of ordinary commands need no parsing ---------------------

HEADER_TABLE_BYTES_MAX: Final = 1024
"""The longest argument whose header is in the tables. Arguments up to this length are always allowed."""
ARGC_BY_HEADER: Final = {b"*%d" % count: count for count in range(1, ARGUMENTS_MAX + 1)}
"""The number of arguments, by canonical array header."""
LENGTH_BY_HEADER: Final = {b"$%d" % length: length for length in range(HEADER_TABLE_BYTES_MAX + 1)}
"""The length of a bulk string, by canonical header."""

assert HEADER_TABLE_BYTES_MAX <= ARGUMENT_BYTES_UNAUTHENTICATED_MAX <= ARGUMENT_BYTES_MAX
assert INLINE_BYTES_MAX <= ARGUMENT_BYTES_MAX <= COMMAND_BYTES_MAX

_FAST_ARGUMENTS_MAX: Final = 99
_FAST_ARGUMENT_BYTES_MAX: Final = 4096
"""The largest commands that `take_canonical` takes. They are within all limits for authenticated clients."""
assert _FAST_ARGUMENTS_MAX <= ARGUMENTS_MAX
assert _FAST_ARGUMENT_BYTES_MAX <= ARGUMENT_BYTES_MAX
assert _FAST_ARGUMENTS_MAX * _FAST_ARGUMENT_BYTES_MAX <= COMMAND_BYTES_MAX

# --- patterns ------------------------------------------------------------------------------------

match_empty_commands = re.compile(rb"(?:[ \t\r\x0b\x0c]{0,64}\n|\*(?:0|-[1-9])\r\n){1,256}").match
"""Match a run of blank lines and empty arrays, so that a flood of them is not parsed one by one."""

match_http_request = re.compile(
    rb"(?i)\s*(?:HOST:|POST(?:\s|$)"
    rb"|(?:GET|HEAD|PUT|DELETE|OPTIONS|PATCH|CONNECT|TRACE|PRI)\s+\S+\s+HTTP/)"
).match
"""Match a line of an HTTP request, which a browser can be tricked into sending, but not `GET key`."""

match_inline_argument = re.compile(
    rb"[ \t\n\r\x0b\x0c]*(?![ \t\n\r\x0b\x0c])"
    rb"([^ \t\n\r\"']*)"
    rb"(?:\"((?:\\.|[^\"\\])*)\"(?=[ \t\n\r\x0b\x0c]|\Z)"
    rb"|'((?:\\'|[^'\\]|\\(?!'))*)'(?=[ \t\n\r\x0b\x0c]|\Z)"
    rb"|(?=[ \t\n\r]|\Z))",
    re.DOTALL,
).match
"""Match one argument of an inline command: an unquoted part, then at most one final quoted part.

Matching takes linear time, because no byte can match two parts of the pattern.
"""

replace_escapes = re.compile(rb"\\(?:x([0-9a-fA-F]{2})|(.))", re.DOTALL).sub
ESCAPES = {b"n": b"\n", b"r": b"\r", b"t": b"\t", b"b": b"\b", b"a": b"\a"}


@final
class Parser:
    """The parser of one connection. `feed` takes bytes, and `commands` returns complete commands.

    The caller must stop reading from the socket when `buffered` exceeds the caller's limit, and must close a
    connection that stays `partial` for too long.
    """

    __slots__ = (
        "_arguments",
        "_arguments_left",
        "_array_start",
        "_authenticated",
        "_bytes_left",
        "_bytes_needed",
        "_data",
        "_error",
        "_fast_path_ok",
        "_inline_bytes_max",
        "_oversize_error",
        "_pending",
        "_position",
        "_searched",
        "_skip_bytes",
        "has_more",
    )

    def __init__(self, *, authenticated: bool = True) -> None:
        self.has_more = False
        """Whether `commands` stopped at its limit or before an error, and must be called again."""
        self._data = b""
        self._position = 0
        """The offset in `_data` of the first unprocessed byte."""
        self._pending = bytearray()
        """The bytes that follow `_data`, fed before `_data` was fully processed."""
        self._bytes_needed = 0
        """The number of bytes from `_position` that are needed to make progress; 0 between commands."""
        self._searched = -1
        """The length of the prefix of `_pending` without an LF; -1 unless an inline command is incomplete."""
        self._array_start = 0
        """The offset in `_data` of the incomplete array; negative if its first bytes were dropped."""
        self._arguments: list[bytes] = []
        """The complete arguments of the incomplete array."""
        self._arguments_left = 0
        """The number of arguments missing from the incomplete array; 0 if there is none."""
        self._bytes_left = 0
        """The remaining byte budget for the arguments of the incomplete array."""
        self._oversize_error = ""
        """The error message template if the incomplete array is being skipped; otherwise empty."""
        self._skip_bytes = 0
        """The number of bytes left to skip in a bulk string, including its CRLF."""
        self._error: str | None = None
        self.authenticated = authenticated

    @property
    def authenticated(self) -> bool:
        """Whether the limits for authenticated clients apply. May be changed between commands."""
        return self._authenticated

    @authenticated.setter
    def authenticated(self, value: bool) -> None:
        self._authenticated = value
        self._inline_bytes_max = INLINE_BYTES_MAX if value else INLINE_BYTES_UNAUTHENTICATED_MAX
        self._update_fast_path()

    def _update_fast_path(self) -> None:
        # `_fast_path_ok` means that `_data` holds all buffered bytes and starts at a command, and that the
        # client is authenticated. `commands` can then try the fast path, and `feed` can replace an empty
        # `_data`.
        self._fast_path_ok = (
            self._authenticated
            and not (self._bytes_needed or self._arguments_left or self._position or self._pending)
            and self._error is None
        )

    @property
    def buffered(self) -> int:
        """The number of bytes that were fed for commands that have not been returned yet."""
        begun = self._array_start if self._arguments_left else self._position
        return len(self._data) - begun + len(self._pending)

    @property
    def partial(self) -> bool:
        """Whether the last `commands` call stopped in the middle of a command."""
        return self._bytes_needed > 0

    def feed(self, data: bytes) -> None:
        """Buffer bytes from the socket without parsing them. After a protocol error, they are ignored."""
        if self._fast_path_ok and not self._data:
            self._data = data
        elif self._error is None:
            self._pending += data
            self._fast_path_ok = False

    def commands(self, limit: int = PIPELINE_DEPTH_MAX) -> list[list[bytes]]:
        """Return up to `limit` (at least 1) complete commands, in order, each a nonempty argv list.

        Raises ProtocolError for invalid input, and again on every later call. The commands that precede the
        error are returned first (see `has_more`).
        """
        found: list[list[bytes]] = []
        if self._fast_path_ok:
            end = take_canonical(self._data, 0, found, limit)
            if end == len(self._data):
                self._data = b""
                return found
            self._position = end
        if self._error is not None:
            raise ProtocolError(self._error)
        try:
            self._scan(found, limit)
        except ProtocolError as error:
            # The next call rescans these bytes, because an AUTH among the commands in `found` may raise the
            # limits.
            self.has_more = True
            if not found:
                self._fail(str(error))
                raise
        self._update_fast_path()
        return found

    def _fail(self, text: str) -> None:
        """Record a protocol error for all later calls, and free the buffers."""
        self._error = text
        self._oversize_error = ""
        self.has_more = self._fast_path_ok = False
        self._data, self._pending, self._arguments = b"", bytearray(), []
        self._position = self._arguments_left = self._bytes_needed = 0

    # --- the exact scanner ---------------------------------------------------------------------

    def _scan(self, found: list[list[bytes]], limit: int) -> None:
        """Append commands to `found` until it has `limit` commands or more bytes are needed."""
        if self._bytes_needed:
            if not self._can_resume():
                return
            self._refill()
        while len(found) < limit:
            if self._bytes_needed or (
                self._position == len(self._data) and not self._arguments_left
            ):
                if not self._pending:
                    break
                self._refill()
            if self._arguments_left:
                if self._oversize_error:
                    self._skip_oversized()
                else:
                    self._read_bulks()
                if not self._arguments_left:
                    found.append(self._arguments)
                    self._arguments = []  # an idle connection must not keep a large value
            elif self._data[self._position] != ARRAY:
                self._read_inline(found)
            elif not self._try_fast_path(found, limit):
                self._read_count()
        if self._bytes_needed or self._position == len(self._data):
            self._drop_consumed()
        self.has_more = not self._bytes_needed and bool(self._data or self._pending)

    def _try_fast_path(self, found: list[list[bytes]], limit: int) -> bool:
        """Take the canonical commands at the current position, and return whether there were any."""
        start = self._position
        if self._authenticated:
            self._position = take_canonical(self._data, start, found, limit)
        return self._position > start

    def _can_resume(self) -> bool:
        """Return whether enough bytes have arrived to resume scanning."""
        have = len(self._data) - self._position + len(self._pending)
        if self._searched < 0 or have > self._inline_bytes_max:
            return have >= self._bytes_needed
        # An inline command needs its LF. Search only the new bytes, so that the total time stays linear.
        searched, self._searched = self._searched, len(self._pending)
        return self._pending.find(b"\n", searched) >= 0

    def _drop_consumed(self) -> None:
        self._data = self._data[self._position :]
        self._array_start -= self._position
        self._position = 0

    def _refill(self) -> None:
        self._drop_consumed()
        self._data += self._pending
        self._pending = bytearray()
        self._bytes_needed = 0
        self._searched = -1

    def _read_count(self) -> None:
        """Read the array header `*N`, or skip an empty array."""
        data, start = self._data, self._position
        end = data.find(CRLF, start, start + HEADER_BYTES_MAX)
        if end < 0:
            if len(data) - start >= HEADER_BYTES_MAX:
                raise ProtocolError("Protocol error: too big mbulk count string")
            self._bytes_needed = len(data) - start + 1
            return
        count = ARGC_BY_HEADER.get(data[start:end])
        if count is None:
            count = parse_integer(data[start + 1 : end])
            if count is None or count > ARGUMENTS_SKIPPED_MAX:
                raise ProtocolError("Protocol error: invalid multibulk length")
        if count > ARGUMENTS_UNAUTHENTICATED_MAX and not self._authenticated:
            raise ProtocolError("Protocol error: unauthenticated multibulk length")
        self._position = end + 2
        if count > 0:
            self._array_start = start
            self._arguments = []
            self._arguments_left = count
            self._bytes_left = COMMAND_BYTES_MAX
            if count > ARGUMENTS_MAX:
                self._oversize_error = TOO_MANY_ARGUMENTS.format(most=ARGUMENTS_MAX, sent=count)
        # As in Redis, an array with a count of 0 or less is ignored. Skip any that follow it too.
        elif ignored := match_empty_commands(data, end + 2):
            self._position = ignored.end()

    def _read_bulks(self) -> None:
        """Read bulk strings until the array is complete or more bytes are needed."""
        data, position = self._data, self._position
        append, left, bytes_left = self._arguments.append, self._arguments_left, self._bytes_left
        try:
            while left:
                end = data.find(CRLF, position, position + HEADER_BYTES_MAX)
                length = LENGTH_BY_HEADER.get(data[position:end]) if end >= 0 else None
                if length is None:
                    length = self._read_length(data, position, end)
                    if length is None:
                        self._bytes_needed = len(data) - position + 1
                        break
                    if length > ARGUMENT_BYTES_MAX and not is_value(
                        self._arguments, len(self._arguments)
                    ):
                        self._oversize_error = ARGUMENT_TOO_LONG.format(
                            most=ARGUMENT_BYTES_MAX, sent=length
                        )
                        break
                if length > bytes_left:
                    self._oversize_error = COMMAND_TOO_LARGE
                    break
                stop = end + 2 + length
                if data[stop : stop + 2] != CRLF:
                    if stop + 2 > len(data):
                        self._bytes_needed = stop + 2 - position
                        break
                    raise ProtocolError("Protocol error: expected CRLF after bulk")
                append(data[end + 2 : stop])
                bytes_left -= length
                left -= 1
                position = stop + 2
        finally:
            self._position, self._arguments_left, self._bytes_left = position, left, bytes_left

    def _skip_oversized(self) -> None:
        """Discard the rest of an oversized array, and replace it with an `Oversized` once it is complete."""
        data, position = self._data, self._position
        left, bytes_left, skip_bytes = self._arguments_left, self._bytes_left, self._skip_bytes
        head = self._arguments = [each[:_HEAD_BYTES] for each in self._arguments[:_HEAD_ARGUMENTS]]
        try:
            while left:
                if not skip_bytes:
                    end = data.find(CRLF, position, position + HEADER_BYTES_MAX)
                    length = LENGTH_BY_HEADER.get(data[position:end]) if end >= 0 else None
                    if length is None:
                        length = self._read_length(data, position, end)
                        if length is None:
                            self._bytes_needed = len(data) - position + 1
                            break
                    bytes_left -= length
                    skip_bytes = length + 2
                    position = end + 2
                    if len(head) < _HEAD_ARGUMENTS:
                        head.append(data[position : position + min(length, _HEAD_BYTES)])
                # Leave the last two bytes, which must be checked to be CRLF.
                skipped = min(skip_bytes - 2, len(data) - position)
                position += skipped
                skip_bytes -= skipped
                if data[position : position + 2] != CRLF:
                    if position + 2 > len(data):
                        self._bytes_needed = len(data) - position + 1
                        break
                    raise ProtocolError("Protocol error: expected CRLF after bulk")
                position += 2
                skip_bytes = 0
                left -= 1
        finally:
            self._position, self._arguments_left, self._bytes_left = position, left, bytes_left
            self._array_start, self._skip_bytes = position, skip_bytes
        if not left:
            sent = COMMAND_BYTES_MAX - bytes_left
            message = self._oversize_error.format(most=COMMAND_BYTES_MAX, sent=sent)
            self._arguments = Oversized(message, head)
            self._oversize_error = ""

    def _read_length(self, data: bytes, start: int, end: int) -> int | None:
        """Parse a bulk string header that is not in the tables. Return None if it is incomplete."""
        if start < len(data) and data[start] != BULK:
            raise ProtocolError(f"Protocol error: expected '$', got '{printable(data[start])}'")
        if end < 0:
            if len(data) - start >= HEADER_BYTES_MAX:
                raise ProtocolError("Protocol error: too big bulk count string")
            return None
        length = parse_integer(data[start + 1 : end])
        if length is None or not 0 <= length <= ARGUMENT_BYTES_SKIPPED_MAX:
            raise ProtocolError("Protocol error: invalid bulk length")
        if length > ARGUMENT_BYTES_UNAUTHENTICATED_MAX and not self._authenticated:
            raise ProtocolError("Protocol error: unauthenticated bulk length")
        return length

    def _read_inline(self, found: list[list[bytes]]) -> None:
        """Read one line and append its command, or skip a blank line."""
        data, start = self._data, self._position
        if data[start] == TLS_HANDSHAKE:
            raise ProtocolError("Protocol error: TLS handshake on a port that does not expect TLS")
        if ignored := match_empty_commands(data, start):
            self._position = ignored.end()
            return
        end = data.find(b"\n", start, start + self._inline_bytes_max + 1)
        if end < 0:
            if len(data) - start > self._inline_bytes_max:
                raise ProtocolError("Protocol error: too big inline request")
            self._bytes_needed = len(data) - start + 1
            self._searched = 0
            return
        line = data[start:end]  # a trailing CR counts as whitespace
        if match_http_request(line):
            raise ProtocolError("Protocol error: this port speaks RESP, not HTTP")
        if b"\0" in line:
            raise ProtocolError("Protocol error: NUL byte in inline request")
        arguments = split_inline(line)
        if not self._authenticated:
            if len(arguments) > ARGUMENTS_UNAUTHENTICATED_MAX:
                raise ProtocolError("Protocol error: too many arguments in inline request")
            if max(map(len, arguments), default=0) > ARGUMENT_BYTES_UNAUTHENTICATED_MAX:
                raise ProtocolError("Protocol error: too big inline request")
        elif len(arguments) > ARGUMENTS_MAX:
            message = TOO_MANY_ARGUMENTS.format(most=ARGUMENTS_MAX, sent=len(arguments))
            arguments = Oversized(message, arguments[:_HEAD_ARGUMENTS])
        self._position = end + 1
        if arguments:
            found.append(arguments)


def take_canonical(data: bytes, start: int, found: list[list[bytes]], limit: int) -> int:
    """Append the canonical commands at `start` to `found`, up to `limit`. Return the offset after them."""
    while start < len(data) and len(found) < limit:
        arguments: list[bytes] = []
        end = _read_canonical(data, start, arguments)
        if not end:
            break
        found.append(arguments)
        start = end
    return start


def _read_canonical(data: bytes, at: i64, arguments: list[bytes]) -> i64:
    """Read the command at `at` into `arguments`, and return its end; 0 if the fast path does not apply.

    The headers are read byte by byte, so that the compiled build allocates nothing but the arguments.
    """
    size: i64 = len(data)
    count: i64 = 0  # until the array header has been read
    while at + 3 < size and data[at] == (BULK if count else ARRAY):
        number: i64 = data[at + 1] - _DIGIT_0
        if not 0 <= number <= 9:
            return 0
        at += 2
        while (byte := data[at]) != _CR:
            digit: i64 = byte - _DIGIT_0
            # `0 < number` rejects a leading zero, and `at + 2 < size` keeps the next two reads in range.
            if not (0 <= digit <= 9 and 0 < number < _FAST_ARGUMENT_BYTES_MAX and at + 2 < size):
                return 0
            number = 10 * number + digit
            at += 1
        if data[at + 1] != _LF:
            return 0
        at += 2
        if not count:
            if not 0 < number <= _FAST_ARGUMENTS_MAX:
                return 0
            count = number
            continue
        end = at + number
        if number > _FAST_ARGUMENT_BYTES_MAX or end + 2 > size:
            return 0
        if data[end] != _CR or data[end + 1] != _LF:
            return 0
        arguments.append(data[at:end])
        at = end + 2
        if len(arguments) == count:
            return at
    return 0


def split_inline(line: bytes) -> list[bytes]:
    r"""Split an inline command into arguments like Redis's sdssplitargs. Return [] for a blank line.

    Whitespace separates arguments. In double quotes, \n, \r, \t, \b, \a and \xHH are escapes, and any other
    escaped byte stands for itself. In single quotes, only \' is an escape, even after another backslash.
    Raises ProtocolError if a quote is unclosed or the closing quote is not followed by whitespace.
    """
    # `bytes.split` also splits at VT and FF, which do not end an unquoted argument in Redis.
    if not (b'"' in line or b"'" in line or b"\x0b" in line or b"\x0c" in line):
        return line.split()
    arguments = []
    position = 0
    end = len(line.rstrip())
    while position < end:
        match = match_inline_argument(line, position)
        if match is None:
            raise ProtocolError("Protocol error: unbalanced quotes in request")
        plain, double, single = match.groups()
        if double is not None:
            plain += replace_escapes(decode_escape, double)
        elif single is not None:
            plain += single.replace(b"\\'", b"'")
        arguments.append(plain)
        position = match.end()
    return arguments


def decode_escape(match: re.Match[bytes]) -> bytes:
    """Decode one escape sequence of a double-quoted argument."""
    if match[1] is not None:
        return bytes.fromhex(match[1].decode())
    return ESCAPES.get(match[2], match[2])


def printable(byte: int) -> str:
    """Format a byte for an error message, escaping it unless it is printable ASCII."""
    return chr(byte) if 0x20 <= byte < 0x7F else f"\\x{byte:02x}"
