"""Scripts that would run forever or exhaust the memory or stack always stop at the same point."""

import sys
import time

import pytest

from resplock import limits
from resplock.script import CompileError, Dialect, ErrorReply, Program, Reply
from resplock.script.dialects import RELEASE_0_3, RELEASE_0_6
from tests.unit.script.store import Store

STEPS = "the script takes more than"
BYTES = "the script makes more than"
LONG = "the script makes a string of more than"


@pytest.mark.parametrize(
    ("source", "text"),
    [
        ("while true do end", STEPS),
        ("repeat until false", STEPS),
        ("for i = 1, 1e9 do end", STEPS),
        ("for i = 2, 1, 0 do end", STEPS),
        ("local function f() end while true do f() end", STEPS),
        ("while true do pcall(error, 'x') end", STEPS),
        ("while true do pcall(function() while true do end end) end", STEPS),
        ("while true do redis.call('GET', 'x') end", STEPS),
        ("local t = {} for i = 1, 1e6 do t[i] = i end", STEPS),
        ("local t = {1} while true do unpack(t, 1, 8000) end", STEPS),
        ("local t = {1} return table.concat(t, '', 1, 1e9)", STEPS),
        ("while true do redis.sha1hex('x') end", STEPS),
        ("local s = 'x' while true do s = s .. s end", LONG),
        ("return string.rep('x', 1e9)", LONG),
        ("return ('x'):rep(1e15)", LONG),
        ("local s = string.rep('x', 60000) while true do local t = s:upper() end", BYTES),
        ("local s = string.rep('x', 60000) while true do local t = s .. 1 end", BYTES),
        ("local s = string.rep('x', 60000) local t = {s, s} return table.concat(t)", LONG),
        ("local t = {} while true do t = {t, t, t, t, t, t, t, t, t, t, t, t, t, t, t, t} end", STEPS),
        ("local s = string.rep('x', 60000) return {" + "s," * 20 + "}", "the script returns more than"),
        ("local t = {} t[1] = t return t", "reached lua stack limit"),
        ("local t = {1} for i = 1, 15 do t = {t, t} end return t", STEPS),
        ("local function f(n) return f(n + 1) + 1 end return f(1)", "stack overflow"),
        ("local function f() return pcall(f) end return f()", None),
        ("local g local function f() return g() end g = f return f()", STEPS),
    ],
)  # fmt: skip
def test_runaway_script_is_stopped_deterministically(source: str, text: str | None) -> None:
    first, again = run_counted(source), run_counted(source)
    assert first == again
    reply, steps = first
    assert steps <= limits.SCRIPT_STEPS_MAX
    if text:
        assert isinstance(reply, ErrorReply)
        assert text.encode() in reply.text


def run_counted(source: str) -> tuple[Reply, int]:
    return Program(source.encode()).run([], [], Store())


def test_caught_stack_overflow_restores_call_depth() -> None:
    source = """
    local depth
    local function f(n) depth = n return f(n + 1) + 1 end
    local first = pcall(f, 1)
    local one = depth
    pcall(f, 1)
    return {first == false, one == depth, one > 20}
    """
    assert Store().run(source) == [1, 1, 1]


@pytest.mark.parametrize(
    "body",
    [
        "return f(n + 1) + 1",
        "if n > 10000 then return 1 end return f(n + 1) * n",
        "f(n + 1)",
        "local ok, x = pcall(f, n + 1) return x",
    ],
)
def test_recursion_reaches_depth_of_190(body: str) -> None:
    """Redis allows 199 nested calls through pcall, and has no practical limit without it."""
    source = f"local depth = 0 local function f(n) depth = n {body} end pcall(f, 1) return depth"
    depth = Store().run(source)
    assert isinstance(depth, int)
    assert depth >= 190


def test_error_costs_steps_for_each_unwound_frame() -> None:
    """Python unwinds each frame, which made caught stack overflows the slowest operation."""
    source = "local function f(n) if n == 0 then %s end f(n - 1) end pcall(f, 150)"
    assert run_counted(source % "error('x')")[1] > run_counted(source % "return 1")[1] + 1_000


@pytest.mark.parametrize(("slots", "steps"), [(231, 0), (232, 1), (263, 1), (264, 2)])
def test_call_costs_step_for_every_32_slots_beyond_200(slots: int, steps: int) -> None:
    """Step counts decide which scripts are aborted, so they must equal those of earlier releases."""
    source = "local function f() if false then %s end end f()"
    base_steps = run_counted(source % "")[1]
    assert run_counted(source % ("do local a end " * slots))[1] == base_steps + steps


def test_nested_library_calls_count_toward_depth_limit() -> None:
    """`pcall(pcall, pcall, ...)` nests without any script function."""
    source = "local t = {} for i = 1, 4000 do t[i] = pcall end return pcall(unpack(t))"
    assert Store().run(source) is not None


def test_pcall_cannot_catch_step_limit_error() -> None:
    store = Store()
    reply = store.run("pcall(function() while true do end end) redis.call('SET', 'k', 'v')")
    assert isinstance(reply, ErrorReply)
    assert store.calls == []


