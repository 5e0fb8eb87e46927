"""Encoding replies: exact bytes, and what hiredis reads back from them in both protocols."""

import math
from typing import Any, get_args

import hiredis
import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from resplock import operations as ops
from resplock.errors import CommandError
from resplock.resp import replies, reply_schemas
from resplock.resp.replies import (
    ENCODERS,
    ERROR_BYTES_MAX,
    encode,
    encode_error,
    encode_result,
)
from resplock.resp.reply_schemas import Field, Reply, RespType
from resplock.resp.values import ErrorValue, Push, RespSet, SimpleString, VerbatimString
from resplock.types import LockName, NodeId, TimestampMs, UnixMs, lock_name
from tests.unit.resp.real_redis import parsed

K = lock_name(5, b"k")
ADVICE = ops.BackoffAdvice(12, 50, 1000, 150, 20)

# --- values --------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("value", "two", "three"),
    [
        (None, b"$-1\r\n", b"_\r\n"),
        (True, b":1\r\n", b"#t\r\n"),
        (False, b":0\r\n", b"#f\r\n"),
        (0, b":0\r\n", b":0\r\n"),
        (-7, b":-7\r\n", b":-7\r\n"),
        (1023, b":1023\r\n", b":1023\r\n"),
        (1024, b":1024\r\n", b":1024\r\n"),
        (2**63 - 1, b":9223372036854775807\r\n", b":9223372036854775807\r\n"),
        (1.5, b"$3\r\n1.5\r\n", b",1.5\r\n"),
        (2.0, b"$1\r\n2\r\n", b",2\r\n"),
        (math.inf, b"$3\r\ninf\r\n", b",inf\r\n"),
        (-math.inf, b"$4\r\n-inf\r\n", b",-inf\r\n"),
        (b"", b"$0\r\n\r\n", b"$0\r\n\r\n"),
        (b"a\r\nb\0", b"$5\r\na\r\nb\0\r\n", b"$5\r\na\r\nb\0\r\n"),
        ("\u00e9", b"$2\r\n\xc3\xa9\r\n", b"$2\r\n\xc3\xa9\r\n"),
        (SimpleString("OK"), b"+OK\r\n", b"+OK\r\n"),
        (SimpleString("a\r\nb"), b"+a  b\r\n", b"+a  b\r\n"),
        (ErrorValue("ERR", "no"), b"-ERR no\r\n", b"-ERR no\r\n"),
        (VerbatimString("hi"), b"$2\r\nhi\r\n", b"=6\r\ntxt:hi\r\n"),
        ([], b"*0\r\n", b"*0\r\n"),
        ((1, [None]), b"*2\r\n:1\r\n*1\r\n$-1\r\n", b"*2\r\n:1\r\n*1\r\n_\r\n"),
        ({}, b"*0\r\n", b"%0\r\n"),
        ({"a": 1}, b"*2\r\n$1\r\na\r\n:1\r\n", b"%1\r\n$1\r\na\r\n:1\r\n"),
        ({2, 1}, b"*2\r\n:1\r\n:2\r\n", b"~2\r\n:1\r\n:2\r\n"),
        (frozenset({b"b", b"a"}), b"*2\r\n$1\r\na\r\n$1\r\nb\r\n", b"~2\r\n$1\r\na\r\n$1\r\nb\r\n"),
        (RespSet((2, {})), b"*2\r\n:2\r\n*0\r\n", b"~2\r\n:2\r\n%0\r\n"),
        (Push(("message", 1)), b"*2\r\n$7\r\nmessage\r\n:1\r\n", b">2\r\n$7\r\nmessage\r\n:1\r\n"),
    ],
)
def test_value_encodes_to_resp2_and_resp3_bytes(value: object, two: bytes, three: bytes) -> None:
    assert encode(value, 2) == two
    assert encode(value, 3) == three


def test_unsupported_type_or_oversized_integer_cannot_be_encoded() -> None:
    with pytest.raises(KeyError):
        encode(object(), 3)
    with pytest.raises(OverflowError):
        encode(2**63, 3)


