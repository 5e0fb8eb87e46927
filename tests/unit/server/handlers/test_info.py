"""CONFIG, INFO and RAFT.SNAPSHOT."""

import re
from pathlib import Path
from types import SimpleNamespace

import pytest

from resplock import limits
from resplock.errors import StorageError
from resplock.raft.entries import SnapshotMeta
from resplock.resp.commands.server_commands import MUTABLE_PARAMETERS
from resplock.server.disk.snapshot_files import snapshot_path
from resplock.server.disk.snapshot_job import SnapshotTaken
from resplock.server.handlers.config import SETTINGS
from resplock.server.handlers.context import Rate
from resplock.server.handlers.info import SECTIONS
from tests.framework.redis_process import RedisProcess
from tests.unit.server.fakes import FakeClient, FakeServer, array, ask_local
from tests.unit.server.monitoring.readings import info_fields


@pytest.fixture
def client(server: FakeServer) -> FakeClient:
    return server.connect()


def test_config_and_info_show_effective_maxclients(server: FakeServer, client: FakeClient) -> None:
    server.clients.maxclients = 77
    assert ask_local(server, client, b"CONFIG", b"GET", b"maxclients") == [b"maxclients", b"77"]
    assert b"maxclients:77\r\n" in ask_local(server, client, b"INFO", b"clients")


