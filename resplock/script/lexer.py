"""The lexer, which splits the source of a script into tokens.

Pure. Sources are bytes, because scripts can contain binary strings. Lua 5.1 manual, section 2.1.
"""

import re
from collections.abc import Iterator
from itertools import islice
from typing import Final, NamedTuple

from resplock import limits
from resplock.script.dialects import Dialect
from resplock.script.errors import CompileError
from resplock.script.values import Scalar, to_number

NAME: Final = "name"
NUMBER: Final = "number"
STRING: Final = "string"
SYMBOL: Final = "symbol"
END: Final = "<eof>"


class Token(NamedTuple):
    """A token. `kind` is a keyword, or one of NAME, NUMBER, STRING, SYMBOL and END. `text` is the source text
    for error messages, and `value` is the value of a literal.
    """

    kind: str
    text: str
    line: int
    value: Scalar = None


_KEYWORD_LIST = """
    and break do else elseif end false for function if in local nil not or repeat return then true
    until while
"""
KEYWORDS: Final = frozenset(_KEYWORD_LIST.split())

_TOKEN = re.compile(
    rb"""
      (?P<space>[ \t\r\f\v\n]+)
    | (?P<comment>--)
    | (?P<name>[A-Za-z_][A-Za-z0-9_]*)
    | (?P<number>0[xX][0-9a-fA-F]+|(?:[0-9]+\.?[0-9]*|\.[0-9]+)(?:[eE][+-]?[0-9]+)?)
    | (?P<long>\[=*\[)
    | (?P<quote>["'])
    | (?P<symbol>\.\.\.|\.\.|==|~=|<=|>=|[-+*/%^\#<>=(){}\[\];:,.])
    """,
    re.VERBOSE,
)
_UNESCAPED = {quote: re.compile(rb"[^\\\n" + quote + rb"]*") for quote in (b'"', b"'")}
_LONG_BRACKET = re.compile(rb"\[(=*)\[")
_LINE_BREAK = re.compile(rb"\r\n?|\n\r?")
_BYTES_PER_STEP: Final = 16
_DECIMAL = re.compile(rb"[0-9]{1,3}")
_ESCAPES: Final = {
    b"a": b"\a",
    b"b": b"\b",
    b"f": b"\f",
    b"n": b"\n",
    b"r": b"\r",
    b"t": b"\t",
    b"v": b"\v",
}


def tokens(source: bytes, dialect: Dialect) -> list[Token]:
    """Return the tokens of a script, ending with END. Raises CompileError."""
    found: list[Token] = []
    try:
        for token in islice(_tokens(source, dialect), dialect.tokens_max + 1):
            found.append(token)  # noqa: PERF402 - an error needs the count so far
        if found[-1].kind != END:
            text = f"the script has more than {dialect.tokens_max} tokens"
            raise CompileError(found[-1].line, text)
    except CompileError as error:
        error.steps = compile_steps(source, len(found), dialect)
        raise
    return found


def compile_steps(source: bytes, token_count: int, dialect: Dialect) -> int:
    """Return the cost of compiling a source, of which `token_count` tokens were read."""
    steps = limits.SCRIPT_TOKEN_STEPS * token_count
    if dialect.is_extended:
        # A line of dashes is one comment, so count at most one comment for each line or long bracket.
        comments = min(source.count(b"--"), source.count(b"\n") + source.count(b"--["))
        steps += limits.SCRIPT_COMMENT_STEPS * (comments + source.count(b"\\"))
        steps += len(source) // _BYTES_PER_STEP
    return steps