scalars = (
    st.none()
    | st.booleans()
    | st.integers(-(2**63), 2**63 - 1)
    | st.floats(allow_nan=False)
    | st.binary(max_size=20)
)
values = st.recursive(
    scalars,
    lambda inner: (
        st.lists(inner, max_size=4) | st.dictionaries(st.binary(max_size=4), inner, max_size=4)
    ),
    max_leaves=20,
)


def as_resp2(value: Any) -> Any:
    """Return the value as a RESP2 client sees it."""
    match value:
        case bool():
            return int(value)
        case float():
            return replies.format_double(value)
        case list():
            return [as_resp2(each) for each in value]
        case dict():
            return [as_resp2(each) for pair in value.items() for each in pair]
        case _:
            return value


@given(values)
def test_encoded_values_round_trip_through_hiredis(value: Any) -> None:
    assert parsed(encode(value, 3)) == value
    assert parsed(encode(value, 2)) == as_resp2(value)


@given(st.floats())
def test_doubles_round_trip_exactly(value: float) -> None:
    assert float(parsed(encode(value, 2))) == value or math.isnan(value)
    again = parsed(encode(value, 3))
    assert again == value or math.isnan(value)


@given(st.sets(st.binary(max_size=5)))
def test_sets_round_trip(value: set[bytes]) -> None:
    # hiredis gives a list for a set.
    assert set(parsed(encode(value, 3))) == value
    assert set(parsed(encode(value, 2))) == value


@given(st.text())
def test_text_round_trips_as_bulk_and_verbatim_string(text: str) -> None:
    raw = text.encode("utf-8", "surrogatepass")
    assert parsed(encode(raw, 3)) == raw
    if raw.decode("utf-8", "ignore") == text:
        assert parsed(encode(VerbatimString(text), 3)) == raw
        assert parsed(encode(VerbatimString(text), 2)) == raw


@given(st.text(alphabet=st.characters() | st.sampled_from("\r\n\0\udc80")), st.integers(0, 3000))
def test_error_reply_is_one_bounded_line(text: str, padding: int) -> None:
    reply = encode_error(CommandError(text + "x" * padding, "CODE"))
    assert reply.startswith(b"-CODE ")
    assert reply.endswith(b"\r\n")
    line = reply[1:-2]
    assert not any(byte in line for byte in b"\r\n\0")
    assert len(line) <= ERROR_BYTES_MAX
    assert isinstance(parsed(reply), hiredis.ReplyError)


# --- outcomes ------------------------------------------------------------------------------------

HELD = {
    b"status": b"held",
    b"owner": b"o\r\n%d",
    b"version": 7,
    b"ttl_ms": 250,
    b"waiters": 3,
    b"retry_after_ms": 12,
    b"backoff_initial_ms": 50,
    b"backoff_max_ms": 1000,
    b"backoff_multiplier": 1.5,
    b"backoff_jitter": 0.2,
}

NO_OWNER = {b"owner": None, b"version": 0, b"ttl_ms": 70}

