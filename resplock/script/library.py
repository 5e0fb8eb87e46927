"""The built-in functions: `redis.*`, and the deterministic part of Lua's standard library.

Pure. A script that uses any other Redis built-in is rejected at load time. Some of those would make replicas
diverge (time, randomness, memory addresses), and others have unbounded run time (pattern matching). Lua 5.1
manual, section 5.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from hashlib import sha1
from typing import Any, Final

from resplock import limits
from resplock.script.failures import LibraryError, LuaError
from resplock.script.replies import to_lua
from resplock.script.run import Registered, Run
from resplock.script.shebang import BAD_NAME, FLAGS, NAME
from resplock.script.values import (
    Function,
    Table,
    Value,
    is_true,
    shown,
    table_of,
    to_integer,
    to_number,
    to_number_in,
    to_text,
    type_name,
)

Arguments = list[Value]

# --- arguments -----------------------------------------------------------------------------------


def _argument(arguments: Arguments, at: int) -> Value:
    return arguments[at] if at < len(arguments) else None


def _wrong(arguments: Arguments, at: int, name: str, wanted: str) -> LibraryError:
    got = type_name(arguments[at]) if at < len(arguments) else "no value"
    return _bad(at, name, f"{wanted} expected, got {got}")


def _bad(at: int, name: str, text: str) -> LibraryError:
    return LibraryError(f"bad argument #{at + 1} to '{name}' ({text})".encode())


def _table(arguments: Arguments, name: str) -> Table:
    table = _argument(arguments, 0)
    if type(table) is not Table:
        raise _wrong(arguments, 0, name, "table")
    return table


def _number(arguments: Arguments, at: int, name: str, default: float | None = None) -> float:
    given = _argument(arguments, at)
    if given is None and default is not None:
        return default
    number = to_number(given)
    if number is None:
        raise _wrong(arguments, at, name, "number")
    return number


def _integer(arguments: Arguments, at: int, name: str, default: float | None = None) -> int:
    """Return a numeric argument truncated toward zero, as by a C cast, and clamped to +/- `_FAR`."""
    return max(-_FAR, min(_FAR, to_integer(_number(arguments, at, name, default))))


_FAR: Final = 2**31


def _string(arguments: Arguments, at: int, name: str) -> bytes:
    text = to_text(_argument(arguments, at))
    if text is None:
        raise _wrong(arguments, at, name, "string")
    return text


def _any(arguments: Arguments, name: str) -> Value:
    if not arguments:
        raise _bad(0, name, "value expected")
    return arguments[0]


def _made(run: Run, text: bytes) -> list[Value]:
    run.make(len(text))
    return [text]


# --- redis.* -------------------------------------------------------------------------------------


def _call(run: Run, arguments: Arguments) -> list[Value]:
    reply = _run_command(run, arguments)
    if isinstance(reply, Table) and reply.get(b"err") is not None:
        raise LuaError(reply)
    return [reply]


def _pcall_redis(run: Run, arguments: Arguments) -> list[Value]:
    return [_run_command(run, arguments)]


def _run_command(run: Run, arguments: Arguments) -> Value:
    run.spend(limits.SCRIPT_CALL_STEPS + limits.SCRIPT_WORD_STEPS * len(arguments))
    if not arguments:
        return _error(b"ERR Please specify at least one argument for this redis lib call")
    words: list[bytes] = []
    for argument in arguments:
        if type(argument) is float:
            words.append(run.dialect.number_to_argument(argument))
        elif type(argument) is bytes:
            words.append(argument)
        else:
            return _error(b"ERR Lua redis lib command arguments must be strings or integers")
    return to_lua(run, run.call_redis(words))


def _error(text: bytes) -> Table:
    return table_of(err=text)


def _error_reply(run: Run, arguments: Arguments) -> list[Value]:
    """Return an error table for `CODE text` or `-CODE text`. A single word gets the code ERR."""
    if len(arguments) != 1 or type(arguments[0]) is not bytes:
        return [_error(b"ERR wrong number or type of arguments")]
    code, space, text = arguments[0].removeprefix(b"-").partition(b" ")
    reply = code + space + text if space else b"ERR " + code
    run.make(len(reply))
    return [_error(reply)]


def _status_reply(run: Run, arguments: Arguments) -> list[Value]:
    if len(arguments) != 1 or type(arguments[0]) is not bytes:
        return [_error(b"ERR wrong number or type of arguments")]
    return [table_of(ok=arguments[0])]


def _sha1hex(run: Run, arguments: Arguments) -> list[Value]:
    if len(arguments) != 1:
        raise LuaError(_error(b"ERR wrong number of arguments"))
    text = to_text(arguments[0]) or b""
    run.spend(1 + len(text) // limits.SCRIPT_BYTES_PER_STEP)
    return _made(run, sha1(text, usedforsecurity=False).hexdigest().encode())


def _replicate_commands(run: Run, arguments: Arguments) -> list[Value]:
    """Do nothing and return true, as Redis does since 7.0."""
    return [True]


def _log(run: Run, arguments: Arguments) -> list[Value]:
    """Validate the arguments of `redis.log` as Redis does, but log nothing.

    The message would be repeated on every replica, and on every log replay.
    """
    if len(arguments) < 2:
        raise LuaError(_error(b"ERR redis.log() requires two arguments or more."))
    if type(arguments[0]) is not float:
        raise LuaError(_error(b"ERR First argument must be a number (log level)."))
    if not 0 <= to_integer(arguments[0]) <= _LOG_LEVEL_MAX:
        raise LuaError(_error(b"ERR Invalid debug level."))
    return []


_LOG_LEVEL_MAX: Final = 3


def _register_function(run: Run, arguments: Arguments) -> list[Value]:
    """Register a function for FCALL. Error messages match Redis."""
    if run.functions is None:
        raise LibraryError(b"redis.register_function is for FUNCTION LOAD only")
    fields = _registration(arguments)
    name, callback = fields.pop(b"function_name", None), fields.pop(b"callback", None)
    description, flags = fields.pop(b"description", None), fields.pop(b"flags", None)
    if fields:
        raise LibraryError(b"unknown argument given to redis.register_function")
    if type(name) is not bytes or not NAME.fullmatch(name):
        raise LibraryError(BAD_NAME.encode())
    if type(callback) is not Function:
        raise LibraryError(b"second argument to redis.register_function must be a function")
    if name in run.functions:
        raise LibraryError(b"Function already exists in the library")
    if run.dialect.checks_flags and flags is not None and type(flags) is not Table:
        raise LibraryError(
            b"flags argument to redis.register_function must be a table representing function flags"
        )
    words = flags.items if type(flags) is Table else []
    known = tuple([flag for flag in FLAGS if flag.encode() in words])
    if len(known) != len(words):
        raise LibraryError(b"unknown flag given")
    run.functions[name] = Registered(
        callback, description if type(description) is bytes else None, known
    )
    return []


def _registration(arguments: Arguments) -> dict[Any, Value]:
    """Convert the arguments of `redis.register_function`, (name, callback) or one table, to a dict."""
    if len(arguments) == 2:
        return {b"function_name": arguments[0], b"callback": arguments[1]}
    if len(arguments) != 1:
        raise LibraryError(b"wrong number of arguments to redis.register_function")
    if type(arguments[0]) is not Table:
        raise LibraryError(
            b"calling redis.register_function with a single argument is only applicable to Lua table "
            b"(representing named arguments)."
        )
    return dict(arguments[0].others)


# --- basic functions -----------------------------------------------------------------------------


def _type(run: Run, arguments: Arguments) -> list[Value]:
    return [type_name(_any(arguments, "type")).encode()]


def _tostring(run: Run, arguments: Arguments) -> list[Value]:
    return _made(run, shown(_any(arguments, "tostring")))


def _tonumber(run: Run, arguments: Arguments) -> list[Value]:
    base = _integer(arguments, 1, "tonumber", 10.0)
    if base == 10:
        return [to_number(_any(arguments, "tonumber"))]
    digits = _string(arguments, 0, "tonumber")
    if not 2 <= base <= 36:
        raise _bad(1, "tonumber", "base out of range")
    return [to_number_in(digits, base)]


def _ipairs(run: Run, arguments: Arguments) -> list[Value]:
    return [_IPAIRS_NEXT, _table(arguments, "ipairs"), 0.0]


def _ipairs_next(run: Run, arguments: Arguments) -> list[Value]:
    at = _number(arguments, 1, "ipairs") + 1
    value = _table(arguments, "ipairs").get(at)
    return [None] if value is None else [at, value]


_IPAIRS_NEXT: Final = Function("ipairs", _ipairs_next)


def _pairs(run: Run, arguments: Arguments) -> list[Value]:
    """Iterate over a snapshot of the table's keys, skipping keys that are deleted during the iteration."""
    table = _table(arguments, "pairs")
    held = table.pairs()
    run.spend(len(held))
    run.allot(_PAIR_BYTES * len(held))
    left = iter(held)

    def following(run: Run, arguments: Arguments) -> list[Value]:
        for key, _ in left:
            value = table.get(key)
            if value is not None:
                return [key, value]
        return [None]

    return [Function("pairs", following), table, None]


