"""Durable formats of log commands and snapshots: whatever a release wrote must stay readable.

The bytes of each release stay here permanently. tests/release/formats has a log and a larger snapshot of
each.
"""

from typing import get_args

import msgspec
import pytest

from resplock import levels
from resplock.errors import CorruptSnapshot, UnsupportedFormat
from resplock.operations import (
    AclDelUser,
    AclSetUser,
    Acquire,
    AcquireAll,
    AcquireExtended,
    AcquireOptions,
    AddRejections,
    Aggregation,
    Append,
    BatchOrigin,
    BlockingPop,
    Break,
    Cancel,
    ClientId,
    Copy,
    Del,
    DelEx,
    DelMany,
    Disconnect,
    Eval,
    Exec,
    Expire,
    ExpireOverdue,
    ExtendedOptions,
    FCall,
    FlushDb,
    FunctionDelete,
    FunctionFlush,
    FunctionLoad,
    FunctionRestore,
    GetDel,
    GetEx,
    GetString,
    HIncrBy,
    HIncrByFloat,
    HSet,
    IncrBy,
    IncrByFloat,
    KeepAlive,
    KeyRule,
    LexBound,
    LInsert,
    ListPop,
    ListPush,
    LMove,
    LMPop,
    LoadUsersFile,
    LoggedQuery,
    LRem,
    LSet,
    LTrim,
    MSet,
    NodeGone,
    NodeMemoryLimit,
    Operation,
    Persist,
    Publish,
    RaiseTokenFloor,
    RecordOrigins,
    Release,
    RemoveElements,
    Rename,
    Renew,
    ReportDeliveries,
    Restore,
    RestoreCollection,
    RevokeUndelivered,
    SAdd,
    SCombineStore,
    ScoreBound,
    ScriptFlush,
    ScriptLoad,
    Selector,
    SetIf,
    SetMemoryLimits,
    SetRange,
    SetString,
    SetUnixOffset,
    SMove,
    Sort,
    SortRo,
    SPop,
    Unblock,
    User,
    UserQuotas,
    Watch,
    ZAdd,
    ZCombineStore,
    ZMPop,
    ZPop,
    ZRange,
    ZRangeByLex,
    ZRangeByScore,
    ZRangeStore,
    ZRemRangeByLex,
    ZRemRangeByRank,
    ZRemRangeByScore,
    decode_batch,
    encode_batch,
)
from resplock.state import snapshots
from resplock.state.table import LockTable
from resplock.types import LockName, NodeId
from tests.framework.table_invariants import check_table
from tests.unit.state.harness import new_table
from tests.unit.state.twin import image

ORDERS = LockName(b"\0orders/42")
B, D, E, F = (LockName(name) for name in (b"\1b", b"\0d", b"\0e", b"\0f"))
CLIENT = ClientId(NodeId("n2"), 3, 17)
OPTIONS = AcquireOptions(5_000, 7, True, 4, 2, True, True, 900, False, CLIENT)
HOLD_OPTIONS = ExtendedOptions(5_000, 7, True, 4, 2, True, True, 900, False, CLIENT, 60_000, True)
HOST = ((b"host", b"web-1"),)
LIBRARY = b"#!lua name=l\nredis.register_function('f', function() return 1 end)"