OUTCOMES: list[tuple[ops.Answer | ops.NodeFailure, Any]] = [
    (
        ops.Granted(9, 30_000),
        {b"status": b"granted", b"version": 9, b"ttl_ms": 30_000, b"waiters": 0},
    ),
    (
        ops.Granted(2**53 - 1, 0, 2),
        {b"status": b"granted", b"version": 2**53 - 1, b"ttl_ms": 0, b"waiters": 2},
    ),
    (
        ops.GrantedWithSlot(9, 30_000, 2, 7),
        {b"status": b"granted", b"version": 9, b"ttl_ms": 30_000, b"waiters": 2, b"slot": 7},
    ),
    (ops.Held(b"o\r\n%d", 7, 250, 3, ADVICE), HELD),
    (
        ops.Held(b"o\r\n%d", 7, 250, 3, ops.BackoffAdvice(12, 50, 1000, 90_001, 0)),
        HELD | {b"backoff_multiplier": 900.01, b"backoff_jitter": 0.0},
    ),
    (ops.Held(None, 0, 70, 0, ADVICE), HELD | NO_OWNER | {b"waiters": 0}),
    (ops.TimedOut(b"o\r\n%d", 7, 250, 3, ADVICE), HELD | {b"status": b"timeout"}),
    (ops.TimedOut(None, 0, 70, 3, ADVICE), HELD | NO_OWNER | {b"status": b"timeout"}),
    (ops.HeldAtHolderLimit(b"o\r\n%d", 7, 250, 3, ADVICE, 4096), HELD | {b"max_holders": 4096}),
    (
        ops.TimedOutAtHolderLimit(b"o\r\n%d", 7, 250, 3, ADVICE, 4096),
        HELD | {b"status": b"timeout", b"max_holders": 4096},
    ),
    (ops.Queued(2, 75), {b"status": b"queued", b"position": 2, b"estimated_wait_ms": 75}),
    (ops.Watched((7, 8)), b"OK"),
    (ops.ExecResult(None), None),
    (ops.ExecResult(()), []),
    (ops.ExecResult((ops.Bulk(None), ops.Number(1), ops.Done(), None)), [None, 1, b"OK", None]),
    (ops.Cancelled(1), 1),
    (ops.Cancelled(0), 0),
    (ops.Lost(9), {b"status": b"lost", b"version": 9}),
    (ops.Released(), {b"released": 1, b"holds": 0, b"promoted": None}),
    (ops.Released(2), {b"released": 1, b"holds": 2, b"promoted": None}),
    (ops.Released(0, b"p"), {b"released": 1, b"holds": 0, b"promoted": b"p"}),
    (ops.Renewed(9, 5), {b"version": 9, b"ttl_ms": 5}),
    (ops.KeepAliveResult(0), 0),
    (ops.KeepAliveResult(5000), 5000),
    (ops.KeepAliveResult(3, ()), []),
    (ops.KeepAliveResult(3, (K, lock_name(5, b"\r\n"))), [b"k", b"\r\n"]),
    (ops.Broken(b"o", 9), 1),
    (ops.Done(), b"OK"),
]
FAILURES: list[tuple[ops.Answer | ops.NodeFailure, str]] = [
    (ops.NotHeld(K), "NOTHELD the lock 'k' is not held"),
    (
        ops.NotOwner(lock_name(5, b"k\n"), b"o\r\n" + b"x" * 500, 7),
        r"NOTOWNER the lock 'k\n' is held by 'o\r\n" + "x" * 125 + "'... with version 7",
    ),
    (ops.Stale(K, 6, 7), "STALE the lock 'k' is held with version 7, not 6"),
    (ops.Unblocked(), "UNBLOCKED client unblocked via CLIENT UNBLOCK"),
    (ops.Unblocked("cancelled"), "UNBLOCKED the request was canceled by LOCK.CANCEL"),
    (
        ops.Unblocked("replaced"),
        "UNBLOCKED a second request from the same owner took over the queue position",
    ),
    (
        ops.Unblocked("disconnected"),
        (
            "INDOUBT the connection was considered closed: retry with the same REQUEST to keep your "
            "queue position"
        ),
    ),
    (
        ops.NotWaiting(lock_name(5, b"k\r")),
        r"NOTWAITING the owner is not waiting for the lock 'k\r'",
    ),
    (ops.QueueFull(K, 10_000), "QUEUEFULL the lock 'k' already has 10000 waiters"),
    (
        ops.Deadlock(((K, b"you\n"), (lock_name(5, b"j"), b"me"))),
        (
            r"DEADLOCK waiting would create a cycle: the owner waits for 'you\n' (lock 'k'), "
            "who waits for 'me' (lock 'j')"
        ),
    ),
    (
        ops.Deadlock(tuple((lock_name(5, b"k%d" % n), b"o%d" % n) for n in range(20))),
        (
            "DEADLOCK waiting would create a cycle: the owner waits for 'o0' (lock 'k0'), "
            + "".join(f"who waits for 'o{n}' (lock 'k{n}'), " for n in range(1, 7))
            + "who ... 12 more ..., who waits for 'o19' (lock 'k19')"
        ),
    ),
    (ops.Rejected("the lock is a semaphore\r\n"), "ERR the lock is a semaphore  "),
    (
        ops.InDoubt(),
        ("INDOUBT the outcome of the command is unknown: repeat it with the same REQUEST"),
    ),
    (ops.NoLeader(), "CLUSTERDOWN there is no leader; the command was not proposed"),
    (ops.NoLeader("it is late"), "CLUSTERDOWN it is late; the command was not proposed"),
    (
        ops.Busy("100000 commands are queued"),
        "BUSY 100000 commands are queued; nothing was done, try again later",
    ),
    (ops.Moved(12182, "10.0.0.1:7379"), "MOVED 12182 10.0.0.1:7379"),
    (ops.Moved(12182, "[fd00::1]:7379"), "MOVED 12182 fd00::1:7379"),
    (
        ops.Loading(),
        "LOADING the node is still applying its log; nothing was done, try again later",
    ),
]


