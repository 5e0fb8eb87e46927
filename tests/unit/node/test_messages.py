"""The wire format of node messages, their size limits, and malformed input."""

import random

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from resplock import limits
from resplock import operations as ops
from resplock.errors import CommandError
from resplock.node import messages
from resplock.node.admin_requests import AddServer, RemoveServer, TransferLeadership
from resplock.node.messages import (
    AclOutdated,
    FanoutMessage,
    FanoutReply,
    FanoutRequest,
    ForwardAdminRequest,
    ForwardCommands,
    ForwardQueries,
    NodeMessage,
    NotProposed,
    Results,
    pack,
    unpack,
)
from resplock.operations import (
    Acquire,
    AcquireAll,
    AcquireOptions,
    AddRejections,
    BackoffAdvice,
    BatchOrigin,
    Blocked,
    Break,
    Broken,
    Busy,
    Cancel,
    Cancelled,
    CheckFencingToken,
    ClientId,
    DbSize,
    Deadlock,
    Disconnect,
    Done,
    ExpireOverdue,
    GetBackoff,
    GetLock,
    GetStats,
    Granted,
    GrantedWithSlot,
    Held,
    HoldInfo,
    InDoubt,
    KeepAlive,
    KeepAliveResult,
    ListLocks,
    Loading,
    LockInfo,
    LockPage,
    Lost,
    Moved,
    NodeGone,
    NodeMemoryLimit,
    NoLeader,
    NotHeld,
    NotOwner,
    NotWaiting,
    Operation,
    Query,
    Queued,
    QueueFull,
    RaiseTokenFloor,
    RecordOrigins,
    Rejected,
    Release,
    Released,
    Renew,
    Renewed,
    Result,
    RevokeUndelivered,
    SetMemoryLimits,
    SetUnixOffset,
    Stale,
    Stats,
    TimedOut,
    Unblock,
    Unblocked,
    WaiterInfo,
)
from resplock.raft.entries import Member
from resplock.raft.messages import PeerError
from resplock.state import queries
from resplock.types import LockName, NodeId, TimestampMs, UnixMs
from tests.unit.state.harness import new_table

A = LockName(b"\0a")
N4 = NodeId("n4")
INFO = LockInfo(A, b"me", "x", 7, UnixMs(1), UnixMs(2), UnixMs(3), 4, 1, 0, ((b"k", b"v"),))
ADVICE = BackoffAdvice(50)
CLIENT = ClientId(N4, 3, 17)
OPTIONS = AcquireOptions(5_000, 7, True, 4, 2, True, True, 900, False, CLIENT)
CROWDED = replace(
    INFO,
    holders=(HoldInfo(b"me", 7, UnixMs(1), UnixMs(2), 4, 1, 2, ()),),
    waiters=(WaiterInfo(b"you", CLIENT, UnixMs(1), UnixMs(2), -5, 0, "shared", 1),),
)

