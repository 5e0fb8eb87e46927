"""The `cjson` library, as in Redis (Lua CJSON 2.1.0).

Pure. It differs from Redis's in two ways, both of which keep replicas consistent: the keys of an object are
written in sorted order, and settings last only until the end of the script.

Python's `json` cannot be metered, and has other rules for numbers, escapes and errors.
"""

import math
import re
from collections.abc import Callable
from dataclasses import dataclass
from operator import itemgetter
from typing import Final, NoReturn

from resplock import limits
from resplock.script.arguments import (
    Arguments,
    argument_error,
    integer_argument,
    optional_argument,
    string_argument,
)
from resplock.script.errors import BuiltinError
from resplock.script.run import Run
from resplock.script.values import (
    NULL,
    Function,
    Table,
    Value,
    read_only_table,
    scan_number,
    table_of,
    type_name,
)

_CALL_STEPS: Final = 10
_VALUE_STEPS: Final = 5
"""The cost of writing a value, or of reading a token."""
_NUMBER_STEPS: Final = 5
_TABLE_STEPS: Final = 14
_ESCAPE_STEPS: Final = 3
_UNICODE_ESCAPE_STEPS: Final = 8
_TEXT_BYTES_PER_STEP: Final = 32
_NUMERAL_BYTES_PER_STEP: Final = 4
_NEW_LIBRARY_STEPS: Final = 60
_TABLE_BYTES: Final = 64
_INT_MAX: Final = 2**31 - 1
_OFF, _ON, _AS_NULL = range(3)


@dataclass(slots=True)
class _Settings:
    """The settings of one `cjson` table. Switches are `_OFF` or `_ON`."""

    sparse_convert: int = _OFF
    sparse_ratio: int = 2
    sparse_safe: int = 10
    encode_max_depth: int = 1000
    decode_max_depth: int = 1000
    encode_number_precision: int = 14
    encode_keep_buffer: int = _ON
    encode_invalid_numbers: int = _OFF
    decode_invalid_numbers: int = _ON


# --- encoding ------------------------------------------------------------------------------------

_UNESCAPED: Final = {
    b'"': b'"',
    b"\\": b"\\",
    b"/": b"/",
    b"b": b"\b",
    b"t": b"\t",
    b"n": b"\n",
    b"f": b"\f",
    b"r": b"\r",
}
_ESCAPES: Final = {bytes([byte]): b"\\u%04x" % byte for byte in (*range(32), 127)} | {
    byte: b"\\" + letter for letter, byte in _UNESCAPED.items()
}
_ESCAPED_BYTES: Final = b"".join(_ESCAPES)
_ESCAPED_BYTE: Final = re.compile(b"[%b]" % re.escape(_ESCAPED_BYTES))


