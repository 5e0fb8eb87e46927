"""The functions of the extended dialect are metered, and no input makes them raise a Python exception."""

import math
import sys
from fractions import Fraction
from hashlib import sha1
from random import Random
from typing import override

import pytest
from hypothesis import given
from hypothesis import strategies as st

from resplock import levels, limits
from resplock.operations import Bulk, GetString
from resplock.script import CompileError, ErrorReply, Program, Reply, dialects
from resplock.script.power import power
from resplock.script.run import Run
from resplock.state import queries
from tests.unit.script import library_calls, lua
from tests.unit.script.harness import KEY, run_eval
from tests.unit.script.store import Store
from tests.unit.state.harness import new_table

STEPS = b"the script takes more than"
LONG = b"the script makes a string of more than"
BYTES = b"the script makes more than"


def run_counted(source: str, *argv: bytes) -> tuple[Reply, int]:
    return Program(source.encode()).run([], list(argv), Store())


@pytest.mark.parametrize(
    ("code", "limit"),
    [
        ("local function f(...) return f(1, ...) end f()", STEPS),
        (
            "local function f(...) for i = 1, 50 do select('#', ...) end end f(long:byte(1, 999))",
            STEPS,
        ),
        ("short:find('.-.-.-.-y')", STEPS),
        ("short:match('x*x*x*x*y')", STEPS),
        ("short:find(('x?'):rep(40) .. ('x'):rep(40) .. 'y')", STEPS),
        ("long:find('(x*)%1y')", STEPS),
        ("long:find('%bxy')", STEPS),
        ("long:find('%f[%d]')", STEPS),
        ("long:find(short .. 'y', 1, true)", STEPS),
        ("string.find('', '[' .. long .. ']')", STEPS),
        ("string.match('', long)", STEPS),
        ("long:gsub('', '')", STEPS),
        ("for _ in long:gmatch('.') do end", STEPS),
        ("pcall(string.find, short, '.-.-.-.-y')", STEPS),
        ("short:gsub('x', long)", LONG),
        ("long:gsub('.+', ('%0'):rep(100))", BYTES),
        ("long:match(('('):rep(32) .. '.*' .. (')'):rep(32))", BYTES),
        ("string.format('%s%s', long, long)", LONG),
        ("string.format(('%99s'):rep(700), ('a'):rep(700):byte(1, -1))", LONG),
        ("string.format('%q', ('\\0'):rep(20000))", LONG),
        ("while true do string.format('%99.99f', 1e308) end", STEPS),
        ("string.format(('%%'):rep(30000))", STEPS),
        ("cjson.decode('[' .. ('1,'):rep(30000) .. '1]')", STEPS),
        ("cjson.decode('\"' .. ('\\\\n'):rep(30000) .. '\"')", STEPS),
        ("cjson.decode_max_depth(1e9) cjson.decode(('['):rep(60000))", STEPS),
        ("cjson.encode({long, long})", LONG),
        ("cjson.encode(('/'):rep(60000))", STEPS),
        ("local t = {} for i = 1, 60 do t = {t, t} end cjson.encode(t)", STEPS),
        ("local t = {} t[1] = t cjson.encode(t)", STEPS),
        ("cjson.encode_sparse_array(false, 0) cjson.encode({[2e9] = 1})", STEPS),
        ("while true do cjson.new() end", STEPS),
        ("while true do local x = 1.1 ^ 0.3 end", STEPS),
        ("local function f() return f() end f()", STEPS),
        ("local t = {} for i = 1, 1500 do t[i] = pcall end pcall(unpack(t))", STEPS),
    ],
)
def test_pathological_call_hits_limit_and_is_rolled_back(code: str, limit: bytes) -> None:
    table = new_table(levels.NEWEST)
    run_eval(table, b"redis.call('SET', KEYS[1], 'before')")
    start = (
        "redis.call('SET', KEYS[1], 'after') local short, long = ('x'):rep(1000), ('x'):rep(60000)"
    )
    assert limit in run_eval(table, f"{start} {code}".encode())
    assert queries.evaluate(table, GetString(KEY), 1) == Bulk(b"before")


@pytest.mark.parametrize(
    "code",
    [
        "cjson.decode_max_depth(1e9) return cjson.decode(('['):rep(60000))",
        "cjson.encode_max_depth(1e9) local t = {} t[1] = t return cjson.encode(t)",
        "local function f() string.gsub('a', '.', f) end f()",
    ],
)
def test_unbounded_nesting_overflows_lua_stack_before_pythons(code: str) -> None:
    class Generous(Store):
        @override
        def start(self, run: Run) -> None:
            run.set_step_limit(limits.SCRIPT_TOTAL_STEPS_MAX)

    reply, _ = Program(code.encode()).run([], [], Generous())
    assert isinstance(reply, ErrorReply)
    assert b"stack overflow" in reply.text


@pytest.mark.parametrize(
    "statement", ["local %s", "local function f(%s) end", "for %s in ipairs({1}) do end"]
)
def test_each_variable_of_long_list_costs_a_step(statement: str) -> None:
    few, many = (run_counted(statement % ", ".join(["a"] * count))[1] for count in (4, 104))
    assert many - few >= 100


