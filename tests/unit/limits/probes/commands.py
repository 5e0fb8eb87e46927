"""Probes of the limits on commands and their arguments."""

import asyncio
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

from resplock import levels, limits
from resplock.acl.users_file import parse_users_file
from resplock.errors import ConfigError
from resplock.node import messages
from resplock.node.requests import reads
from resplock.operations import Bulk, Values, encode_batch, pack_sender
from resplock.raft.configurations import with_tombstones
from resplock.raft.messages import PeerError
from resplock.resp.access import COMMAND_CATALOG, SCRIPT_CALLABLE_COMMANDS
from resplock.resp.commands import find
from resplock.script import dialects
from resplock.script.errors import BudgetExceeded, BuiltinError
from resplock.script.run import Host, Run
from resplock.server.disk.snapshot_download import SnapshotDownload
from resplock.server.reporting.latency_events import LatencyEvents
from resplock.state.components.collections import ELEMENT_BYTES
from tests.unit.limits.probes.harness import (
    Session,
    accepts,
    each,
    fits_entry,
    last_reply,
    lua,
    pieces,
    probe,
    spread,
    succeeds,
    words,
)
from tests.unit.server.fakes import FakeServer, open_write_window


def library(name: str, description: str = "") -> str:
    fields = f"function_name='{name}',description='{description}',callback=function()end"
    return f"FUNCTION LOAD #!lua\tname={name}\nredis.register_function{{{fields}}}"


def script_of_tokens(count: int) -> str:
    return lua("return{" + ("1," * count)[: count - 3] + "}")


def list_of_bytes(size: int) -> str:
    return "RPUSH k " + "x" * (size - ELEMENT_BYTES)


def keeps_scripts(sources: list[str]) -> bool:
    session = Session()
    digests = [session.send(f"SCRIPT LOAD {source}").decode() for source in sources]
    return all(session.send("SCRIPT EXISTS " + " ".join(digests)))


def script_cache_bytes(n: int) -> bool:
    return keeps_scripts([f"--{at:02}{text[4:]}" for at, text in enumerate(pieces(n, 30_000))])


def onclose_clients(n: int) -> bool:
    session = Session()
    accepted = []
    for _ in range(n):
        session.client = session.server.connect()
        accepted.append(session.accepts("LOCK.ACQUIRE k o REQUEST r ONCLOSE RELEASE"))
    return all(accepted)


def values_bytes(n: int) -> bool:
    writes = [f"SET w{at} {value}" for at, value in enumerate(pieces(n))]
    return accepts(*writes, f"MGET {words(len(writes))}")


def hmget_bytes(n: int) -> bool:
    session, (repeats, rest) = Session(), divmod(n, 60_000)
    assert session.accepts(f"HSET h f {'x' * 60_000} rest {'x' * rest}")
    argv = [b"HMGET", b"h", b"missing", b"rest", *[b"f"] * repeats]
    result = reads.evaluate(session.server.engine.table, find(argv).bind(argv, 0), 0)
    return isinstance(result, Values)


def rewritten_bytes(n: int) -> bool:
    sizes = [str(len(piece)) for piece in pieces(n)]
    script = lua("for _,n in ipairs(KEYS) do redis.call('SETRANGE',n,n-1,'x') end", *sizes)
    return Session(levels.FIRST).accepts(script)


def transaction_bytes(n: int) -> bool:
    overhead = len("ECHO") + 2 * limits.TRANSACTION_ARGUMENT_BYTES
    return accepts("MULTI", *[f"ECHO {piece[overhead:]}" for piece in pieces(n)])


def user_bytes(n: int) -> bool:
    session = Session()
    assert session.accepts("ACL SETUSER u " + words(16, "~@" + "x" * 1_000))
    used = len(session.send("ACL LIST")[-1].removeprefix(b"user u "))
    return session.accepts("ACL SETUSER u ~" + "y" * (n - used - len(" ~")))


def is_in_slowlog(line: str) -> bool:
    entries = last_reply("CONFIG SET slowlog-log-slower-than 0", line, "SLOWLOG GET")
    return line.encode().split() in [entry[3] for entry in entries]


def acl_log_entries(n: int) -> bool:
    session = Session()
    for line in each("ACL SETUSER user@", n):  # ACL LOG merges the denials of unknown users
        assert session.accepts(line)
    for line in each("AUTH user@ wrong", n):
        assert not session.accepts(line)
    return len(session.send(f"ACL LOG {n}")) == n