_PAIR_BYTES = 80


def _next(run: Run, arguments: Arguments) -> list[Value]:
    held = _table(arguments, "next").pairs()
    run.spend(len(held))
    before = _argument(arguments, 1)
    if before is None:
        return list(held[0]) if held else [None]
    for at, (key, _) in enumerate(held, 1):
        if type(key) is type(before) and key == before:
            return list(held[at]) if at < len(held) else [None]
    raise LuaError(b"invalid key to 'next'")


def _unpack(run: Run, arguments: Arguments) -> list[Value]:
    table = _table(arguments, "unpack")
    first = _integer(arguments, 1, "unpack", 1.0)
    last = _integer(arguments, 2, "unpack", float(len(table.items)))
    count = last - first + 1
    if count > limits.SCRIPT_VALUES_MAX:
        raise LibraryError(b"too many results to unpack")
    run.spend(max(count, 0))
    return [table.get(float(at)) for at in range(first, last + 1)]


def _select(run: Run, arguments: Arguments) -> list[Value]:
    if _argument(arguments, 0) == b"#":
        return [float(len(arguments) - 1)]
    at = _integer(arguments, 0, "select")
    if at < 0:
        at += len(arguments)
    if at < 1:
        raise _bad(0, "select", "index out of range")
    return arguments[at:]


