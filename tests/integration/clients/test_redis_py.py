"""Plain redis-py, sync and asyncio, in RESP2 and RESP3."""

import asyncio
import inspect
from collections.abc import AsyncIterator, Iterator
from typing import Any

import pytest
import redis
import redis.asyncio

from tests.framework.fixtures import MakeServer
from tests.framework.process import ServerProcess
from tests.framework.waiting import now_ms
from tests.framework.wire import by_field

PASSWORD = "open sesame"


@pytest.fixture(scope="module")
def guarded(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerProcess]:
    """A server that requires a password."""
    settings = {"RESPLOCK_REQUIREPASS": PASSWORD}
    shared = ServerProcess(tmp_path_factory.mktemp("guarded"), settings=settings)
    try:
        yield shared.start()
        assert shared.terminate() == 0
        shared.assert_clean_log()
    finally:
        shared.discard()


class Program:
    """One of four redis-py configurations: sync or asyncio, RESP2 or RESP3."""

    def __init__(self, module: Any, protocol: int) -> None:
        self.module = module
        self.protocol = protocol
        self.clients: list[Any] = []

    def client(self, server: ServerProcess, **options: Any) -> Any:
        """A client; it is closed when the test ends."""
        made = self.module.Redis(
            host="127.0.0.1", port=server.port, protocol=self.protocol, **options
        )
        self.clients.append(made)
        return made

    def map(self, reply: Any) -> dict[str, Any]:
        """A reply with fields: a dict in RESP3, a flat list in RESP2, and nothing else."""
        assert isinstance(reply, dict if self.protocol == 3 else list), reply
        return by_field(reply)

    def number(self, reply: Any) -> float:
        """A double in RESP3, text in RESP2."""
        assert isinstance(reply, float if self.protocol == 3 else bytes), reply
        return float(reply)

    async def close(self) -> None:
        for client in self.clients:
            await resolve(client.aclose() if hasattr(client, "aclose") else client.close())


async def resolve(value: Any) -> Any:
    """Await the result of an asyncio client; return that of a sync client as it is."""
    return await value if inspect.isawaitable(value) else value


async def call(client: Any, *words: Any) -> Any:
    return await resolve(client.execute_command(*words))


@pytest.fixture(
    params=[
        pytest.param((module, protocol), id=f"{name}-resp{protocol}")
        for name, module in (("sync", redis), ("asyncio", redis.asyncio))
        for protocol in (2, 3)
    ]
)
async def program(request: pytest.FixtureRequest) -> AsyncIterator[Program]:
    made = Program(*request.param)
    yield made
    await made.close()


@pytest.fixture
def key(request: pytest.FixtureRequest) -> str:
    """A lock that no other test touches."""
    return f"lock of {request.node.name}"


async def test_readme_example_acquires_lock(server: ServerProcess) -> None:
    with redis.Redis(port=server.port) as client:
        reply = client.execute_command("LOCK.ACQUIRE", "a", "me")
    assert by_field(reply)["status"] == b"granted"


async def test_oversized_command_fails_without_closing_connection(
    server: ServerProcess, program: Program, key: str
) -> None:
    client = program.client(server, single_connection_client=True)
    connection = await call(client, "CLIENT", "ID")
    keys = [f"{key}{number}" for number in range(1_500)]
    with pytest.raises(program.module.ResponseError, match=r"at most 1024 are allowed.* got 1501"):
        await resolve(client.delete(*keys))
    with pytest.raises(program.module.ResponseError, match=r"at most 1024 are allowed.* got 1501"):
        await resolve(client.mget(keys))
    with pytest.raises(program.module.ResponseError, match=r"at most 1048576 bytes.* got 5000"):
        await resolve(client.set(key, b"x" * 5_000_000))
    assert await call(client, "CLIENT", "ID") == connection