def latency_samples(n: int) -> bool:
    events = LatencyEvents()
    for second in range(n):
        events.record("command", second, 1)
    return len(events.history("command")) == n


def quotes_whole_owner(n: int) -> bool:
    session = Session()
    assert session.accepts("LOCK.ACQUIRE k " + "o" * n)
    [(_, lock)] = session.server.engine.table.locks
    return len(lock.holds[0].owner_for_errors) == n


def inline_bytes(n: int) -> bool:
    client = Session().client
    client.send(b"ECHO ".ljust(n, b"x") + b"\n")
    return isinstance(client.take()[0], bytes)


def reaches_login_check(line: str) -> bool:
    return str(Session(requirepass="secret").send(line)).startswith("NOAUTH")


def admits_clients(n: int) -> bool:
    server = FakeServer(maxclients=limits.CLIENTS_MAX)
    return all(server.connect().open for _ in range(n))


def keeps_connection(data: bytes) -> bool:
    client = Session().client
    client.send(data)
    return client.take() == []


def pipeline_depth(n: int) -> bool:
    session = Session()
    with open_write_window():
        session.client.send(b"INCR k\r\n" * n)
        session.server.loop.run()
    return len(session.server.engine.waiting) == n


def answer_bytes(n: int) -> bool:
    values = pieces(n - 1)  # the last command starts while one byte is left
    return fits_entry(
        *[line for value in [*values, "x"] for line in (f"SET k {value}", "GETDEL k")]
    )


def new_run() -> Run:
    return Run([], [], Host(), dialects.NEWEST)


def peer_accepts(message: messages.NodeMessage) -> bool:
    return succeeds(PeerError, messages.decode, messages.encode(message))


def peer_message_bytes(n: int) -> bool:
    overhead = len(messages.encode(messages.Results(1, [Bulk(bytes(n))]))) - n
    return peer_accepts(messages.Results(1, [Bulk(bytes(n - overhead))]))


def users_file(path: str, revision: int = 1) -> Any:
    text = f"revision {revision}\nuser default off"
    return parse_users_file(path, text, COMMAND_CATALOG, SCRIPT_CALLABLE_COMMANDS)


def users_entry_bytes(n: int) -> bool:
    overhead = len(encode_batch([users_file("p" * 100_000)])) - 100_000
    return succeeds(ConfigError, users_file, "p" * (n - overhead))


def snapshot_part_bytes(n: int) -> bool:
    async def is_one_part(path: Path) -> bool:
        download = SnapshotDownload()
        return (download.read(path, 0), download.read(path, n)) == (bytes(n), b"")

    with tempfile.TemporaryDirectory() as directory:
        path = Path(directory, "snapshot")
        path.write_bytes(bytes(n))
        return asyncio.run(is_one_part(path))


