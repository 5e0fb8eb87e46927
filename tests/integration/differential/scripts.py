"""Random Lua scripts, with their replies, the commands that they call, and their step counts."""

import random
import re
from collections.abc import Iterator, Sequence
from typing import override

from resplock.script import CompileError, ErrorReply, Program, Reply, dialects
from resplock.script.run import Run
from tests.unit.script import library_calls, lua
from tests.unit.script.store import Store

PROGRAMS = 40
LIBRARY_CALLS = 10
"""The calls per seed of each generator in `library_calls`."""
KEYS, ARGV = [b"a", b"b"], [b"1", b"x", b"-2.5", b"0x10"]
NUMBERS = (
    *(*lua.NUMBERS, "0", "-0.0", "(0/0)", "(1/0)", "9007199254740993", "-9.3e18", "4294967296"),
    *("x", "#t", "t[1]", "tonumber(ARGV[3])", "math.huge"),
)
TEXTS = (
    *lua.STRINGS,
    "'nan'",
    "'\\0x'",
    "'1e999'",
    "'-113'",
    "y",
    "s",
    "t[2]",
    "KEYS[1]",
    "ARGV[4]",
)
ANY = (*NUMBERS, *TEXTS, *lua.NAMES, "f", "redis.call")
EXPRESSIONS = [
    *lua.EXPRESSIONS,
    *lua.split("""
        %n + %n;%n - %n;%n * %n;%n / %n;%n % %n;-(%n);%n < %n;%t < %t;%n == %n;%t .. %n;%t * 2
        string.sub(%t, %n, %n);(%t):sub(%n);string.byte(%t, %n, %n);string.char(%n, 65);(%t):rep(3)
        string.rep(%t, %n);string.lower(%t);string.upper(%t);string.reverse(%t);string.len(%t)
        math.abs(%n);math.min(%n, %n, %n);math.max(%n, %n);math.floor(%n);math.ceil(%n)
        tostring(%n);tonumber(%t);tonumber(%t, 16);tonumber(%t, %n);redis.sha1hex(%t);select(%n, %s, %s)
        table.concat({%t, %n, %t}, %t, %n, %n);table.concat({%t, %n}, %t);unpack({%s, %s, %s}, %n, %n)
        next(t, %s);({pcall(error, (%s), %n)})[2];struct.pack('Bc0', 3, %t);struct.pack('I', %n)
        %n ^ %n;math.fmod(%n, %n);math.sqrt(%n);cjson.encode(%s);cjson.decode(%t);string.find(%t, %t, %n)
        struct.unpack('I', struct.pack('I', %n));({pcall(struct.unpack, 'Ic0', %t, %n)})[2]
    """),
]
"""%n is a number, %t is a string, and %s is any expression."""
STATEMENTS = (
    *lua.STATEMENTS,
    "table.insert(t, %e, %e)",
    "x = table.remove(t, %e)",
    "for i = %e, %e, %e do x = i if %e then break end end",
    "for k, v in pairs(t) do t[k] = %e end",
    "local c = {} for i = 1, 3 do c[i] = function() i = i + 1 return i end end x = c[1]() + c[1]()",
    "local function r(n) if n == 0 then %b return 0 end return 1 + r(n - 1) end x = r(%e)",
    "local function r(n) return r(n + 1) end x, y = pcall(r, 1)",
    "while true do t[#t + 1] = %e end",
)
EXTREMES = (
    "return tostring(tonumber('1') % tonumber('0.1'))",
    "local function f(s) return (s:gsub('.', f)) end return f('a')",
    "local function f() string.gsub('a', '.', f) end return {pcall(f)}",
    "return #cjson.decode(('['):rep(1000) .. (']'):rep(1000))",
    "local t = {} t[1] = t return {pcall(cjson.encode, t)}",
)
"""Scripts whose results could depend on the C compiler's arithmetic, or on the size of the C stack."""


def run(seed: int) -> Iterator[object]:
    rng = random.Random(seed)
    for _ in range(PROGRAMS):
        values = ", ".join([f"({_caught(rng)})" for _ in range(4)])
        text = (
            f"{lua.BEFORE}pcall(function() {_statement(rng, 3)} end) return {{{values}, x, s, t}}"
        )
        yield from _results(
            text.encode(), rng.choice((dialects.RELEASE_0_1, dialects.RELEASE_0_3, dialects.NEWEST))
        )
    for generate in library_calls.GENERATORS:
        for _ in range(LIBRARY_CALLS):
            yield from _results(f"return {{{generate(rng)}}}".encode(), dialects.NEWEST)
    for text in (lua.MANUAL[seed % len(lua.MANUAL)], EXTREMES[seed % len(EXTREMES)]):
        yield from _results(text.encode(), dialects.NEWEST)


class _Recorder(Store):
    """Keeps the script's run, and replies to a wrong number of arguments as the server does."""

    started: Run

    @override
    def start(self, run: Run) -> None:
        self.started = run

    @override
    def call(self, argv: list[bytes]) -> Reply:
        try:
            return super().call(argv)
        except TypeError:
            return ErrorReply(b"ERR Wrong number of args calling Redis command from script")


def _results(source: bytes, dialect: dialects.Dialect) -> Iterator[object]:
    try:
        program = Program(source, dialect)
    except CompileError as error:
        yield source, str(error)
        return
    store = _Recorder(a=b"5")
    reply = program.run(KEYS, ARGV, store, dialect)
    end = store.started
    yield source, reply, store.calls, program.fingerprint, program.tokens
    yield end.steps, end.bytes_left, end.reply_bytes_left, end.frames_left, end.is_exceeded


def _expression(rng: random.Random, depth: int, leaves: Sequence[str] = ANY) -> str:
    if depth == 0 or rng.random() < 0.2:
        return rng.choice(leaves)
    if rng.random() < 0.1:
        one, other = _expression(rng, depth - 1), _expression(rng, depth - 1)
        return f"{one} {rng.choice(lua.OPERATORS)} {other}"
    text = ""
    for part in re.split("(%[snt])", rng.choice(EXPRESSIONS)):
        if part == "%s":
            text += _expression(rng, depth - 1)
        elif part in ("%n", "%t"):
            text += (
                f"({_expression(rng, rng.randrange(depth), NUMBERS if part == '%n' else TEXTS)})"
            )
        else:
            text += part
    return text


def _caught(rng: random.Random) -> str:
    """Return an expression that catches its error and yields it as a value."""
    return f"select(2, pcall(function() return {_expression(rng, 3)} end))"


def _statement(rng: random.Random, depth: int) -> str:
    form = rng.choice(STATEMENTS) if depth else "x = %e"
    while "%e" in form or "%b" in form:
        at = min(at for at in (form.find("%e"), form.find("%b")) if at >= 0)
        part = _expression(rng, 2) if form[at + 1] == "e" else _statement(rng, max(depth - 1, 0))
        form = form[:at] + part + form[at + 2 :]
    return form