class TestCommands:
    async def test_acquire_excludes_others_until_release(
        self, server: ServerProcess, program: Program, key: str
    ) -> None:
        client, fields = program.client(server), program.map
        granted = fields(await call(client, "LOCK.ACQUIRE", key, "a", "TTL", 30_000))
        version = granted.pop("version")
        assert granted == {"status": b"granted", "ttl_ms": 30_000, "waiters": 0}
        held = fields(await call(client, "LOCK.ACQUIRE", key, "b"))
        assert (held["status"], held["owner"], held["version"]) == (b"held", b"a", version)
        assert 0 < held["ttl_ms"] <= 30_000
        assert held["retry_after_ms"] > 0
        assert program.number(held["backoff_multiplier"]) == 1.5
        assert program.number(held["backoff_jitter"]) == 0.2
        again = fields(await call(client, "LOCK.ACQUIRE", key, "a", "TTL", 1_000))
        assert again["version"] == version
        assert again["ttl_ms"] > 1_000, "the same owner's TTL is never shortened"
        released = fields(await call(client, "LOCK.RELEASE", key, "a", "VERSION", version))
        assert released == {"released": 1, "holds": 0, "promoted": None}
        next_one = fields(await call(client, "LOCK.ACQUIRE", key, "b"))
        assert next_one["version"] > version

    async def test_renew_and_keepalive_extend_locks_and_report_lost_ones(
        self, server: ServerProcess, program: Program, key: str
    ) -> None:
        client, fields = program.client(server), program.map
        owner = f"owner of {key}"
        one = fields(await call(client, "LOCK.ACQUIRE", key, owner))["version"]
        two = fields(await call(client, "LOCK.ACQUIRE", key + "2", owner, "TTL", 0))["version"]
        renewed = fields(await call(client, "LOCK.RENEW", key, owner, "TTL", 5_000))
        assert renewed == {"version": one, "ttl_ms": 5_000}
        assert await call(client, "LOCK.KEEPALIVE", owner, "TTL", 7_000) == 2
        pairs = (key, one, key + "2", two + 1, "never", 1)
        lost = await call(client, "LOCK.KEEPALIVE", owner, "VERSIONS", 3, *pairs)
        assert lost == [f"{key}2".encode(), b"never"]
        assert await call(client, "LOCK.KEEPALIVE", f"nobody of {key}") == 0

    async def test_get_and_check_describe_holder(
        self, server: ServerProcess, program: Program, key: str
    ) -> None:
        client, fields = program.client(server), program.map
        assert await call(client, "LOCK.GET", key) is None
        granted = await call(client, "LOCK.ACQUIRE", key, "me", "META", 2, "pid", 7, "host", b"\0x")
        version = fields(granted)["version"]
        info = fields(await call(client, "LOCK.GET", key, "WAITERS"))
        assert list(info) == [
            "key",
            "owner",
            "mode",
            "version",
            "acquired_at",
            "expires_at",
            "last_modified",
            "ttl_ms",
            "limit",
            "waiter_count",
            "metadata",
            "waiters",
            "holds",
            "user",
            "client_name",
            "address",
        ]
        without = fields(await call(client, "LOCK.GET", key))
        assert [*without] == [name for name in info if name != "waiters"]
        assert info["waiters"] == []
        assert info["key"] == key.encode()
        assert (info["owner"], info["mode"]) == (b"me", b"exclusive")
        assert info["version"] == version
        assert info["expires_at"] == info["acquired_at"] + 30_000
        assert fields(info["metadata"]) == {"pid": b"7", "host": b"\0x"}
        assert await call(client, "LOCK.CHECK", key, version) == 1
        assert await call(client, "LOCK.CHECK", key, version + 1) == 0

    async def test_backoff_has_defaults_and_break_updates_stats(
        self, server: ServerProcess, program: Program, key: str
    ) -> None:
        client, fields = program.client(server), program.map
        free = fields(await call(client, "LOCK.BACKOFF", key))
        assert (free["backoff_initial_ms"], free["backoff_max_ms"]) == (50, 1_000)
        assert program.number(free["backoff_multiplier"]) == 1.5
        version = fields(await call(client, "LOCK.ACQUIRE", key, "me"))["version"]
        before = fields(await call(client, "LOCK.STATS"))
        broken = await call(client, "LOCK.BREAK", key, "VERSION", version, "REASON", "it hangs")
        assert broken == 1
        after = fields(await call(client, "LOCK.STATS"))
        assert after["broken"] == before["broken"] + 1
        assert after["active_locks"] == before["active_locks"] - 1
        assert after["last_version"] >= version
        assert all(isinstance(value, int) for value in after.values())

    async def test_list_pages_through_all_matching_locks(
        self, server: ServerProcess, program: Program, key: str
    ) -> None:
        client, fields = program.client(server), program.map
        names = {f"{key}/{number}".encode() for number in range(25)}
        for name in names:
            await call(client, "LOCK.ACQUIRE", name, key)
        found: list[bytes] = []
        cursor: bytes = b"0"
        while True:
            words = ("LOCK.LIST", "CURSOR", cursor, "OWNER", "lock of *", "COUNT", 10)
            page = await call(client, *words, "MATCH", f"{key.replace('[', '?')}/*")
            cursor, locks = page
            assert len(locks) <= 10
            found += [fields(lock)["key"] for lock in locks]
            if cursor == b"0":
                break
        assert sorted(found) == sorted(names)

    async def test_help_lists_every_command(self, server: ServerProcess, program: Program) -> None:
        lines = await call(program.client(server), "LOCK.HELP")
        first_words = {line.split()[0] for line in lines if not line.startswith(b" ")}
        assert {b"ACQUIRE", b"RELEASE", b"RENEW", b"KEEPALIVE", b"GET", b"LIST"} <= first_words
        assert {b"BACKOFF", b"CHECK", b"BREAK", b"STATS", b"HELP"} <= first_words

    @pytest.mark.parametrize(
        ("words", "error"),
        [
            (("SHARED", "LIMIT", 2), "SHARED and LIMIT are mutually exclusive"),
            (("REENTRANT", "SHARED"), "SHARED and REENTRANT are mutually exclusive"),
            (("LIMIT", 2, "REENTRANT"), "LIMIT and REENTRANT are mutually exclusive"),
            (("LIMIT", 2, "PERMITS", 3), "PERMITS must be at most LIMIT, which is 2, got 3"),
            (("PERMITS", 3), "PERMITS is allowed only after LIMIT n"),
            (("WAIT", -1), "WAIT must be an integer from 0 to 600000 milliseconds"),
        ],
        ids=lambda value: " ".join(map(str, value)) if isinstance(value, tuple) else "",
    )
    async def test_invalid_acquire_options_are_named_in_error(
        self, server: ServerProcess, program: Program, words: tuple[Any, ...], error: str
    ) -> None:
        with pytest.raises(redis.ResponseError, match=error):
            await call(program.client(server), "LOCK.ACQUIRE", "key", "me", *words)

    async def test_redis_py_methods_parse_server_replies(
        self, server: ServerProcess, program: Program, key: str
    ) -> None:
        client = program.client(server, client_name="tester")
        assert await resolve(client.ping()) is True
        assert await resolve(client.echo("hello")) == b"hello"
        assert (await resolve(client.client_info()))["name"] == "tester"
        mine = await resolve(client.client_id())
        listed = await resolve(client.client_list())
        assert str(mine) in {each["id"] for each in listed}
        assert int(await resolve(client.dbsize())) >= 0
        seconds, microseconds = await resolve(client.time())
        assert seconds > 1_700_000_000
        assert 0 <= microseconds < 1_000_000
        info = await resolve(client.info())
        assert info["redis_version"].startswith("7.2.")
        assert (info["role"], info["loading"], info["cluster_enabled"]) == ("master", 0, 0)
        assert (await resolve(client.config_get("databases")))["databases"] == "16"
        assert (await resolve(client.role()))[0] == b"master"
        assert await resolve(client.command_count()) > 20
        assert "lock.acquire" in await resolve(client.command())
        docs = await call(
            client, "COMMAND DOCS", "lock.get"
        )  # as one word, or redis-py parses it as a COMMAND reply
        assert program.map(docs).keys() == {"lock.get"}
        keys = await resolve(client.command_getkeys("LOCK.ACQUIRE", key, "me", "TTL", "5"))
        assert keys in ([key], [key.encode()])  # redis-py decodes them in RESP2 only