OPERATIONS: list[Operation] = [
    Acquire(A, b"me", 5, b"r1", ((b"k", b"v"),)),
    Release(A, b"me", 7),
    Renew(A, b"me", 7, 9),
    KeepAlive(b"me", 9, ((A, 7),)),
    Break(A, 7, b"why"),
    ExpireOverdue((A,)),
    SetUnixOffset(-3),
    RaiseTokenFloor(7),
    SetMemoryLimits((NodeMemoryLimit(NodeId("n1"), 1024, is_default=True),), (NodeId("n2"),)),
    Acquire(A, b"me", options=OPTIONS),
    AcquireAll((A,), b"me", 5, b"r1", ((b"k", b"v"),), OPTIONS),
    Cancel(A, b"me"),
    Disconnect((CLIENT,)),
    NodeGone(N4, 3),
    Unblock(CLIENT, True),
    RevokeUndelivered((A,), b"me", 7, b"r1"),
    AddRejections(3),
    RecordOrigins((BatchOrigin(N4, 3, 7, 2, (0, 1)), BatchOrigin(N4, 3, 8, 5))),
    ops.SetIf(LockName(b"\0k"), b"me", b"you", False, -1, 2**53, True),
]
QUERIES: list[Query] = [
    GetLock(A, True),
    ListLocks(0, b"7", b"a*", b"m*", True, True, 8, 9, ((b"k", b"v"),), 3),
    CheckFencingToken(A, 7),
    GetBackoff(A),
    GetStats(),
    DbSize(3),
]
STRING_OPERATIONS: list[Operation] = [
    ops.AcquireExtended(
        A, b"me", 5, b"r", options=ops.ExtendedOptions(3, at_least_ms=7, wants_slot=True)
    ),
    ops.Eval(b"return 1", (LockName(b"\0k"),), (b"me",), by_sha=True, read_only=True),
    ops.Watch((LockName(b"\0k"),)),
    ops.LoggedQuery(ops.GetString(LockName(b"\0k"))),
    ops.Exec(
        (ops.Del(LockName(b"\0k")), ops.LoggedQuery(ops.GetStats())), ((LockName(b"\0k"), 7),)
    ),
    ops.ScriptLoad(b"return 1"),
    ops.ScriptFlush(),
    ops.FunctionLoad(b"#!lua name=l", True),
    ops.FunctionDelete(b"l"),
    ops.FunctionFlush(),
    ops.FunctionRestore((b"#!lua name=l",), True, True),
    ops.FCall(b"f", (LockName(b"\0k"),), (b"me",), read_only=True),
    ops.SetString(LockName(b"\0k"), b"me", 5, "NX", 7, True, True, True),
    ops.Del(LockName(b"\0k")),
    ops.DelMany((LockName(b"\0k"),)),
    ops.DelEx(LockName(b"\0k"), b"me", False),
    ops.GetDel(LockName(b"\0k")),
    ops.GetEx(LockName(b"\0k"), 5, 7),
    ops.Expire(LockName(b"\0k"), -5, True, ("GT",)),
    ops.Persist(LockName(b"\0k")),
    ops.MSet((LockName(b"\0k"),), (b"me",), True),
    ops.IncrBy(LockName(b"\0k"), -(2**63)),
    ops.Append(LockName(b"\0k"), b"me"),
    ops.IncrByFloat(LockName(b"\0k"), b"0.5"),
    ops.SetRange(LockName(b"\0k"), 7, b"me"),
    ops.Rename((LockName(b"\0k"), LockName(b"\0l")), True),
    ops.Copy((LockName(b"\0k"), LockName(b"\1l")), True, True),
    ops.Restore(LockName(b"\0k"), b"me", 5, 7, True),
    ops.FlushDb(),
    ops.FlushDb(15),
    ops.HSet(LockName(b"\0k"), (b"f", b"v")),
    ops.HIncrBy(LockName(b"\0k"), b"f", 1),
    ops.HIncrByFloat(LockName(b"\0k"), b"f", b"1.5"),
    ops.RemoveElements(LockName(b"\0k"), "set", (b"m",)),
    ops.SAdd(LockName(b"\0k"), (b"m",)),
    ops.Publish(b"c", b"text", True),
    ops.ZAdd(LockName(b"\0k"), ((1.5, b"m"),), "NX", "", True, True),
    ops.ZRemRangeByScore(LockName(b"\0k"), ops.ScoreBound(1.0), ops.ScoreBound(2.5, True)),
    ops.ZRemRangeByRank(LockName(b"\0k"), 0, -1),
    ops.ZPop(LockName(b"\0k"), 2, True),
    ops.ListPush(LockName(b"\0k"), (b"i",), True, True),
    ops.ListPop(LockName(b"\0k"), True, 2),
    ops.LSet(LockName(b"\0k"), -1, b"i"),
    ops.LInsert(LockName(b"\0k"), b"p", b"i", True),
    ops.LRem(LockName(b"\0k"), -1, b"i"),
    ops.LTrim(LockName(b"\0k"), 0, -1),
    ops.LMove((LockName(b"\0k"), LockName(b"\0l")), True, False),
    ops.BlockingPop((LockName(b"\0k"),), True, 500, client=CLIENT),
    ops.ReportDeliveries((7,), (8, 9), ()),
    ops.SMove((LockName(b"\0k"), LockName(b"\0l")), b"m"),
    ops.SPop(LockName(b"\0k"), 2),
    ops.SCombineStore((LockName(b"\0k"), LockName(b"\0l")), "diff"),
    ops.ZCombineStore(
        (LockName(b"\0k"), LockName(b"\0l")), "union", ops.Aggregation((2.5,), aggregate="MAX")
    ),
    ops.ZMPop((LockName(b"\0k"),), 2, True),
    ops.ZRemRangeByLex(LockName(b"\0k"), ops.LexBound(None), ops.LexBound(b"m", True)),
    ops.ZRangeStore(LockName(b"\0k"), ops.ZRange(LockName(b"\0l"), 0, -1, True)),
    ops.LMPop((LockName(b"\0k"),), 2, True),
    ops.RestoreCollection(LockName(b"\0k"), "zset", (b"m",), (1.5,), 5, 7, True),
    ops.AclSetUser(ops.User(b"team", selectors=(ops.Selector(keys=(ops.KeyRule(b"a*"),)),)), 7),
    ops.AclDelUser((b"team", b"other")),
    ops.LoadUsersFile(3, "/users", (ops.User(b"default"),)),
    ops.Sort(
        ops.SortRo(LockName(b"\0k"), b"w_*", (b"#", b"*->f"), 1, 2, True, True), LockName(b"\0l")
    ),
]
STRING_QUERIES: list[Query] = [
    ops.ScriptExists((b"e0e1", b"x")),
    ops.ZScore(LockName(b"\0k"), (b"m",), True),
    ops.SortRo(LockName(b"\0k"), b"w_*", (b"#", b"*->f"), 1, 2, True, True),
    ops.ZRank(LockName(b"\0k"), b"m", True),
    ops.ZCount(LockName(b"\0k"), ops.ScoreBound(0.5), ops.ScoreBound(2.0, True)),
    ops.ZRange(LockName(b"\0k"), 0, -1, True, True),
    ops.ZRangeByScore(
        LockName(b"\0k"), ops.ScoreBound(0.5), ops.ScoreBound(2.0, True), True, True, 1, 2
    ),
    ops.LIndex(LockName(b"\0k"), -1),
    ops.LRange(LockName(b"\0k"), 0, -1),
    ops.CountElements(LockName(b"\0k"), "hash"),
    ops.HasElements(LockName(b"\0k"), "set", (b"m",), True),
    ops.HGet(LockName(b"\0k"), (b"f",), True),
    ops.GetElements(LockName(b"\0k"), "pairs"),
    ops.HStrLen(LockName(b"\0k"), b"f"),
    ops.ScanElements(LockName(b"\0k"), "hash", 7, b"a*", 9),
    ops.RandomElements(LockName(b"\0k"), "zset", -7, True, 9),
    ops.SCombine((LockName(b"\0k"),), "inter"),
    ops.ZCombine((LockName(b"\0k"),), "inter", ops.Aggregation((2.5,), "MIN"), True),
    ops.InterCard((LockName(b"\0k"),), "set", 7),
    ops.ZRangeByLex(LockName(b"\0k"), ops.LexBound(None), ops.LexBound(b"m", True), True, 1, 2),
    ops.ZLexCount(LockName(b"\0k"), ops.LexBound(None), ops.LexBound(b"m", True)),
    ops.ZRankWithScore(LockName(b"\0k"), b"m", True),
    ops.LPos(LockName(b"\0k"), b"i", -1, 0, 9),
    ops.FunctionList(b"l*", True),
    ops.FunctionStats(),
    ops.FunctionDump(),
    ops.GetString(LockName(b"\0k")),
    ops.StrLen(LockName(b"\0k")),
    ops.GetType(LockName(b"\0k")),
    ops.GetTtl(LockName(b"\0k"), 1000, True),
    ops.Exists((LockName(b"\0k"),)),
    ops.MGet((LockName(b"\0k"),)),
    ops.Dump(LockName(b"\0k")),
    ops.GetRange(LockName(b"\0k"), -(2**63), 2**63 - 1),
    ops.Keys(3, b"*"),
    ops.Scan(-1, 2**53, b"a*", 7, b"string"),
    ops.RandomKey(3),
    ops.ObjectInfo(LockName(b"\0k"), "encoding"),
    ops.Lcs((LockName(b"\0k"), LockName(b"\0l")), "IDX", 7, True),
]
RESULTS: list[Result] = [
    Granted(7, 5, 1),
    Held(b"me", 7, 5, 0, ADVICE),
    Lost(7),
    Released(1, b"you"),
    Renewed(7, 5),
    KeepAliveResult(2, (A,)),
    KeepAliveResult(2),
    Broken(b"me", 7),
    NotHeld(A),
    NotOwner(A, b"me", 7),
    Stale(A, 6, 7),
    Done(),
    InDoubt(),
    NoLeader(),
    Busy("too much"),
    Moved(12182, "host:1"),
    INFO,
    None,
    LockPage(b"9", (INFO, INFO)),
    0,
    -(2**63),
    2**63 - 1,
    ops.BackoffResult(ADVICE),
    Stats(*range(1, 14), clock_ms=TimestampMs(14)),
    CommandError("no", "NOPERM"),
    Held(None, 0, 5, 3, ADVICE),
    Queued(3, 500),
    Blocked(17),
    TimedOut(b"me", 7, 5, 0, ADVICE),
    Unblocked("cancelled"),
    NotWaiting(A),
    QueueFull(A, 10_000),
    Deadlock(((A, b"you"), (A, b"me"))),
    Cancelled(1),
    Rejected("not so"),
    Rejected("not so", "BUSYKEY"),
    CROWDED,
    ops.Bulk(b"me"),
    ops.Bulk(None),
    ops.Values((b"me", None, b"")),
    ops.LibraryList((ops.LibraryInfo(b"l", (ops.FunctionInfo(b"f", b"d", ("x",)),), b"c"),)),
    ops.LibraryCounts(1, 2),
    ops.KeyPage(2**53, (LockName(b"\0k"),)),
    ops.LcsMatches(((1, 2, 3, 4),), 2, True),
    ops.Number(-2),
    ops.Numbers((1, 0)),
    ops.Pairs((b"f", b"v")),
    ops.Members((b"m",)),
    ops.FieldValues((b"f", b"v")),
    ops.ElementPage(7, (b"m",)),
    ops.RankAndScore(3, 1.5),
    ops.PoppedItems(LockName(b"\0k"), (b"i",)),
    ops.PoppedScores(LockName(b"\0k"), ((b"m", 1.5),)),
    ops.ScoredMember(b"m", 1.5),
    ops.Score(1.5),
    ops.Scores((None, 2.0)),
    ops.ScoredMembers(((b"m", 1.5),)),
    ops.BlockingPopResult(A, b"i", 7),
    ops.BlockingPopResult(A, ticket=7, popped=ops.PoppedScores(A, ((b"m", 1.5),))),
    ops.PoppedMember(A, b"m", 1.5),
    ops.NullArray(),
    ops.Status("string"),
    ops.WrongType(),
    ops.ScriptReply(b"$-1\r\n", b"_\r\n"),
    ops.Watched((7, 8)),
    ops.ExecResult(None),
    ops.ExecResult(
        (Granted(7, 5, 1), ops.ExecResult(()), INFO, ops.BackoffResult(ADVICE), 1, None)
    ),
    Loading(),
    GrantedWithSlot(7, 5, 1, 3),
    ops.HeldAtHolderLimit(b"me", 7, 5, 0, ADVICE, 4096),
    ops.TimedOutAtHolderLimit(b"me", 7, 5, 0, ADVICE, 4096),
]

