"""Function libraries: Redis compatibility, determinism and limits."""

from typing import Any

from resplock import levels, limits
from resplock.errors import CommandError
from resplock.operations import (
    Acquire,
    AcquireOptions,
    Bulk,
    Busy,
    Done,
    FCall,
    FunctionLoad,
    FunctionRestore,
    LibraryCounts,
    Query,
    Rejected,
)
from resplock.redis.payloads import FUNCTIONS, decode_payload
from resplock.resp.commands import find
from resplock.resp.replies import encode_error, encode_result
from resplock.script.extended import GLOBALS
from resplock.script.values import Function, Table
from resplock.state import queries
from resplock.types import lock_name
from tests.unit.resp.real_redis import RealRedis, parsed
from tests.unit.state.transactions import Run


def library(name: str, *lines: str) -> str:
    return "\n".join([f"#!lua name={name}", *lines])


def registers(name: str, body: str = "return args[1]", more: str = "") -> str:
    function = f"function(keys, args) {body} end"
    return f"redis.register_function{{function_name='{name}', callback={function}{more}}}"


READS = ", flags={'no-writes'}"
LOCKS = library(
    "locks",
    "local function mine(key, token) return redis.call('GET', key) == token end",
    registers("release", "return mine(keys[1], args[1]) and redis.call('DEL', keys[1]) or 0"),
    registers("owner", "return redis.call('GET', keys[1])", READS + ", description='who has it'"),
    registers("liar", "return redis.call('SET', keys[1], 'x')", READS),
    registers("many", "return {#keys, #args, args[2], false, 'x'}"),
    registers("fails", "error('no')"),
)


class Ours(Run):
    """A lock table that takes Redis commands."""

    def ask(self, *words: str, protocol: int = 2) -> Any:
        try:
            argv = [word.encode() for word in words]
            bound: Any = find(argv).bind(argv, 0)
            if isinstance(bound, Query):
                answer = queries.evaluate(self.table, bound, self.stamp_ms)
                return parsed(encode_result(answer, protocol))
        except CommandError as error:
            return parsed(encode_error(error))
        [outcome] = self.apply(bound)
        return parsed(encode_result(outcome, protocol))


CALLS: list[tuple[str, ...]] = [
    ("FUNCTION", "LOAD", LOCKS),
    ("FUNCTION", "LOAD", LOCKS),
    ("FUNCTION", "LOAD", "REPLACE", LOCKS),
    ("FUNCTION", "LOAD", library("other", registers("owner"))),
    ("FUNCTION", "LOAD", library("empty", "return 1")),
    ("FUNCTION", "LOAD", library("a-b", registers("f"))),
    ("FUNCTION", "LOAD", "return 1"),
    ("FUNCTION", "LOAD", "#!lua name=a"),
    ("FUNCTION", "LOAD", "#!lua\nreturn 1"),
    ("FUNCTION", "LOAD", "#!lua name=a more=b\nreturn 1"),
    ("FUNCTION", "LOAD", "#!js name=a\nreturn 1"),
    ("FUNCTION", "LOAD", "x", "return 1"),
    ("FUNCTION", "STATS"),
    ("SET", "k", "me"),
    ("FCALL", "owner", "1", "k"),
    ("FCALL_RO", "owner", "1", "k"),
    ("FCALL", "release", "1", "k", "you"),
    ("FCALL_RO", "release", "1", "k", "me"),
    ("FCALL", "release", "1", "k", "me"),
    ("FCALL", "owner", "1", "k"),
    ("FCALL", "many", "2", "a", "b", "x", "y", "z"),
    ("FCALL", "nothing", "0"),
    ("FCALL", "Many", "0", "x", "y", "z"),
    ("FCALL_RO", "OWNER", "1", "k"),
    ("FUNCTION", "LOAD", library("other", registers("Owner"))),
    ("FUNCTION", "LOAD", library("LOCKS", registers("Another"))),
    ("FCALL", "another", "0", "x"),
    ("FUNCTION", "DELETE", "LOCKS"),
    ("FCALL", "another", "0", "x"),
    ("FCALL", "many", "x"),
    ("FCALL", "many", "3", "a"),
    ("FCALL", "many", "-1"),
    ("EVAL", "return redis.call('FCALL', 'many', 0)", "0"),
    ("FUNCTION", "DELETE", "nothing"),
    ("FUNCTION", "DELETE", "locks"),
    ("FUNCTION", "LIST"),
    ("FUNCTION", "LIST", "LIBRARYNAME"),
    ("FUNCTION", "LIST", "x"),
    ("FUNCTION", "FLUSH", "x"),
    ("FUNCTION", "RESTORE", "x"),
    ("FUNCTION", "RESTORE", "x", "y"),
    ("FUNCTION", "FLUSH", "SYNC"),
]


