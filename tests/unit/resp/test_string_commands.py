"""Binding of Redis's string and key commands: the operations that they build, and their errors."""

import pytest

from resplock import operations as ops
from resplock.errors import CommandError
from resplock.limits import INTEGER_MAX, KEY_BYTES_MAX, SCAN_COUNT_MAX
from resplock.redis import keyspace
from resplock.redis.strings import GRAMMARS
from resplock.resp.command import Group
from resplock.resp.commands import COMMANDS, find
from resplock.types import lock_name
from tests.unit.resp.real_redis import RealRedis

DB = 3
K, L = lock_name(DB, b"k"), lock_name(DB, b"l")

PAYLOAD = "\x00\x01v\x06\x00\x07\u00e5\u00a62\u00ecm\u00b6]"
"""The DUMP payload of the value `v` from an early Redis, in Latin-1."""

BUILT: list[tuple[str, ops.Operation | ops.Query]] = [
    ("SET k v", ops.SetString(K, b"v")),
    ("set k v nx px 5", ops.SetString(K, b"v", 5, "NX")),
    ("SET k v PX 5 NX", ops.SetString(K, b"v", 5, "NX")),
    ("SET k v XX EX 2 GET", ops.SetString(K, b"v", 2000, "XX", returns_old_value=True)),
    ("SET k v KEEPTTL", ops.SetString(K, b"v", ops.KEEP_TTL)),
    ("SET k v EXAT 7", ops.SetString(K, b"v", at_ms=7000)),
    ("SET k v PXAT 7 NX GET", ops.SetString(K, b"v", 0, "NX", 7, returns_old_value=True)),
    ("SET k v PX 5 PX 6 NX NX GET GET", ops.SetString(K, b"v", 6, "NX", returns_old_value=True)),
    ("SET NX PX", ops.SetString(lock_name(DB, b"NX"), b"PX")),
    ("SETNX k v", ops.SetString(K, b"v", condition="NX", returns_count=True)),
    ("SETEX k 3 v", ops.SetString(K, b"v", 3000)),
    ("PSETEX k 3 v", ops.SetString(K, b"v", 3)),
    ("GETSET k v", ops.SetString(K, b"v", returns_old_value=True)),
    ("MSET k v", ops.MSet((K,), (b"v",))),
    ("MSET k v l w k x", ops.MSet((K, L, K), (b"v", b"w", b"x"))),
    ("MSETNX k v l w", ops.MSet((K, L), (b"v", b"w"), if_absent=True)),
    ("INCR k", ops.IncrBy(K, 1)),
    ("DECR k", ops.IncrBy(K, -1)),
    ("INCRBY k -9223372036854775808", ops.IncrBy(K, -INTEGER_MAX - 1)),
    ("DECRBY k 5", ops.IncrBy(K, -5)),
    ("APPEND k v", ops.Append(K, b"v")),
    ("INCRBYFLOAT k 1.5e3", ops.IncrByFloat(K, b"1.5e3")),
    ("SETRANGE k 7 v", ops.SetRange(K, 7, b"v")),
    ("SUBSTR k 0 -1", ops.GetRange(K, 0, -1)),
    ("LCS k l", ops.Lcs((K, L))),
    ("LCS k l len", ops.Lcs((K, L), "LEN")),
    ("LCS k l IDX MINMATCHLEN -4 WITHMATCHLEN", ops.Lcs((K, L), "IDX", 0, True)),
    ("LCS k l WITHMATCHLEN minmatchlen 4", ops.Lcs((K, L), "", 4, True)),
    ("MGET k l k", ops.MGet((K, L, K))),
    ("GETRANGE k 0 -1", ops.GetRange(K, 0, -1)),
    ("KEYS k*", ops.Keys(DB, b"k*")),
    ("SCAN 0", ops.Scan(DB)),
    ("scan 17 count 5 match k* type STRING", ops.Scan(DB, 17, b"k*", 5, b"string")),
    ("SCAN 0 COUNT 99999999", ops.Scan(DB, 0, count=SCAN_COUNT_MAX)),
    ("RANDOMKEY", ops.RandomKey(DB)),
    ("FLUSHDB", ops.FlushDb(DB)),
    ("FLUSHALL sync", ops.FlushDb(ops.ALL_DATABASES)),
    ("OBJECT ENCODING k", ops.ObjectInfo(K, "encoding")),
    ("OBJECT FREQ k", ops.ObjectInfo(K, "freq")),
    ("object idletime k", ops.ObjectInfo(K, "idletime")),
    ("OBJECT REFCOUNT k", ops.ObjectInfo(K, "refcount")),
    ("MEMORY USAGE k", ops.ObjectInfo(K, "memory")),
    ("MEMORY USAGE k SAMPLES 3", ops.ObjectInfo(K, "memory")),
    ("GET k", ops.GetString(K)),
    ("GETDEL k", ops.GetDel(K)),
    ("GETEX k", ops.GetEx(K)),
    ("GETEX k PERSIST", ops.GetEx(K, 0)),
    ("GETEX k EX 1", ops.GetEx(K, 1000)),
    ("GETEX k PXAT 9", ops.GetEx(K, 0, 9)),
    ("STRLEN k", ops.StrLen(K)),
    ("DEL k", ops.Del(K)),
    ("DEL k l k", ops.DelMany((K, L, K))),
    ("UNLINK k", ops.Del(K)),
    ("SET k v IFEQ old", ops.SetIf(K, b"v", b"old")),
    ("SET k v PX 5 ifne old GET", ops.SetIf(K, b"v", b"old", False, 5, 0, True)),
    ("SET k v IFEQ old EXAT 7", ops.SetIf(K, b"v", b"old", at_ms=7000)),
    ("SET k v KEEPTTL IFEQ ifeq", ops.SetIf(K, b"v", b"ifeq", ttl_ms=ops.KEEP_TTL)),
    ("DELIFEQ k v", ops.DelEx(K, b"v")),
    ("DELEX k", ops.Del(K)),
    ("DELEX k ifeq v", ops.DelEx(K, b"v")),
    ("DELEX k IFNE v", ops.DelEx(K, b"v", is_equal=False)),
    ("RENAME k l", ops.Rename((K, L))),
    ("RENAMENX k k", ops.Rename((K, K), if_absent=True)),
    ("COPY k l", ops.Copy((K, L))),
    ("COPY k k DB 7 db 4 REPLACE", ops.Copy((K, lock_name(4, b"k")), replaces=True)),
    ("MOVE k 4", ops.Copy((K, lock_name(4, b"k")), moves=True)),
    ("DUMP k", ops.Dump(K)),
    (f"RESTORE k 5 {PAYLOAD}", ops.Restore(K, b"v", 5)),
    (f"RESTORE k 5 {PAYLOAD} ABSTTL replace", ops.Restore(K, b"v", 0, 5, replaces=True)),
    (f"RESTORE k 0 {PAYLOAD} IDLETIME 9 REPLACE", ops.Restore(K, b"v", replaces=True)),
    ("EXISTS k l k", ops.Exists((K, L, K))),
    ("TOUCH k", ops.Exists((K,))),
    ("TYPE k", ops.GetType(K)),
    ("EXPIRE k 2", ops.Expire(K, 2000)),
    ("EXPIRE k -2 nx", ops.Expire(K, -2000, conditions=("NX",))),
    ("PEXPIRE k 2 XX GT", ops.Expire(K, 2, conditions=("GT", "XX"))),
    ("EXPIREAT k 2 LT", ops.Expire(K, 2000, is_unix=True, conditions=("LT",))),
    ("PEXPIREAT k 2", ops.Expire(K, 2, is_unix=True)),
    ("PEXPIREAT k -9223372036854775808", ops.Expire(K, -INTEGER_MAX, is_unix=True)),
    ("PERSIST k", ops.Persist(K)),
    ("TTL k", ops.GetTtl(K, 1000)),
    ("PTTL k", ops.GetTtl(K, 1)),
    ("EXPIRETIME k", ops.GetTtl(K, 1000, is_unix=True)),
    ("PEXPIRETIME k", ops.GetTtl(K, 1, is_unix=True)),
]


