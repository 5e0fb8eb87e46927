"""Scripts leave no reference cycles behind, because the server seldom runs the garbage collector."""

import gc
from collections.abc import Iterator
from typing import override

import pytest

from resplock.script import CompileError, Host, Library, Program, Reply
from tests import ROOT
from tests.release.formats.commands import scripts_in
from tests.unit.script.store import Store

UNIT_TESTS = ROOT / "tests" / "unit"
LOOPS = {
    "a recursive function": "local function f(n) return n == 0 and 1 or f(n - 1) end return f(3)",
    "one that is assigned": "local f f = function(n) return n == 0 and 1 or f(n - 1) end return f(3)",
    "functions that know each other": "local a, b a = function() return b end b = function() return a end",
    "an error inside": "local function f(n) if n == 0 then error({}) end f(n - 1) end f(3)",
    "a caught error": "local function f(n) if n == 0 then error('x') end f(n - 1) end return pcall(f, 3)",
    "a table in itself": "local t = {} t.t = t",
    "a table as its own key": "local t = {} t[t] = 1",
    "a table among its items": "local t = {} table.insert(t, 1) table.insert(t, 1, t)",
    "a table with its methods": "local t = {} t.f = function() return t end return t.f() == t",
    "KEYS": "KEYS[2] = {KEYS}",
    "too many steps": "local function f() return f end while true do f() end",
}


class Echo(Host):
    @override
    def call(self, argv: list[bytes]) -> Reply:
        return [argv[0]]


@pytest.fixture
def collector() -> Iterator[None]:
    """Run the garbage collector only on request, and only on objects that the test creates."""
    gc.collect()
    gc.disable()
    gc.freeze()
    yield
    gc.unfreeze()
    gc.enable()


@pytest.mark.standard
@pytest.mark.usefixtures("collector")
@pytest.mark.parametrize("source", LOOPS.values(), ids=LOOPS)
def test_self_referencing_script_leaves_no_garbage_cycles(source: str) -> None:
    Store().run(source, "a", argv=("1",))
    assert gc.collect() == 0


@pytest.mark.standard
@pytest.mark.usefixtures("collector")
def test_no_script_in_test_suite_leaves_garbage_cycles() -> None:
    for source in (*scripts_in(UNIT_TESTS / "script"), *scripts_in(UNIT_TESTS / "state")):
        try:
            Program(source).run([b"a", b"b"], [b"1", b"2", b"3"], Echo())
        except CompileError:
            continue
        assert gc.collect() == 0, source


@pytest.mark.usefixtures("collector")
def test_function_library_leaves_no_garbage_cycles() -> None:
    library = Library(
        b"""#!lua name=numbers
        local t = {}
        t.count = function(n) return n == 0 and 7 or t.count(n - 1) end
        local function call(keys, args) return {t.count(3), args[1]} end
        redis.register_function('call', call)
        """
    )
    assert gc.collect() == 0
    for _ in range(2):
        assert library.call(b"call", [], [b"a"], Echo())[0] == [7, b"a"]
    assert gc.collect() == 0
