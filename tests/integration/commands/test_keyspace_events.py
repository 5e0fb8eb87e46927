"""The keyspace events of every write command, compared with those of a real Redis."""

import shlex
from collections.abc import Iterator
from contextlib import closing, suppress

import pytest
import redis

from resplock.resp.events import COMMAND_EVENTS, EVENT_TYPES
from resplock.state.redis.native_hashes import ACQUIRE_SCRIPT, RELEASE_SCRIPT
from tests.framework.process import ServerProcess
from tests.framework.redis_process import RedisProcess

FIXTURE = (
    "SET s 1; SET t 1 EX 900; HSET h f 1 g 2; SADD a x y; SADD b y; ZADD z 0 x 0 y; RPUSH l 1 2"
)
COMMANDS = """
    SET n 1; SET n 1 NX PX 9000; SET s 1; SET s 2 NX; SET s 2 XX EX 9; SET t 2 KEEPTTL; SET n 2 KEEPTTL
    SET n 1 EXAT 9999999999; SET s 2 GET; SET h 1; SETNX n 1; SETEX n 9 1; PSETEX s 9000 1; GETSET s 2
    MSET s 1 n 2; MSETNX n 1 m 2; MSETNX n 1 s 2; INCR s; DECR n; INCRBY s 0; DECRBY s 2; INCR h
    INCRBYFLOAT s 0.5; APPEND s x; APPEND s ""; SETRANGE s 1 x; SETRANGE s 1 ""
    DEL s; DEL n; DEL h a z l; UNLINK s t; GETDEL s; GETEX s; GETEX s EX 9; GETEX s PERSIST; GETEX t PERSIST
    GETEX s EXAT 1; EXPIRE s 9; PEXPIRE h 9000; EXPIRE t 9 NX; EXPIRE s 0; EXPIREAT l 1; EXPIRE n 9
    PEXPIREAT s 9999999999999; PERSIST s; PERSIST t
    RENAME s n; RENAME h s; RENAME s s; RENAMENX s t; RENAMENX l n; COPY s n; COPY h s REPLACE; COPY s t
    COPY s s DB 1; MOVE s 1; RESTORE n 0 <s>; RESTORE s 9000 <h> REPLACE; RESTORE s 0 <s>
    HSET n f 1; HSET h f 1; HMSET h e 1; HSETNX h f 2; HSETNX h e 2; HINCRBY h f 1; HINCRBYFLOAT h f 0.5
    HDEL h f; HDEL h f g; HDEL h e
    SADD a x; SADD a w; SREM a x; SREM b y; SPOP a; SPOP a 2; SPOP a 0; SMOVE a b x; SMOVE a b y; SMOVE b n y
    SMOVE a a x; SUNIONSTORE n a b; SINTERSTORE s a b; SDIFFSTORE n a b; SDIFFSTORE s b a; SDIFFSTORE n b a
    ZADD z 1 x; ZADD z 0 x; ZADD z INCR 1 x; ZINCRBY z 1 w; ZREM z x; ZREM z x y; ZPOPMIN z; ZPOPMAX z 2
    ZREMRANGEBYSCORE z 0 0; ZREMRANGEBYSCORE z 1 2; ZREMRANGEBYRANK z 0 0; ZREMRANGEBYLEX z - [x
    ZMPOP 2 n z MAX; BZPOPMIN z 1; BZPOPMAX z 1; BZMPOP 1 1 z MIN COUNT 2; ZUNIONSTORE n 2 z a
    ZINTERSTORE s 2 z a; ZDIFFSTORE n 2 z b; ZDIFFSTORE s 2 z a; ZRANGESTORE n z 0 0; ZRANGESTORE s z 5 6
    LPUSH n 1 2; RPUSH l 1; LPUSHX n 1; RPUSHX l 1; LPOP l; RPOP l 2; LPOP l 0; LSET l 0 1
    LINSERT l AFTER 1 3; LINSERT l AFTER 9 3
    LREM l 0 1; LREM l 0 9; LTRIM l 0 -1; LTRIM l 1 0; LTRIM n 0 0; RPOPLPUSH l n
    LMOVE l l LEFT RIGHT; LMPOP 1 l LEFT COUNT 2; BLPOP l 1; BRPOP l 1; BLMPOP 1 1 l RIGHT
    BLMOVE l n LEFT RIGHT 1; BRPOPLPUSH l n 1; SORT l STORE n; SORT n STORE s
    EVAL "redis.call('set', KEYS[1], 1, 'px', 9000) redis.call('del', KEYS[1])" 1 n
    EVAL <acquire> 1 n 9000 me; EVAL <acquire> 1 h 9000 f; EVAL <release> 3 h c n 0 9000 g PUBLISH 9000
    EVAL <acquire> 1 n 9000 me & EVAL <release> 3 n c m 0 9000 me PUBLISH 9000
    RESTORE n 1 <s> ABSTTL; RESTORE s 1 <s> ABSTTL; RESTORE h 1 <s> ABSTTL REPLACE
    RESTORE n 1 <h> ABSTTL; RESTORE s 1 <h> ABSTTL; RESTORE s 1 <h> ABSTTL REPLACE
    MULTI & SET n 1 & LPOP l 2 & EXEC
"""
"""Each runs on the keys of FIXTURE. `<s>` and `<h>` are the payloads of those keys."""
type Events = list[tuple[str, str]]


@pytest.fixture
def real() -> Iterator[redis.Redis]:
    process = RedisProcess("notify-keyspace-events AKE")
    with redis.Redis(unix_socket_path=process.socket_path) as client:
        yield client
    process.stop()


def events_by_command(client: redis.Redis) -> dict[str, Events]:
    """Return the channels and messages that each command causes, except resplock's lock events."""
    words: dict[str, object] = {"<acquire>": ACQUIRE_SCRIPT, "<release>": RELEASE_SCRIPT}
    found = {}
    with client.pubsub() as pubsub, closing(client.client()) as one:
        one.response_callbacks.clear()
        pubsub.psubscribe("__key*")
        assert pubsub.get_message(timeout=20)

        def run(lines: list[str]) -> Events:
            for line in lines:
                with suppress(redis.ResponseError):
                    one.execute_command(*[words.get(each, each) for each in shlex.split(line)])
            one.publish("__key-end", "")
            events = []
            while (message := pubsub.get_message(timeout=20))["channel"] != b"__key-end":
                channel, data = message["channel"].decode(), message["data"].decode()
                if {data, channel.partition(":")[2]}.isdisjoint(EVENT_TYPES):
                    events.append((channel, data))
            return events

        for command in filter(None, map(str.strip, COMMANDS.replace("\n", ";").split(";"))):
            run(["FLUSHALL", *FIXTURE.split(";")])
            words |= {"<s>": one.dump("s"), "<h>": one.dump("h")}
            found[command] = run(command.split("&"))
    return found


def test_commands_cause_the_same_events_as_in_redis(
    own_server: ServerProcess, real: redis.Redis
) -> None:
    expected = events_by_command(real)
    for command, events in expected.items():
        # The documented difference: `del` follows every removal of a key.
        if events and command.startswith(("RENAME", "MOVE")):
            key = command.split()[1]
            events += [(f"__keyspace@0__:{key}", "del"), ("__keyevent@0__:del", key)]
    with redis.Redis(port=own_server.port) as client:
        assert events_by_command(client) == expected
    kinds = {data for events in expected.values() for _, data in events[::2]}
    assert kinds == {"del", *COMMAND_EVENTS}