STRINGS: list[tuple[ops.Answer, Any]] = [
    (ops.Bulk(b"v\r\n%d"), b"v\r\n%d"),
    (ops.Bulk(b""), b""),
    (ops.Bulk(None), None),
    (ops.Values((b"v", None, b"")), [b"v", None, b""]),
    (ops.Number(-2), -2),
    (ops.Number(2**63 - 1), 2**63 - 1),
    (ops.Status("string"), b"string"),
    (ops.Numbers((1, 0)), [1, 0]),
]
COLLECTIONS: list[tuple[ops.Answer, bytes, bytes]] = [
    (
        ops.Pairs((b"f", b"v")),
        b"*2\r\n$1\r\nf\r\n$1\r\nv\r\n",
        b"%1\r\n$1\r\nf\r\n$1\r\nv\r\n",
    ),
    (ops.Score(1.5), b"$3\r\n1.5\r\n", b",1.5\r\n"),
    (ops.Score(None), b"$-1\r\n", b"_\r\n"),
    (ops.Scores((2.0, None)), b"*2\r\n$1\r\n2\r\n$-1\r\n", b"*2\r\n,2\r\n_\r\n"),
    (
        ops.ScoredMembers(((b"m", 1.5),)),
        b"*2\r\n$1\r\nm\r\n$3\r\n1.5\r\n",
        b"*1\r\n*2\r\n$1\r\nm\r\n,1.5\r\n",
    ),
    (
        ops.BlockingPopResult(K, b"i", 7),
        b"*2\r\n$1\r\nk\r\n$1\r\ni\r\n",
        b"*2\r\n$1\r\nk\r\n$1\r\ni\r\n",
    ),
    (
        ops.BlockingPopResult(K, popped=ops.PoppedItems(K, (b"i", b"j"))),
        b"*2\r\n$1\r\nk\r\n*2\r\n$1\r\ni\r\n$1\r\nj\r\n",
        b"*2\r\n$1\r\nk\r\n*2\r\n$1\r\ni\r\n$1\r\nj\r\n",
    ),
    (
        ops.PoppedMember(K, b"m", 1.5),
        b"*3\r\n$1\r\nk\r\n$1\r\nm\r\n$3\r\n1.5\r\n",
        b"*3\r\n$1\r\nk\r\n$1\r\nm\r\n,1.5\r\n",
    ),
    (ops.NullArray(), b"*-1\r\n", b"_\r\n"),
    (
        ops.FieldValues((b"f", b"v")),
        b"*2\r\n$1\r\nf\r\n$1\r\nv\r\n",
        b"*1\r\n*2\r\n$1\r\nf\r\n$1\r\nv\r\n",
    ),
    (
        ops.ElementPage(7, (b"f",)),
        b"*2\r\n$1\r\n7\r\n*1\r\n$1\r\nf\r\n",
        b"*2\r\n$1\r\n7\r\n*1\r\n$1\r\nf\r\n",
    ),
    (ops.RankAndScore(3, 1.5), b"*2\r\n:3\r\n$3\r\n1.5\r\n", b"*2\r\n:3\r\n,1.5\r\n"),
    (
        ops.ScoredMember(b"m", 1.5),
        b"*2\r\n$1\r\nm\r\n$3\r\n1.5\r\n",
        b"*2\r\n$1\r\nm\r\n,1.5\r\n",
    ),
    (
        ops.PoppedItems(LockName(b"\0k"), (b"i",)),
        b"*2\r\n$1\r\nk\r\n*1\r\n$1\r\ni\r\n",
        b"*2\r\n$1\r\nk\r\n*1\r\n$1\r\ni\r\n",
    ),
    (
        ops.PoppedScores(LockName(b"\0k"), ((b"m", 1.5),)),
        b"*2\r\n$1\r\nk\r\n*1\r\n*2\r\n$1\r\nm\r\n$3\r\n1.5\r\n",
        b"*2\r\n$1\r\nk\r\n*1\r\n*2\r\n$1\r\nm\r\n,1.5\r\n",
    ),
    (ops.Members((b"m",)), b"*1\r\n$1\r\nm\r\n", b"~1\r\n$1\r\nm\r\n"),
]
WRONG_TYPE = "WRONGTYPE Operation against a key holding the wrong kind of value"