def test_function_commands_match_redis(real_redis: RealRedis) -> None:
    ours = Ours()
    real_redis.ask("FUNCTION", "FLUSH")
    real_redis.ask("FLUSHALL")
    for words in CALLS:
        assert str(ours.ask(*words)) == str(real_redis.ask(*words)), words


def test_function_list_matches_redis(real_redis: RealRedis) -> None:
    """Except for the order of the functions, which Redis does not preserve."""
    ours = Ours()
    real_redis.ask("FUNCTION", "FLUSH")
    for asked in (ours.ask, real_redis.ask):
        asked("FUNCTION", "LOAD", LOCKS)
    for protocol in (2, 3):
        told = [
            asked("FUNCTION", "LIST", "WITHCODE", "LIBRARYNAME", "l*", protocol=protocol)
            for asked in (ours.ask, real_redis.ask)
        ]
        assert in_order(told[0]) == in_order(told[1])


def in_order(libraries: Any) -> list[str]:
    [one] = libraries
    pairs = one.items() if isinstance(one, dict) else zip(one[::2], one[1::2], strict=True)
    return sorted(
        str(sorted(map(str, value)) if name == b"functions" else value) for name, value in pairs
    )


def test_function_dumps_are_interchangeable_with_redis(real_redis: RealRedis) -> None:
    ours = Ours()
    real_redis.ask("FUNCTION", "FLUSH")
    real_redis.ask("FUNCTION", "LOAD", LOCKS)
    sources = tuple(decode_payload(FUNCTIONS, real_redis.ask("FUNCTION", "DUMP")))
    assert ours.apply(FunctionRestore(sources)) == [Done()]
    assert real_redis.ask("FUNCTION", "RESTORE", ours.ask("FUNCTION", "DUMP"), "FLUSH") == b"OK"


def test_function_restore_is_atomic() -> None:
    ours = Ours()
    ours.ask("FUNCTION", "LOAD", LOCKS)
    one, same = library("one", registers("f")).encode(), library("two", registers("f")).encode()
    before = ours.ask("FUNCTION", "LIST")
    for sources in ((one, LOCKS.encode()), (one, same), (one, b"nonsense")):
        [outcome] = ours.apply(FunctionRestore(sources))
        assert isinstance(outcome, Rejected)
        assert ours.ask("FUNCTION", "LIST") == before
    ours.apply(FunctionRestore((one, LOCKS.encode()), replaces=True))
    assert counts_of(ours) == LibraryCounts(2, 6)
    ours.apply(FunctionRestore((same,), flushes=True))
    assert counts_of(ours) == LibraryCounts(1, 1)


def counts_of(ours: Ours) -> Any:
    return queries.evaluate(ours.table, find([b"FUNCTION", b"STATS"]).bind([b"", b""], 0), 1)  # type: ignore[arg-type]


def test_names_differing_only_in_case_are_rejected() -> None:
    """Redis accepts such a library, and calls one of the two functions."""
    source = library("locks", registers("owner"), registers("Owner"))
    assert str(Ours().ask("FUNCTION", "LOAD", source)) == "ERR Function Owner already exists"