BY_LIMIT: dict[str, Callable[[int], bool]] = {
    # the protocol
    "ARGUMENTS_MAX": lambda n: accepts(f"DEL {words(n - 1)}"),
    "ARGUMENTS_UNAUTHENTICATED_MAX": lambda n: reaches_login_check(f"DEL {words(n - 1)}"),
    "ARGUMENT_BYTES_MAX": lambda n: accepts("SADD k " + "v" * n),
    "ARGUMENT_BYTES_UNAUTHENTICATED_MAX": lambda n: reaches_login_check("ECHO " + "x" * n),
    "CLIENTS_MAX": admits_clients,
    "INLINE_BYTES_MAX": inline_bytes,
    "ARGUMENTS_SKIPPED_MAX": lambda n: keeps_connection(b"*%d\r\n" % n),
    "ARGUMENT_BYTES_SKIPPED_MAX": lambda n: keeps_connection(b"*1\r\n$%d\r\n" % n),
    "COMMAND_BYTES_MAX": lambda n: accepts("SREM k " + " ".join(pieces(n - len("SREMk")))),
    "HEADER_BYTES_MAX": lambda n: keeps_connection(b"*".ljust(n - len("\n"), b"1")),
    "PIPELINE_DEPTH_MAX": pipeline_depth,
    # entries, messages and files
    "ANSWER_BYTES_PER_ENTRY": answer_bytes,
    "APPLY_ERROR_CHARACTERS_MAX": lambda n: peer_accepts(
        messages.ResyncRequest(1, 1, True, messages.ApplyFailure(1, 1, None, "\u00e9" * n, True))
    ),
    "KEYS_PER_ENTRY": lambda n: fits_entry(*each("MSET k v", n)),
    "PEER_COMMANDS_BYTES_MAX": peer_message_bytes,
    "SNAPSHOT_PART_BYTES": snapshot_part_bytes,
    "TOMBSTONES_MAX": lambda n: len(with_tombstones((), *each("n@", n))) == n,
    "USERS_FILE_ENTRY_BYTES_MAX": users_entry_bytes,
    "USERS_FILE_REVISION_MAX": lambda n: succeeds(ConfigError, users_file, "users", n),
    # locks
    "ASYNC_WAITS_PER_CLIENT": lambda n: accepts(
        "HELLO 3 ASYNCWAIT", "LOCK.ACQUIRE k o", *each("LOCK.ACQUIRE k o@ WAIT 9", n)
    ),
    "ACQUIRE_ALL_KEYS_MAX": lambda n: accepts(f"LOCK.MACQUIRE {n} {words(n)} o"),
    "KEEPALIVE_HOLDS_MAX": lambda n: Session(levels.FIRST).accepts(
        *each("LOCK.ACQUIRE k@ o", n), "LOCK.KEEPALIVE o"
    ),
    "LIMIT_MAX": lambda n: accepts(f"LOCK.ACQUIRE k o LIMIT {n}"),
    "LIST_COUNT_MAX": lambda n: accepts(f"LOCK.LIST COUNT {n}"),
    "LIST_EXAMINED_MAX": lambda n: (
        str(last_reply(*each("LOCK.ACQUIRE name@ o", n), "LOCK.LIST")).count("b'name") == n
    ),
    "METADATA_KEY_BYTES_MAX": lambda n: accepts(f"LOCK.ACQUIRE k o META 1 {'f' * n} v"),
    "METADATA_PAIRS_MAX": lambda n: accepts(f"LOCK.ACQUIRE k o META {n} {words(2 * n)}"),
    "METADATA_VALUE_BYTES_MAX": lambda n: accepts("LOCK.ACQUIRE k o META 1 f " + "v" * n),
    "ONCLOSE_CLIENTS_PER_HOLD": onclose_clients,
    "ONCLOSE_HOLDS_PER_CLIENT": lambda n: accepts(*each("LOCK.ACQUIRE k@ o ONCLOSE RELEASE", n)),
    "OWNER_BYTES_MAX": lambda n: accepts("LOCK.ACQUIRE k " + "o" * n),
    "OWNER_QUOTED_BYTES_MAX": quotes_whole_owner,
    "PRIORITY_MAX": lambda n: accepts(f"LOCK.ACQUIRE k o PRIORITY {n}"),
    "PRIORITY_MIN": lambda n: accepts(f"LOCK.ACQUIRE k o PRIORITY {n}"),
    "REASON_BYTES_MAX": lambda n: accepts("LOCK.ACQUIRE k o", "LOCK.BREAK k REASON " + "r" * n),
    "REQUEST_BYTES_MAX": lambda n: accepts("LOCK.ACQUIRE k o REQUEST " + "r" * n),
    "SENDER_FIELD_BYTES_MAX": lambda n: pack_sender(b"x" * n, b"x" * n, "").count(b"x") == 2 * n,
    "TTL_MS_MAX": lambda n: accepts(f"LOCK.ACQUIRE k o TTL {n}"),
    "VERSION_MAX": lambda n: accepts("LOCK.ACQUIRE k o", f"LOCK.RENEW k o SEQUENCE {n}"),
    "WAITERS_LISTED_MAX": lambda n: (
        str(
            last_reply("LOCK.ACQUIRE k o", *each("LOCK.ENQUEUE k rival@", n), "LOCK.GET k WAITERS")
        ).count("rival")
        == n
    ),
    "WAIT_MS_MAX": lambda n: accepts(f"LOCK.ACQUIRE k o WAIT {n}"),
    # keys and collections
    "COLLECTION_BYTES_MAX": lambda n: Session(levels.RELEASE_0_4).accepts(
        *[list_of_bytes(len(piece)) for piece in pieces(n)]
    ),
    "COMBINED_ELEMENTS_MAX": lambda n: accepts(f"SADD a {words(n - 1)}", "SADD b x", "SUNION a b"),
    "DATABASES": lambda n: accepts(f"SELECT {n - 1}"),
    "ELEMENTS_MAX": lambda n: accepts(*spread("SADD k", n), "SMEMBERS k"),
    "EXPIRY_MS_MAX": lambda n: accepts(f"SET k v PX {n}"),
    "HMGET_BYTES_MAX": hmget_bytes,
    "INTEGER_MAX": lambda n: accepts(f"INCRBY k {n}"),
    "KEYS_EXAMINED_MAX": lambda n: accepts(*each("SET k@ v", n), "KEYS *"),
    "KEY_BYTES_MAX": lambda n: accepts(f"SET {'k' * n} v"),
    "LCS_CELLS_MAX": lambda n: accepts("SET a x", "SET b " + "x" * n, "LCS a b"),
    "LONG_KEY_BYTES_MAX": lambda n: accepts(
        *[f"HSET k {at:02} {text[ELEMENT_BYTES + 2 :]}" for at, text in enumerate(pieces(n))]
    ),
    "LONG_KEY_ELEMENTS_MAX": lambda n: accepts(*spread("SADD k", n)),
    "LONG_LIST_BYTES_MAX": lambda n: accepts(*[list_of_bytes(len(piece)) for piece in pieces(n)]),
    "LONG_LIST_ITEMS_MAX": lambda n: accepts(*spread("RPUSH k", n)),
    "PATTERN_BYTES_MAX": lambda n: accepts("PSUBSCRIBE " + "?" * n),
    "SCAN_COUNT_MAX": lambda n: len(last_reply(*each("SET k@ v", n), f"SCAN 0 COUNT {n}")[1]) == n,
    "SCAN_EXAMINED_MAX": lambda n: len(last_reply(*each("SET k@ v", n), "SCAN 0 COUNT 99")[1]) == n,
    "SLOTS": lambda n: accepts(f"CLUSTER COUNTKEYSINSLOT {n - 1}"),
    "SORT_LOOKUPS_MAX": lambda n: accepts(*spread("RPUSH k", n), "SORT_RO k ALPHA BY *"),
    "VALUES_BYTES_MAX": values_bytes,
    # scripts
    "LIBRARIES_MAX": lambda n: accepts(*each(library("f@"), n)),
    "LIBRARY_METADATA_BYTES_MAX": lambda n: accepts(library("f", "d" * (n - 64 - len("f")))),
    "LONG_SCRIPT_SOURCE_BYTES_MAX": lambda n: accepts(lua("-" * n)),
    "LONG_SCRIPT_TOKENS_MAX": lambda n: accepts(script_of_tokens(n)),
    "SCRIPTS_BYTES_MAX": script_cache_bytes,
    "SCRIPTS_MAX": lambda n: keeps_scripts(each("return(@)", n)),
    "SCRIPT_BYTES_MAX": lambda n: accepts(
        lua(" ".join(f"string.rep('x',{len(piece)})" for piece in pieces(n)))
    ),
    "SCRIPT_MESSAGES_MAX": lambda n: accepts(
        lua(f"for i=1,{n} do redis.call('PUBLISH','c','m') end")
    ),
    "SCRIPT_NESTING_MAX": lambda n: accepts(lua("return" + "(" * (n - 2) + "1" + ")" * (n - 2))),
    "SCRIPT_OTHER_KEYS_MAX": lambda n: accepts(lua(f"for i=1,{n} do redis.call('GET',i) end")),
    "LONG_SCRIPT_REPLY_BYTES_MAX": lambda n: accepts(
        lua(
            f"local s=string.rep('x',64000) return {{{'s,' * 18}s:sub(1,{n - 18 * 64_000 - 20 * 16})}}"
        )
    ),
    "SCRIPT_REPLY_BYTES_MAX": lambda n: Session(levels.RELEASE_0_9).accepts(
        lua(f"local s=string.rep('x',50000) return {{s,s,string.rep('x',{n - 100_000 - 4 * 16})}}")
    ),
    "SCRIPT_REPLY_DEPTH_MAX": lambda n: accepts(lua("return" + "{" * n + "}" * n)),
    "SCRIPT_REWRITTEN_BYTES_MAX": rewritten_bytes,
    "SCRIPT_SOURCE_BYTES_MAX": lambda n: Session(levels.RELEASE_0_5).accepts(lua("-" * n)),
    "SCRIPT_STRING_BYTES_MAX": lambda n: accepts(lua(f"string.rep('x',{n})")),
    "SCRIPT_TOKENS_MAX": lambda n: Session(levels.RELEASE_0_5).accepts(script_of_tokens(n)),
    "SCRIPT_VALUES_MAX": lambda n: accepts(lua(f"unpack({{}},1,{n})")),
    "SCRIPT_FRAMES_MAX": lambda n: succeeds(BuiltinError, new_run().enter, n),
    "SCRIPT_STEPS_MAX": lambda n: succeeds(BudgetExceeded, new_run().spend, n),
    # transactions
    "TRANSACTION_BYTES_MAX": transaction_bytes,
    "TRANSACTION_COMMANDS_MAX": lambda n: accepts("MULTI", *each("GET k", n)),
    "TRANSACTION_SLOW_MAX": lambda n: accepts("MULTI", *each("LOCK.KEEPALIVE o", n)),
    "WATCHED_PER_CONNECTION": lambda n: accepts(*spread("WATCH", n)),
    # subscriptions
    "CHANNELS_MAX": lambda n: accepts(*spread("SUBSCRIBE", n)),
    "CHANNEL_BYTES_MAX": lambda n: accepts(f"PUBLISH {'c' * n} m"),
    "OWNERS_WATCHED_MAX": lambda n: accepts("HELLO 3", *spread("LOCK.WATCH", n)),
    "OWNERS_WATCHED_ON_NODE_MAX": lambda n: accepts("HELLO 3", *spread("LOCK.WATCH", n)),
    "PATTERNS_MAX": lambda n: accepts(*spread("PSUBSCRIBE", n)),
    "PATTERN_SUBSCRIPTIONS_MAX": lambda n: accepts(*spread("PSUBSCRIBE", n)),
    "SUBSCRIPTIONS_MAX": lambda n: accepts(*spread("SUBSCRIBE", n)),
    # administration
    "ACL_LOG_ENTRIES_MAX": acl_log_entries,
    "CONFIG_INTEGER_MAX": lambda n: accepts(f"CONFIG SET timeout {n}"),
    "CONFIG_PATTERNS_BYTES_MAX": lambda n: accepts("CONFIG GET " + " ".join(pieces(n, 1_000))),
    "CONFIG_PATTERNS_MAX": lambda n: accepts(f"CONFIG GET {words(n)}"),
    "LATENCY_SAMPLES_MAX": latency_samples,
    "LEADER_PRIORITY_MAX": lambda n: accepts(f"CONFIG SET leader-priority {n}"),
    "MEMORY_LIMIT_BYTES_MAX": lambda n: accepts(f"CONFIG SET maxmemory {n}"),
    "SLOWLOG_ARGUMENTS_MAX": lambda n: is_in_slowlog(f"CONFIG GET {words(n - 2)}"),
    "SLOWLOG_ARGUMENT_BYTES_MAX": lambda n: is_in_slowlog("CONFIG GET " + "x" * n),
    "SLOWLOG_ENTRIES_MAX": lambda n: accepts(f"CONFIG SET slowlog-max-len {n}"),
    "USERS_MAX": lambda n: accepts(*each("ACL SETUSER u@", n)),
    "USER_BYTES_MAX": user_bytes,
    "USER_NAME_BYTES_MAX": lambda n: accepts("ACL SETUSER " + "u" * n),
}