@pytest.mark.parametrize(("outcome", "value"), OUTCOMES)
def test_operation_outcome_encodes_to_expected_reply(outcome: ops.Answer, value: Any) -> None:
    assert parsed(encode_result(outcome, 3)) == value
    assert parsed(encode_result(outcome, 2)) == as_resp2(value)


@pytest.mark.parametrize(("outcome", "error"), FAILURES)
@pytest.mark.parametrize("protocol", [2, 3])
def test_failure_encodes_to_expected_error(outcome: ops.Answer, error: str, protocol: int) -> None:
    reply = parsed(encode_result(outcome, protocol))
    assert isinstance(reply, hiredis.ReplyError)
    assert str(reply) == error


@pytest.mark.parametrize(("reply", "value"), STRINGS)
@pytest.mark.parametrize("protocol", [2, 3])
def test_string_result_encodes_to_its_reply(reply: ops.Answer, value: Any, protocol: int) -> None:
    assert parsed(encode_result(reply, protocol)) == value


@pytest.mark.parametrize("protocol", [2, 3])
def test_wrong_type_error_has_redis_text(protocol: int) -> None:
    for encoded in (encode_result(ops.WrongType(), protocol),):
        assert str(parsed(encoded)) == WRONG_TYPE


def test_grant_encodes_to_expected_bytes() -> None:
    granted = ops.Granted(9, 30_000)
    fields = b"$6\r\nstatus\r\n$7\r\ngranted\r\n$7\r\nversion\r\n:9\r\n"
    fields += b"$6\r\nttl_ms\r\n:30000\r\n$7\r\nwaiters\r\n:0\r\n"
    assert encode_result(granted, 3) == b"%4\r\n" + fields
    assert encode_result(granted, 2) == b"*8\r\n" + fields


def test_error_with_longest_key_and_owner_is_bounded() -> None:
    outcome = ops.NotOwner(LockName(b"\0" + b"\xff" * 1024), b"\xff" * 4096, 2**53 - 1)
    reply = encode_result(outcome, 3)
    assert len(reply) <= ERROR_BYTES_MAX + 3
    assert reply.startswith(b"-NOTOWNER ")


# --- query results --------------------------------------------------------------------------------

INFO = ops.LockInfo(
    name=K,
    owner=b"o",
    mode="exclusive",
    version=9,
    acquired_at=UnixMs(1),
    expires_at=UnixMs(2),
    last_modified=UnixMs(3),
    ttl_ms=4,
    limit=1,
    waiter_count=0,
    metadata=((b"f", b"v%d"), (b"g", b"")),
)
INFO_FIELDS = {
    b"key": b"k",
    b"owner": b"o",
    b"mode": b"exclusive",
    b"version": 9,
    b"acquired_at": 1,
    b"expires_at": 2,
    b"last_modified": 3,
    b"ttl_ms": 4,
    b"limit": 1,
    b"waiter_count": 0,
    b"metadata": {b"f": b"v%d", b"g": b""},
}
ADVICE_FIELDS = {
    b"retry_after_ms": 12,
    b"backoff_initial_ms": 50,
    b"backoff_max_ms": 1000,
    b"backoff_multiplier": 1.5,
    b"backoff_jitter": 0.2,
}
STATS = ops.Stats(*range(100, 113), clock_ms=TimestampMs(113))