OPERATIONS: list[Operation] = [
    Acquire(ORDERS, b"worker-a", 30_000, b"req-1", HOST, OPTIONS),
    Acquire(ORDERS, b"worker-a"),
    Release(ORDERS, b"worker-a", 7),
    Renew(ORDERS, b"worker-a", 7, 60_000),
    KeepAlive(b"worker-a", -1, ((ORDERS, 7),)),
    Break(ORDERS, 7, b"stuck"),
    ExpireOverdue((ORDERS,)),
    SetUnixOffset(1_700_000_000_000),
    AcquireAll((ORDERS,), b"worker-a", 30_000, b"req-2", HOST, OPTIONS),
    Cancel(ORDERS, b"worker-a"),
    Disconnect((CLIENT,)),
    NodeGone(NodeId("n2"), 3),
    Unblock(CLIENT, True),
    RevokeUndelivered((ORDERS,), b"worker-a", 7, b"req-1"),
    AddRejections(9),
    SetString(ORDERS, b"worker-a", 30_000, "NX", 1_700_000_000_000, True, True),
    Del(ORDERS),
    DelMany((ORDERS, B)),
    DelEx(ORDERS, b"worker-a", False),
    GetDel(ORDERS),
    GetEx(ORDERS, 30_000, 1_700_000_000_000, "why"),
    Expire(ORDERS, -7, True, ("GT", "XX")),
    Persist(ORDERS),
    MSet((ORDERS, B), (b"worker-a", b""), True),
    IncrBy(ORDERS, -7),
    IncrByFloat(ORDERS, b"-0.5"),
    Append(ORDERS, b"worker-a"),
    SetRange(ORDERS, 300, b"me"),
    Rename((ORDERS, B), True),
    Copy((ORDERS, B), True, True),
    Restore(ORDERS, b"me", 5, 1_700_000_000_000, True),
    FlushDb(),
    FlushDb(3),
    Eval(b"return 1"),
    Eval(b"e0e1", (ORDERS,), (b"me", b"5"), by_sha=True, read_only=True),
    ScriptLoad(b"return 1"),
    ScriptFlush(),
    FunctionLoad(LIBRARY, True),
    FunctionDelete(b"l"),
    FunctionFlush(),
    FunctionRestore((LIBRARY,), True, True),
    FCall(b"f", (ORDERS,), (b"me",), True),
    Watch((ORDERS, B)),
    LoggedQuery(GetString(ORDERS)),
    Exec((Del(ORDERS), LoggedQuery(GetString(ORDERS))), ((ORDERS, 7), (B, 300))),
    HSet(ORDERS, (b"f", b"v"), True, False),
    HIncrBy(ORDERS, b"f", -1),
    HIncrByFloat(ORDERS, b"f", b"0.5"),
    RemoveElements(ORDERS, "hash", (b"f", b"g")),
    SAdd(ORDERS, (b"m",)),
    Publish(b"c", b"text", True),
    ZAdd(ORDERS, ((1.5, b"m"),), "NX", "", True, True),
    ZRemRangeByScore(ORDERS, ScoreBound(1.0), ScoreBound(2.5, True)),
    ZRemRangeByRank(ORDERS, 0, -1),
    ZPop(ORDERS, 2, True, True),
    ListPush(ORDERS, (b"i",), True, True),
    ListPop(ORDERS, True, 2),
    LSet(ORDERS, -1, b"i"),
    LInsert(ORDERS, b"p", b"i", True),
    LRem(ORDERS, -1, b"i"),
    LTrim(ORDERS, 0, -1),
    LMove((ORDERS, B), True, False),
    BlockingPop((ORDERS, B), True, 500, True, True, ClientId(NodeId("n1"), 5, 7)),
    ReportDeliveries((7, 8), (9,), (10,)),
    SMove((ORDERS, B), b"m"),
    SPop(ORDERS, 2),
    SCombineStore((ORDERS, B), "diff"),
    ZCombineStore((ORDERS, B), "union", Aggregation((2.5,), "MAX")),
    ZMPop((ORDERS,), 2, True),
    ZRemRangeByLex(ORDERS, LexBound(None), LexBound(b"m", True)),
    ZRangeStore(ORDERS, ZRange(B, 0, -1, True)),
    ZRangeStore(
        ORDERS, ZRangeByScore(B, ScoreBound(1.0), ScoreBound(2.5, True), True, False, 1, 2)
    ),
    ZRangeStore(ORDERS, ZRangeByLex(B, LexBound(None), LexBound(b"m", True), True, 1, 2)),
    LMPop((ORDERS,), 2, True),
    RestoreCollection(ORDERS, "zset", (b"m",), (1.5,), 5, 1_700_000_000_000, True),
    AclSetUser(
        User(
            b"team",
            True,
            False,
            ("00ff",),
            (Selector(("-@all", "+get"), (KeyRule(b"a*", True, False),), (b"c",), (b"GET",)),),
            UserQuotas(1, 2, 3, 4),
        ),
        7,
    ),
    AclDelUser((b"team",)),
    BlockingPop((ORDERS,), kind="zset", count=2),
    Sort(SortRo(ORDERS, b"w_*", (b"#", b"*->f"), 1, 2, True, True), B),
    RecordOrigins((BatchOrigin(NodeId("n2"), 3, 7, 2, (0, 1)), BatchOrigin(NodeId("n2"), 3, 8, 5))),
    SetIf(ORDERS, b"worker-a", b"worker-b", False, 30_000, 0, True),
    AcquireExtended(ORDERS, b"worker-a", 30_000, b"req-1", HOST, HOLD_OPTIONS),
    SetMemoryLimits((NodeMemoryLimit(NodeId("n1"), 1024, is_default=True),), (NodeId("n2"),)),
    Cancel(ORDERS, b"worker-a", b"req-1"),
    LoadUsersFile(3, "/users", (User(b"default"),)),
    RaiseTokenFloor(1_700_000_000_000_000),
]
"""Every operation, with a value in every field."""


