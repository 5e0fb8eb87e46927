"""A running server produces every reply and error that the command table declares, and no others.

The calls below run in order, once in RESP2 and once in RESP3. Replies that a healthy single node cannot
produce are listed with the reason, and must not occur.
"""

from collections.abc import Iterator
from typing import Any

import pytest

from resplock import limits
from resplock.redis import blocking_pops
from resplock.resp.commands import COMMANDS, Command, Flag, find
from resplock.resp.reply_schemas import Field, Reply, RespType
from tests.framework.behaviors import DocumentedBehavior, documented_behaviors
from tests.framework.fixtures import MakeServer
from tests.framework.process import ServerProcess
from tests.framework.waiting import eventually
from tests.framework.wire import (
    ConnectionClosed,
    ErrorReply,
    Map,
    Push,
    SetReply,
    SimpleString,
    Verbatim,
    Wire,
    by_field,
)

PASSWORD = "open sesame"

NEEDS_MORE_NODES = {
    "INDOUBT": "a leader that is lost between a proposal and its commit",
    "CLUSTERDOWN": "a node without a leader; one that is its own listens only once it leads",
    "LOADING": "a node that has not caught up; the same",
    "MOVED": "a node that follows",
}
CANNOT_IN = {
    2: {DocumentedBehavior("LOCK.WATCH", "reply", "integer"): "it needs pushes"},
    3: {DocumentedBehavior("PING", "reply", "array"): "a subscriber may do as others there"},
}
NEEDS_MORE_LOAD = {"BUSY": "100,000 commands within one turn of the event loop"}
UNREACHABLE = {
    DocumentedBehavior("ROLE", "reply", "slave"): "a node that follows",
    DocumentedBehavior("RAFT.ADD", "reply", "simple string"): "another node",
    DocumentedBehavior("RAFT.COMPARE", "reply", "bulk string"): "another node to compare with",
    DocumentedBehavior("RAFT.SKIP", "reply", "simple string"): "a command that cannot be applied",
    DocumentedBehavior("CONFIG REWRITE", "reply", "nothing"): "it is an error",
    DocumentedBehavior("SENTINEL CKQUORUM", "error", "NOQUORUM"): "a cluster most of which is down",
    DocumentedBehavior("OBJECT FREQ", "reply", "integer"): "it is always refused",
    **{
        DocumentedBehavior(
            name.decode(), "error", "QUEUEFULL"
        ): "10,000 clients that wait for one key"
        for name in blocking_pops.GRAMMARS
    },
    # These accept any arguments, as in Redis.
    DocumentedBehavior("QUIT", "error", "ERR"): "what follows it is ignored",
    DocumentedBehavior("INFO", "error", "ERR"): "an unknown section has no fields",
    DocumentedBehavior("SCRIPT EXISTS", "error", "ERR"): "what is no SHA1 is not known",
    DocumentedBehavior("COMMAND INFO", "error", "ERR"): "an unknown name gets a nil",
    DocumentedBehavior("COMMAND DOCS", "error", "ERR"): "an unknown name is left out",
}


TAKE_MANY_WORDS = (
    "ACL DELUSER",
    "CONFIG GET",
    "CLIENT ALIVE",
    "CLIENT CAPA",
    "LATENCY HISTOGRAM",
    "LATENCY RESET",
    "SUBSCRIBE",
    "UNSUBSCRIBE",
    "PSUBSCRIBE",
    "PUNSUBSCRIBE",
    "SSUBSCRIBE",
    "SUNSUBSCRIBE",
    "PUBSUB NUMSUB",
    "PUBSUB SHARDNUMSUB",
    "LOCK.WATCH",
    "LOCK.UNWATCH",
    "WATCH",
    "DEL",
    "UNLINK",
    "EXISTS",
    "TOUCH",
    "MGET",
    "MSET",
    "MSETNX",
    "HDEL",
    "HMGET",
    "HMSET",
    "HSET",
    "SADD",
    "SMISMEMBER",
    "SREM",
    "LPUSH",
    "LPUSHX",
    "RPUSH",
    "RPUSHX",
    "BLPOP",
    "BRPOP",
    "BZPOPMIN",
    "BZPOPMAX",
    "SDIFF",
    "SDIFFSTORE",
    "SINTER",
    "SINTERSTORE",
    "SUNION",
    "SUNIONSTORE",
    "ZMSCORE",
    "ZREM",
)


def is_unreachable(promise: DocumentedBehavior, protocol: int) -> bool:
    if promise in UNREACHABLE or promise in CANNOT_IN[protocol]:
        return True
    return promise.kind == "error" and promise.name in NEEDS_MORE_NODES | NEEDS_MORE_LOAD


# --- matching a reply to its declaration ----------------------------------------------------------