class TestErrors:
    @pytest.mark.parametrize(
        ("words", "text"),
        [
            (("LOCK.RELEASE", "free", "me"), "NOTHELD the lock 'free' is not held"),
            (("LOCK.RENEW", "free", "me"), "NOTHELD the lock 'free' is not held"),
            (("LOCK.BREAK", "free"), "NOTHELD the lock 'free' is not held"),
            (
                ("LOCK.RELEASE", "taken", "other"),
                "NOTOWNER the lock 'taken' is held by 'holder' with version ",
            ),
            (("LOCK.RENEW", "taken", "other"), "NOTOWNER the lock 'taken' is held by 'holder'"),
            (("LOCK.RELEASE", "taken", "holder", "VERSION", 1), "STALE the lock 'taken' is held"),
            (("LOCK.RENEW", "taken", "holder", "VERSION", 1), "STALE the lock 'taken' is held"),
            (("LOCK.BREAK", "taken", "VERSION", 1), "STALE the lock 'taken' is held"),
        ],
        ids=lambda value: value if isinstance(value, str) else " ".join(map(str, value)),
    )
    async def test_lock_error_keeps_code_in_message(
        self, server: ServerProcess, program: Program, words: tuple[Any, ...], text: str
    ) -> None:
        client = program.client(server)
        await call(client, "LOCK.ACQUIRE", "taken", "holder", "TTL", 0)
        with pytest.raises(redis.ResponseError) as caught:
            await call(client, *words)
        assert type(caught.value) is redis.ResponseError
        assert str(caught.value).startswith(text)

    async def test_invalid_call_fails_without_closing_connection(
        self, server: ServerProcess, program: Program
    ) -> None:
        client = program.client(server)
        with pytest.raises(redis.ResponseError, match="wrong number of arguments") as caught:
            await call(client, "LOCK.ACQUIRE", "key")
        assert "LOCK.ACQUIRE key owner [TTL ms]" in str(caught.value)
        with pytest.raises(redis.ResponseError, match=r"unknown command 'LOCK\.FLY'"):
            await call(client, "LOCK.FLY", "key")
        with pytest.raises(redis.ResponseError, match=r"TTL .*0 to 86400000"):
            await call(client, "LOCK.ACQUIRE", "key", "me", "TTL", 86_400_001)
        with pytest.raises(redis.ResponseError, match="CURSOR"):
            await call(client, "LOCK.LIST", "CURSOR", "nonsense")
        assert await resolve(client.ping()) is True

    async def test_crlf_in_argument_cannot_inject_reply(
        self, server: ServerProcess, program: Program
    ) -> None:
        client = program.client(server)
        with pytest.raises(redis.ResponseError, match="NOTHELD"):
            await call(client, "LOCK.RELEASE", b"a\r\n+OK\r\n\0", "me")
        assert await resolve(client.echo("in step")) == b"in step"