RELEASED: list[tuple[NodeMessage | FanoutMessage, str]] = [
    (
        ForwardCommands(5, 9, OPERATIONS[:7]),
        (
            "94010509979601c4020061c4026d6505c40272319192c4016bc401769402c4020061c4026d650795"
            "03c4020061c4026d6507099404c4026d65099192c4020061079405c402006107c403776879920691"
            "c40200619207fd"
        ),
    ),
    (
        ForwardQueries(5, 9, QUERIES),
        (
            "94020509969301c4020061c39b0200c40137c402612ac4026d2ac3c308099192c4016bc401760393"
            "03c4020061079204c40200619105920603"
        ),
    ),
    (
        ForwardAdminRequest(5, 9, AddServer(Member(N4, "u", "a:1", "a:2"))),
        "94030509920194a26e34a175a3613a31a3613a32",
    ),
    (ForwardAdminRequest(5, 9, RemoveServer(N4)), "940305099202a26e34"),
    (ForwardAdminRequest(5, 9, TransferLeadership(N4, NodeId("n1"))), "940305099303a26e34a26e31"),
    (ForwardAdminRequest(5, 9, TransferLeadership()), "940305099303c0c0"),
    (
        Results(9, pack(RESULTS[:12])),
        (
            "9304099c94010705019602c4026d65070500953232cd03e8cc9614920307930401c403796f759305"
            "070593060291c4020061930602c09307c4026d65079208c40200619409c4020061c4026d6507940a"
            "c40200610607910b"
        ),
    ),
    (
        Results(9, pack(RESULTS[12:25])),
        (
            "9304099d910c910d920ea8746f6f206d756368930fcd2f96a6686f73743a319c14c4020061c4026d"
            "65a178070102030401009192c4016bc40176c09315c40139929c14c4020061c4026d65a178070102"
            "030401009192c4016bc401769c14c4020061c4026d65a178070102030401009192c4016bc4017600"
            "d38000000000000000cf7fffffffffffffff921f953232cd03e8cc96149f16010203040506070809"
            "0a0b0c0d0e931ea64e4f5045524da26e6f"
        ),
    ),
    (NotProposed(9), "920509"),
    (AclOutdated(9, 7), "93080907"),
    (FanoutRequest(9, [b"PUBSUB", b"NUMPAT"]), "93060992c406505542535542c4064e554d504154"),
    (FanoutReply(9, msgspec.Raw(b"\x01")), "93070901"),
]