IN_RESP2 = {
    RespType.DOUBLE: RespType.BULK,
    RespType.VERBATIM: RespType.BULK,
    RespType.MAP: RespType.ARRAY,
    RespType.PUSH: RespType.ARRAY,
    RespType.SET: RespType.ARRAY,
}


def is_of(kind: RespType, value: Any, protocol: int) -> bool:
    """Whether a value has the declared type."""
    if protocol == 2:
        kind = IN_RESP2.get(kind, kind)
    match kind:
        case RespType.INTEGER:
            return type(value) is int
        case RespType.BULK:
            return type(value) is bytes
        case RespType.DOUBLE:
            return type(value) is float
        case RespType.SIMPLE:
            return type(value) is SimpleString
        case RespType.VERBATIM:
            return type(value) is Verbatim
        case RespType.MAP:
            return type(value) is Map
        case RespType.ARRAY:
            return type(value) is list
        case RespType.SET:
            return type(value) is SetReply
        case RespType.PUSH:
            return type(value) is Push
        case RespType.NIL:
            return value is None
        case RespType.NOTHING:
            return False


def has_field(field: Field, name: bytes, value: Any, protocol: int) -> bool:
    if name != field.name.encode():
        return False
    if field.constant is not None:
        return bool(value == field.constant)
    if field.fields:
        return is_of(field.kind, value, protocol) and all(
            is_of(RespType.MAP, item, protocol) and has_fields(field.fields, item, protocol)
            for item in value
        )
    return (field.nullable and value is None) or is_of(field.kind, value, protocol)


def has_fields(fields: tuple[Field, ...], value: Any, protocol: int) -> bool:
    """Whether a map has these fields in their order; the optional ones may be missing."""
    pairs = (
        list(value.items())
        if protocol == 3
        else list(zip(value[::2], value[1::2], strict=len(value) % 2 == 0))
    )
    names = {name for name, _ in pairs}
    there = [field for field in fields if not field.optional or field.name.encode() in names]
    return len(pairs) == len(there) and all(
        has_field(field, name, given, protocol)
        for field, (name, given) in zip(there, pairs, strict=True)
    )


def is_reply(declared: Reply, value: Any, protocol: int) -> bool:
    """Whether a reply is the declared one: its type, and its fields in their order."""
    if not is_of(declared.kind, value, protocol):
        return False
    return not declared.fields or has_fields(declared.fields, value, protocol)


def match_declaration(command: Command, value: Any, protocol: int) -> DocumentedBehavior:
    """Return the declared behavior that a reply matches. Fail if there is none."""
    if isinstance(value, ErrorReply):
        assert value.code in command.all_errors, f"{command.name}: undeclared error {value!r}"
        return DocumentedBehavior(command.name, "error", value.code)
    names = [each.name for each in command.replies if is_reply(each, value, protocol)]
    if command.name == "ROLE":
        names = [name for name in names if name == value[0].decode()]
    if command.name == "CLIENT UNBLOCK":
        names = ["unblocked" if value else "not-blocked"]
    assert len(names) == 1, f"{command.name}: {value!r} is {names or 'none'} of its replies"
    return DocumentedBehavior(command.name, "reply", names[0])


class Ledger:
    """Records the declared behaviors that were observed."""

    def __init__(self) -> None:
        self.kept: set[DocumentedBehavior] = set()

    def call(self, wire: Wire, *words: object, command: Command | None = None) -> Any:
        """Call a command, and record which declaration its reply matches."""
        reply = wire.call(*words)
        if command is None:
            command = find([str(word).encode() for word in words if not isinstance(word, bytes)])
        self.note(match_declaration(command, reply, wire.protocol))
        return reply

    def note(self, promise: DocumentedBehavior) -> None:
        command = DocumentedBehavior(promise.command, "command", promise.command)
        self.kept |= {promise, command}

    def note_silence(self, *name: str) -> None:
        """A command that has no reply."""
        self.note(DocumentedBehavior(" ".join(name), "reply", "nothing"))


def all_commands() -> Iterator[Command]:
    """Every command that can be called."""
    for top in COMMANDS.values():
        for command in top.walk():
            if not command.subcommands or command.bare:
                yield command


# --- the calls ---------------------------------------------------------------------------------------