def bind(words: list[bytes]) -> object:
    return find(words).bind(words, DB)


@pytest.mark.parametrize(("text", "built"), BUILT)
def test_string_command_binds_to_expected_operation(text: str, built: object) -> None:
    assert bind(text.encode("latin-1").split(b" ")) == built


def test_binding_table_covers_every_string_and_key_command() -> None:
    tops = {name.split()[0].encode() for name in keyspace.GRAMMARS} | set(GRAMMARS)
    assert {text.split()[0].upper().encode() for text, _ in BUILT} == tops
    strings = (Group.STRING, Group.GENERIC)
    declared = {name for name, command in COMMANDS.items() if command.group in strings}
    assert declared == (tops | {b"SORT", b"SORT_RO"}) - {b"FLUSHDB", b"FLUSHALL", b"MEMORY"}


INVALID_CALLS = """
SET k
SET k v NX XX
SET k v NX IFEQ v
SET k v IFEQ v IFEQ v
SET k v IFEQ
SET k v XX NX
SET k v PX
SET k v NX PX
SET k v PX 1 EX 1
SET k v PX 1 KEEPTTL
SET k v KEEPTTL EXAT 1
SET k v EXAT 1 PXAT 1
SET k v nonsense
SET k v PERSIST
SET k v PX 0
SET k v PX -1
SET k v PX 1.5
SET k v PX 01
SET k v PX +1
SET k v PX x NX XX
SET k v PX x NX y
SET k v EX 9223372036854775
SET k v EX 9223372036854776
SET k v PX 9223372036854775807
SET k v PX 9223372036854775808
SET k v PX 99999999999999999999999
SET k v PXAT 0
SET k v EXAT -5
SETNX k
SETNX k v w
SETEX k 0 v
SETEX k x v
SETEX k 9223372036854775807 v
PSETEX k -1 v
GETSET k
MSET
MSET k
MSET k v l
MSETNX k v l
INCR
INCR k 1
DECR k 1
INCRBY k
INCRBY k x
INCRBY k 1.5
INCRBY k 9223372036854775808
DECRBY k x
DECRBY k -9223372036854775808
DECRBY k 1 2
APPEND k
INCRBYFLOAT k
INCRBYFLOAT k x
INCRBYFLOAT k 1_0
INCRBYFLOAT k 1e99999
INCRBYFLOAT k inf
INCRBYFLOAT k -Infinity
INCRBYFLOAT k nan
INCRBYFLOAT k infinite
SETRANGE k 0
SETRANGE k x v
SETRANGE k -1 v
SUBSTR k 0
LCS k
LCS k l x
LCS k l LEN IDX
LCS k l MINMATCHLEN
LCS k l MINMATCHLEN x
KEYS
KEYS a b
SCAN
SCAN x
SCAN 1.5
SCAN 99999999999999999999999
SCAN 0 MATCH
SCAN 0 COUNT 0
SCAN 0 COUNT -1
SCAN 0 COUNT x
SCAN 0 COUNT 5 y
SCAN 0 nonsense 5
SCAN x COUNT y
RANDOMKEY k
FLUSHDB x
FLUSHDB ASYNC SYNC
FLUSHALL x
OBJECT ENCODING
OBJECT ENCODING k l
OBJECT NONSENSE k
OBJECT
MEMORY
MEMORY USAGE
MEMORY USAGE k SAMPLES
MEMORY USAGE k SAMPLES x
MEMORY USAGE k SAMPLES -1
MEMORY USAGE k nonsense 5
MGET
GETRANGE k 0
GETRANGE k x 1
GETRANGE k 0 1.0
GET
GET k l
GETDEL
GETDEL k l
GETEX
GETEX k EX
GETEX k EX 1 NX
GETEX k EX 1 PX 1
GETEX k PERSIST EX 1
GETEX k KEEPTTL
GETEX k NX
STRLEN
DEL
UNLINK
RENAME k
RENAMENX k l m
COPY k
COPY k l x
COPY k l DB
COPY k l DB x
COPY k l DB 99
COPY k l DB -1
DUMP
RESTORE absent 0
RESTORE absent 0 x
RESTORE absent -1 x
RESTORE absent x x
RESTORE absent 0 x nonsense
RESTORE absent 0 x IDLETIME
RESTORE absent 0 x IDLETIME -1
RESTORE absent 0 x FREQ 256
RESTORE absent 0 x IDLETIME 1 FREQ 1
MOVE k
MOVE k x
MOVE k 99
EXISTS
TOUCH
TYPE k l
EXPIRE k
EXPIRE k x
EXPIRE k 1 y
EXPIRE k x y
EXPIRE k 1 NX XX
EXPIRE k 1 LT NX
EXPIRE k 1 GT LT
EXPIRE k 1 GT LT XX
EXPIRE k 9223372036854775807
EXPIRE k -9223372036854775807
EXPIRE k 9223372036854775
PEXPIRE k 9223372036854775807
PEXPIRE k 9223372036854775808
PEXPIRE k -9223372036854775809
EXPIREAT k 9223372036854776
PEXPIREAT k -0
PERSIST
TTL k l
PTTL
EXPIRETIME
PEXPIRETIME k l
""".strip().split("\n")