@pytest.mark.parametrize(
    "parameters",
    [
        [b"port"] * limits.CONFIG_PATTERNS_MAX,
        [b"*" * 1_024] * (limits.CONFIG_PATTERNS_BYTES_MAX // 1_024),
    ],
)
def test_config_get_accepts_patterns_up_to_limit(
    server: FakeServer, client: FakeClient, parameters: list[bytes]
) -> None:
    assert b"port" in ask_local(server, client, b"CONFIG", b"GET", *parameters)


@pytest.mark.parametrize(
    "parameters",
    [
        [b"port"] * (limits.CONFIG_PATTERNS_MAX + 1),
        [b"*" * 1_024] * (limits.CONFIG_PATTERNS_BYTES_MAX // 1_024) + [b"*"],
    ],
)
def test_config_get_rejects_patterns_beyond_limit(
    server: FakeServer, client: FakeClient, parameters: list[bytes]
) -> None:
    reply = ask_local(server, client, b"CONFIG", b"GET", *parameters)
    assert (
        str(reply)
        == "ERR CONFIG GET accepts at most 64 parameters with a total of at most 4096 bytes"
    )


def test_config_set_changes_mutable_settings(server: FakeServer, client: FakeClient) -> None:
    assert (
        ask_local(server, client, b"CONFIG", b"SET", b"TimeOut", b"7", b"maxclients", b"99")
        == b"OK"
    )
    reply = ask_local(server, client, b"CONFIG", b"GET", b"timeout", b"maxc*")
    assert reply == [b"maxclients", b"99", b"timeout", b"7"]


@pytest.mark.parametrize("name", list(SETTINGS))
def test_config_set_accepts_current_value_of_every_setting(
    server: FakeServer, client: FakeClient, name: str
) -> None:
    [_, value] = ask_local(server, client, b"CONFIG", b"GET", name.encode())
    assert ask_local(server, client, b"CONFIG", b"SET", name.encode(), value) == b"OK"


@pytest.mark.parametrize(
    ("words", "reason"),
    [
        ("timeout -1", "argument must be between 0 and 2147483647 inclusive"),
        ("timeout x", "argument couldn't be parsed into an integer"),
        ("timeout 1_0", "argument couldn't be parsed into an integer"),
        ("timeout " + "9" * 5_000, "argument couldn't be parsed into an integer"),
        ("timeout 5 timeout 6", "duplicate parameter"),
        ("timeout 5 port x", "can't set immutable config"),
        (
            "timeout 5 loglevel loud",
            "argument(s) must be one of the following: debug, verbose, notice, info, warning, error",
        ),
        (
            "notify-keyspace-events XYZ",
            "Invalid event class character. Use 'Ag$lshzxeKEtmdnocaSTIV'.",
        ),
    ],
)
def test_config_set_with_one_invalid_value_changes_nothing(
    server: FakeServer, client: FakeClient, words: str, reason: str
) -> None:
    reply = ask_local(server, client, b"CONFIG", b"SET", *words.encode().split())
    name = words.split()[-2]
    assert str(reply) == f"ERR CONFIG SET failed (possibly related to argument '{name}') - {reason}"
    assert ask_local(server, client, b"CONFIG", b"GET", b"timeout") == [b"timeout", b"0"]


def test_config_set_rejects_unknown_setting(server: FakeServer, client: FakeClient) -> None:
    reply = ask_local(server, client, b"CONFIG", b"SET", b"fl\ny", b"me")
    assert str(reply) == "ERR Unknown option or number of arguments for CONFIG SET - 'fl y'"


def test_mutable_settings_match_command_table() -> None:
    able = {name for name, setting in SETTINGS.items() if setting.prepare is not None}
    assert able == {*MUTABLE_PARAMETERS, "notify-keyspace-events"}


def test_config_resetstat_resets_counters(server: FakeServer, client: FakeClient) -> None:
    server.connect().transport.close()
    ask_local(server, client, b"PING")
    assert ask_local(server, client, b"CONFIG", b"RESETSTAT") == b"OK"
    stats = info_fields(ask_local(server, client, b"INFO", b"stats"))
    assert stats["total_connections_received"] == "0"
    assert stats["total_commands_processed"] == "1"  # CONFIG RESETSTAT itself, or this one


def test_info_counts_acl_denials_by_reason(server: FakeServer, client: FakeClient) -> None:
    client.call(b"AUTH", b"nobody", b"wrong")
    client.take()
    stats = info_fields(ask_local(server, client, b"INFO", b"stats"))
    counts = {
        name: stats[f"acl_access_denied_{name}"] for name in ("auth", "cmd", "key", "channel")
    }
    assert counts == {"auth": "1", "cmd": "0", "key": "0", "channel": "0"}


def test_shutdown_abort_without_shutdown_fails(server: FakeServer, client: FakeClient) -> None:
    assert str(ask_local(server, client, b"SHUTDOWN", b"ABORT")) == "ERR No shutdown in progress."


# --- INFO ----------------------------------------------------------------------------------------


def titles(text: bytes) -> list[str]:
    return [line[2:] for line in text.decode().splitlines() if line.startswith("# ")]


def test_info_returns_requested_sections(server: FakeServer, client: FakeClient) -> None:
    assert titles(ask_local(server, client, b"INFO", b"LOCKS", b"server")) == ["Server", "Locks"]
    assert titles(ask_local(server, client, b"INFO", b"nothing")) == []
    usual = titles(ask_local(server, client, b"INFO"))
    assert {"Server", "Memory", "Raft", "Keyspace"} <= set(usual)
    assert titles(ask_local(server, client, b"INFO", b"default", b"nothing")) == usual
    for every in (b"all", b"everything"):
        assert titles(ask_local(server, client, b"INFO", every)) == list(SECTIONS)


TOOLS_READ = """
redis_version redis_mode os arch_bits process_id run_id tcp_port uptime_in_seconds uptime_in_days
executable config_file hz connected_clients maxclients blocked_clients used_memory used_memory_human
used_memory_rss used_memory_peak used_memory_peak_human total_system_memory maxmemory maxmemory_policy
mem_fragmentation_ratio loading rdb_bgsave_in_progress rdb_last_save_time rdb_last_bgsave_status
rdb_changes_since_last_save aof_enabled aof_rewrite_in_progress aof_last_write_status
total_connections_received total_commands_processed instantaneous_ops_per_sec rejected_connections
expired_keys evicted_keys pubsub_channels pubsub_patterns role connected_slaves master_replid
master_repl_offset used_cpu_sys used_cpu_user cluster_enabled
"""
"""The fields that `redis-cli --stat`, GUIs, exporters and clients read."""


def test_info_has_the_fields_that_tools_read(
    server: FakeServer, client: FakeClient, redis: RedisProcess
) -> None:
    theirs = info_fields(redis.exchange(b"INFO\r\n"))
    ours = info_fields(ask_local(server, client, b"INFO"))
    for name in TOOLS_READ.split():
        assert form(ours[name]) == form(theirs[name]), name


def test_info_omits_statistics_that_are_not_tracked(server: FakeServer, client: FakeClient) -> None:
    client.send(array(b"SET", b"a", b"me") + array(b"GET", b"a"))
    server.settle()
    assert client.take() == [b"OK", b"me"]
    ours = info_fields(ask_local(server, client, b"INFO", b"all"))
    assert not {"keyspace_hits", "keyspace_misses", "cmdstat_set", "cmdstat_get"} & ours.keys()


def test_info_keyspace_counts_keys_with_ttl(server: FakeServer, client: FakeClient) -> None:
    client.send(array(b"SET", b"a", b"me") + array(b"SET", b"b", b"me", b"EX", b"9"))
    client.send(array(b"LOCK.ACQUIRE", b"c", b"me") + array(b"PERSIST", b"c"))
    client.send(array(b"SET", b"d", b"me") + array(b"EXPIRE", b"d", b"9"))
    server.settle()
    client.take()
    server.engine.node.clock_ms = server.engine.table.clock_ms
    assert info_fields(ask_local(server, client, b"INFO", b"keyspace"))["db0"] == (
        "keys=4,expires=2,avg_ttl=9000"
    )


def test_commandstats_counts_failed_and_rejected_calls(
    server: FakeServer, client: FakeClient
) -> None:
    ask_local(server, client, b"CONFIG", b"SET", b"timeout", b"x")
    ask_local(server, client, b"CONFIG", b"SET", b"timeout", b"5")
    ask_local(server, client, b"CONFIG", b"GET")
    stats = info_fields(ask_local(server, client, b"INFO", b"commandstats"))
    assert stats["cmdstat_config|set"].startswith("calls=2,")
    assert stats["cmdstat_config|set"].endswith(",rejected_calls=0,failed_calls=1")
    assert stats["cmdstat_config|get"] == (
        "calls=0,usec=0,usec_per_call=0.00,rejected_calls=1,failed_calls=0"
    )


def form(value: str) -> str:
    """Classify a value as an ID, a number with an optional suffix, or a word."""
    if re.fullmatch("[0-9a-f]{40}", value):
        return "id"
    return re.sub(r"[0-9.]+", "N", value.rstrip("KMG")) if value[:1].isdigit() else "word"


def test_rate_is_mean_since_earlier_sample() -> None:
    rate = Rate(10_000)
    assert rate.per_second(10_500, 50) == 100
    assert rate.per_second(12_000, 300) == 150
    assert rate.per_second(12_001, 300) == 149  # an immediate second poll gives about the same rate
    assert rate.per_second(13_000, 500) == 200
    assert rate.per_second(14_000, 0) == 0  # the counter was reset


# --- snapshots -----------------------------------------------------------------------------------


def test_raft_snapshot_reuses_existing_up_to_date_snapshot(
    server: FakeServer, client: FakeClient, tmp_path: Path
) -> None:
    server.engine.log = SimpleNamespace(snapshot_directory=tmp_path)
    file = snapshot_path(tmp_path, SnapshotMeta(7, 1))
    file.touch()
    server.engine.node.core.applied_index = 7
    client.call(b"RAFT.SNAPSHOT")
    [then] = server.engine.snapshot_waiters
    server.engine.snapshots.last = SnapshotTaken(7, 1, 123, 4)
    then(server.engine.snapshots.last)
    server.loop.run()
    [first] = client.take()
    assert first == [b"index", 7, b"term", 1, b"bytes", 123, b"duration_ms", 4]
    assert ask_local(server, client, b"RAFT.SNAPSHOT") == first
    assert len(server.engine.snapshot_waiters) == 1
    file.unlink()
    client.call(b"RAFT.SNAPSHOT")
    assert len(server.engine.snapshot_waiters) == 2, "somebody has deleted it"
    server.engine.snapshot_waiters[-1](server.engine.snapshots.last)
    server.loop.run()
    client.take()
    file.touch()
    server.engine.node.core.applied_index = 8
    client.call(b"RAFT.SNAPSHOT")
    server.loop.run()
    assert client.take() == []
    assert len(server.engine.snapshot_waiters) == 3


def test_failed_snapshot_returns_error(server: FakeServer, client: FakeClient) -> None:
    for number, command in enumerate((b"RAFT.SNAPSHOT", b"SAVE")):
        client.call(command)
        server.engine.snapshot_waiters[number](StorageError("the disk is gone"))
        server.loop.run()
        assert "failed to take a snapshot: the disk is gone" in str(client.take())