def table() -> LockTable:
    """Return a table that has something in every kind of chunk."""
    made = new_table(levels.FIRST)
    made.apply(1, 5, [SetUnixOffset(1_700_000_000_000)])
    made.apply(2, 5, [Acquire(ORDERS, b"worker-a", 30_000, b"req-1", HOST)])
    made.apply(3, 900, [Acquire(B, b"me", 0), Acquire(LockName(b"\0c"), b"me", 10)])
    made.apply(5, 905, [Release(LockName(b"\0c"), b"me")])
    several = AcquireAll(
        (ORDERS, B), b"you", 7, b"req-2", (), AcquireOptions(50_000, 3, client=CLIENT)
    )
    permits = AcquireOptions(limit=4, permits=2, on_close=True, delay_ms=900, client=CLIENT)
    made.apply(6, 906, [several, Acquire(B, b"they", options=AcquireOptions(blocking=False))])
    made.apply(8, 907, [Acquire(D, b"me", 10, options=permits), Acquire(E, b"me", options=permits)])
    made.apply(10, 908, [Break(D), Acquire(D, b"me", 5, b"req-3", (), AcquireOptions(wait_ms=1))])
    made.apply(12, 909, [Acquire(F, b"me", options=AcquireOptions(reentrant=True))] * 2)
    made.apply(14, 910, [Disconnect((CLIENT,)), ScriptLoad(b"return 1"), FunctionLoad(LIBRARY)])
    made.apply(17, 911, [Watch((ORDERS, B))])
    made.disconnected[CLIENT] = None
    made.hold_times.by_lock[F] = 9_000
    return made