HOLD = ops.HoldInfo(b"o%d", 9, UnixMs(1), UnixMs(0), 0, 2, 1, ((b"f", b"v"),))
HOLD_FIELDS = {
    b"owner": b"o%d",
    b"version": 9,
    b"acquired_at": 1,
    b"expires_at": 0,
    b"ttl_ms": 0,
    b"permits": 2,
    b"holds": 1,
    b"metadata": {b"f": b"v"},
}
NO_CLIENT = {b"user": None, b"client_name": None, b"address": None}
CLIENT = ops.ClientId(NodeId("n1"), 5, 42)
WAITER = ops.WaiterInfo(b"w", CLIENT, UnixMs(1), UnixMs(2), -3, 0, "shared", 1)
WAITER_FIELDS = {
    b"owner": b"w",
    b"client_id": b"n1:42",
    b"enqueued_at": 1,
    b"timeout_at": 2,
    b"priority": -3,
    b"position": 0,
    b"mode": b"shared",
    b"permits": 1,
}
UNATTACHED = msgspec.structs.replace(WAITER, client=None)

FUNCTION = ops.FunctionInfo(b"f", None, ("no-writes",))
FUNCTION_FIELDS = {b"name": b"f", b"description": None, b"flags": [b"no-writes"]}

ANSWERS: list[tuple[ops.Answer, Any]] = [
    (
        msgspec.structs.replace(INFO, holders=(HOLD, HOLD), waiters=(WAITER, UNATTACHED)),
        INFO_FIELDS
        | {
            b"holders": [HOLD_FIELDS | NO_CLIENT, HOLD_FIELDS | NO_CLIENT],
            b"waiters": [WAITER_FIELDS, WAITER_FIELDS | {b"client_id": None}],
        },
    ),
    (
        msgspec.structs.replace(INFO, holders=(HOLD,)),
        INFO_FIELDS | {b"holders": [HOLD_FIELDS | NO_CLIENT]},
    ),
    (
        msgspec.structs.replace(
            INFO, holders=(HOLD, msgspec.structs.replace(HOLD, semaphore_slot=0))
        ),
        INFO_FIELDS
        | {b"holders": [HOLD_FIELDS | NO_CLIENT, HOLD_FIELDS | {b"slot": 0} | NO_CLIENT]},
    ),
    (msgspec.structs.replace(INFO, waiters=()), INFO_FIELDS | {b"waiters": []}),
    (INFO, INFO_FIELDS),
    (msgspec.structs.replace(INFO, owner=None), INFO_FIELDS | {b"owner": None}),
    (
        msgspec.structs.replace(INFO, user=b"me", client_name=None, address=b"h:1"),
        INFO_FIELDS | {b"user": b"me", b"client_name": None, b"address": b"h:1"},
    ),
    (None, None),
    (ops.KeyPage(7, (LockName(b"\0k"), LockName(b"\1l"))), [b"7", [b"k", b"l"]]),
    (ops.LcsMatches((), 0), {b"matches": [], b"len": 0}),
    (
        ops.LcsMatches(((2, 3, 1, 2), (0, 0, 0, 0)), 3, True),
        {b"matches": [[[2, 3], [1, 2], 2], [[0, 0], [0, 0], 1]], b"len": 3},
    ),
    (ops.LibraryList(()), []),
    (
        ops.LibraryList((ops.LibraryInfo(b"l", (FUNCTION, FUNCTION), b"code"),)),
        [
            {
                b"library_name": b"l",
                b"engine": b"LUA",
                b"functions": [FUNCTION_FIELDS, FUNCTION_FIELDS],
                b"library_code": b"code",
            }
        ],
    ),
    (
        ops.LibraryCounts(2, 7),
        {
            b"running_script": None,
            b"engines": {b"LUA": {b"libraries_count": 2, b"functions_count": 7}},
        },
    ),
    (ops.LockPage(b"0", ()), [b"0", []]),
    (ops.LockPage(b"7-6b", (INFO, INFO)), [b"7-6b", [INFO_FIELDS, INFO_FIELDS]]),
    (0, 0),
    (1, 1),
    (True, 1),
    (123_456, 123_456),
    (ops.BackoffResult(ADVICE), ADVICE_FIELDS),
    (STATS, {name.encode(): getattr(STATS, name) for name in ops.Stats.__struct_fields__}),
]