def same(result: Result, other: Result) -> bool:
    """Return whether two results are equal; errors do not support `==`."""
    if isinstance(result, CommandError) and isinstance(other, CommandError):
        return (result.code, result.text) == (other.code, other.text)
    return type(result) is type(other) and result == other


def decoded(released: str) -> object:
    return msgspec.msgpack.decode(bytes.fromhex(released))


def starts_with(longer: object, shorter: object) -> bool:
    """Return whether two values are equal, ignoring extra trailing array elements in `longer`."""
    if not isinstance(longer, list) or not isinstance(shorter, list):
        return longer == shorter
    pairs = zip(longer, shorter, strict=False)
    return len(longer) >= len(shorter) and all(starts_with(*pair) for pair in pairs)


@pytest.mark.parametrize(
    ("message", "released"), RELEASED, ids=lambda value: str(value)[:14].replace("(", "")
)
def test_wire_format_is_compatible_with_earlier_releases(
    message: NodeMessage | FanoutMessage, released: str
) -> None:
    """We decode what they send, and only append fields to what they expect."""
    assert messages.decode(bytes.fromhex(released)) == message
    assert starts_with(msgspec.msgpack.decode(messages.encode(message)), decoded(released))


@pytest.mark.parametrize(
    "operation", OPERATIONS + STRING_OPERATIONS, ids=lambda each: type(each).__name__
)
def test_operation_round_trips(operation: Operation) -> None:
    message = ForwardCommands(5, 9, [operation, operation])
    assert messages.decode(messages.encode(message)) == message