class TestPipelines:
    async def test_pipeline_replies_keep_command_order(
        self, server: ServerProcess, program: Program, key: str
    ) -> None:
        client, fields = program.client(server), program.map
        async with AsyncPipeline(client) as pipeline:
            for number in range(300):
                pipeline.execute_command("LOCK.ACQUIRE", f"{key}/{number}", "me")
            pipeline.execute_command("LOCK.GET", f"{key}/7")
            pipeline.execute_command("LOCK.RELEASE", f"{key}/7", "me")
            pipeline.execute_command("LOCK.GET", f"{key}/7")
            pipeline.execute_command("PING")
            replies = await resolve(pipeline.execute())
        *granted, info, released, gone, pong = replies
        versions = [fields(each)["version"] for each in granted]
        assert versions == sorted(set(versions))
        assert fields(info)["version"] == versions[7]
        assert fields(released)["released"] == 1
        assert gone is None
        assert pong in (True, b"PONG")

    async def test_error_does_not_abort_rest_of_pipeline(
        self, server: ServerProcess, program: Program, key: str
    ) -> None:
        client, fields = program.client(server), program.map
        async with AsyncPipeline(client) as pipeline:
            pipeline.execute_command("LOCK.ACQUIRE", key, "me")
            pipeline.execute_command("LOCK.RELEASE", key, "not me")
            pipeline.execute_command("LOCK.ACQUIRE", key, "me", "TTL", "soon")
            pipeline.execute_command("LOCK.RELEASE", key, "me")
            first, refused, wrong, last = await resolve(pipeline.execute(raise_on_error=False))
        assert fields(first)["status"] == b"granted"
        assert str(refused).startswith("NOTOWNER ")
        assert isinstance(wrong, redis.ResponseError)
        assert fields(last)["released"] == 1