def _tokens(source: bytes, dialect: Dialect) -> Iterator[Token]:
    pos, line = 0, 1
    while pos < len(source):
        found = _TOKEN.match(source, pos)
        if found is None:
            raise CompileError(line, f"unexpected symbol near {_quote(source[pos : pos + 1])}")
        kind, raw, pos = found.lastgroup, found.group(), found.end()
        match kind:
            case "space":
                line += raw.count(b"\n")
            case "comment":
                end = _end_of_comment(source, pos, line)
                line += source.count(b"\n", pos, end)
                pos = end
            case "name":
                text = raw.decode()
                yield Token(text if text in KEYWORDS else NAME, text, line)
            case "number":
                yield _scan_number(source, raw, pos, line)
            case "long":
                end = _end_of_long_bracket(source, found.start(), line)
                value = _long_string_value(source[found.start() : end])
                if dialect.is_extended and b"\r" in value:
                    value = _LINE_BREAK.sub(b"\n", value)
                yield Token(STRING, "string", line, value)
                line += source.count(b"\n", pos, end)
                pos = end
            case "quote":
                value, pos = _scan_quoted(source, raw, pos, line, dialect)
                yield Token(STRING, "string", line, value)
                line += source.count(b"\n", found.end(), pos)
            case _:
                yield Token(SYMBOL, raw.decode(), line)
    yield Token(END, END, line)


def _quote(raw: bytes) -> str:
    # Drop the `b` prefix of the bytes literal.
    return repr(raw)[1:]


def _scan_number(source: bytes, raw: bytes, pos: int, line: int) -> Token:
    next_byte = source[pos : pos + 1]
    value = to_number(raw)
    has_exponent = b"e" in raw.lower()  # after an exponent, a dot is not part of the number
    if (
        value is None
        or next_byte == b"_"
        or next_byte.isalnum()
        or (next_byte == b"." and not has_exponent)
    ):
        raise CompileError(line, f"malformed number near {_quote(raw + next_byte)}")
    return Token(NUMBER, raw.decode(), line, value)


def _end_of_comment(source: bytes, pos: int, line: int) -> int:
    """Return the end position of the comment whose `--` ends at `pos`."""
    if _LONG_BRACKET.match(source, pos):
        return _end_of_long_bracket(source, pos, line)
    end = source.find(b"\n", pos)
    return len(source) if end < 0 else end


def _end_of_long_bracket(source: bytes, start: int, line: int) -> int:
    """Return the position after the long string or comment that begins at `start`."""
    opened = _LONG_BRACKET.match(source, start)
    assert opened is not None
    closing = b"]" + opened.group(1) + b"]"
    end = source.find(closing, opened.end())
    if end < 0:
        raise CompileError(line, "unfinished long string/comment near '<eof>'")
    return end + len(closing)


def _long_string_value(raw: bytes) -> bytes:
    """Return the text between long brackets, without a newline directly after the opening one."""
    level = raw.index(b"[", 1) + 1
    return raw[level:-level].removeprefix(b"\r").removeprefix(b"\n")


def _scan_quoted(
    source: bytes, quote: bytes, pos: int, line: int, dialect: Dialect
) -> tuple[bytes, int]:
    """Scan a quoted string from `pos`, just after the opening quote. Return its value and end position."""
    pieces: list[bytes] = []
    while True:
        plain = _UNESCAPED[quote].match(source, pos)
        assert plain is not None
        pieces.append(plain.group())
        pos = plain.end()
        stop = source[pos : pos + 1]
        if stop == quote:
            return b"".join(pieces), pos + 1
        if stop != b"\\" or pos + 1 >= len(source):
            near = END if pos >= len(source) or stop == b"\\" else "string"
            raise CompileError(line, f"unfinished string near '{near}'")
        if dialect.is_extended and source.startswith(b"\r\n", pos + 1):
            pos += 1  # an escaped CRLF is an escaped newline
        piece, pos = _scan_escape(source, pos + 1, line)
        pieces.append(piece)


def _scan_escape(source: bytes, pos: int, line: int) -> tuple[bytes, int]:
    """Decode the escape sequence at `pos`, just after the backslash. Return its bytes and end position."""
    decimal = _DECIMAL.match(source, pos)
    if decimal is None:
        letter = source[pos : pos + 1]
        return _ESCAPES.get(letter, letter), pos + 1
    code = int(decimal.group())
    if code > 255:
        raise CompileError(line, "escape sequence too large")
    return bytes([code]), decimal.end()