def _raise(run: Run, arguments: Arguments) -> list[Value]:
    value, level = _argument(arguments, 0), _integer(arguments, 1, "error", 1.0)
    text = to_text(value)
    if text is not None and level > 0:
        raise LibraryError(text)
    raise LuaError(value)


def _assert(run: Run, arguments: Arguments) -> list[Value]:
    if is_true(_any(arguments, "assert")):
        return arguments
    if _argument(arguments, 1) is None:
        raise LibraryError(b"assertion failed!")
    raise LibraryError(_string(arguments, 1, "assert"))


def _pcall(run: Run, arguments: Arguments) -> list[Value]:
    function = _any(arguments, "pcall")
    if type(function) is not Function:
        return [False, f"attempt to call a {type_name(function)} value".encode()]
    frames_left = run.frames_left
    run.enter(_PCALL_FRAMES)
    try:
        values = function.call(run, arguments[1:])
    except LuaError as error:
        caught = _caught(error.value)
    except LibraryError as error:
        caught = error.text
    else:
        run.leave(_PCALL_FRAMES)
        return [True, *values]
    depth = frames_left - run.frames_left  # Python unwinds every frame
    run.frames_left = frames_left
    run.spend(limits.SCRIPT_CATCH_STEPS + limits.SCRIPT_UNWOUND_STEPS * depth)
    return [False, caught]