BATCH_0_1_0 = bytes.fromhex(
    "dc002d9701c40a006f72646572732f3432c408776f726b65722d61cd7530c4057265712d319192c404686f7374c4"
    "057765622d319acd138807c30402c3c3cd0384c293a26e3203119701c40a006f72646572732f3432c408776f726b"
    "65722d61cd7530c40090c09402c40a006f72646572732f3432c408776f726b65722d61079503c40a006f72646572"
    "732f3432c408776f726b65722d6107cdea609404c408776f726b65722d61ff9192c40a006f72646572732f343207"
    "9405c40a006f72646572732f343207c405737475636b920691c40a006f72646572732f34329207cf0000018bcfe5"
    "6800970891c40a006f72646572732f3432c408776f726b65722d61cd7530c4057265712d329192c404686f7374c4"
    "057765622d319acd138807c30402c3c3cd0384c293a26e3203119309c40a006f72646572732f3432c408776f726b"
    "65722d61920a9193a26e320311930ba26e3203930c93a26e320311c3950d91c40a006f72646572732f3432c40877"
    "6f726b65722d6107c4057265712d31920e099914c40a006f72646572732f3432c408776f726b65722d61cd7530a2"
    "4e58cf0000018bcfe56800c3c3c29215c40a006f72646572732f3432921692c40a006f72646572732f3432c40201"
    "629417c40a006f72646572732f3432c408776f726b65722d61c29218c40a006f72646572732f34329519c40a006f"
    "72646572732f3432cd7530cf0000018bcfe56800a3776879951ac40a006f72646572732f3432f9c392a24754a258"
    "58921bc40a006f72646572732f3432941c92c40a006f72646572732f3432c402016292c408776f726b65722d61c4"
    "00c3931dc40a006f72646572732f3432f99320c40a006f72646572732f3432c4042d302e35931ec40a006f726465"
    "72732f3432c408776f726b65722d619421c40a006f72646572732f3432cd012cc4026d65932292c40a006f726465"
    "72732f3432c4020162c3942392c40a006f72646572732f3432c4020162c3c39624c40a006f72646572732f3432c4"
    "026d6505cf0000018bcfe56800c3921fff921f039628c40872657475726e20319090c2c29628c4046530653191c4"
    "0a006f72646572732f343292c4026d65c40135c3c39229c40872657475726e2031912a932bc44223216c7561206e"
    "616d653d6c0a72656469732e72656769737465725f66756e6374696f6e282766272c2066756e6374696f6e282920"
    "72657475726e203120656e6429c3922cc4016c912d942e91c44223216c7561206e616d653d6c0a72656469732e72"
    "656769737465725f66756e6374696f6e282766272c2066756e6374696f6e28292072657475726e203120656e6429"
    "c3c3952fc4016691c40a006f72646572732f343291c4026d65c3925192c40a006f72646572732f3432c402016292"
    "509214c40a006f72646572732f34329352929215c40a006f72646572732f343292509214c40a006f72646572732f"
    "34329292c40a006f72646572732f34320792c4020162cd012c"
)
SNAPSHOT_0_1_0 = [
    bytes.fromhex("960201cd038fcf0000018bcfe568000c97060002000001cd157c"),
    bytes.fromhex(
        "92019592c40a006f72646572732f3432949199c408776f726b65722d6102cd7535cd753005cf0000018bcfe56805"
        "cf0000018bcfe568059192c404686f7374c4057765622d31c0cd75350094000000c392c4020066949199c4026d65"
        "0ccd78bdcd7530cd038dcf0000018bcfe56b8dcf0000018bcfe56b8d9097010200c0c20000cd78bd0094000000c2"
        "92c40200649490cd071000940000cd0710c292c40200659490cd071200940000cd0712c292c4020162949199c402"
        "6d65030000cd0384cf0000018bcfe56b84cf0000018bcfe56b8490c0000094000000c3"
    ),
    bytes.fromhex(
        "92029292c409323a6d657265712d3398c4026d65c4057265712d330cce00092b4dc4020064962ac000cd03830095"
        "cd038306cd03e8cc9614900092c40f383a776f726b65722d617265712d3198c408776f726b65722d61c405726571"
        "2d3102ce000927c5c40a006f72646572732f3432940102cd7530009000"
    ),
    bytes.fromhex(
        "9204929b0692c40a006f72646572732f3432c4020162c403796f75cdc6da0007c4057265712d32909acdc35003c2"
        "0001c2c200c3c0cf0000018bcfe56b8acd2a9e9b0791c4020162c40474686579ce00092b4a00cd7530c400909a00"
        "00c20001c2c200c2c0cf0000018bcfe56b8a00"
    ),
    bytes.fromhex("92059193a26e320311"),
    bytes.fromhex("920691c40872657475726e2031"),
    bytes.fromhex("92039192c4020066cd2328"),
    bytes.fromhex("92079292c40a006f72646572732f34320192c402016202"),
    bytes.fromhex(
        "920891c44223216c7561206e616d653d6c0a72656469732e72656769737465725f66756e6374696f6e282766272c"
        "2066756e6374696f6e28292072657475726e203120656e6429"
    ),
]
BATCH_0_6_0 = bytes.fromhex(
    "dc00569701c40a006f72646572732f3432c408776f726b65722d61cd7530c4057265712d319192c404686f7374c4"
    "057765622d319acd138807c30402c3c3cd0384c293a26e3203119701c40a006f72646572732f3432c408776f726b"
    "65722d61cd7530c40090c09402c40a006f72646572732f3432c408776f726b65722d61079503c40a006f72646572"
    "732f3432c408776f726b65722d6107cdea609504c408776f726b65722d61ff9192c40a006f72646572732f343207"
    "c4009405c40a006f72646572732f343207c405737475636b920691c40a006f72646572732f34329207cf0000018b"
    "cfe56800970891c40a006f72646572732f3432c408776f726b65722d61cd7530c4057265712d329192c404686f73"
    "74c4057765622d319acd138807c30402c3c3cd0384c293a26e3203119409c40a006f72646572732f3432c408776f"
    "726b65722d61c400920a9193a26e320311930ba26e3203930c93a26e320311c3950d91c40a006f72646572732f34"
    "32c408776f726b65722d6107c4057265712d31920e099914c40a006f72646572732f3432c408776f726b65722d61"
    "cd7530a24e58cf0000018bcfe56800c3c3c29215c40a006f72646572732f3432921692c40a006f72646572732f34"
    "32c40201629417c40a006f72646572732f3432c408776f726b65722d61c29218c40a006f72646572732f34329519"
    "c40a006f72646572732f3432cd7530cf0000018bcfe56800a3776879951ac40a006f72646572732f3432f9c392a2"
    "4754a25858921bc40a006f72646572732f3432941c92c40a006f72646572732f3432c402016292c408776f726b65"
    "722d61c400c3931dc40a006f72646572732f3432f99320c40a006f72646572732f3432c4042d302e35931ec40a00"
    "6f72646572732f3432c408776f726b65722d619421c40a006f72646572732f3432cd012cc4026d65932292c40a00"
    "6f72646572732f3432c4020162c3942392c40a006f72646572732f3432c4020162c3c39624c40a006f7264657273"
    "2f3432c4026d6505cf0000018bcfe56800c3921fff921f039828c40872657475726e20319090c2c2c400009828c4"
    "046530653191c40a006f72646572732f343292c4026d65c40135c3c3c400009229c40872657475726e2031912a93"
    "2bc44223216c7561206e616d653d6c0a72656469732e72656769737465725f66756e6374696f6e282766272c2066"
    "756e6374696f6e28292072657475726e203120656e6429c3922cc4016c912d942e91c44223216c7561206e616d65"
    "3d6c0a72656469732e72656769737465725f66756e6374696f6e282766272c2066756e6374696f6e282920726574"
    "75726e203120656e6429c3c3972fc4016691c40a006f72646572732f343291c4026d65c3c40000925192c40a006f"
    "72646572732f3432c402016292509214c40a006f72646572732f34329352929215c40a006f72646572732f343292"
    "509214c40a006f72646572732f34329292c40a006f72646572732f34320792c4020162cd012c9532c40a006f7264"
    "6572732f343292c40166c40176c3c29433c40a006f72646572732f3432c40166ff9434c40a006f72646572732f34"
    "32c40166c403302e359435c40a006f72646572732f3432a46861736892c40166c401679336c40a006f7264657273"
    "2f343291c4016d9437c40163c40474657874c39738c40a006f72646572732f34329192cb3ff8000000000000c401"
    "6da24e58a0c3c39439c40a006f72646572732f343292cb3ff0000000000000c292cb4004000000000000c3943ac4"
    "0a006f72646572732f343200ff953bc40a006f72646572732f343202c3c3953ec40a006f72646572732f343291c4"
    "0169c3c3943fc40a006f72646572732f3432c3029440c40a006f72646572732f3432ffc401699541c40a006f7264"
    "6572732f3432c40170c40169c39442c40a006f72646572732f3432ffc401699443c40a006f72646572732f343200"
    "ff944492c40a006f72646572732f3432c4020162c3c2994592c40a006f72646572732f3432c4020162c3cd01f4c3"
    "c393a26e310507a46c697374c0940f9207089109910a935a92c40a006f72646572732f3432c4020162c4016d935b"
    "c40a006f72646572732f343202935c92c40a006f72646572732f3432c4020162a464696666945d92c40a006f7264"
    "6572732f3432c4020162a5756e696f6e9291cb4004000000000000a34d4158945e91c40a006f72646572732f3432"
    "02c3945fc40a006f72646572732f343292c0c292c4016dc39360c40a006f72646572732f3432963ac402016200ff"
    "c3c29360c40a006f72646572732f3432983bc402016292cb3ff0000000000000c292cb4004000000000000c3c3c2"
    "01029360c40a006f72646572732f3432975fc402016292c0c292c4016dc3c30102946191c40a006f72646572732f"
    "343202c39862c40a006f72646572732f3432a47a73657491c4016d91cb3ff800000000000005cf0000018bcfe568"
    "00c3937897c4047465616dc3c291a430306666919492a52d40616c6ca42b6765749193c402612ac3c291c4016391"
    "c40347455494010203040007927991c4047465616d994591c40a006f72646572732f3432c200c2c2c0a47a736574"
    "0293649864c40a006f72646572732f3432c403775f2a92c40123c4042a2d3e660102c3c3c402016292109295a26e"
    "3203070292000195a26e32030805909863c40a006f72646572732f3432c408776f726b65722d61c408776f726b65"
    "722d62c2cd753000c3976ec40a006f72646572732f3432c408776f726b65722d61cd7530c4057265712d319192c4"
    "04686f7374c4057765622d319ccd138807c30402c3c3cd0384c293a26e320311cdea60c393139193a26e31cd0400"
    "c391a26e329409c40a006f72646572732f3432c408776f726b65722d61c4057265712d31947a03a62f7573657273"
    "9197c40764656661756c74c2c290919491a52d40616c6c90909094000000000092cc82cf00060a24181e4000"
)
BATCH_WRITTEN = bytes.fromhex(
    "dc00569701c40a006f72646572732f3432c408776f726b65722d61cd7530c4057265712d319192c404686f7374c4"
    "057765622d319acd138807c30402c3c3cd0384c293a26e3203119701c40a006f72646572732f3432c408776f726b"
    "65722d61cd7530c40090c09502c40a006f72646572732f3432c408776f726b65722d6107c4009603c40a006f7264"
    "6572732f3432c408776f726b65722d6107cdea60009504c408776f726b65722d61ff9192c40a006f72646572732f"
    "343207c4009405c40a006f72646572732f343207c405737475636b920691c40a006f72646572732f34329407cf00"
    "00018bcfe568000000970891c40a006f72646572732f3432c408776f726b65722d61cd7530c4057265712d329192"
    "c404686f7374c4057765622d319acd138807c30402c3c3cd0384c293a26e3203119509c40a006f72646572732f34"
    "32c408776f726b65722d61c400c400920a9193a26e320311930ba26e3203940c93a26e320311c3c400950d91c40a"
    "006f72646572732f3432c408776f726b65722d6107c4057265712d31920e099914c40a006f72646572732f3432c4"
    "08776f726b65722d61cd7530a24e58cf0000018bcfe56800c3c3c29215c40a006f72646572732f3432921692c40a"
    "006f72646572732f3432c40201629417c40a006f72646572732f3432c408776f726b65722d61c29218c40a006f72"
    "646572732f34329519c40a006f72646572732f3432cd7530cf0000018bcfe56800a3776879951ac40a006f726465"
    "72732f3432f9c392a24754a25858921bc40a006f72646572732f3432941c92c40a006f72646572732f3432c40201"
    "6292c408776f726b65722d61c400c3931dc40a006f72646572732f3432f99320c40a006f72646572732f3432c404"
    "2d302e35931ec40a006f72646572732f3432c408776f726b65722d619421c40a006f72646572732f3432cd012cc4"
    "026d65932292c40a006f72646572732f3432c4020162c3942392c40a006f72646572732f3432c4020162c3c39624"
    "c40a006f72646572732f3432c4026d6505cf0000018bcfe56800c3921fff921f039a28c40872657475726e203190"
    "90c2c2c40000c0c29a28c4046530653191c40a006f72646572732f343292c4026d65c40135c3c3c40000c0c29229"
    "c40872657475726e2031912a932bc44223216c7561206e616d653d6c0a72656469732e72656769737465725f6675"
    "6e6374696f6e282766272c2066756e6374696f6e28292072657475726e203120656e6429c3922cc4016c912d942e"
    "91c44223216c7561206e616d653d6c0a72656469732e72656769737465725f66756e6374696f6e282766272c2066"
    "756e6374696f6e28292072657475726e203120656e6429c3c3992fc4016691c40a006f72646572732f343291c402"
    "6d65c3c40000c0c2925192c40a006f72646572732f3432c402016292509214c40a006f72646572732f3432945292"
    "9215c40a006f72646572732f343292509214c40a006f72646572732f34329292c40a006f72646572732f34320792"
    "c4020162cd012cc09532c40a006f72646572732f343292c40166c40176c3c29433c40a006f72646572732f3432c4"
    "0166ff9434c40a006f72646572732f3432c40166c403302e359435c40a006f72646572732f3432a46861736892c4"
    "0166c401679336c40a006f72646572732f343291c4016d9437c40163c40474657874c39738c40a006f7264657273"
    "2f34329192cb3ff8000000000000c4016da24e58a0c3c39439c40a006f72646572732f343292cb3ff00000000000"
    "00c292cb4004000000000000c3943ac40a006f72646572732f343200ff953bc40a006f72646572732f343202c3c3"
    "953ec40a006f72646572732f343291c40169c3c3943fc40a006f72646572732f3432c3029440c40a006f72646572"
    "732f3432ffc401699541c40a006f72646572732f3432c40170c40169c39442c40a006f72646572732f3432ffc401"
    "699443c40a006f72646572732f343200ff944492c40a006f72646572732f3432c4020162c3c2994592c40a006f72"
    "646572732f3432c4020162c3cd01f4c3c393a26e310507a46c697374c0940f9207089109910a935a92c40a006f72"
    "646572732f3432c4020162c4016d935bc40a006f72646572732f343202935c92c40a006f72646572732f3432c402"
    "0162a464696666945d92c40a006f72646572732f3432c4020162a5756e696f6e9291cb4004000000000000a34d41"
    "58945e91c40a006f72646572732f343202c3945fc40a006f72646572732f343292c0c292c4016dc39360c40a006f"
    "72646572732f3432963ac402016200ffc3c29360c40a006f72646572732f3432983bc402016292cb3ff000000000"
    "0000c292cb4004000000000000c3c3c201029360c40a006f72646572732f3432975fc402016292c0c292c4016dc3"
    "c30102946191c40a006f72646572732f343202c39862c40a006f72646572732f3432a47a73657491c4016d91cb3f"
    "f800000000000005cf0000018bcfe56800c3937897c4047465616dc3c291a430306666919492a52d40616c6ca42b"
    "6765749193c402612ac3c291c4016391c40347455494010203040007927991c4047465616d994591c40a006f7264"
    "6572732f3432c200c2c2c0a47a7365740293649864c40a006f72646572732f3432c403775f2a92c40123c4042a2d"
    "3e660102c3c3c402016292109295a26e3203070292000195a26e32030805909863c40a006f72646572732f3432c4"
    "08776f726b65722d61c408776f726b65722d62c2cd753000c3976ec40a006f72646572732f3432c408776f726b65"
    "722d61cd7530c4057265712d319192c404686f7374c4057765622d319ccd138807c30402c3c3cd0384c293a26e32"
    "0311cdea60c393139193a26e31cd0400c391a26e329509c40a006f72646572732f3432c408776f726b65722d61c4"
    "057265712d31c400947a03a62f75736572739197c40764656661756c74c2c290919491a52d40616c6c9090909400"
    "0000000094cc82cf00060a24181e4000c2c2"
)
SNAPSHOT_WRITTEN = [
    bytes.fromhex("970701cd038fcf0000018bcfe568000c97060002000001cd157c00"),
    bytes.fromhex(
        "92019592c40a006f72646572732f343294919ac408776f726b65722d6102cd7535cd753005cf0000018bcfe56805"
        "cf0000018bcfe568059192c404686f7374c4057765622d31c0c400cd75350097000000c390009092c40200669491"
        "9ac4026d650ccd78bdcd7530cd038dcf0000018bcfe56b8dcf0000018bcfe56b8d90dc0010010200c0c2000000c0"
        "909090c200c200c400cd78bd0097000000c290009092c40200649490cd071000970000cd0710c290009092c40200"
        "659490cd071200970000cd0712c290009092c402016294919ac4026d65030000cd0384cf0000018bcfe56b84cf00"
        "00018bcfe56b8490c0c400000097000000c3900090"
    ),
    bytes.fromhex(
        "92029292c4009ac408776f726b65722d61c4057265712d3102ce000927c5c40a006f72646572732f3432940102cd"
        "7530009000c20092c4009ac4026d65c4057265712d330cce00092b4dc4020064962ac000cd03830095cd038306cd"
        "03e8cc96149000c200"
    ),
    bytes.fromhex(
        "9204929d0692c40a006f72646572732f3432c4020162c403796f75cdc6da0007c4057265712d32909acdc35003c2"
        "0001c2c200c3c0cf0000018bcfe56b8acd2a9ec400909d0791c4020162c40474686579ce00092b4a00cd7530c400"
        "909a0000c20001c2c200c2c0cf0000018bcfe56b8a00c40090"
    ),
    *SNAPSHOT_0_1_0[4:],
]
"""What the current code writes."""