@pytest.mark.parametrize("query", QUERIES + STRING_QUERIES, ids=lambda each: type(each).__name__)
def test_query_round_trips(query: Query) -> None:
    message = ForwardQueries(5, 9, [query, query])
    assert messages.decode(messages.encode(message)) == message


@pytest.mark.parametrize("result", RESULTS, ids=lambda each: type(each).__name__)
def test_result_round_trips(result: Result) -> None:
    message = messages.decode(messages.encode(Results(9, pack([Done(), result]))))
    assert isinstance(message, Results)
    first, second = unpack(message.packed)
    assert first == Done()
    assert same(second, result)


def test_samples_cover_every_result_operation_and_query() -> None:
    kinds = {type(result) for result in RESULTS}
    assert kinds >= {kind for kind in Result.__args__ if isinstance(kind, type)}
    assert {type(each) for each in OPERATIONS + STRING_OPERATIONS} == set(Operation.__args__)
    assert {type(each) for each in QUERIES + STRING_QUERIES} == set(Query.__args__)


@pytest.mark.parametrize("serial", [0, 1, 2**32, limits.INTEGER_MAX])
def test_serials_round_trip_within_range(serial: int) -> None:
    for message in (NotProposed(serial), Results(serial, [None])):
        assert messages.decode(messages.encode(message)) == message
    with pytest.raises(PeerError):
        messages.decode(messages.encode(NotProposed(limits.INTEGER_MAX + 1)))
    with pytest.raises(PeerError):
        messages.decode(messages.encode(NotProposed(-1)))


