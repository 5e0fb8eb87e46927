"""Generated scripts give the same replies and errors as on a real redis-server.

Our interpreter sends its `redis.call` commands to the same server, in a separate database.
"""

import re
from collections.abc import Callable, Iterator
from random import Random
from typing import Any, override

import hiredis
import pytest
from hypothesis import assume, given
from hypothesis import strategies as st

from resplock import limits
from resplock.script import CompileError, ErrorReply, Host, Program, Reply, StatusReply, dialects
from tests.framework.redis_process import RedisProcess
from tests.unit.script import library_calls, lua

KEYS = [b"a", b"b"]
ARGV = [b"1", b"x", b"-2.5", b"0x10"]
DIALECT = dialects.NEWEST._replace(passes_shortest_numbers=False)
"""The newest dialect, with Redis 7.0's 17-digit numbers."""


class Oracle(Host):
    """A redis-server, and a connection to each of two databases."""

    def __init__(self) -> None:
        self.process = RedisProcess()
        self.links = [self.process.connect(), self.process.connect()]
        self.readers = [hiredis.Reader(), hiredis.Reader()]
        self.ask(1, b"SELECT", b"1")

    def ask(self, db: int, *words: bytes) -> Any:
        self.links[db].sendall(hiredis.pack_command(words))
        while (reply := self.readers[db].gets()) is False:
            self.readers[db].feed(self.links[db].recv(65_536))
        return reply

    def theirs(self, source: bytes) -> Any:
        count = str(len(KEYS)).encode()
        return _plain(self.ask(0, b"EVAL", source, count, *KEYS, *ARGV))

    def ours(self, source: bytes) -> Any:
        return _plain(Program(source).run(KEYS, ARGV, self, DIALECT)[0])

    @override
    def call(self, argv: list[bytes]) -> Reply:
        reply = self.ask(1, *argv)
        if isinstance(reply, hiredis.ReplyError):
            text = str(reply).encode()
            if text.startswith(b"ERR wrong number of arguments"):
                text = b"ERR Wrong number of args calling Redis command from script"
            return ErrorReply(text)
        return StatusReply(reply) if argv[0].lower() == b"set" and reply else reply

    def stop(self) -> None:
        for link in self.links:
            link.close()
        self.process.stop()


def _plain(reply: Any) -> Any:
    """Return either server's reply, without the parts that clients cannot rely on."""
    if isinstance(reply, hiredis.ReplyError):
        reply = ErrorReply(str(reply).encode())
    if isinstance(reply, ErrorReply):
        reply = ErrorReply(_plain(reply.text))
        text = re.sub(rb" script: .*", b"", reply.text)
        return (
            "error",
            re.sub(rb"(local|field|upvalue|global|method) '[^']*' \((.*?)\)", rb"\2", text),
        )
    if isinstance(reply, StatusReply):
        return reply.text
    if isinstance(reply, bytes):  # may be the text of a caught error
        reply = re.sub(
            rb"(?<![0-9.e])-0(?![0-9.x])", b"0", reply
        )  # Lua 5.1 sometimes turns -0 into 0
        return re.sub(rb"(bad argument #\d to )'[^']*'", rb"\1", reply)
    return [_plain(each) for each in reply] if isinstance(reply, list) else reply


@pytest.fixture(scope="module")
def oracle() -> Iterator[Oracle]:
    found = Oracle()
    yield found
    found.stop()


LEAVES = st.one_of(map(st.sampled_from, (lua.NUMBERS, lua.STRINGS, lua.NAMES)))


def _deeper(inner: st.SearchStrategy[str]) -> st.SearchStrategy[str]:
    def form(template: str) -> st.SearchStrategy[str]:
        count = template.count("%s")
        return st.tuples(*[inner] * count).map(lambda parts: template % parts)

    binary = st.tuples(inner, st.sampled_from(lua.OPERATORS), inner).map(" ".join)
    return st.one_of(binary, *[form(each) for each in lua.EXPRESSIONS])


EXPRESSIONS = st.recursive(LEAVES, _deeper, max_leaves=6)


def _statements(inner: st.SearchStrategy[str]) -> st.SearchStrategy[str]:
    def form(template: str) -> st.SearchStrategy[str]:
        return st.tuples(EXPRESSIONS, inner).map(
            lambda parts: template.replace("%e", parts[0]).replace("%b", parts[1])
        )

    return st.one_of([form(template) for template in lua.STATEMENTS])


BODIES = st.recursive(EXPRESSIONS.map(lambda e: f"x = {e}"), _statements, max_leaves=4)
SCRIPTS = st.tuples(BODIES, EXPRESSIONS, EXPRESSIONS).map(
    lambda parts: (
        f"{lua.BEFORE}{parts[0]} return {{{parts[1]}, {parts[2]}, type(x), type(y), type(s), #t > 0}}"
    )
)


@given(SCRIPTS)
def test_generated_scripts_match_real_redis(oracle: Oracle, source: str) -> None:
    for db in (0, 1):
        oracle.ask(db, b"FLUSHDB")
    theirs = oracle.theirs(source.encode())
    assert oracle.ours(source.encode()) == theirs