def test_functions_survive_snapshot_restore() -> None:
    ours = Ours()
    ours.ask("FUNCTION", "LOAD", LOCKS)
    ours.ask("SET", "k", "me")
    ours.restore()
    assert ours.ask("FCALL", "release", "1", "k", "me") == 1


def test_library_locals_are_reset_between_calls() -> None:
    """Otherwise a replica that was restored between the calls would diverge."""
    ours = Ours()
    counts = registers("count", "calls = calls + 1 return calls")
    ours.ask("FUNCTION", "LOAD", library("counter", "local calls = 0", counts))
    assert [ours.ask("FCALL", "count", "0") for _ in range(3)] == [1, 1, 1]


def test_load_cannot_run_commands_and_calls_cannot_register() -> None:
    ours = Ours()
    calls = library("l", "local x = redis.call('SET', 'k', 'v')", registers("f"))
    assert "commands are for functions" in str(ours.ask("FUNCTION", "LOAD", calls))
    assert "is for FUNCTION LOAD only" in str(ours.ask("EVAL", registers("f"), "0"))
    ours.ask("FUNCTION", "LOAD", library("l", registers("f", registers("g"))))
    assert "is for FUNCTION LOAD only" in str(ours.ask("FCALL", "f", "0"))


def test_function_steps_and_library_count_are_limited() -> None:
    ours = Ours()
    endless = registers("endless", "while true do end")
    ours.ask("FUNCTION", "LOAD", library("endless", endless))
    assert "takes more than" in str(ours.ask("FCALL", "endless", "0"))
    calls = limits.SCRIPT_STEPS_PER_ENTRY // limits.SCRIPT_STEPS_MAX + 1
    *_, last = ours.apply(*[FCall(b"endless")] * calls, FunctionLoad(LOCKS.encode()))
    assert isinstance(last, Busy)
    for number in range(1, limits.LIBRARIES_MAX):
        source = library(f"l{number}", registers(f"f{number}")).encode()
        assert ours.apply(FunctionLoad(source)) == [Bulk(b"l%d" % number)]
    assert "limit of 100 function libraries" in str(ours.ask("FUNCTION", "LOAD", LOCKS))


def test_library_with_too_many_or_long_names_is_rejected() -> None:
    ours = Ours()
    for count, name in ((2, "string.rep('f', 5000)"), (200, "'f'")):
        body = f"redis.register_function({name} .. i, function() end)"
        source = library("l", f"for i = 1, {count} do {body} end")
        assert "too many functions" in str(ours.ask("FUNCTION", "LOAD", source))


def test_builtins_registered_as_functions_never_raise() -> None:
    """An exception in `apply` would stop every replica."""
    ours = Ours()
    names = [
        name if type(value) is Function else f"{name}.{field.decode()}"
        for name, value in GLOBALS.items()
        for field in (value.hash_part if isinstance(value, Table) else [b""])
        if type(value) is Function
        or (isinstance(value, Table) and type(value.get(field)) is Function)
    ]
    assert "string.rep" in names
    assert "error" in names
    for number, name in enumerate(names):
        source = library(f"l{number}", f"redis.register_function('f{number}', {name})")
        assert ours.ask("FUNCTION", "LOAD", source) == f"l{number}".encode()
        for words in (["0"], ["1", "a"], ["2", "a", "b", "c"]):
            ours.ask("FCALL", f"f{number}", *words)


def test_function_errors_on_undeclared_key_and_shared_lock() -> None:
    ours = Ours(levels.FIRST)
    ours.ask("FUNCTION", "LOAD", library("l", registers("f", "return redis.call('GET', args[1])")))
    assert "did not declare in KEYS" in str(ours.ask("FCALL", "f", "1", "a", "b"))
    ours.table.raise_level(levels.NEWEST)
    assert ours.ask("FCALL", "f", "1", "a", "b") is None
    ours.apply(Acquire(lock_name(0, b"a"), b"me", options=AcquireOptions(shared=True)))
    assert "WRONGTYPE" in str(ours.ask("FCALL", "f", "1", "a", "a"))