# --- size limits ----------------------------------------------------------------------------------


def test_empty_or_overfull_message_is_rejected() -> None:
    commands, queries = limits.BATCH_COMMANDS_MAX, limits.READS_FORWARDED_MAX
    full: list[NodeMessage] = [
        ForwardCommands(5, 9, [ExpireOverdue(())] * commands),
        ForwardQueries(5, 9, [GetStats()] * queries),
        Results(9, [None] * commands),
    ]
    for message in full:
        assert messages.decode(messages.encode(message)) == message
    too_much: list[NodeMessage] = [
        ForwardCommands(5, 9, [ExpireOverdue(())] * (commands + 1)),
        ForwardQueries(5, 9, [GetStats()] * (queries + 1)),
        Results(9, [None] * (commands + 1)),
        ForwardCommands(5, 9, []),
        ForwardQueries(5, 9, []),
        Results(9, []),
    ]
    for message in too_much:
        with pytest.raises(PeerError):
            messages.decode(messages.encode(message))


def test_message_over_byte_limit_is_rejected() -> None:
    with pytest.raises(PeerError, match="at most"):
        messages.decode(bytes(limits.PEER_COMMANDS_BYTES_MAX + 1))


LONGEST_KEY = LockName(b"\0" + b"k" * limits.KEY_BYTES_MAX)
LONGEST_VALUE = b"v" * limits.ARGUMENT_BYTES_MAX
WITH_LONG_REPLIES: list[Operation] = [
    Acquire(LONGEST_KEY, b"you"),
    Acquire(LONGEST_KEY, b"you", request=b"1"),
    Acquire(LONGEST_KEY, b"you", options=AcquireOptions(wait_ms=0, priority=1)),
    Release(LONGEST_KEY, b"you"),
    Renew(LONGEST_KEY, b"you"),
    ops.GetEx(LONGEST_KEY),
    ops.SetString(LONGEST_KEY, LONGEST_VALUE, returns_old_value=True),
    ops.SetString(LONGEST_KEY, b"v", condition="NX", returns_old_value=True),
    ops.Eval(b"return redis.call('GET', KEYS[1])", (LONGEST_KEY,)),
    ops.LoggedQuery(ops.GetString(LONGEST_KEY)),
    ops.LoggedQuery(ops.GetLock(LONGEST_KEY)),
    ops.Exec((ops.LoggedQuery(ops.MGet((LONGEST_KEY,) * 15)),) * 2),
    ops.Exec((ops.GetEx(LONGEST_KEY),) * 20),
    ops.Eval(b"local v = redis.call('GET', KEYS[1]) return {v, false}", (LONGEST_KEY,)),
]


@pytest.mark.parametrize("operation", WITH_LONG_REPLIES)
def test_forwarded_replies_fit_peer_message_limit(operation: Operation) -> None:
    """Including KEEPALIVE replies, which may repeat every name in the request."""
    table = new_table()
    table.apply(1, 1, [ops.SetString(LONGEST_KEY, LONGEST_VALUE)])
    outcomes = table.apply(2, 1, [operation] * limits.FORWARDED_COMMANDS_MAX)
    answers = messages.encode(Results(limits.INTEGER_MAX, messages.pack(outcomes)))
    assert len(answers) + limits.BATCH_BYTES_MAX <= limits.PEER_COMMANDS_BYTES_MAX
    last = max(
        2 * limits.SCRIPT_REPLY_BYTES_MAX,
        limits.TRANSACTION_REPLY_BYTES_MAX + limits.VALUES_BYTES_MAX,
    )
    long = limits.ANSWER_BYTES_PER_ENTRY + last
    short = Held(bytes(limits.OWNER_BYTES_MAX), limits.VERSION_MAX, 2**63 - 1, 10_000, ADVICE)
    rest = messages.encode(Results(1, [short] * limits.FORWARDED_COMMANDS_MAX))
    assert long + len(rest) + limits.BATCH_BYTES_MAX <= limits.PEER_COMMANDS_BYTES_MAX