@given(EXPRESSIONS)
def test_generated_expressions_match_real_redis(oracle: Oracle, expression: str) -> None:
    source = f"{lua.BEFORE}return {expression}".encode()
    for db in (0, 1):
        oracle.ask(db, b"FLUSHDB")
    theirs = oracle.theirs(source)
    assert oracle.ours(source) == theirs


@pytest.mark.parametrize("generate", library_calls.GENERATORS)
@given(rng=st.randoms(use_true_random=True))
def test_generated_library_calls_match_real_redis(
    oracle: Oracle, generate: Callable[[Random], str], rng: Random
) -> None:
    """Errors are compared verbatim. A call that exceeds the step limit has no counterpart in Redis."""
    for _ in range(10):
        source = f"return {{pcall(function() return {{{generate(rng)}}} end)}}".encode()
        ours, steps = Program(source).run([], [], oracle)
        if steps < limits.SCRIPT_STEPS_MAX:
            assert ours == oracle.ask(0, b"EVAL", source, b"0"), source


@pytest.mark.parametrize("source", lua.MANUAL)
def test_constructs_of_reference_manual_match_real_redis(oracle: Oracle, source: str) -> None:
    theirs = oracle.theirs(source.encode())
    assert isinstance(theirs, list), "the script must run to its end"
    assert oracle.ours(source.encode()) == theirs


FORMATS = st.lists(st.sampled_from(["B", "I", "c0", "Bc0", "Ic0"]), max_size=4).map("".join)
"""Formats with length-prefixed strings. `c0c0` is excluded below: it would use a string as a length."""
PACKED = st.sampled_from(["7", "'3'", "-1", "300", "2^32", "1e18", "'abc'", "''", "KEYS[1]", "nil"])


@given(FORMATS, FORMATS, st.lists(PACKED, min_size=8, max_size=8), st.integers(1, 6))
def test_struct_pack_and_unpack_match_real_redis(
    oracle: Oracle, packed: str, unpacked: str, values: list[str], at: int
) -> None:
    assume("c0c0" not in unpacked)
    words = ", ".join([f"'{packed}'", *values]).replace("2^32", "4294967296")
    source = f"""
        local ok, text = pcall(struct.pack, {words})
        return {{text, {{pcall(struct.unpack, '{unpacked}', ok and text or 'abcdefghi', {at})}}}}
    """.encode()
    assert oracle.ours(source) == oracle.theirs(source)


@pytest.mark.parametrize(
    "source",
    [b"return (", b"local x = = 1", b"if x then", b"return 'a", b"break", b"for i do end", b"x y"],
)
def test_invalid_lua_fails_to_compile_as_in_redis(oracle: Oracle, source: bytes) -> None:
    kind, text = oracle.theirs(source)
    assert kind == "error"
    assert text.startswith(b"ERR Error compiling script")
    with pytest.raises(CompileError):
        Program(source)


@pytest.mark.parametrize("arguments", ["", "nil", "1", "1, 'b', 3", "1, nil, 3", "unpack(ARGV)"])
@pytest.mark.parametrize("parameters", ["...", "a, ...", "a, b, c, d, ...", "arg, ..."])
@pytest.mark.parametrize(
    "body",
    [
        "return ...",
        "return (...)",
        "return ..., 9",
        "return 9, ...",
        "return select('#', ...)",
        "return select('#', (...))",
        "return {...}",
        "return {..., ...}",
        "return {k = 1, ...}",
        "return {k = ..., 9}",
        "local x, y = ... return y, x",
        "local x, y x, y = 9, ... return y",
        "local t = {...} t[1] = 9 return ...",
        "return ... == nil, not ...",
        "return pcall(function(...) return select('#', ...) end, ...)",
        "local function g(...) return select('#', ...), ... end return g(9, ...)",
        "return redis.call('EXISTS', 'a', unpack({...}, 1, 0))",
        "local t = {} for i, v in ipairs({...}) do t[i] = tostring(v) end return t",
        "return arg.n, arg[1], arg[3]",
        "local t = {} for i, v in ipairs(arg) do t[i] = v end return t",
        "return (function() return arg.n end)()",
        "return type(arg), ...",
        "local function g(...) return ... end return arg.n, g(9)",
    ],
)
def test_varargs_match_redis(oracle: Oracle, body: str, parameters: str, arguments: str) -> None:
    source = (
        f"local function f({parameters}) {body} end return {{select('#', ...), f({arguments})}}"
    )
    assert oracle.ours(source.encode()) == oracle.theirs(source.encode())


@pytest.mark.parametrize(
    "use", ["return job_id", "return {id = job_id}", "job_id.x = 1", "job_id()"]
)
@pytest.mark.parametrize("end", ["return 1", "return log()", "return {pcall(log) or 0, 2}"])
def test_undefined_variable_in_function_fails_only_when_read(
    oracle: Oracle, use: str, end: str
) -> None:
    """sidekiq-unique-jobs includes such a function in every script."""
    source = f"local function log() {use} end {end}".encode()
    assert oracle.ours(source) == oracle.theirs(source)