@pytest.mark.parametrize(("answer", "value"), ANSWERS)
def test_query_result_encodes_to_expected_reply(answer: ops.Answer, value: Any) -> None:
    assert parsed(encode_result(answer, 3)) == value
    assert parsed(encode_result(answer, 2)) == as_resp2(value)


# --- declarations and encoders -------------------------------------------------------------------


@pytest.mark.parametrize(("answer", "resp2", "resp3"), COLLECTIONS)
def test_collection_encodes_to_exact_bytes(answer: ops.Answer, resp2: bytes, resp3: bytes) -> None:
    assert encode_result(answer, 2) == resp2
    assert encode_result(answer, 3) == resp3


def test_every_result_type_has_encoder_and_sample() -> None:
    results = {bool, *get_args(ops.Answer), *get_args(ops.NodeFailure)}
    results.remove(ops.Blocked)  # it has no reply yet
    for protocol in (2, 3):
        assert set(ENCODERS[protocol]) == results
    samples = {
        type(sample[0]) for sample in [*OUTCOMES, *FAILURES, *STRINGS, *ANSWERS, *COLLECTIONS]
    }
    assert samples | {ops.WrongType, ops.ScriptReply} == results


def test_encoder_table_agrees_with_encode_result() -> None:
    for outcome, _ in OUTCOMES + FAILURES:
        for protocol in (2, 3):
            encoder = ENCODERS[protocol][type(outcome)]
            assert encoder(outcome) == encode_result(outcome, protocol)


def declared() -> list[Reply]:
    return [
        each
        for each in vars(reply_schemas).values()
        if isinstance(each, Reply) and each.result_type
    ]


@pytest.mark.parametrize("reply", declared(), ids=lambda reply: reply.name)
def test_encoded_replies_match_declared_schemas(reply: Reply) -> None:
    """The field names and types that the reference page shows are those that clients see."""
    samples = [value for value, _ in [*OUTCOMES, *ANSWERS] if type(value) is reply.result_type]
    assert samples
    kinds = {
        RespType.INTEGER: int,
        RespType.BULK: bytes,
        RespType.DOUBLE: float,
        RespType.MAP: dict,
        RespType.ARRAY: list,
        RespType.NIL: type(None),
    }
    fitting = 0
    for sample in samples:
        seen = parsed(ENCODERS[3][type(sample)](sample))
        if type(seen) is not kinds[reply.kind]:
            continue  # LOCK.KEEPALIVE has two replies from one outcome
        fitting += 1
        if reply.kind is RespType.MAP:
            assert_declared(reply.fields, seen, kinds)
    assert fitting


def assert_declared(
    fields: tuple[Field, ...], seen: dict[bytes, Any], kinds: dict[Any, type]
) -> None:
    given = [field for field in fields if not field.optional or field.name.encode() in seen]
    assert list(seen) == [field.name.encode() for field in given]
    for field in given:
        value = seen[field.name.encode()]
        assert type(value) is kinds[field.kind] or (field.nullable and value is None)
        for item in value if field.fields else ():
            assert_declared(field.fields, item, kinds)


def test_script_reply_is_sent_unchanged() -> None:
    for scripted, resp2, resp3 in [
        (ops.ScriptReply(b":1\r\n"), b":1\r\n", b":1\r\n"),
        (ops.ScriptReply(b"$-1\r\n", b"_\r\n"), b"$-1\r\n", b"_\r\n"),
    ]:
        assert encode_result(scripted, 2) == resp2
        assert encode_result(scripted, 3) == resp3