CALLS = """
LOCK.ACQUIRE a me TTL 60000 REQUEST r1 META 1 host h
LOCK.ACQUIRE a you
LOCK.GET a
LOCK.GET a WAITERS
LOCK.GET nothing
LOCK.CHECK a 1
LOCK.BACKOFF a
LOCK.BACKOFF nothing
LOCK.LIST
LOCK.LIST MATCH a OWNER m* HELD EXPIRES BEFORE 1 EXPIRES AFTER 1 META 1 host h COUNT 5
LOCK.LIST CONTESTED CURSOR 0
LOCK.RENEW a me TTL 50000
LOCK.RENEW a you
LOCK.RENEW a me VERSION 1
LOCK.RENEW nothing me
LOCK.KEEPALIVE me
LOCK.KEEPALIVE me TTL 40000 VERSIONS 2 a 1 nothing 1
LOCK.RELEASE nothing me
LOCK.RELEASE a you
LOCK.RELEASE a me VERSION 1
LOCK.RELEASE a me
LOCK.ACQUIRE a me REQUEST r1
LOCK.ACQUIRE b me
LOCK.BREAK b VERSION 1
LOCK.BREAK b REASON maintenance
LOCK.BREAK b
LOCK.STATS
LOCK.HISTORY
LOCK.ACQUIRE delayed me DELAY 1000
LOCK.HISTORY KEY delayed
LOCK.WAITS
LOCK.WAITS LIST
LOCK.HELP
LOCK.MACQUIRE 2 m1 m2 me REQUEST m
LOCK.MACQUIRE 2 m2 m3 you
LOCK.MACQUIRE 1 m1 you WAIT 1
LOCK.RELEASE m1 me
LOCK.MACQUIRE 2 m1 m2 me REQUEST m
LOCK.ENQUEUE c me REQUEST e
LOCK.ENQUEUE c you WAIT 60000
LOCK.ACQUIRE c he WAIT 1
LOCK.GET c WAITERS
LOCK.CANCEL c you
LOCK.CANCEL c you
LOCK.ENQUEUE c you WAIT 1 REQUEST late
LOCK.ENQUEUE c they REQUEST given-up
LOCK.CANCEL c they
LOCK.ENQUEUE c they REQUEST given-up
LOCK.RELEASE c me
LOCK.ENQUEUE c me REQUEST e
LOCK.ACQUIRE s me SHARED META 1 host h
LOCK.ACQUIRE s you SHARED
LOCK.GET s
LOCK.ACQUIRE p me LIMIT 3 PERMITS 2
LOCK.ACQUIRE p me LIMIT 4
LOCK.GET p WAITERS
LOCK.ACQUIRE numbers me LIMIT 2 SLOT
LOCK.ENQUEUE numbers you LIMIT 2 SLOT
LOCK.ACQUIRE r me REENTRANT
LOCK.ACQUIRE r me REENTRANT DELAY 5
LOCK.RELEASE r me
HSET h f 1 g 2
HMSET h f 1
HSETNX h f 2
HINCRBY h f 1
HINCRBYFLOAT h f 0.5
HGET h f
HGET h nothing
HMGET h f nothing
HGETALL h
HKEYS h
HVALS h
HLEN h
HEXISTS h f
HSTRLEN h f
LOCK.GET h
HSCAN h 0
HRANDFIELD h
HRANDFIELD h 5
HRANDFIELD nothing
HDEL h f
SADD u m n
SMEMBERS u
SCARD u
SISMEMBER u m
SMISMEMBER u m x
SSCAN u 0
SRANDMEMBER u
SRANDMEMBER u 5
SRANDMEMBER nothing
SUNION u u
SINTER u u
SDIFF u nothing
SINTERCARD 1 u
SUNIONSTORE u2 u
SINTERSTORE u2 u
SDIFFSTORE u2 u
SMOVE u2 u3 m
SPOP u2
SPOP u2 5
SPOP u2
SREM u m
ZADD z 1 m 2 n
ZADD z INCR 1 m
ZADD z NX INCR 1 m
ZINCRBY z 1 m
ZCARD z
ZSCORE z m
ZSCORE z nothing
ZMSCORE z m nothing
ZRANK z m
ZRANK z nothing
ZREVRANK z m
ZREVRANK z nothing
ZCOUNT z -inf +inf
ZRANGE z 0 -1 WITHSCORES
ZREVRANGE z 0 -1
ZRANGEBYSCORE z -inf +inf
ZREVRANGEBYSCORE z +inf -inf
ZRANK z m WITHSCORE
ZREVRANK z m WITHSCORE
ZSCAN z 0
ZRANDMEMBER z
ZRANDMEMBER z 5
ZRANDMEMBER nothing
ZLEXCOUNT z - +
ZRANGEBYLEX z - +
ZREVRANGEBYLEX z + -
ZUNION 1 z
ZINTER 1 z
ZDIFF 1 z
ZINTERCARD 1 z
ZUNIONSTORE z2 1 z
ZINTERSTORE z2 1 z
ZDIFFSTORE z2 1 z
ZRANGESTORE z2 z 0 -1
ZMPOP 1 z2 MIN
ZMPOP 1 nothing MIN
ZREMRANGEBYLEX z2 - +
ZADD z2 1 m 2 n
BZPOPMIN z2 0
BZPOPMAX nothing z2 0
ZADD z2 1 m
BZMPOP 0 1 z2 MIN
BZPOPMIN nothing 0.001
BZPOPMAX nothing 0.001
BZMPOP 0.001 1 nothing MIN
ZREM z nothing
ZREMRANGEBYSCORE z 100 200
ZREMRANGEBYRANK z 5 6
ZPOPMIN z
ZPOPMAX z
LPUSH l a b
RPUSH l c
LPUSHX l a
RPUSHX l a
LLEN l
LINDEX l 0
LINDEX l 99
LRANGE l 0 -1
LPOS l a
LPOS l a COUNT 0
LPOS l nothing
LMPOP 1 l LEFT
LMPOP 1 nothing LEFT
LSET l 0 x
LINSERT l BEFORE x y
LREM l 1 y
LTRIM l 0 9
LMOVE l l LEFT RIGHT
LMOVE nothing l LEFT RIGHT
RPOPLPUSH l l
RPOPLPUSH nothing l
LPOP l
LPOP l 1
LPOP nothing
RPOP l
RPOP l 1
RPOP nothing
RPUSH l a b c d
BLPOP l 0
BRPOP nothing l 0
SORT l ALPHA GET # GET w_*
SORT l ALPHA STORE l
SORT_RO l BY nothing
BLMPOP 0 1 l LEFT
BLMPOP 0.001 1 nothing LEFT
RPUSH l e
BLMOVE l l LEFT RIGHT 0
BRPOPLPUSH l l 0
BLPOP nothing 0.001
BRPOP nothing 0.001
BLMOVE nothing l LEFT RIGHT 0.001
BRPOPLPUSH nothing l 0.001
PUBLISH c m
SPUBLISH c m
SET str v
HSCAN str 0
HRANDFIELD str
SSCAN str 0
SRANDMEMBER str
SUNION str
SINTER str
SDIFF str
SINTERCARD 1 str
SUNIONSTORE u2 str
SINTERSTORE u2 str
SDIFFSTORE u2 str
SMOVE str u2 m
SPOP str
ZSCAN str 0
ZRANDMEMBER str
ZLEXCOUNT str - +
ZRANGEBYLEX str - +
ZREVRANGEBYLEX str + -
ZUNION 1 str
ZINTER 1 str
ZDIFF 1 str
ZINTERCARD 1 str
ZUNIONSTORE z2 1 str
ZINTERSTORE z2 1 str
ZDIFFSTORE z2 1 str
ZRANGESTORE z2 str 0 -1
ZMPOP 1 str MIN
ZREMRANGEBYLEX str - +
LPOS str a
LMPOP 1 str LEFT
HSET str f v
HMSET str f v
HSETNX str f v
HINCRBY str f 1
HINCRBYFLOAT str f 1
HGET str f
HMGET str f
HGETALL str
HKEYS str
HVALS str
HLEN str
HEXISTS str f
HSTRLEN str f
HDEL str f
SADD str m
SMEMBERS str
SCARD str
SISMEMBER str m
SMISMEMBER str m
SREM str m
ZADD str 1 m
ZINCRBY str 1 m
ZCARD str
ZSCORE str m
ZMSCORE str m
ZRANK str m
ZREVRANK str m
ZCOUNT str 1 2
ZRANGE str 0 1
ZREVRANGE str 0 1
ZRANGEBYSCORE str 0 1
ZREVRANGEBYSCORE str 1 0
ZREM str m
ZREMRANGEBYSCORE str 0 1
ZREMRANGEBYRANK str 0 1
ZPOPMIN str
ZPOPMAX str
LPUSH str i
RPUSH str i
LPUSHX str i
RPUSHX str i
LLEN str
LINDEX str 0
LRANGE str 0 1
LSET str 0 i
LINSERT str BEFORE a b
LREM str 0 i
LTRIM str 0 1
LMOVE str l LEFT LEFT
RPOPLPUSH str l
LOCK.ACQUIRE h me
LOCK.MACQUIRE 1 h me
LOCK.ENQUEUE h me
LOCK.RELEASE h me
LOCK.RENEW h me
LPOP str
SORT str
SORT_RO str
BLPOP str 0
BLMPOP 0 1 str LEFT
BZPOPMIN str 0
BZPOPMAX str 0
BZMPOP 0 1 str MIN
BRPOP str 0
BLMOVE str l LEFT LEFT 0
BRPOPLPUSH str l 0
RPOP str
SET k v
SET k v NX PX 5
SET k w XX GET PX 60000
SET k w IFEQ w PX 60000
SET k w IFNE w
SETNX k v
SETNX k2 v
SETEX k 60 v
PSETEX k 60000 v
GETSET k w
GETSET k3 w
GET k
GET nothing
GETEX k EX 60
GETEX nothing
STRLEN k
MSET m 1 n 2
MSETNX m 1 n 2
MGET m n nothing
INCR m
DECR m
INCRBY m 5
DECRBY m 5
APPEND m 7
INCRBYFLOAT m 0.5
SETRANGE m 0 7
SUBSTR m 0 -1
LCS m n
LCS m n LEN
LCS m n IDX
GETRANGE m 0 -1
KEYS *
SCAN 0
RANDOMKEY
OBJECT ENCODING m
OBJECT IDLETIME m
OBJECT REFCOUNT m
OBJECT FREQ m
OBJECT ENCODING nothing
OBJECT IDLETIME nothing
OBJECT REFCOUNT nothing
OBJECT FREQ nothing
OBJECT HELP
MEMORY USAGE m
MEMORY USAGE nothing
RENAME k renamed
RENAMENX renamed k
RENAMENX renamed k
COPY k copied
MOVE copied 1
DUMP k
DUMP nothing
TYPE k
EXISTS k nothing
TOUCH k
EXPIRE k 60 GT
PEXPIRE k 60000
EXPIREAT k 4000000000
PEXPIREAT k 4000000000000
EXPIRETIME k
PEXPIRETIME k
TTL k
PTTL k
PERSIST k
DELIFEQ k v
DELEX k IFNE w
GETDEL k
GETDEL nothing
DEL k2 k3
UNLINK k
SET s v
SETEX s 60 v
PSETEX s 60000 v
GETSET s v
GET s
GETEX s
GETDEL s
STRLEN s
MSET s v
INCR s
DECR s
INCRBY s 5
DECRBY s 5
APPEND s v
INCRBYFLOAT s 1
SETRANGE s 0 v
SUBSTR s 0 -1
LCS s n
GETRANGE s 0 -1
OBJECT ENCODING s
OBJECT IDLETIME s
OBJECT REFCOUNT s
OBJECT FREQ s
MEMORY USAGE s
DUMP s
TYPE s
RENAME s t
RENAMENX s t
COPY s t
MOVE s 1
EXPIRE s 60
PEXPIRE s 60000
EXPIREAT s 4000000000
PEXPIREAT s 4000000000000
PERSIST s
DELIFEQ s v
DELEX s IFEQ v
SCRIPT LOAD return(ARGV[1])
SCRIPT LOAD return(redis.call('GET',KEYS[1]))
SCRIPT EXISTS c5bb426fae3cfbe52508dff16057f911d4eaa1df
EVAL return(ARGV[1]) 0 x
EVAL_RO return(ARGV[1]) 0 x
EVALSHA c5bb426fae3cfbe52508dff16057f911d4eaa1df 0 x
EVALSHA_RO c5bb426fae3cfbe52508dff16057f911d4eaa1df 0 x
EVAL return(redis.call('GET',KEYS[1])) 1 s
EVAL_RO return(redis.call('GET',KEYS[1])) 1 s
EVALSHA bfef805d9dcd9d3857da9372933ef22c17736f58 1 s
EVALSHA_RO bfef805d9dcd9d3857da9372933ef22c17736f58 1 s
SCRIPT FLUSH
SCRIPT HELP
EVALSHA x
EVALSHA_RO x
EVALSHA c5bb426fae3cfbe52508dff16057f911d4eaa1df 0
EVALSHA_RO c5bb426fae3cfbe52508dff16057f911d4eaa1df 0
FLUSHDB
FLUSHALL ASYNC
RANDOMKEY
WATCH t u
UNWATCH
WATCH t
SET t v
MULTI
MULTI
WATCH t
DISCARD x
EXEC
EXEC
UNWATCH t
WATCH t
SET t w
MULTI
EXEC
MULTI
EXEC
MULTI
DISCARD
DISCARD
PING
PING hello
WAIT 0 0
WAIT 1 5
WAITAOF 0 0 0
ECHO hello
SELECT 1
SELECT 0
SELECT 16
CLIENT GETNAME
CLIENT SETNAME tester
CLIENT GETNAME
CLIENT ID
CLIENT INFO
CLIENT LIST
CLIENT LIST TYPE NORMAL
CLIENT LIST ID 1
CLIENT SETINFO LIB-NAME tests
CLIENT SETINFO LIB-VER 1
CLIENT NO-EVICT ON
CLIENT NO-TOUCH ON
CLIENT KILL ID 999999
CLIENT KILL 127.0.0.1:1
CLIENT UNBLOCK 999999
CLIENT REPLY ON
CLIENT HELP
CLIENT ALIVE 60000
CLIENT CAPA redirect
CLIENT GETREDIR
CLIENT TRACKING OFF
CLIENT TRACKING ON
CLIENT TRACKINGINFO
CLIENT PAUSE 0
CLIENT UNPAUSE
SLOWLOG GET
SLOWLOG GET -2
SLOWLOG HELP
SLOWLOG LEN
SLOWLOG RESET
LATENCY DOCTOR
LATENCY HELP
LATENCY HISTOGRAM
LATENCY HISTORY command
LATENCY LATEST
LATENCY RESET
DEBUG HELP
DEBUG SLEEP 0
DEBUG SLEEP x
ACL CAT
ACL CAT lock
ACL CAT nothing
ACL GETUSER default
ACL GETUSER nobody
ACL HELP
ACL LIST
ACL USERS
ACL WHOAMI
ACL SETUSER alice on >secret ~a* +get
ACL SETUSER alice +nosuch
ACL SETUSER bob max-locks=5
ACL GETUSER alice
ACL GETUSER bob
ACL DRYRUN alice GET a
ACL DRYRUN alice GET b
ACL DRYRUN nobody GET b
ACL GENPASS
ACL GENPASS 0
ACL LOG
ACL LOG RESET
ACL DELUSER alice bob
ACL DELUSER default
MEMORY DOCTOR
MEMORY HELP
MEMORY MALLOC-STATS
MEMORY PURGE
MEMORY STATS
MODULE HELP
MODULE LIST
SAVE
BGSAVE
BGREWRITEAOF
LASTSAVE
COMMAND
COMMAND COUNT
COMMAND DOCS LOCK.ACQUIRE
COMMAND INFO LOCK.ACQUIRE nothing
COMMAND LIST
COMMAND LIST FILTERBY PATTERN lock.*
COMMAND LIST FILTERBY ACLCAT lock
COMMAND LIST FILTERBY MODULE none
COMMAND GETKEYS LOCK.GET a
COMMAND GETKEYS LOCK.STATS
COMMAND GETKEYSANDFLAGS LOCK.GET a
COMMAND GETKEYSANDFLAGS LOCK.STATS
COMMAND HELP
CONFIG GET *
CONFIG GET nothing maxclients
CONFIG HELP
CONFIG RESETSTAT
CONFIG REWRITE
CONFIG SET timeout 0
INFO
INFO server locks
INFO nothing
DBSIZE
TIME
ROLE
RAFT.STATUS
RAFT.SNAPSHOT
RAFT.READ 1 1 0
RAFT.PROPOSALS
RAFT.ADD n2 127.0.0.1:1
RAFT.REMOVE n2
RAFT.TRANSFER n1
RAFT.TRANSFER n2
RAFT.UPGRADE
RAFT.COMPARE
RAFT.SKIP 1
RAFT.HEALTH
CLUSTER COUNTKEYSINSLOT 0
CLUSTER COUNTKEYSINSLOT 16384
CLUSTER GETKEYSINSLOT 0 10
CLUSTER HELP
CLUSTER INFO
CLUSTER KEYSLOT a
CLUSTER LINKS
CLUSTER MYID
CLUSTER MYSHARDID
CLUSTER NODES
CLUSTER SHARDS
CLUSTER SLOTS
READONLY
READWRITE
ASKING
SENTINEL CKQUORUM resplock
SENTINEL CKQUORUM other
SENTINEL GET-MASTER-ADDR-BY-NAME resplock
SENTINEL GET-MASTER-ADDR-BY-NAME other
SENTINEL HELP
SENTINEL MASTER resplock
SENTINEL MASTERS
SENTINEL MYID
SENTINEL REPLICAS resplock
SENTINEL SENTINELS resplock
SENTINEL SLAVES resplock
PUBSUB CHANNELS
PUBSUB HELP
PUBSUB NUMPAT
PUBSUB NUMSUB a
PUBSUB SHARDCHANNELS
PUBSUB SHARDNUMSUB a
LOCK.WATCH me you
LOCK.UNWATCH you
SUBSCRIBE
SUBSCRIBE a
PSUBSCRIBE
PSUBSCRIBE a*
SSUBSCRIBE
SSUBSCRIBE a
PING
UNSUBSCRIBE a
PUNSUBSCRIBE
SUNSUBSCRIBE
SHUTDOWN ABORT
HELLO 4
HELLO three
CONFIG GET
"""


