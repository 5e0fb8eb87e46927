"""SELECT in scripts, and the other script commands of feature level 15, as clients see them."""

from collections.abc import Iterator, Sequence
from typing import Any

import pytest
from structlog.testing import capture_logs

from resplock import levels
from resplock.redis.unsupported import IN_SCRIPTS_SINCE_0_5
from tests.framework.redis_process import RedisProcess
from tests.framework.replies import parse_replies
from tests.unit.server.fakes import FakeClient, FakeServer, array, ask

type Commands = Sequence[str | Sequence[str]]

ACQUIRE = "redis.pcall('SELECT', 0) return redis.call('SET', KEYS[1], ARGV[1], 'NX')"
PCALL = "return redis.pcall(unpack(ARGV))"
READ_IN_2 = "redis.call('SELECT', 2) return redis.call('GET', KEYS[1])"
WRITE_IN_2 = "redis.call('SELECT', 2) return redis.call('SET', KEYS[1], 'new')"
LIBRARY = """#!lua name=databases
redis.register_function('set', function(keys, args)
    if args[1] then redis.call('SELECT', args[1]) end
    return redis.call('INCR', 'k')
end)
redis.register_function{function_name='get', flags={'no-writes'}, callback=function(keys, args)
    if args[1] then redis.call('SELECT', args[1]) end
    return redis.call('GET', 'k')
end}
"""
SHOW_K = ["GET k", "SELECT 0", "GET k", "SELECT 1", "GET k", "SELECT 2", "GET k"]
"""Reads `k` in the client's database, and then in each of the first three."""


@pytest.fixture(autouse=True)
def log() -> Iterator[None]:
    with capture_logs():
        yield


def argv_of(command: str | Sequence[str]) -> list[bytes]:
    return [word.encode() for word in (command.split() if isinstance(command, str) else command)]


def run(server: FakeServer, commands: Commands, client: FakeClient | None = None) -> list[Any]:
    client = client or server.connect()
    return [reply for each in commands for reply in ask(server, client, *argv_of(each))]


def run_on_redis(redis: RedisProcess, commands: Commands) -> list[Any]:
    reset = ["FLUSHALL", "FUNCTION FLUSH", "ACL DELUSER u"]
    data = b"".join(array(*argv_of(each)) for each in (*reset, *commands, "QUIT"))
    # End with QUIT, because Redis 8 may drop its replies when a client closes its side first.
    with redis.connect() as link, link.makefile("rb") as received:
        link.sendall(data)
        replies, whole = parse_replies(received.read())
    assert whole
    return replies[len(reset) : -1]


def pcall(line: str) -> list[str]:
    return ["EVAL", PCALL, "0", *line.split()]


SESSIONS: dict[str, Commands] = {
    "one lock for clients of two databases": [
        ("EVAL", ACQUIRE, "1", "k", "first"),
        "SELECT 1",
        ("EVAL", ACQUIRE, "1", "k", "second"),
    ],
    "the selection ends with the script": [
        "SELECT 1",
        ("EVAL", WRITE_IN_2, "1", "k"),
        ("EVAL", "return redis.call('INCR', KEYS[1])", "1", "k"),
    ],
    "the selection ends with a failed script": [
        ("EVAL", "redis.call('SELECT', 2) redis.call('INCR', 'k') return {err='ERR x'}", "0"),
        pcall("SET k after"),
    ],
    "several selections": [
        ("EVAL", "for i = 0, 2 do redis.call('select', i) redis.call('set', 'k', i) end", "1", "k"),
    ],
    "a failed selection changes nothing": [
        "SELECT 1",
        ("EVAL", "redis.pcall('SELECT', 16) return redis.call('INCR', 'k')", "1", "k"),
    ],
    "no declared keys": ["SELECT 1", pcall("SET k v"), ("EVAL_RO", PCALL, "0", "GET", "k")],
    "read-only scripts": [
        ("EVAL", WRITE_IN_2, "1", "k"),
        ("EVAL_RO", READ_IN_2, "1", "k"),
        ("EVAL", "#!lua flags=no-writes\n" + READ_IN_2, "1", "k"),
        ("EVAL_RO", PCALL, "0", "MOVE", "k", "1"),
    ],
    "functions": [
        ("FUNCTION", "LOAD", LIBRARY),
        *("SELECT 1", "FCALL set 0", "FCALL set 0 2", "FCALL set 1 k 2"),
        *("FCALL_RO get 0", "FCALL_RO get 0 2", "FCALL_RO get 1 k 0"),
    ],
    "transactions": [
        *("MULTI", "SELECT 1"),
        ("EVAL", WRITE_IN_2, "1", "k"),
        *("INCR k", pcall("INCR k"), "EXEC"),
    ],
    "WATCH sees a write in the selected database": [
        *("SELECT 2", "WATCH k", "SELECT 0"),
        *(("EVAL", WRITE_IN_2, "1", "k"), "MULTI", "SET k v", "EXEC"),
    ],
    "WATCH ignores the declared key": [
        *("WATCH k", ("EVAL", WRITE_IN_2, "1", "k"), "MULTI", "SET k v", "EXEC"),
    ],
    "SELECT arguments": [
        pcall(f"SELECT {each}") for each in ("15", "16", "-1", "x", "01", "1.5", "", "1 2")
    ],
    "PING and ECHO": [
        pcall(each) for each in ("ping", "PING a", "PING a b", "ECHO a", "ECHO", "ECHO a b")
    ],
    "DBSIZE": [
        *("MSET a 1 b 2", pcall("DBSIZE"), pcall("DBSIZE x"), "SELECT 1", pcall("DBSIZE")),
        ("EVAL", "redis.call('SELECT', 0) redis.call('DEL', 'a') return redis.call('DBSIZE')", "0"),
    ],
    "MOVE": [
        *("SET k v", "HSET h f v", pcall("MOVE k 0"), pcall("MOVE k 16"), pcall("MOVE k 2")),
        *("SET k w", pcall("MOVE k 2"), pcall("MOVE h 1"), "SELECT 1", "HGETALL h"),
    ],
    "LCS": [
        "MSET a ohmytext b mynewtext",
        *[pcall(f"LCS a b {each}") for each in ("", "LEN", "IDX", "IDX WITHMATCHLEN", "LEN IDX")],
        *(pcall("LCS a b IDX MINMATCHLEN 4"), pcall("LCS a missing")),
    ],
}