def test_comments_and_escapes_add_to_compile_cost() -> None:
    for source in (b"--\n" * 8000, b"return '" + b"\\n" * 8000 + b"'"):
        assert Program(source).steps > limits.SCRIPT_COMMENT_STEPS * 8000


def test_cjson_settings_end_with_script() -> None:
    assert run_counted("cjson.encode_number_precision(2) return cjson.encode(1 / 3)")[0] == b"0.33"
    assert run_counted("return cjson.encode(1 / 3)")[0] == b"0.33333333333333"


def test_cjson_sorts_object_keys() -> None:
    reply, _ = run_counted("return cjson.encode({b = 1, ['a!'] = 2, a = 3, [10] = 4, 5})")
    assert reply == b'{"1":5,"10":4,"a":3,"a!":2,"b":1}'


def test_modulo_is_not_fused() -> None:
    """A fused multiply-add would give -5.5511151231258e-17. test_compiling.py checks the C flags."""
    assert run_counted("return tostring(1 % 0.1)")[0] == b"0"


@given(st.floats(1e-9, 1e9), st.integers(-300, 300), st.sampled_from([1, 2, 4]))
def test_power_is_correctly_rounded(base: float, numerator: int, denominator: int) -> None:
    result = power(Run([], [], Store(), dialects.NEWEST), base, numerator / denominator)
    exact = Fraction(base) ** numerator
    if result in (0, math.inf):
        assert (
            not Fraction(math.ulp(0)) ** denominator
            <= exact
            <= Fraction(sys.float_info.max) ** denominator
        )
    else:
        error = Fraction(math.ulp(result)) / 2
        assert (
            (Fraction(result) - error) ** denominator
            <= exact
            <= (Fraction(result) + error) ** denominator
        )


def test_replies_and_step_counts_of_library_calls_are_frozen() -> None:
    """They are replicated state, so they may depend neither on the release nor on the version of Python."""
    rng = Random(1)
    calls = [generate(rng) for generate in library_calls.GENERATORS for _ in range(200)]
    results = [run_counted(f"return {{{call}}}") for call in calls]
    assert sha1(repr(results).encode()).hexdigest() == "5f0785ffd59174f3d92e1e66580c2be9e0c3b497"


def _bytes_from(*parts: bytes) -> st.SearchStrategy[bytes]:
    return st.lists(st.sampled_from(parts) | st.binary(max_size=2), max_size=14).map(b"".join)


PATTERNS = _bytes_from(
    *[bytes([each]) for each in b"ab^$()%.[]*+-?01"], b"%b", b"%f[", b"%1", b"()"
)
FORMATS = _bytes_from(*[bytes([each]) for each in b"%%%-+ #0.19cdiouxXeEfgGqs"])
JSON = _bytes_from(
    *b'{ } [ ] : , " "a" \\ \\u d83d dc00 0 0x 1e - + . p true null nan( inf'.split()
)


@given(PATTERNS, PATTERNS, PATTERNS)
def test_no_pattern_raises_python_exception(
    text: bytes, pattern: bytes, replacement: bytes
) -> None:
    source = """
        local text, pattern, replacement = unpack(ARGV)
        pcall(string.find, text, pattern, -3) pcall(string.match, text, pattern)
        pcall(function() for _ in text:gmatch(pattern) do end end)
        local ok, same = pcall(string.gsub, text, pattern, '%0')
        pcall(string.gsub, text, pattern, replacement)
        return ok and same or text
    """
    reply, steps = run_counted(source, text, pattern, replacement)
    assert reply == text or steps == limits.SCRIPT_STEPS_MAX


@given(FORMATS, st.floats())
def test_no_format_raises_python_exception(template: bytes, number: float) -> None:
    source = (
        "local n = tonumber(ARGV[2]) return type(select(2, pcall(string.format, ARGV[1], n, n, n)))"
    )
    assert run_counted(source, template, repr(number).encode())[0] == b"string"


@given(JSON)
def test_no_json_raises_python_exception(text: bytes) -> None:
    source = """
        cjson.encode_invalid_numbers(true)
        local ok, value = pcall(cjson.decode, ARGV[1])
        return not ok or cjson.encode(cjson.decode(cjson.encode(value))) == cjson.encode(value)
    """
    assert run_counted(source, text)[0] == 1


@given(st.sampled_from(lua.MANUAL), st.randoms(use_true_random=True))
def test_extended_dialect_compiles_every_script_that_older_one_does(
    script: str, rng: Random
) -> None:
    words = script.split(" ")
    for _ in range(rng.randint(0, 2)):
        words[rng.randrange(len(words))] = rng.choice(
            [*words, "", "..", "^", "function", ":", "\r"]
        )
    source, accepted = " ".join(words).encode(), []
    for dialect in (dialects.RELEASE_0_3, dialects.RELEASE_0_6):
        try:
            Program(source, dialect)
            accepted.append(True)
        except CompileError:
            accepted.append(False)
    assert accepted != [True, False]