def test_deepest_script_uses_under_two_thirds_of_python_stack() -> None:
    level = limits.SCRIPT_NESTING_MAX - 4
    deep_text = "return " + "(" * (level // 2) + "1" + ")" * (level // 2)
    deep_run = "local function f(n) return " + "{1, " * 20 + "f(n)" + "}" * 20 + " end return f(1)"
    before = sys.getrecursionlimit()
    sys.setrecursionlimit(_depth() + before * 2 // 3)
    try:
        assert Store().run(deep_text) == 1
        reply = Store().run(deep_run)
        with pytest.raises(CompileError, match="nests deeper"):
            Program(b"return " + b"(" * 990 + b"1")
    finally:
        sys.setrecursionlimit(before)
    assert isinstance(reply, ErrorReply)
    assert b"stack overflow" in reply.text


def _depth() -> int:
    depth, frame = 0, sys._getframe()
    while frame.f_back is not None:
        depth, frame = depth + 1, frame.f_back
    return depth


@pytest.mark.parametrize(
    "source",
    [
        "return " + "(" * 100 + "1" + ")" * 100,
        "return " + "{" * 100 + "}" * 100,
        "return " + "not " * 100 + "1",
        "return " + "- " * 100 + "1",
        "return 1" + " + 1" * 100,
        "local t = {} return t" + ".x" * 100,
        "local f = type f" + "(f)" * 100,
        "do " * 100 + "end " * 100,
        "if true then " * 100 + "end " * 100,
        "local f = " + "function() return " * 100 + "1 " + "end " * 100,
        "local x = 1 " * 201 + "x()",
    ],
)
def test_too_deep_nesting_or_too_many_locals_is_compile_error(source: str) -> None:
    with pytest.raises(CompileError, match=r"nests deeper|too many local variables"):
        Program(source.encode())


@pytest.mark.parametrize(("dialect", "size"), [(RELEASE_0_3, 16384), (RELEASE_0_6, 32768)])
def test_oversized_script_is_compile_error(dialect: Dialect, size: int) -> None:
    with pytest.raises(CompileError, match=f"longer than {size} bytes"):
        Program(b" " * (size + 1), dialect)
    assert Program(b" " * size, dialect)


@pytest.mark.parametrize(("dialect", "tokens"), [(RELEASE_0_3, 1000), (RELEASE_0_6, 4000)])
def test_too_many_tokens_is_compile_error(dialect: Dialect, tokens: int) -> None:
    most = b"local a " + b"a=a " * (tokens // 3 - 1)
    assert Program(most, dialect).tokens == tokens - 1
    with pytest.raises(CompileError, match=f"more than {tokens} tokens"):
        Program(most + b"a=a", dialect)


@pytest.mark.parametrize(
    "body",
    [
        "x = x * 3 + 1 / 7 - x % 5",
        "local y = '0.12345678901234567' + '0x1F'",
        "pcall(error, 'x')",
        "local y = a == b and a == b and a <= b",
        "local y = t[b]",
        "local y = a:sub(1, 1)",
        "t = {t}",
        "local g = f f = function() return g end",
        "next(many)",
        "math.max(unpack(many))",
        "string.char(unpack(many))",
        "tonumber('zzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzz', 36)",
        "local y = 0.1 .. 0.2 .. 0.3 .. 0.4",
        "redis.pcall('NOTHING', unpack(many))",
        "a:upper()",
        "redis.sha1hex(a)",
        "local function g() return g() + 1 end pcall(g)",
    ],
)
def test_endless_loop_of_costly_operations_stops_within_50_ms_of_cpu(body: str) -> None:
    """When this test was written, the costliest script took 6 ms."""
    program = Program(
        "local x, t, f, many = 1, {}, nil, {} for i = 1, 500 do many[i] = 65 end "
        "local a, b = string.rep('x', 65536), string.rep('x', 65536) t[a] = 1 "
        f"while true do {body} end".encode()
    )
    took_s = []
    for _ in range(3):
        before_s = time.process_time()
        reply, _ = program.run([], [], Store())
        took_s.append(time.process_time() - before_s)
    assert isinstance(reply, ErrorReply)
    assert b"the script" in reply.text
    assert min(took_s) < 0.05


def test_each_ipairs_iteration_costs_a_function_call() -> None:
    (_, few), (_, many) = (
        run_counted(f"local t = {{{items}}} for i in ipairs(t) do end")
        for items in ("1", "1" + ", 1" * 10)
    )
    assert many - few >= 10 * 7


def test_step_limit_grows_with_number_of_keys() -> None:
    program = Program(b"while true do end")
    for keys in ([], [b"a"], [b"a"] * 1000):
        reply, steps = program.run(keys, [], Store())
        assert steps == limits.SCRIPT_STEPS_MAX + limits.SCRIPT_KEY_STEPS * len(keys)
        assert isinstance(reply, ErrorReply)
        assert b"more than %d steps" % steps in reply.text


def test_step_count_is_same_on_every_run() -> None:
    program = Program(b"local n = 0 for i = 1, 100 do n = n + i end return n")
    runs = [program.run([], [], Store()) for _ in range(3)]
    assert runs[0] == runs[1] == runs[2]
    assert runs[0][0] == 5050
