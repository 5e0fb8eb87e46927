"""Scripts on the lock table: access rules, the script cache, limits and determinism."""

import pytest

from resplock import levels, limits
from resplock.operations import (
    Acquire,
    AcquireOptions,
    Busy,
    Done,
    Eval,
    FCall,
    FunctionLoad,
    GetLock,
    ScriptExists,
    ScriptFlush,
    ScriptLoad,
    ScriptReply,
    SetString,
)
from resplock.script import script_sha1
from resplock.state.queries import evaluate
from resplock.state.snapshots import TableSnapshot, restore
from resplock.state.table import LockTable
from resplock.types import lock_name
from tests.unit.state.harness import new_table

K = lock_name(0, b"k")
RELEASE = (
    b"if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0"
)
NO_SCRIPT = ScriptReply(b"-NOSCRIPT No matching script. Please use EVAL.\r\n")


class Replica:
    """A table, and the index of its next entry."""

    def __init__(self, table: LockTable | None = None) -> None:
        self.table = table or new_table()
        self.index = 1

    def apply(self, *operations: object, stamp_ms: int = 1000) -> list[object]:
        outcomes = self.table.apply(self.index, stamp_ms, operations)  # type: ignore[arg-type]
        self.index += len(operations)
        return list(outcomes)

    def run(self, source: bytes, *arguments: bytes, read_only: bool = False) -> bytes:
        (outcome,) = self.apply(Eval(source, (K,), arguments, read_only=read_only))
        assert isinstance(outcome, ScriptReply)
        return outcome.resp2


def chunks(table: LockTable) -> list[bytes]:
    snapshot = TableSnapshot(table)
    return list(iter(snapshot.next_chunk, None))


def test_script_acquires_and_releases_versioned_lock() -> None:
    replica = Replica()
    assert (
        replica.run(b"return redis.call('SET', KEYS[1], ARGV[1], 'NX', 'PX', 500)", b"me")
        == b"+OK\r\n"
    )
    info = evaluate(replica.table, GetLock(K), 1000)
    assert (info.owner, info.version, info.ttl_ms) == (b"me", 1, 500)
    assert replica.run(RELEASE, b"other") == b":0\r\n"
    assert replica.run(RELEASE, b"me") == b":1\r\n"
    assert replica.table.locks.get(K) is None


def test_script_does_not_see_expired_hold() -> None:
    replica = Replica()
    replica.apply(Acquire(K, b"me", 500))
    (outcome,) = replica.apply(Eval(b"return redis.call('GET', KEYS[1])", (K,)), stamp_ms=1500)
    assert outcome == ScriptReply(b"$-1\r\n", b"_\r\n")


@pytest.mark.parametrize(
    ("source", "reply"),
    [
        (b"return redis.call('NOTHING')", b"-ERR Unknown Redis command called from script"),
        (b"return redis.call('EVAL', 'return 1', 0)",
         b"-ERR This Redis command is not allowed from script"),
        (b"return redis.call('GET')", b"-ERR Wrong number of args calling Redis command from script"),
        (b"return redis.call('PEXPIRE', KEYS[1], 1500.7)",
         b"-ERR value is not an integer or out of range"),
        (b"return redis.call('SET', KEYS[1], 'v', 'PX', 0)", b"-ERR invalid expire time in 'set' command"),
        (b"x = 1",
         b"-ERR Error compiling script (new function): user_script:1: an assignment to the global"),
        (b"while true do end", b"-ERR the script takes more than 20150 steps"),
    ],
)  # fmt: skip
def test_invalid_script_returns_error_and_writes_nothing(source: bytes, reply: bytes) -> None:
    replica = Replica()
    assert replica.run(source).startswith(reply)
    assert replica.table.locks.get(K) is None


@pytest.mark.parametrize(
    ("source", "reply"),
    [
        (b"return redis.call('GET', 'other')",
         b"-ERR Script attempted to access a key that it did not declare in KEYS"),
        (b"return redis.call('DEL', KEYS[1], 'other')",
         b"-ERR Script attempted to access a key that it did not declare in KEYS"),
        (b"return redis.call('hset', KEYS[1], 'f', 'v')",
         b"-ERR resplock has no hashes: no HSET, see docs/reference.md"),
    ],
)  # fmt: skip
def test_first_level_rejects_undeclared_keys_and_hashes(source: bytes, reply: bytes) -> None:
    replica = Replica(new_table(levels.FIRST))
    assert replica.run(source).startswith(reply)
    assert replica.table.locks.get(K) is None


TAKE_ALL = b"""
    for i, key in ipairs(KEYS) do if redis.call('exists', key) == 1 then return 0 end end
    for i, key in ipairs(KEYS) do redis.call('set', key, ARGV[1], 'PX', ARGV[2]) end
    return #KEYS
"""
EXTEND_ALL = b"""
    local count = 0
    for i = 1, #KEYS do
        local key = KEYS[i]
        local owner = redis.call('GET', key)
        if owner == false or owner == ARGV[1] then
            redis.call('SET', key, ARGV[1], 'XX', 'PX', ARGV[2])
            count = count + 1
        else
            return {0, i, owner}
        end
    end
    return count
"""


