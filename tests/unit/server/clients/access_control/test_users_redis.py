"""ACL rules give the same verdicts as in a real Redis."""

from collections.abc import Iterator
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from structlog.testing import capture_logs

from tests.framework.redis_process import RedisProcess
from tests.framework.replies import parse_replies
from tests.unit.server.fakes import FakeServer, array


@pytest.fixture(autouse=True)
def log() -> Iterator[None]:
    with capture_logs():
        yield


COMMANDS = [
    *(b"get", b"set", b"del", b"mget", b"eval", b"client", b"client|id", b"config", b"config|get"),
    *(
        b"select",
        b"select|1",
        b"client|kill",
        b"publish",
        b"ping",
        b"hset",
        b"nosuch",
        b"client|nosuch",
    ),
    *(b"client|id|x", b"get|", b"client|", b"acl|whoami", b"xadd", b"CLIENT|ID", b"exec"),
]
CATEGORIES = [
    *(
        b"@read",
        b"@write",
        b"@admin",
        b"@string",
        b"@fast",
        b"@slow",
        b"@connection",
        b"@dangerous",
    ),
    *(b"@scripting", b"@keyspace", b"@pubsub", b"@stream", b"@nosuch", b"@all", b"@hash", b"@ALL"),
]
SELECTOR_WORDS = [
    *(b"~*", b"~a*", b"~b", b"%R~a*", b"%W~a*", b"%RW~b*", b"%rw~c", b"%X~a", b"~", b"allkeys"),
    *(
        b"resetkeys",
        b"&*",
        b"&a*",
        b"&b",
        b"allchannels",
        b"resetchannels",
        b"allcommands",
        b"nocommands",
    ),
    *(sign + name for sign in (b"+", b"-") for name in (*COMMANDS, *CATEGORIES)),
]
HASH = b"2c26b46b68ffc68ff99b453c1d30413413422d706483bfa0f98a5e886266e7ae"  # of foo
USER_WORDS = [
    *(
        b"on",
        b"off",
        b"ON",
        b"nopass",
        b">foo",
        b"<foo",
        b"#" + HASH,
        b"!" + HASH,
        b"#x",
        b">",
        b"reset",
    ),
    *(b"resetpass", b"clearselectors", b"nosuch", b"", b"sanitize-payload", b")", b"()"),
]
SELECTORS = st.lists(st.sampled_from(SELECTOR_WORDS), min_size=1, max_size=4).map(
    lambda words: b"(" + b" ".join(words) + b")"
)
RULES = st.lists(
    st.one_of(st.sampled_from(SELECTOR_WORDS), st.sampled_from(USER_WORDS), SELECTORS),
    max_size=8,
)
CALLS = [
    *(
        b"GET a",
        b"GET abc",
        b"GET b",
        b"SET a 1",
        b"SET b 1 GET",
        b"DEL a b",
        b"MGET a abc",
        b"PING",
    ),
    *(
        b"EVAL x 1 a",
        b"EVAL x 2 a b",
        b"EVAL x 9 a",
        b"CLIENT ID",
        b"CLIENT KILL x",
        b"CONFIG GET x",
    ),
    *(
        b"CONFIG SET x y",
        b"SELECT 0",
        b"SELECT 1",
        b"PUBLISH a x",
        b"PUBLISH b x",
        b"SUBSCRIBE a b",
    ),
    *(
        b"PSUBSCRIBE a*",
        b"PSUBSCRIBE *",
        b"SSUBSCRIBE a",
        b"HSET a f v",
        b"HGETALL abc",
        b"RENAME a b",
    ),
    *(
        b"COPY a b",
        b"EXISTS a",
        b"TYPE b",
        b"AUTH x",
        b"ACL WHOAMI",
        b"INCR a",
        b"EXPIRE a 1",
        b"TTL a",
    ),
    *(
        b"GETDEL a",
        b"APPEND a x",
        b"STRLEN a",
        b"OBJECT ENCODING a",
        b"NOSUCH",
        b"GET",
        b"MULTI",
        b"EXEC",
    ),
    *(
        b"LPOP a",
        b"RPUSH a x",
        b"ZADD a 1 m",
        b"ZRANGE a 0 1",
        b"INFO",
        b"KEYS *",
        b"SCAN 0",
        b"WATCH a b",
    ),
]


def verdict(reply: Any) -> Any:
    """Reduce a reply to its verdict, because Redis 7.0 and 7.2 word their denials differently."""
    if not isinstance(reply, bytes) or reply == b"OK":
        return str(reply)
    return next(
        (
            kind
            for kind in (b"command", b"key", b"channel")
            if b"'" + b" " + kind in reply or reply.endswith(kind)
        ),
        reply,
    )