SCALED = {
    "LONG_KEY_BYTES_MAX": 2 << 20,
    "LONG_KEY_ELEMENTS_MAX": 12_000,
    "LONG_LIST_BYTES_MAX": 2 << 20,
    "LONG_LIST_ITEMS_MAX": 12_000,
} | dict.fromkeys(
    (
        *("ASYNC_WAITS_PER_CLIENT", "KEYS_PER_ENTRY"),
        *("CHANNELS_MAX", "CLIENTS_MAX", "COMBINED_ELEMENTS_MAX", "KEEPALIVE_HOLDS_MAX"),
        *("KEYS_EXAMINED_MAX", "LCS_CELLS_MAX", "LIST_EXAMINED_MAX", "ONCLOSE_HOLDS_PER_CLIENT"),
        *("OWNERS_WATCHED_ON_NODE_MAX", "PATTERNS_MAX", "SCAN_EXAMINED_MAX", "SCRIPT_MESSAGES_MAX"),
        *("SCRIPT_OTHER_KEYS_MAX", "SORT_LOOKUPS_MAX", "USERS_MAX", "WAITERS_LISTED_MAX"),
    ),
    20,
)
"""Lower values for the limits that take long to reach, or whose probe would reach another limit first."""

for name, fits in BY_LIMIT.items():
    probe(name, SCALED.get(name))(fits)