def test_script_can_run_two_commands_per_key() -> None:
    """With any number of keys; otherwise it would stop halfway and leave locks behind."""
    names = tuple([lock_name(0, b"%d" % at) for at in range(limits.ARGUMENTS_MAX - 5)])
    replica = Replica()
    for source in (TAKE_ALL, EXTEND_ALL):
        outcome = replica.apply(Eval(source, names, (b"me", b"30000")))
        assert outcome == [ScriptReply(b":%d\r\n" % len(names))]


def test_function_can_run_two_commands_per_key() -> None:
    names = tuple([lock_name(0, b"%d" % at) for at in range(1000)])
    body = TAKE_ALL.replace(b"KEYS", b"keys").replace(b"ARGV", b"args")
    source = b"#!lua name=l\nredis.register_function('take', function(keys, args) %b end)" % body
    replica = Replica()
    replica.apply(FunctionLoad(source))
    outcome = replica.apply(FCall(b"take", names, (b"me", b"30000")))
    assert outcome == [ScriptReply(b":1000\r\n")]


@pytest.mark.parametrize("call", ["'APPEND', KEYS[1], 'x'", "'SETRANGE', KEYS[1], i % 9, i"])
@pytest.mark.parametrize(
    ("level", "error"),
    [
        (levels.FIRST, b"rewrites more than 4194304 bytes"),
        (levels.NEWEST, b"takes more than 20150 steps"),
    ],
)
def test_bytes_rewritten_by_script_are_limited(call: str, level: int, error: bytes) -> None:
    """Each call takes 50 microseconds, however little it adds."""
    replica = Replica(new_table(level))
    replica.apply(SetString(K, b"v" * 60_000))
    reply = replica.run(b"for i = 1, 100 do redis.pcall(%b) end" % call.encode())
    assert reply.startswith(b"-ERR the script " + error)


def test_get_on_shared_lock_returns_wrongtype() -> None:
    replica = Replica()
    replica.apply(Acquire(K, b"me", options=AcquireOptions(shared=True)))
    reply = replica.run(b"return redis.pcall('GET', KEYS[1])")
    assert reply == b"-WRONGTYPE Operation against a key holding the wrong kind of value\r\n"


def test_read_only_script_cannot_write() -> None:
    replica = Replica()
    text = b"-ERR Write commands are not allowed from read-only scripts."
    assert replica.run(b"return redis.call('SET', KEYS[1], 'v')", read_only=True).startswith(text)
    assert replica.run(b"return redis.call('EXISTS', KEYS[1])", read_only=True) == b":0\r\n"


def test_time_returns_entry_timestamp() -> None:
    replica = Replica()
    assert replica.run(b"return redis.call('TIME')") == b"*2\r\n$1\r\n1\r\n$1\r\n0\r\n"


def test_evalsha_finds_script_between_load_and_flush() -> None:
    replica = Replica()
    sha = script_sha1(RELEASE)
    assert replica.apply(Eval(sha, (K,), (b"me",), by_sha=True)) == [NO_SCRIPT]
    assert replica.apply(ScriptLoad(RELEASE)) == [ScriptReply(b"$40\r\n%b\r\n" % sha)]
    assert replica.apply(Eval(sha.upper(), (K,), (b"me",), by_sha=True)) == [ScriptReply(b":0\r\n")]
    assert evaluate(replica.table, ScriptExists((sha, b"x")), 1000) == ScriptReply(
        b"*2\r\n:1\r\n:0\r\n"
    )
    assert replica.apply(ScriptFlush()) == [Done()]
    assert replica.apply(Eval(sha, (K,), (b"me",), by_sha=True)) == [NO_SCRIPT]


def test_eval_caches_script() -> None:
    replica = Replica()
    replica.run(RELEASE, b"me")
    assert replica.apply(Eval(script_sha1(RELEASE), (K,), (b"me",), by_sha=True)) == [
        ScriptReply(b":0\r\n")
    ]


def test_script_cache_evicts_least_recently_used() -> None:
    replica = Replica()
    sources = [b"return %d" % at for at in range(limits.SCRIPTS_MAX)]
    for source in sources:
        replica.apply(ScriptLoad(source))
    replica.apply(Eval(script_sha1(sources[0]), by_sha=True))
    replica.apply(ScriptLoad(b"return 'one more'"))
    known = [script_sha1(source) in replica.table.scripts for source in sources[:3]]
    assert known == [True, False, True]