@pytest.mark.parametrize("protocol", [2, 3])
def test_server_replies_match_declared_schemas(make_server: MakeServer, protocol: int) -> None:
    ledger, server = Ledger(), make_server("--enable-debug-command").start()
    with server.wire(protocol=protocol) as wire:
        for line in CALLS.split("\n")[1:-1]:
            ledger.call(wire, *line.split(" "))
        call_with_payloads(ledger, wire)
        ledger.call(wire, "HELLO", protocol)
    call_while_waiting(ledger, server, protocol)
    call_at_the_holder_limit(ledger, server, protocol)
    call_wrongly(ledger, server, protocol)
    call_what_closes_or_silences(ledger, server, protocol)
    guarded = make_server(f"--requirepass={PASSWORD}").start()
    call_without_password(ledger, guarded)
    shut_down(ledger, guarded, protocol)

    promised = set(documented_behaviors())
    left_out = {promise for promise in promised if is_unreachable(promise, protocol)}
    assert sorted(promised - ledger.kept - left_out) == [], "promised, and never seen"
    assert sorted(ledger.kept & left_out) == [], "said to be impossible, and seen"
    assert sorted({*UNREACHABLE, *CANNOT_IN[protocol]} - promised) == [], (
        "said to be impossible, and not promised"
    )