def test_encoding_matches_recorded_bytes() -> None:
    batch, snapshot = encode_batch(OPERATIONS), image(table())
    assert (batch, snapshot) == (BATCH_WRITTEN, SNAPSHOT_WRITTEN), (
        "The format has changed. A new field must be last, have a default, and have a feature level: see "
        "'Add a field to a durable or wire format' in tests/release/formats/README.md. Once that folder's "
        "tests pass, keep the bytes of each release as they are, and replace these two values:\n\n"
        f"BATCH_WRITTEN = {batch!r}\nSNAPSHOT_WRITTEN = {snapshot!r}\n"
    )


def test_batch_from_0_6_0_is_decoded() -> None:
    assert decode_batch(BATCH_0_6_0) == OPERATIONS[:86]


def test_batch_from_0_1_0_is_decoded() -> None:
    assert decode_batch(BATCH_0_1_0) == OPERATIONS[:45]


def test_sample_operations_cover_every_type() -> None:
    missing = set(get_args(Operation)) - {type(operation) for operation in OPERATIONS}
    assert not missing, "add them at the end of OPERATIONS"


def test_snapshot_from_0_1_0_is_restored() -> None:
    restored = snapshots.restore(iter(SNAPSHOT_0_1_0))
    check_table(restored)
    assert image(restored) == image(table())