class AsyncPipeline:
    """`with` or `async with` on a pipeline of either kind of client."""

    def __init__(self, client: Any) -> None:
        self._pipeline = client.pipeline(transaction=False)

    async def __aenter__(self) -> Any:
        return self._pipeline

    async def __aexit__(self, *_: object) -> None:
        await resolve(self._pipeline.reset())


class TestOptions:
    async def test_decode_responses_decodes_lock_replies(
        self, server: ServerProcess, program: Program, key: str
    ) -> None:
        client = program.client(server, decode_responses=True)
        owner = "größe"
        granted = await call(client, "LOCK.ACQUIRE", key, owner)
        info = await call(client, "LOCK.GET", key)
        if program.protocol == 3:
            assert granted["status"] == "granted"
            assert (info["owner"], info["metadata"]) == (owner, {})
        else:
            assert granted[:2] == ["status", "granted"]
            assert info[:4] == ["key", key, "owner", owner]

    async def test_health_check_pings_before_command(
        self, server: ServerProcess, program: Program, key: str
    ) -> None:
        client = program.client(server, health_check_interval=1, single_connection_client=True)
        await call(client, "LOCK.ACQUIRE", key, "me")
        connection = client.connection
        assert connection is not None
        connection.next_health_check = 1e-9  # due long ago
        processed = (await resolve(client.info("stats")))["total_commands_processed"]
        connection.next_health_check = 1e-9
        later = (await resolve(client.info("stats")))["total_commands_processed"]
        assert later - processed == 2, "a PING ahead of the command"

    async def test_client_name_library_and_database_are_set_on_connect(
        self, server: ServerProcess, program: Program, key: str
    ) -> None:
        client = program.client(server, client_name="worker-7", db=3)
        await call(client, "LOCK.ACQUIRE", key, "me")
        info = await resolve(client.client_info())
        assert (info["name"], int(info["db"])) == ("worker-7", 3)
        assert int(info["resp"]) == program.protocol
        assert info["lib-name"].startswith("redis-py")
        assert info["lib-ver"] == redis.__version__
        assert await call(program.client(server), "LOCK.GET", key) is None
        assert await call(program.client(server, db=3), "LOCK.GET", key) is not None
        with pytest.raises(redis.ResponseError, match="DB index is out of range"):
            await resolve(program.client(server, db=16).ping())

    async def test_client_info_counts_bytes_and_commands(
        self, server: ServerProcess, program: Program
    ) -> None:
        client = program.client(server)
        before = await resolve(client.client_info())
        await call(client, "ECHO", "x" * 1000)
        after = await resolve(client.client_info())
        for total, least in {"tot-net-in": 1000, "tot-net-out": 1000, "tot-cmds": 2}.items():
            assert least <= int(after[total]) - int(before[total]) < least + 1000

    async def test_url_selects_database(self, server: ServerProcess, program: Program) -> None:
        url = f"redis://127.0.0.1:{server.port}/2?protocol={program.protocol}"
        client = program.module.from_url(url)
        program.clients.append(client)
        assert int((await resolve(client.client_info()))["db"]) == 2

    async def test_client_reconnects_after_client_kill(
        self, server: ServerProcess, program: Program, key: str
    ) -> None:
        client = program.client(server)
        mine = await resolve(client.client_id())
        assert server.call("CLIENT", "KILL", "ID", mine) == 1
        assert program.map(await call(client, "LOCK.ACQUIRE", key, "me"))["status"] == b"granted"

    async def test_concurrent_acquires_grant_once(self, server: ServerProcess, key: str) -> None:
        async with redis.asyncio.Redis(port=server.port, protocol=3) as client:
            asked = [client.execute_command("LOCK.ACQUIRE", key, f"t{n}") for n in range(100)]
            replies = await asyncio.gather(*asked)
        granted = [reply for reply in replies if reply[b"status"] == b"granted"]
        assert len(granted) == 1
        versions = {reply[b"version"] for reply in replies}
        assert versions == {granted[0][b"version"]}