@pytest.mark.parametrize("text", INVALID_CALLS)
def test_argument_errors_match_real_redis(real_redis: RealRedis, text: str) -> None:
    theirs = real_redis.ask(*text.split())
    with pytest.raises(CommandError) as caught:
        bind(text.encode().split())
    assert f"{caught.value.code} {caught.value.text}" == str(theirs)


@pytest.mark.parametrize("text", ["COPY k k", "COPY k k DB 3", "MOVE k 3"])
def test_copy_or_move_onto_same_key_fails_as_in_redis(real_redis: RealRedis, text: str) -> None:
    real_redis.ask("SELECT", str(DB))
    theirs = real_redis.ask(*text.split())
    real_redis.ask("SELECT", "0")
    with pytest.raises(CommandError) as caught:
        bind(text.encode().split())
    assert f"{caught.value.code} {caught.value.text}" == str(theirs)


@pytest.mark.parametrize("amount", ["0", "x", "-1", "9223372036854775807"])
def test_getex_defers_invalid_expiry_error_to_execution(real_redis: RealRedis, amount: str) -> None:
    """Redis reports the error only if the key exists."""
    real_redis.ask("SET", "there", "v")
    theirs = real_redis.ask("GETEX", "there", "EX", amount)
    bound = bind([b"GETEX", b"k", b"EX", amount.encode()])
    assert bound == ops.GetEx(K, error=str(theirs).removeprefix("ERR "))


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("DELIFEQ k", "wrong number of arguments for 'delifeq' command"),
        ("DELEX k IFEQ", "syntax error"),
        ("DELEX k IFXX v", "syntax error"),
        ("DELEX k IFEQ v w", "syntax error"),
    ],
)
def test_invalid_delifeq_and_delex_calls_are_rejected(text: str, error: str) -> None:
    """The reference redis-server does not have these commands."""
    with pytest.raises(CommandError, match=error):
        bind(text.encode().split())


@pytest.mark.parametrize("name", sorted(GRAMMARS))
def test_empty_or_oversized_key_is_rejected(name: bytes) -> None:
    arity = abs(GRAMMARS[name].arity)
    for key in (b"", b"k" * (KEY_BYTES_MAX + 1)):
        with pytest.raises(CommandError, match=f"key must be 1 to 1024 bytes, got {len(key)}"):
            bind([name, key, *[b"1"] * (arity - 2)])