_PCALL_FRAMES = 2


def _caught(error: Value) -> Value:
    """Return the error value as Redis's `pcall` does: an error table is unwrapped to its `err` text."""
    text = error.get(b"err") if type(error) is Table else None
    return error if to_text(text) is None else text


# --- table.* -------------------------------------------------------------------------------------


def _changeable(arguments: Arguments, name: str) -> Table:
    table = _table(arguments, name)
    if table.frozen:
        raise LibraryError(b"Attempt to modify a readonly table")
    return table


def _insert(run: Run, arguments: Arguments) -> list[Value]:
    table = _changeable(arguments, "insert")
    items = table.items
    run.allot(limits.SCRIPT_ELEMENT_BYTES)
    run.refer(table, arguments[-1])
    if len(arguments) == 2:
        table.set(float(len(items) + 1), arguments[1])
        return []
    if len(arguments) != 3:
        raise LibraryError(b"wrong number of arguments to 'insert'")
    at, value = _integer(arguments, 1, "insert"), arguments[2]
    if 1 <= at <= len(items):
        run.spend(1 + len(items) // limits.SCRIPT_BYTES_PER_STEP)
        table.insert(at, value)
        return []
    run.spend(max(len(items) + 1 - at, 0))
    # The position is outside the array part, so shift the values one by one.
    for to in range(len(items) + 1, at, -1):
        table.set(float(to), table.get(float(to - 1)))
    table.set(float(at), value)
    return []


def _remove(run: Run, arguments: Arguments) -> list[Value]:
    table = _changeable(arguments, "remove")
    items = table.items
    at = _integer(arguments, 1, "remove", float(len(items)))
    if not 1 <= at <= len(items):
        return []
    run.spend(1 + len(items) // limits.SCRIPT_BYTES_PER_STEP)
    value = items[at - 1]
    if at < len(items):
        del items[at - 1]
    else:
        table.set(float(at), None)
    return [value]


def _join(run: Run, arguments: Arguments) -> list[Value]:
    table = _table(arguments, "concat")
    between = b"" if _argument(arguments, 1) is None else _string(arguments, 1, "concat")
    first = _integer(arguments, 2, "concat", 1.0)
    last = _integer(arguments, 3, "concat", float(len(table.items)))
    run.spend(max(last - first + 1, 0))
    pieces: list[bytes] = []
    for at in range(first, last + 1):
        value = table.get(float(at))
        piece = to_text(value)
        if piece is None:
            text = f"invalid value ({type_name(value)}) at index {at} in table for 'concat'"
            raise LibraryError(text.encode())
        pieces.append(piece)
    run.make(sum(map(len, pieces)) + len(between) * max(len(pieces) - 1, 0))
    return [between.join(pieces)]


# --- string.* ------------------------------------------------------------------------------------


def _sub(run: Run, arguments: Arguments) -> list[Value]:
    text = _string(arguments, 0, "sub")
    first, last = _integer(arguments, 1, "sub"), _integer(arguments, 2, "sub", -1.0)
    begin, end = _span(text, first, last)
    return _made(run, text[begin:end])


def _span(text: bytes, first: int, last: int) -> tuple[int, int]:
    """Convert Lua's inclusive positions (1-based, or negative from the end) to a half-open range.

    The end is clamped to the start, because Python would count a negative end from the end of the text.
    """
    begin = (first if first > 0 else max(len(text) + first + 1, 1) if first else 1) - 1
    end = last if last >= 0 else len(text) + last + 1
    return begin, max(end, begin)


def _len(run: Run, arguments: Arguments) -> list[Value]:
    return [float(len(_string(arguments, 0, "len")))]


def _rep(run: Run, arguments: Arguments) -> list[Value]:
    text, count = _string(arguments, 0, "rep"), max(_integer(arguments, 1, "rep"), 0)
    run.make(len(text) * count)
    return [text * count]


def _changed(name: str, change: Callable[[bytes], bytes]) -> Function:
    return Function(name, lambda run, arguments: _made(run, change(_string(arguments, 0, name))))


def _byte(run: Run, arguments: Arguments) -> list[Value]:
    text = _string(arguments, 0, "byte")
    first = _integer(arguments, 1, "byte", 1.0)
    begin, end = _span(text, first, _integer(arguments, 2, "byte", float(first)))
    codes = text[begin:end]
    if len(codes) > limits.SCRIPT_VALUES_MAX:
        raise LibraryError(b"string slice too long")
    run.spend(len(codes))
    return [float(code) for code in codes]


def _char(run: Run, arguments: Arguments) -> list[Value]:
    run.spend(len(arguments))
    codes = [_integer(arguments, at, "char") for at in range(len(arguments))]
    for at, code in enumerate(codes):
        if not 0 <= code <= 255:
            raise _bad(at, "char", "invalid value")
    return _made(run, bytes(codes))


# --- struct.* ------------------------------------------------------------------------------------

_BYTES_OF_FORMAT: Final = {"B": 1, "I": 4}


def _size_at(formats: str, at: int, name: str) -> int:
    """Return the size in bytes of the format option at `at`.

    `B` is an unsigned byte, and `I` is an unsigned little-endian 32-bit integer. The result is 0 for `c0`, a
    string whose length is the preceding number.
    """
    size = 0 if formats.startswith("c0", at) else _BYTES_OF_FORMAT.get(formats[at])
    if size is None:
        raise _bad(0, name, f"invalid format option '{formats[at]}'")
    return size


def _pack(run: Run, arguments: Arguments) -> list[Value]:
    formats = _string(arguments, 0, "pack").decode("latin-1")
    run.spend(len(formats))
    pieces: list[bytes] = []
    at = 0
    while at < len(formats):
        size = _size_at(formats, at, "pack")
        if size:
            number = to_integer(_number(arguments, len(pieces) + 1, "pack"))
            pieces.append((number % 256**size).to_bytes(size, "little"))
            at += 1
        else:
            pieces.append(_string(arguments, len(pieces) + 1, "pack"))
            at += 2
    return _made(run, b"".join(pieces))


def _unpack_packed(run: Run, arguments: Arguments) -> list[Value]:
    """Implement `struct.unpack`: return the decoded values, followed by the next position to read."""
    formats = _string(arguments, 0, "unpack").decode("latin-1")
    data = _string(arguments, 1, "unpack")
    begin = _integer(arguments, 2, "unpack", 1.0) - 1
    if begin < 0:
        raise _bad(2, "unpack", "offset must be 1 or greater")
    run.spend(len(formats))
    values: list[Value] = []
    at = 0
    while at < len(formats):
        size = _size_at(formats, at, "unpack")
        is_text = size == 0
        if is_text and begin <= len(data):
            length = to_number(values.pop()) if values else None
            if length is None:
                raise LibraryError(b"format 'c0' needs a previous size")
            size = to_integer(length)
        if size < 0 or begin + size > len(data):
            raise _bad(1, "unpack", "data string too short")
        if len(values) >= limits.SCRIPT_VALUES_MAX:
            raise LibraryError(b"too many results to unpack")
        piece = data[begin : begin + size]
        if is_text:
            run.make(size)
        values.append(piece if is_text else float(int.from_bytes(piece, "little")))
        at += 2 if is_text else 1
        begin += size
    return [*values, float(begin + 1)]


# --- math.* --------------------------------------------------------------------------------------


def _rounded(name: str, rounding: Callable[[float], int]) -> Function:
    def body(run: Run, arguments: Arguments) -> list[Value]:
        number = _number(arguments, 0, name)
        return [float(rounding(number)) if math.isfinite(number) else number]

    return Function(name, body)


def _extreme(name: str, is_better: Callable[[float, float], bool]) -> Function:
    def body(run: Run, arguments: Arguments) -> list[Value]:
        run.spend(len(arguments))
        best = _number(arguments, 0, name)
        for at in range(1, len(arguments)):
            number = _number(arguments, at, name)
            if is_better(number, best):
                best = number
        return [best]

    return Function(name, body)


def _absolute(run: Run, arguments: Arguments) -> list[Value]:
    return [abs(_number(arguments, 0, "abs"))]


# --- globals -------------------------------------------------------------------------------------


def _frozen(**fields: Value) -> Table:
    table = table_of(**fields)
    table.frozen = True
    return table


STRING: Final = _frozen(
    sub=Function("sub", _sub),
    len=Function("len", _len),
    rep=Function("rep", _rep),
    lower=_changed("lower", bytes.lower),
    upper=_changed("upper", bytes.upper),
    reverse=_changed("reverse", lambda text: text[::-1]),
    byte=Function("byte", _byte),
    char=Function("char", _char),
)
"""The string library, which also provides the methods of strings: `("text"):sub(1)`."""

GLOBALS: Final[dict[str, Value]] = {
    "redis": _frozen(
        call=Function("call", _call),
        pcall=Function("pcall", _pcall_redis),
        error_reply=Function("error_reply", _error_reply),
        status_reply=Function("status_reply", _status_reply),
        sha1hex=Function("sha1hex", _sha1hex),
        replicate_commands=Function("replicate_commands", _replicate_commands),
        log=Function("log", _log),
        register_function=Function("register_function", _register_function),
        LOG_DEBUG=0.0,
        LOG_VERBOSE=1.0,
        LOG_NOTICE=2.0,
        LOG_WARNING=3.0,
    ),
    "string": STRING,
    "table": _frozen(
        insert=Function("insert", _insert),
        remove=Function("remove", _remove),
        concat=Function("concat", _join),
    ),
    "struct": _frozen(
        pack=Function("pack", _pack),
        unpack=Function("unpack", _unpack_packed),
    ),
    "math": _frozen(
        floor=_rounded("floor", math.floor),
        ceil=_rounded("ceil", math.ceil),
        abs=Function("abs", _absolute),
        max=_extreme("max", lambda number, best: number > best),
        min=_extreme("min", lambda number, best: number < best),
        huge=math.inf,
    ),
    "type": Function("type", _type),
    "tostring": Function("tostring", _tostring),
    "tonumber": Function("tonumber", _tonumber),
    "ipairs": Function("ipairs", _ipairs),
    "pairs": Function("pairs", _pairs),
    "next": Function("next", _next),
    "unpack": Function("unpack", _unpack),
    "select": Function("select", _select),
    "error": Function("error", _raise),
    "assert": Function("assert", _assert),
    "pcall": Function("pcall", _pcall),
    "KEYS": None,  # KEYS and ARGV are read from the `Run`
    "ARGV": None,
}
"""The global variables. Scripts can neither change them nor add new ones."""

_REFUSED_NAMES = """
    _G bit cjson cmsgpack collectgarbage coroutine debug dofile getfenv getmetatable load loadfile
    loadstring module newproxy os package print rawequal rawget rawset require setfenv setmetatable
    xpcall
"""
REFUSED_GLOBALS: Final = frozenset(_REFUSED_NAMES.split())
"""Unsupported Redis and Lua globals."""

_REFUSED_BY_LIBRARY: Final = {
    "redis": "setresp set_repl REPL_NONE REPL_AOF REPL_SLAVE REPL_REPLICA REPL_ALL breakpoint debug "
    "acl_check_cmd REDIS_VERSION REDIS_VERSION_NUM",
    "string": "dump find format gmatch gsub match",
    "struct": "size",
    "table": "foreach foreachi getn maxn setn sort",
    "math": "acos asin atan atan2 cos cosh deg exp fmod frexp ldexp log log10 modf pi pow rad random "
    "randomseed sin sinh sqrt tan tanh",
}
REFUSED_FIELDS: Final = frozenset(
    f"{library}.{name}" for library, names in _REFUSED_BY_LIBRARY.items() for name in names.split()
)
"""Unsupported functions and constants of the built-in libraries, as "library.name"."""