def test_break_and_getdel_replies_fit_peer_message_limit() -> None:
    table = new_table()
    names = [LockName(b"\0%d" % number) for number in range(limits.FORWARDED_COMMANDS_MAX)]
    table.apply(1, 1, [ops.SetString(name, LONGEST_VALUE) for name in names])
    outcomes = table.apply(5_000, 1, [Break(name) for name in names[:1000]])
    outcomes += table.apply(9_000, 1, [ops.GetDel(name) for name in names[1000:]])
    assert len(messages.encode(Results(1, messages.pack(outcomes)))) < limits.BATCH_BYTES_MAX * 2
    refused = sum(isinstance(outcome, Busy) for outcome in outcomes)
    assert table.locks_by_db[0] == refused > 0, "what was refused was not done"


def test_forwarded_queries_and_replies_fit_peer_message_limit() -> None:
    names = tuple([LONGEST_KEY] * (limits.COMMAND_BYTES_MAX // limits.KEY_BYTES_MAX))
    longest = ForwardQueries(5, 9, [ops.MGet(names)] * limits.READS_FORWARDED_MAX)
    assert len(messages.encode(longest)) <= limits.PEER_COMMANDS_BYTES_MAX
    table = new_table()
    keys = limits.VALUES_BYTES_MAX // 2_000
    table.apply(
        1,
        1,
        [
            ops.SetString(LockName(b"\0%d" % number + b"k" * 1_000), b"v" * 2_000)
            for number in range(keys)
        ],
    )
    values = tuple(name for name, _ in table.locks)
    for query in (
        ops.MGet(values),
        ops.Keys(0, b"*"),
        ops.Scan(0, count=1_000),
        ListLocks(0, count=1_000),
    ):
        answer = queries.evaluate(table, query, 1)
        answers = messages.encode(Results(9, messages.pack([answer] * limits.READS_FORWARDED_MAX)))
        assert len(answers) <= limits.PEER_COMMANDS_BYTES_MAX


# --- malformed input ------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"\xc1",
        b"\x80",
        b"\x90",
        bytes.fromhex("920901"),  # no such message
        bytes.fromhex("9205ff"),  # serial -1
        bytes.fromhex("9205cfffffffffffffffff"),  # serial 2**64 - 1
        bytes.fromhex("9205c0"),  # no serial
        bytes.fromhex("9105"),  # none at all
        bytes.fromhex("94010509ddffffffff"),  # four billion commands
        bytes.fromhex("9401050991920790"),  # a SetUnixOffset of a list
        bytes.fromhex("94030509920fa26e34"),  # no such request
        bytes.fromhex("9304099192a16101"),  # a result of unknown type
        bytes.fromhex("93040991a161"),  # a string is not a result
        bytes.fromhex("930409") + b"\x91" * 100_000 + b"\x01",  # too deep
        bytes.fromhex("9304099193cc1ea2ffffa178"),  # an error with invalid UTF-8
    ],
)
def test_malformed_message_raises_peer_error(data: bytes) -> None:
    with pytest.raises(PeerError):
        messages.decode(data)


def random_message(rng: random.Random) -> NodeMessage | FanoutMessage:
    kinds: list[NodeMessage | FanoutMessage] = [
        ForwardCommands(5, 9, rng.sample(OPERATIONS, 3)),
        ForwardQueries(5, 9, rng.sample(QUERIES, 3)),
        ForwardAdminRequest(5, 9, AddServer(Member(N4, "u", "a:1", "a:2"))),
        Results(9, pack(rng.sample(RESULTS, 6))),
        NotProposed(9),
        FanoutRequest(9, [b"CLIENT", b"LIST"]),
        FanoutReply(9, msgspec.Raw(msgspec.msgpack.encode([1, b"a"]))),
    ]
    return rng.choice(kinds)


def test_corrupt_message_decodes_or_raises_peer_error() -> None:
    rng = random.Random(1)
    taken = 0
    for _ in range(5_000):
        data = bytearray(messages.encode(random_message(rng)))
        for _ in range(rng.randrange(1, 4)):
            data[rng.randrange(len(data))] = rng.randrange(256)
        try:
            message = messages.decode(data[: rng.randrange(len(data) + 1)])
        except PeerError:
            continue
        taken += 1
        assert isinstance(message, NodeMessage | FanoutMessage)
        if isinstance(message, Results):
            unpack(message.packed)
    assert taken > 10


@given(st.binary(max_size=60))
def test_arbitrary_bytes_decode_or_raise_peer_error(data: bytes) -> None:
    try:
        messages.decode(data)
    except PeerError:
        pass