class TestPassword:
    async def test_correct_password_is_accepted(
        self, guarded: ServerProcess, program: Program, key: str
    ) -> None:
        for options in ({"password": PASSWORD}, {"password": PASSWORD, "username": "default"}):
            client = program.client(guarded, client_name="in", db=1, **options)
            assert program.map(await call(client, "LOCK.ACQUIRE", key, "me"))["version"] > 0
            assert (await resolve(client.client_info()))["user"] == "default"
            await call(client, "LOCK.RELEASE", key, "me")

    async def test_missing_password_raises_authentication_error(
        self, guarded: ServerProcess, program: Program, key: str
    ) -> None:
        client = program.client(guarded, retry=None)
        with pytest.raises(redis.AuthenticationError):
            await call(client, "LOCK.ACQUIRE", key, "me")

    @pytest.mark.parametrize("user", [None, "default", "somebody"])
    async def test_wrong_password_or_user_raises_authentication_error(
        self, guarded: ServerProcess, program: Program, key: str, user: str | None
    ) -> None:
        password = PASSWORD if user == "somebody" else "sesame"
        client = program.client(guarded, username=user, password=password, retry=None)
        with pytest.raises(redis.AuthenticationError, match="invalid username-password pair"):
            await call(client, "LOCK.ACQUIRE", key, "me")

    async def test_default_user_accepts_any_password_if_none_is_set(
        self, server: ServerProcess, program: Program, key: str
    ) -> None:
        client = program.client(server, username="default", password="anything")
        assert program.map(await call(client, "LOCK.ACQUIRE", key, "me"))["version"] > 0


async def test_client_finds_its_lock_after_server_is_killed(
    make_server: MakeServer, program: Program
) -> None:
    server = make_server().start()
    client = program.client(server)
    granted = program.map(await call(client, "LOCK.ACQUIRE", "a", "me", "TTL", 60_000))
    began = now_ms()
    server.restart()
    info = program.map(await call(client, "LOCK.GET", "a"))
    assert (info["owner"], info["version"]) == (b"me", granted["version"])
    assert info["ttl_ms"] > 60_000 - (now_ms() - began)
    again = program.map(await call(client, "LOCK.ACQUIRE", "a", "me"))
    assert again["version"] == granted["version"]