def test_compact_unit_adds_one_chunk_and_survives_snapshot() -> None:
    compact = table()
    compact.has_compact_tokens = True
    assert image(compact) == [SNAPSHOT_WRITTEN[0], b"\x91\x18", *SNAPSHOT_WRITTEN[1:]]
    assert snapshots.restore(iter(image(compact))).has_compact_tokens
    assert not snapshots.restore(iter(SNAPSHOT_WRITTEN)).has_compact_tokens


def test_missing_trailing_fields_get_defaults() -> None:
    """This is what makes it safe to append a field."""
    shorter = msgspec.msgpack.encode([[1, ORDERS, b"me"], [2, ORDERS, b"me"]])
    assert decode_batch(shorter) == [Acquire(ORDERS, b"me"), Release(ORDERS, b"me")]


@pytest.mark.parametrize(
    "payload",
    [
        b"",
        b"\xc1",
        msgspec.msgpack.encode([[99, ORDERS]]),
        msgspec.msgpack.encode([[1, ORDERS, b"me", -5]]),
        msgspec.msgpack.encode([[1, ORDERS, b"me", 2**63]]),
        BATCH_0_1_0[:-1],
    ],
)
def test_malformed_batch_is_rejected(payload: bytes) -> None:
    with pytest.raises(msgspec.DecodeError):
        decode_batch(payload)


@pytest.mark.parametrize(("position", "value"), [(0, snapshots.FORMAT + 1), (1, levels.NEWEST + 1)])
def test_snapshot_from_newer_release_is_rejected(position: int, value: int) -> None:
    head = msgspec.msgpack.decode(SNAPSHOT_0_1_0[0])
    head[position] = value
    with pytest.raises(UnsupportedFormat, match=r"this release (reads|supports only levels) up to"):
        snapshots.restore(iter([msgspec.msgpack.encode(head), *SNAPSHOT_0_1_0[1:]]))


@pytest.mark.parametrize(
    "chunks",
    [[], [b""], [b"\x90"], [SNAPSHOT_0_1_0[0], b"\xff"], [SNAPSHOT_0_1_0[0], b"\x92\x7f\x90"]],
)
def test_malformed_snapshot_is_rejected(chunks: list[bytes]) -> None:
    with pytest.raises(CorruptSnapshot):
        snapshots.restore(iter(chunks))