def our_replies(calls: list[list[bytes]]) -> list[Any]:
    server = FakeServer()
    client = server.connect()
    for call in calls:
        client.call(*call)
        server.settle()
    return client.take()


@given(st.lists(RULES, min_size=1, max_size=3), st.lists(st.sampled_from(CALLS), max_size=12))
def test_random_acl_rules_give_same_verdicts_as_real_redis(
    redis: RedisProcess, changes: list[list[bytes]], tried: list[bytes]
) -> None:
    calls = [[b"ACL", b"SETUSER", b"u", *rules] for rules in changes]
    calls += [[b"ACL", b"DRYRUN", b"u", *each.split()] for each in tried]
    calls.append([b"ACL", b"GETUSER", b"u"])
    calls.append([b"ACL", b"DELUSER", b"u"])
    theirs, whole = parse_replies(redis.exchange(b"".join(array(*call) for call in calls)))
    assert whole
    for call, our, their in zip(calls, our_replies(calls), theirs, strict=True):
        if call[1] != b"GETUSER":
            assert verdict(our) == verdict(their), call
            continue
        if their is None:
            assert our is None
            continue
        ours_by_name = dict(zip(our[::2], our[1::2], strict=True))
        theirs_by_name = dict(zip(their[::2], their[1::2], strict=True))
        for name in (b"passwords", b"keys", b"channels"):
            assert ours_by_name[name] == theirs_by_name[name]


def test_acl_rules_accept_every_redis_command_name(redis: RedisProcess) -> None:
    """Rules copied from a Redis server may name commands that resplock does not support."""
    categories, _ = parse_replies(redis.exchange(array(b"ACL", b"CAT")))
    asked = b"".join(array(b"ACL", b"CAT", each) for each in categories[0])
    found, _ = parse_replies(redis.exchange(asked))
    names = sorted({name for of_category in found for name in of_category})
    assert {b"lolwut", b"xgroup|create", b"client|caching"} <= set(names)
    rules = [sign + name for name in names for sign in (b"+", b"-")]
    assert our_replies([[b"ACL", b"SETUSER", b"u", *rules]]) == [b"OK"]


NEWER_NAMES = {
    "Redis 8.8": """
        @array arcount ardel ardelrange arget argetrange argrep arinfo arinsert arlastitems arlen armget
        armset arnext arop arring arscan arseek arset client|no-touch client|setinfo cluster|migration
        cluster|myshardid cluster|slot-stats cluster|syncslots delex digest hexpire hexpireat hexpiretime
        hgetdel hgetex hotkeys hotkeys|get hotkeys|help hotkeys|reset hotkeys|start hotkeys|stop hpersist
        hpexpire hpexpireat hpexpiretime hpttl hsetex httl increx msetex trimslots vadd vcard vdim vemb
        vgetattr vinfo vismember vlinks vrandmember vrange vrem vsetattr vsim waitaof xackdel xcfgset xdelex
        xidmprecord xnack
    """,
    "Valkey 9.1": """
        client|capa client|import-source client|no-touch client|setinfo clusterscan
        cluster|cancelslotmigrations cluster|flushslot cluster|getslotmigrations cluster|migrateslots
        cluster|myshardid cluster|slot-stats cluster|syncslots commandlog commandlog|get commandlog|help
        commandlog|len commandlog|reset delifeq hexpire hexpireat hexpiretime hgetdel hgetex hpersist
        hpexpire hpexpireat hpexpiretime hpttl hsetex httl msetex script|show waitaof
    """,
    "Sentinel": "sentinel|failover sentinel|monitor sentinel|primaries",
    "modules": "@bloom @json @search @timeseries bf.add FT.SEARCH ft._list ft.config|get json.get ts.add",
}
"""Names that Redis 7.0 lacks. Those of the two servers come from their COMMAND and ACL CAT replies."""


@pytest.mark.parametrize("source", NEWER_NAMES)
def test_acl_rules_accept_command_names_of_newer_servers(source: str) -> None:
    rules = [sign + name for name in NEWER_NAMES[source].encode().split() for sign in (b"+", b"-")]
    assert our_replies([[b"ACL", b"SETUSER", b"u", *rules]]) == [b"OK"]


def test_valkey_database_rules_are_accepted_only_if_they_restrict_nothing() -> None:
    accepted, *rejected = our_replies(
        [[b"ACL", b"SETUSER", b"u", rule] for rule in (b"alldbs", b"db=0,1", b"resetdbs")]
    )
    assert accepted == b"OK"
    for error in rejected:
        assert str(error).endswith("Restricting a user to some databases is not supported")