def call_with_payloads(ledger: Ledger, wire: Wire) -> None:
    """Call the commands whose arguments are binary dumps or multiline libraries."""
    wire.call("SET", "dumped", "v")
    wire.call("LOCK.ACQUIRE", "several", "me", "SHARED")
    code = "redis.register_function('f', function(k, a) return redis.call('GET', k[1]) end)"
    flags = "redis.register_function{function_name='r', flags={'no-writes'}, callback=%s}"
    reads = flags % "function(k, a) return redis.call('GET', k[1]) end"
    load = find([b"FUNCTION", b"LOAD"])
    ledger.call(wire, "FUNCTION", "LOAD", f"#!lua name=l\n{code}\n{reads}", command=load)
    for words in ("FCALL f", "FCALL_RO r"):
        ledger.call(wire, *words.split(), 1, "dumped")
        ledger.call(wire, *words.split(), 1, "several")
    ledger.call(wire, "FUNCTION", "LIST")
    ledger.call(wire, "FUNCTION", "STATS")
    libraries = ledger.call(wire, "FUNCTION", "DUMP")
    ledger.call(wire, "FUNCTION", "DELETE", "l")
    restore = find([b"FUNCTION", b"RESTORE"])
    ledger.call(wire, "FUNCTION", "RESTORE", libraries, command=restore)
    ledger.call(wire, "FUNCTION", "FLUSH")
    ledger.call(wire, "FUNCTION", "HELP")
    snapshot = by_field(ledger.call(wire, "RAFT.SNAPSHOT"))
    ledger.call(wire, "RAFT.READ", snapshot["index"], snapshot["term"], 0)
    value = wire.call("DUMP", "dumped")
    for key, *options in (("restored",), ("restored",), ("several", "REPLACE")):
        ledger.call(wire, "RESTORE", key, 0, value, *options, command=find([b"RESTORE"]))