@pytest.mark.parametrize("name", SESSIONS)
def test_script_database_scenarios_match_real_redis(redis: RedisProcess, name: str) -> None:
    commands = [*SESSIONS[name], *SHOW_K]
    ours, theirs = run(FakeServer(), commands), run_on_redis(redis, commands)
    assert list(map(repr, ours)) == list(map(repr, theirs))


@pytest.mark.parametrize(
    "rules",
    [
        "+@all",
        "+@all -select",
        "+@all -@connection",
        "+@all -@fast +select",
        "+eval",
        "+eval +select|1",
        "+eval +@connection",
        "+eval +@keyspace +@string",
        "+eval +@read",
        "+eval (+select +echo)",
    ],
)
def test_script_command_permissions_match_real_redis(redis: RedisProcess, rules: str) -> None:
    """The user is created below level 15, so it is stored as 0.3.0 and 0.4.0 store it."""
    create = f"ACL SETUSER u on nopass ~a* {rules}"
    lines = ("SELECT 0", "SELECT 1", "PING", "ECHO a", "DBSIZE", "MOVE a 1", "MOVE b 1", "LCS a a")
    calls = ["AUTH u x", *map(pcall, lines)]
    server = FakeServer(levels.RELEASE_0_4)
    assert run(server, [create]) == [b"OK"]
    server.engine.table.raise_level(levels.NEWEST)

    def verdicts(replies: list[Any]) -> list[Any]:
        """Redis 7.0 words its denials differently."""
        return ["denied" if isinstance(each, Exception) else each for each in replies]

    assert verdicts(run(server, calls)) == verdicts(run_on_redis(redis, [create, *calls])[1:])


def test_denied_select_error_names_user_and_command() -> None:
    *_, denied = run(FakeServer(), ["ACL SETUSER u on nopass +eval", "AUTH u x", pcall("SELECT 1")])
    assert str(denied) == (
        "ERR ACL failure in script: User u has no permissions to run the 'select' command"
    )


def test_stored_user_omits_script_commands_added_in_level_15() -> None:
    server = FakeServer()
    run(server, ["ACL SETUSER u +get +move +select +ping +echo +dbsize"])
    assert server.engine.table.users.get(b"u").selectors[0].script_commands == (b"GET", b"MOVE")


def test_max_commands_exempts_script_on_held_lock_in_selected_database() -> None:
    server = FakeServer()
    client = server.connect()
    run(server, ["SELECT 2", "SET k v", "ACL SETUSER u on nopass +@all ~* max-commands=1"])
    run(server, ["AUTH u x", "PING"], client)
    spared, rejected = run(server, [("EVAL", READ_IN_2, "1", key) for key in "kx"], client)
    assert spared == b"v"
    assert str(rejected).startswith("BUSY ")


def test_below_level_15_scripts_behave_as_in_0_4() -> None:
    commands = ["SELECT 1", ("EVAL", ACQUIRE, "1", "k", "declared"), pcall("SET k undeclared")]
    replies = run(FakeServer(levels.RELEASE_0_4), [*commands, *SHOW_K])
    assert replies[3::2] == [b"declared", b"undeclared", b"declared", None]


@pytest.mark.parametrize("level", [levels.FIRST, levels.RELEASE_0_3, levels.RELEASE_0_4])
@pytest.mark.parametrize("name", [name.decode() for name in IN_SCRIPTS_SINCE_0_5])
def test_below_level_15_scripts_cannot_call_newer_commands(name: str, level: int) -> None:
    server = FakeServer(level)
    seen_by_script = ("EVAL", f"return redis.pcall('{name}').err", "0")
    assert run(server, [seen_by_script]) == [b"ERR This Redis command is not allowed from script"]