@pytest.mark.standard
@pytest.mark.parametrize(("padding", "count"), [(0, 1_100), (16_000, 40)])
@pytest.mark.parametrize("level", [levels.RELEASE_0_5, levels.RELEASE_0_6, levels.NEWEST])
def test_single_use_scripts_do_not_evict_loaded_script_from_level_16(
    level: int, padding: int, count: int
) -> None:
    replica = Replica(new_table(level))
    sources = [b"return %d%b" % (number, b" " * padding) for number in range(2 * count)]
    for source in sources[:count]:
        replica.run(source)
    replica.apply(ScriptLoad(RELEASE))
    for source in sources[count:]:
        replica.run(source)
    scripts = replica.table.scripts
    assert (script_sha1(RELEASE) in scripts) == (level >= levels.RELEASE_0_6)
    assert all(script_sha1(source) in scripts for source in sources[-count // 3 :])
    assert restore(iter(chunks(replica.table))).scripts.sources() == scripts.sources()


@pytest.mark.parametrize("level", [levels.RELEASE_0_5, levels.RELEASE_0_6, levels.NEWEST])
def test_native_unlock_runs_after_slow_scripts_from_level_16(level: int) -> None:
    replica = Replica(new_table(level))
    replica.apply(ScriptLoad(RELEASE), Eval(b"redis.call('SET', KEYS[1], 'me')", (K,)))
    unlock = Eval(script_sha1(RELEASE), (K,), (b"me",), by_sha=True)
    *slow, unlocked, last = replica.apply(
        *[Eval(b"while true do end", (K,))] * 28, unlock, Eval(b"return 1")
    )
    assert isinstance(slow[-1], Busy)
    assert isinstance(last, Busy)
    assert unlocked == (ScriptReply(b":1\r\n") if level >= levels.RELEASE_0_6 else last)


def test_snapshot_preserves_scripts_in_lru_order() -> None:
    replica = Replica()
    for source in (b"return 1", b"return 2", RELEASE):
        replica.apply(ScriptLoad(source))
    replica.run(b"return 1")
    again = restore(iter(chunks(replica.table)))
    assert again.scripts.sources() == [b"return 2", RELEASE, b"return 1"]
    assert chunks(again) == chunks(replica.table)


def test_scripts_in_one_entry_share_step_budget() -> None:
    replica, twin = Replica(), Replica()
    entry = [Eval(b"while true do end", (K,))] * 28
    outcomes = replica.apply(*entry)
    assert outcomes == twin.apply(*entry)
    assert isinstance(outcomes[0], ScriptReply)
    assert isinstance(outcomes[-1], Busy)
    assert sum(isinstance(each, Busy) for each in outcomes) == 3
    assert replica.run(b"return 1") == b":1\r\n"


def test_writes_before_step_limit_persist_at_first_level() -> None:
    source = b"redis.call('SET', KEYS[1], 'v') while true do end"
    replicas = [Replica(new_table(levels.FIRST)), Replica(new_table(levels.FIRST))]
    assert len({replica.run(source) for replica in replicas}) == 1
    assert len({tuple(chunks(replica.table)) for replica in replicas}) == 1
    lock = replicas[0].table.locks.get(K)
    assert lock is not None
    assert lock.holds[0].owner == b"v"


@pytest.mark.parametrize(
    ("line", "reply"),
    [
        (b"#!lua", b"$3\r\nnew\r\n"),
        (b"#!lua\r", b"$3\r\nnew\r\n"),
        (b"#!lua flags=", b"$3\r\nnew\r\n"),
        (b"#!lua flags=allow-stale,no-cluster", b"$3\r\nnew\r\n"),
        (b"#!lua flags=no-writes", b"-ERR Write commands are not allowed from read-only scripts."),
        (b"#!lua flags=bad", b"-ERR Unexpected flag in script shebang: bad\r\n"),
        (b"#!lua name=x", b"-ERR Unknown lua shebang option: name=x\r\n"),
        (b"#!python", b"-ERR Unexpected engine in script shebang: #!python\r\n"),
        (b"#!", b"-ERR Unexpected engine in script shebang: #!\r\n"),
    ],
)
def test_shebang_flags_are_honored_or_rejected(line: bytes, reply: bytes) -> None:
    source = line + b"\nredis.call('SET', KEYS[1], 'new') return redis.call('GET', KEYS[1])"
    assert Replica().run(source).startswith(reply)


def test_shebang_without_newline_is_rejected() -> None:
    assert Replica().run(b"#!lua return 1") == b"-ERR Invalid script shebang\r\n"


def test_eval_ro_with_shebang_requires_no_writes_flag() -> None:
    text = b"-ERR Can not execute a script with write flag using *_ro command.\r\n"
    assert Replica().run(b"#!lua\nreturn 1", read_only=True) == text
    assert Replica().run(b"#!lua flags=no-writes\nreturn 1", read_only=True) == b":1\r\n"


def test_error_line_numbers_count_shebang() -> None:
    reply = Replica().run(b"#!lua\nerror('x')")
    assert reply.startswith(b"-ERR user_script:2: x script: ")


def test_compiling_counts_against_entry_step_budget() -> None:
    """Rejected scripts are charged too, so an endless stream of them cannot stall other clients for long."""
    wrong = [Eval(b"return (%d" % at, (K,)) for at in range(25)]
    outcomes = Replica(new_table(levels.RELEASE_0_5)).apply(*wrong)
    assert [isinstance(each, Busy) for each in outcomes] == [False] * 20 + [True] * 5
    # Since 0.6.0, the cost depends on the length.
    assert not isinstance(Replica().apply(*wrong)[-1], Busy)
    assert isinstance(Replica().apply(*[Eval(b"return {" + b"1," * 500, (K,))] * 25)[-1], Busy)