def call_while_waiting(ledger: Ledger, server: ServerProcess, protocol: int) -> None:
    """Produce each way in which a wait can end or be rejected."""
    with server.wire(protocol=protocol) as me, server.wire(protocol=protocol) as you:
        asks = (("LOCK.ACQUIRE", "x"), ("LOCK.MACQUIRE", 1, "x"))
        ledger.call(me, "LOCK.ACQUIRE", "x", "me")
        ledger.call(you, "LOCK.ACQUIRE", "y", "you")
        your_id = you.call("CLIENT", "ID")
        for ask in asks:
            you.send(*ask, "you", "WAIT", 60_000)
            eventually(lambda: ledger.call(me, "LOCK.GET", "x", "WAITERS") and waiters(me, "x"))
            blocking = (ask[0], *("y" if word == "x" else word for word in ask[1:]))
            assert ledger.call(me, *blocking, "me", "WAIT", 60_000).code == "DEADLOCK"
            assert ledger.call(me, "CLIENT", "UNBLOCK", your_id, "ERROR") == 1
            unblocked = you.receive()
            assert unblocked.code == "UNBLOCKED"
            ledger.note(match_declaration(find([ask[0].encode()]), unblocked, protocol))
        for ask in (
            *("BLPOP l 0", "BRPOP l 0", "BLMOVE l l LEFT LEFT 0", "BRPOPLPUSH l l 0"),
            *("BLMPOP 0 1 l LEFT", "BZPOPMIN z 0", "BZPOPMAX z 0", "BZMPOP 0 1 z MIN"),
        ):
            you.send(*ask.split())
            eventually(lambda: me.call("CLIENT", "UNBLOCK", your_id, "ERROR"))
            ledger.note(match_declaration(find([ask.split()[0].encode()]), you.receive(), protocol))
        you.pipeline(*[("LOCK.ENQUEUE", "x", n) for n in range(limits.WAITERS_PER_LOCK)])
        for ask in (*asks, ("LOCK.ENQUEUE", "x")):
            wait = () if ask[0] == "LOCK.ENQUEUE" else ("WAIT", 60_000)
            assert ledger.call(you, *ask, "he", *wait).code == "QUEUEFULL"
        # The waiter with WAIT 1 timed out long ago.
        ledger.call(you, "LOCK.ENQUEUE", "c", "you", "REQUEST", "late")