class _Encoder:
    """Writes one value."""

    def __init__(self, run: Run, settings: _Settings) -> None:
        self._run = run
        self._settings = settings
        self._pieces: list[bytes] = []
        self._size = 0

    def encode(self, value: Value) -> bytes:
        self._value(b"", value, 0)
        self._run.charge_string(self._size)
        return b"".join(self._pieces)

    def _write(self, piece: bytes) -> None:
        self._pieces.append(piece)
        self._size += len(piece)
        self._run.check_string(self._size)

    def _value(self, prefix: bytes, value: Value, depth: int) -> None:
        self._run.spend(_VALUE_STEPS)
        if type(value) is bytes:
            self._write(prefix + self._string(value))
        elif type(value) is float:
            self._write(prefix + self._number(value))
        elif type(value) is Table:
            self._table(prefix, value, depth + 1)
        elif type(value) is bool:
            self._write(prefix + (b"true" if value else b"false"))
        elif value is None or value is NULL:
            self._write(prefix + b"null")
        else:
            _cannot_serialize(value, "type not supported")

    def _string(self, text: bytes) -> bytes:
        escapes = len(text) - len(text.translate(None, _ESCAPED_BYTES))
        self._run.spend(1 + len(text) // _TEXT_BYTES_PER_STEP + _ESCAPE_STEPS * escapes)
        if escapes:
            text = _ESCAPED_BYTE.sub(lambda found: _ESCAPES[found.group()], text)
        return b'"%b"' % text

    def _number(self, number: float) -> bytes:
        self._run.spend(_NUMBER_STEPS)
        if not math.isfinite(number):
            if self._settings.encode_invalid_numbers == _OFF:
                _cannot_serialize(number, "must not be NaN or Inf")
            if self._settings.encode_invalid_numbers == _AS_NULL:
                return b"null"
        return b"%.*g" % (self._settings.encode_number_precision, number)

    def _table(self, prefix: bytes, table: Table, depth: int) -> None:
        if depth > self._settings.encode_max_depth:
            raise BuiltinError(b"Cannot serialise, excessive nesting (%d)" % depth)
        self._run.spend(_TABLE_STEPS + 2 * (len(table.items) + len(table.hash_part)))
        self._run.enter(1)
        entries = table.pairs()
        if length := self._array_length(table, entries):
            self._write(prefix + b"[")
            for index in range(length):
                self._value(b"," if index else b"", table.get(index + 1.0), depth)
            self._write(b"]")
        else:
            self._write(prefix + b"{")
            members = [(self._key(key), value) for key, value in entries]
            members.sort(key=itemgetter(0))
            for index, (name, value) in enumerate(members):
                self._value(b'%b%b":' % (b"," if index else b"", name), value, depth)
            self._write(b"}")
        self._run.leave(1)

    def _array_length(self, table: Table, entries: list[tuple[Value, Value]]) -> int:
        """Return the length of the array that a table is written as, or 0 for an object."""
        length = 0
        for key, _ in entries:
            if type(key) is not float or not 1 <= key <= _INT_MAX or not key.is_integer():
                return 0
            length = max(length, int(key))
        settings = self._settings
        # An array is too sparse if it is longer than both limits. A ratio of 0 disables the check.
        if settings.sparse_ratio and length > max(
            len(entries) * settings.sparse_ratio, settings.sparse_safe
        ):
            if settings.sparse_convert == _OFF:
                _cannot_serialize(table, "excessively sparse array")
            return 0
        return length

    def _key(self, key: Value) -> bytes:
        """Return an object's key without the closing quote, so that a key sorts before its extensions."""
        self._run.spend(_VALUE_STEPS)
        if type(key) is bytes:
            return self._string(key)[:-1]
        if type(key) is float:
            return b'"' + self._number(key)
        _cannot_serialize(key, "table key must be a number or string")


def _cannot_serialize(value: Value, reason: str) -> NoReturn:
    raise BuiltinError(f"Cannot serialise {type_name(value)}: {reason}".encode())


# --- decoding ------------------------------------------------------------------------------------

_PUNCTUATION: Final = {
    b"{": "T_OBJ_BEGIN",
    b"}": "T_OBJ_END",
    b"[": "T_ARR_BEGIN",
    b"]": "T_ARR_END",
    b":": "T_COLON",
    b",": "T_COMMA",
    b"": "T_END",
}
"""Token kinds have the names that cjson's error messages show."""
_WORDS: Final[dict[bytes, tuple[bytes, str, Value]]] = {
    b"t": (b"true", "T_BOOLEAN", True),
    b"f": (b"false", "T_BOOLEAN", False),
    b"n": (b"null", "T_NULL", NULL),
}
_SCALARS: Final = frozenset({"T_STRING", "T_NUMBER", "T_BOOLEAN", "T_NULL"})
_SPACE: Final = re.compile(rb"[ \t\n\r]*")
_PLAIN_TEXT: Final = re.compile(rb'[^"\\]*')
_UNICODE_ESCAPE: Final = re.compile(
    rb"\\u([dD][89abAB][0-9a-fA-F]{2})\\u([dD][c-fC-F][0-9a-fA-F]{2})"
    rb"|\\u(?![dD][89a-fA-F])([0-9a-fA-F]{4})"
)
"""Matches a surrogate pair, or any code unit other than a surrogate."""
_INVALID_NUMBER: Final = re.compile(rb"\+|-?(?:0[x0-9]|inf|nan)", re.IGNORECASE)
"""Matches the start of a numeral that C accepts and JSON does not."""


class _Decoder:
    """Reads one value. A malformed token has the reason as its kind."""

    def __init__(self, run: Run, settings: _Settings, text: bytes) -> None:
        self._run = run
        self._settings = settings
        self._text = text
        self._position = 0
        self._token_start = 0
        self._token_value: Value = None

    def decode(self) -> Value:
        value = self._value(self._next_token(), 0)
        if (kind := self._next_token()) != "T_END":
            self._fail("the end", kind)
        return value

    def _fail(self, expected: str, kind: str) -> NoReturn:
        text = f"Expected {expected} but found {kind} at character {self._token_start + 1}"
        raise BuiltinError(text.encode())

    def _value(self, kind: str, depth: int) -> Value:
        if kind in _SCALARS:
            return self._token_value
        if kind not in ("T_OBJ_BEGIN", "T_ARR_BEGIN"):
            self._fail("value", kind)
        if depth >= self._settings.decode_max_depth:
            text = b"Found too many nested data structures (%d) at character %d"
            raise BuiltinError(text % (depth + 1, self._position))
        self._run.spend(_TABLE_STEPS)
        self._run.enter(1)
        table = self._object(depth + 1) if kind == "T_OBJ_BEGIN" else self._array(depth + 1)
        self._run.leave(1)
        elements = len(table.items) + len(table.hash_part)
        self._run.charge_memory(_TABLE_BYTES + limits.SCRIPT_ELEMENT_BYTES * elements)
        return table

    def _object(self, depth: int) -> Table:
        table = Table()
        if (kind := self._next_token()) == "T_OBJ_END":
            return table
        while True:
            if kind != "T_STRING":
                self._fail("object key string", kind)
            key = self._token_value
            if (kind := self._next_token()) != "T_COLON":
                self._fail("colon", kind)
            table.set(key, self._value(self._next_token(), depth))
            if (kind := self._next_token()) == "T_OBJ_END":
                return table
            if kind != "T_COMMA":
                self._fail("comma or object end", kind)
            kind = self._next_token()

    def _array(self, depth: int) -> Table:
        items: list[Value] = []
        if (kind := self._next_token()) == "T_ARR_END":
            return Table()
        while True:
            items.append(self._value(kind, depth))
            if (kind := self._next_token()) == "T_ARR_END":
                return Table(items)
            if kind != "T_COMMA":
                self._fail("comma or array end", kind)
            kind = self._next_token()

    def _next_token(self) -> str:
        """Read a token, and return its kind."""
        text, start = self._text, self._position
        if text[start : start + 1].isspace():
            start = self._skip(_SPACE, start)
        self._token_start = start
        first = text[start : start + 1]
        if kind := _PUNCTUATION.get(first):
            self._run.spend(2)
            self._position = start + len(first)
            return kind
        self._run.spend(_VALUE_STEPS)
        if first == b'"':
            return self._string(start + 1)
        if first in _WORDS and text.startswith(_WORDS[first][0], start):
            word, kind, self._token_value = _WORDS[first]
            self._position = start + len(word)
            return kind
        return self._number(start, is_expected=first in b"-0123456789")

    def _skip(self, run_of_bytes: re.Pattern[bytes], start: int) -> int:
        found = run_of_bytes.match(self._text, start)
        assert found is not None
        self._run.spend(2 + (found.end() - start) // _TEXT_BYTES_PER_STEP)
        return found.end()

    def _number(self, start: int, *, is_expected: bool) -> str:
        """Read a number, and return the token's kind.

        is_expected: whether the token starts like a JSON number. Otherwise, only `+1`, `inf` and the like can
        match.
        """
        is_invalid = _INVALID_NUMBER.match(self._text, start) is not None
        allows_invalid = self._settings.decode_invalid_numbers == _ON
        if not is_expected and not (is_invalid and allows_invalid):
            return "invalid token"
        if is_invalid and not allows_invalid:
            return "invalid number"
        self._token_value, self._position = scan_number(self._text, start)
        self._run.spend(_NUMBER_STEPS + (self._position - start) // _NUMERAL_BYTES_PER_STEP)
        return "invalid number" if self._token_value is None else "T_NUMBER"

    def _string(self, start: int) -> str:
        text = self._text
        pieces: list[bytes] = []
        while (end := self._skip(_PLAIN_TEXT, start)) < len(text):
            pieces.append(text[start:end])
            if text.startswith(b'"', end):
                value = b"".join(pieces)
                self._run.charge_string(len(value))
                self._token_value, self._position = value, end + 1
                return "T_STRING"
            self._run.spend(_ESCAPE_STEPS)
            letter = text[end + 1 : end + 2]
            if letter in _UNESCAPED:
                pieces.append(_UNESCAPED[letter])
                start = end + 2
            elif found := _UNICODE_ESCAPE.match(text, end):
                self._run.spend(_UNICODE_ESCAPE_STEPS)
                units = bytes.fromhex(b"".join(found.groups(b"")).decode())
                pieces.append(units.decode("utf-16-be").encode())
                start = found.end()
            else:
                self._token_start = end
                return "invalid unicode escape code" if letter == b"u" else "invalid escape code"
        self._token_start = end
        return "unexpected end of string"


# --- the library ---------------------------------------------------------------------------------

type _Method = Callable[[Run, _Settings, Arguments, str], list[Value]]
"""A function of the library. It also gets the library's settings and its own name."""


def _encode(run: Run, settings: _Settings, arguments: Arguments, name: str) -> list[Value]:
    if len(arguments) != 1:
        raise argument_error(0, name, "expected 1 argument")
    return [_Encoder(run, settings).encode(arguments[0])]


def _decode(run: Run, settings: _Settings, arguments: Arguments, name: str) -> list[Value]:
    if len(arguments) != 1:
        raise argument_error(0, name, "expected 1 argument")
    text = string_argument(arguments, 0, name)
    run.spend(len(text) // limits.SCRIPT_BYTES_PER_STEP)
    # JSON starts with an ASCII character, so cjson takes a NUL in the first two bytes for a wide encoding.
    if len(text) >= 2 and 0 in text[:2]:
        raise BuiltinError(b"JSON parser does not support UTF-16 or UTF-32")
    # cjson reads a C string, which ends at its first NUL.
    return [_Decoder(run, settings, text.partition(b"\0")[0]).decode()]


def _setting(*options: tuple[str, range | tuple[bytes, ...]]) -> _Method:
    """Return a function that sets these settings, except where its argument is nil, and returns them.

    options: each setting's attribute, with its range or the names of its values.
    """

    def method(run: Run, settings: _Settings, arguments: Arguments, name: str) -> list[Value]:
        if len(arguments) > len(options):
            raise argument_error(len(options), name, "found too many arguments")
        results: list[Value] = []
        for index, (attribute, allowed) in enumerate(options):
            run.spend(_VALUE_STEPS)
            if optional_argument(arguments, index) is not None:
                setattr(settings, attribute, _setting_argument(arguments, index, name, allowed))
            value: int = getattr(settings, attribute)
            if isinstance(allowed, range):
                results.append(float(value))
            else:
                results.append(allowed[value] if value == _AS_NULL else value == _ON)
        return results

    return method


def _setting_argument(
    arguments: Arguments, index: int, name: str, allowed: range | tuple[bytes, ...]
) -> int:
    if isinstance(allowed, range):
        number = integer_argument(arguments, index, name)
        if number not in allowed:
            raise argument_error(
                0, name, f"expected integer between {allowed[0]} and {allowed[-1]}"
            )
        return number
    if type(arguments[index]) is bool:
        return _ON if arguments[index] else _OFF
    word = string_argument(arguments, index, name)
    if word not in allowed:
        raise argument_error(index, name, f"invalid option '{word[:64].decode(errors='replace')}'")
    return allowed.index(word)


_SWITCH: Final = (b"off", b"on")
_METHODS: Final[dict[str, _Method]] = {
    "encode": _encode,
    "decode": _decode,
    "encode_sparse_array": _setting(
        ("sparse_convert", _SWITCH),
        ("sparse_ratio", range(_INT_MAX + 1)),
        ("sparse_safe", range(_INT_MAX + 1)),
    ),
    "encode_max_depth": _setting(("encode_max_depth", range(1, _INT_MAX + 1))),
    "decode_max_depth": _setting(("decode_max_depth", range(1, _INT_MAX + 1))),
    "encode_number_precision": _setting(("encode_number_precision", range(1, 15))),
    "encode_keep_buffer": _setting(("encode_keep_buffer", _SWITCH)),
    "encode_invalid_numbers": _setting(("encode_invalid_numbers", (*_SWITCH, b"null"))),
    "decode_invalid_numbers": _setting(("decode_invalid_numbers", _SWITCH)),
}


def _fields() -> dict[str, Value]:
    """Return the fields of a `cjson` table with settings of its own, which each run stores separately."""
    identity = object()

    def bind(name: str, method: _Method) -> Function:
        def body(run: Run, arguments: Arguments) -> list[Value]:
            run.spend(_CALL_STEPS)
            settings = run.library_state.get(identity)
            if settings is None:
                settings = run.library_state[identity] = _Settings()
            return method(run, settings, arguments, name)

        return Function(name, body)

    functions = {name: bind(name, method) for name, method in _METHODS.items()}
    constants: dict[str, Value] = {"null": NULL, "_NAME": b"cjson", "_VERSION": b"2.1.0"}
    return {**functions, "new": Function("new", _new), **constants}


def _new(run: Run, arguments: Arguments) -> list[Value]:
    run.spend(_NEW_LIBRARY_STEPS)
    fields = _fields()
    run.charge_memory(_TABLE_BYTES * len(fields))
    return [table_of(**fields)]


LIBRARY: Final = read_only_table(**_fields())