def call_at_the_holder_limit(ledger: Ledger, server: ServerProcess, protocol: int) -> None:
    with server.wire(protocol=protocol) as wire:
        wire.pipeline(
            *[("LOCK.ACQUIRE", "full", n, "SHARED") for n in range(limits.HOLDERS_PER_LOCK)]
        )
        ledger.call(wire, "LOCK.ACQUIRE", "full", "me", "SHARED")
        wait = ("full", "me", "SHARED", "WAIT", 1, "REQUEST", "at-limit")
        ledger.call(wire, "LOCK.ACQUIRE", *wait)
        ledger.call(wire, "LOCK.ENQUEUE", "full", "me", "SHARED", "REQUEST", "at-limit")
        wire.call("LOCK.BREAK", "full")


def waiters(wire: Wire, key: str) -> int:
    """How many wait for a lock."""
    return int(wire.map("LOCK.GET", key)["waiter_count"])


def call_wrongly(ledger: Ledger, server: ServerProcess, protocol: int) -> None:
    """Call every command with too many arguments, or with one that is too long."""
    for command in all_commands():
        with server.wire(protocol=protocol) as wire:
            wrong = ["1"] * 100
            if command.name in TAKE_MANY_WORDS:
                wrong = ["1" * limits.ARGUMENT_BYTES_MAX]
            if not is_unreachable(DocumentedBehavior(command.name, "error", "ERR"), protocol):
                reply = ledger.call(wire, *command.words, *wrong, command=command)
                assert isinstance(reply, ErrorReply), (
                    f"{command.name} takes {len(wrong)} words: {reply!r}"
                )
                assert wire.call("PING") == "PONG", command.name


def call_what_closes_or_silences(ledger: Ledger, server: ServerProcess, protocol: int) -> None:
    with server.wire(protocol=protocol) as wire:
        ledger.call(wire, "QUIT")
        assert wire.receive_until_closed() == []
    with server.wire(protocol=protocol) as wire:
        ledger.call(wire, "MONITOR")
        ledger.call(wire, "RESET")
    with server.wire(protocol=protocol) as wire, server.wire() as victim:
        address = dict(
            pair.split(b"=", 1) for pair in victim.call("CLIENT", "INFO").split() if b"=" in pair
        )[b"addr"]
        ledger.call(wire, "CLIENT", "KILL", address)
        assert victim.receive_until_closed() == []
    with server.wire(protocol=protocol) as wire:
        wire.send("CLIENT", "REPLY", "SKIP")
        wire.send("PING", "skipped")
        wire.send("CLIENT", "REPLY", "OFF")
        wire.send("PING", "silenced")
        assert wire.call("CLIENT", "REPLY", "ON") == "OK"
        ledger.note_silence("CLIENT", "REPLY")


def call_without_password(ledger: Ledger, server: ServerProcess) -> None:
    with server.wire() as wire:
        for command in all_commands():
            if Flag.NO_AUTH not in command.flags:
                ledger.call(wire, *command.words)
        ledger.call(wire, "HELLO")
        ledger.call(wire, "HELLO", 3, "AUTH", "default", "wrong")
        ledger.call(wire, "AUTH", "wrong")
        ledger.call(wire, "AUTH", "default", PASSWORD)


def shut_down(ledger: Ledger, server: ServerProcess, protocol: int) -> None:
    with server.wire(protocol=protocol, password=PASSWORD) as wire:
        wire.send("SHUTDOWN")
        with pytest.raises(ConnectionClosed):
            wire.receive()
        ledger.note_silence("SHUTDOWN")
    assert server.wait() == 0


def test_undeclared_error_or_reply_shape_is_detected() -> None:
    get, ping = find([b"LOCK.CHECK"]), find([b"PING"])
    with pytest.raises(AssertionError, match="undeclared error"):
        match_declaration(ping, ErrorReply("STALE the lock"), 2)
    with pytest.raises(AssertionError, match="none of its replies"):
        match_declaration(get, b"1", 2)
    renew = find([b"LOCK.RENEW"])
    assert match_declaration(renew, Map({b"version": 1, b"ttl_ms": 2}), 3).name == "renewed"
    assert match_declaration(renew, [b"version", 1, b"ttl_ms", 2], 2).name == "renewed"
    for wrong in (
        Map({b"version": 1}),
        Map({b"ttl_ms": 2, b"version": 1}),
        Map({b"version": 1, b"ttl_ms": b"2"}),
        [b"version", 1, b"ttl_ms", 2],
    ):
        with pytest.raises(AssertionError, match="none of its replies"):
            match_declaration(renew, wrong, 3)
