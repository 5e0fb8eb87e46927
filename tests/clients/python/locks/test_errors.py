"""Errors name their cause, and a failed command leaves no lock or connection behind."""

import signal
import socket
import socketserver
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import hiredis
import pytest
import redis
from redis.backoff import ConstantBackoff

import resplock
from tests.clients.python.fakes import DISCONNECTED, NO_REPLY, After, FakeLock, FakeRuntime, granted
from tests.clients.python.programs import Program
from tests.framework.process import COMMAND, ServerProcess, run
from tests.framework.waiting import DEADLINE_S

OOM = "command not allowed when used memory > 'maxmemory'."


@contextmanager
def stub_server(lock_reply: str, on_hello: Any = lambda: None) -> Iterator[tuple[int, list[bytes]]]:
    """Run a server that gives `lock_reply` to every LOCK command. Yield its port and those commands."""
    received: list[bytes] = []

    class Handler(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            reader = hiredis.Reader()
            while data := self.request.recv(4096):
                reader.feed(data)
                while command := reader.gets():
                    self.request.sendall(self.reply(command[0]).encode() + b"\r\n")

        def reply(self, name: bytes) -> str:
            if name == b"HELLO":
                on_hello()
            if name.startswith(b"LOCK."):
                received.append(name)
                return lock_reply
            return "%1\r\n+proto\r\n:3" if name == b"HELLO" else "+OK"

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield server.server_address[1], received
        finally:
            server.shutdown()


async def test_refused_connection_error_names_address_despite_retries(program: Program) -> None:
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        port = closed.getsockname()[1]
        retry = program.module.retry.Retry(ConstantBackoff(1.0), 3)
        lock = program.lock(program.client(port, retry=retry), "a", retry_timeout=0)
        with pytest.raises(redis.ConnectionError, match=rf"Error 111 .*127\.0\.0\.1:{port}"):
            await lock.acquire(blocking=False)


async def test_timeout_error_names_silent_server(program: Program) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        port = silent.getsockname()[1]
        lock = program.lock(program.client(port), "a", retry_timeout=0)
        with pytest.raises(redis.TimeoutError, match=f"no reply to HELLO from 127.0.0.1:{port} "):
            await lock.locked()


async def test_unknown_command_is_reported_as_not_resplock(program: Program) -> None:
    reply = "-ERR unknown command 'LOCK.ACQUIRE', with args beginning with: 'a' "
    with stub_server(reply) as (port, _):
        lock = program.lock(program.client(port), "a")
        with pytest.raises(redis.ResponseError, match=f":{port} is not a resplock server"):
            await lock.acquire()


async def test_memory_limit_is_reported_without_retry(program: Program) -> None:
    with stub_server(f"-OOM {OOM}") as (port, received):
        lock = program.lock(program.client(port), "a")
        with pytest.raises(redis.OutOfMemoryError, match="has reached its memory limit") as raised:
            await lock.acquire()
    assert f"OOM {OOM}" in str(raised.value)
    assert received == [b"LOCK.ACQUIRE"]


@pytest.mark.e2e
async def test_quota_is_named(program: Program, own_server: ServerProcess) -> None:
    own_server.call("ACL", "SETUSER", "app", "on", ">secret", "~*", "+@all", "max-locks=1")
    client = program.client(own_server.port, username="app", password="secret")
    async with program.lock(client, "a"):
        with pytest.raises(redis.ResponseError, match="is limited to 1 locks"):
            await program.lock(client, "b", retry_timeout=0).acquire()


@pytest.mark.e2e
@pytest.mark.parametrize("login", ["S3cret", "S3cret:wrong"])
async def test_failed_login_without_password_mentions_missing_colon(
    program: Program, server: ServerProcess, login: str, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("DEBUG", "resplock.client")
    client = program.keep(program.module.from_url(f"redis://{login}@127.0.0.1:{server.port}"))
    with pytest.raises(redis.AuthenticationError) as raised:
        await program.lock(client, "a").acquire()
    assert str(raised.value).count("redis://:PASSWORD@host") == (":" not in login)
    assert "S3cret" not in f"{raised.value} {caplog.text}"


@pytest.mark.e2e
@pytest.mark.parametrize(
    "words",
    [
        "run --lock a true",
        "status",
        "history a",
        "backup {file}",
        "migrate --from {url} --to {url} *",
    ],
    ids=lambda words: words.split()[0],
)
def test_commands_mention_missing_colon(server: ServerProcess, tmp_path: Path, words: str) -> None:
    url = f"redis://S3cret@127.0.0.1:{server.port}"
    arguments = words.format(url=url, file=tmp_path / "backup").split()
    done = run(*COMMAND, *arguments, settings={"RESPLOCK_URL": url})
    assert "redis://:PASSWORD@host" in done.errors
    assert "S3cret" not in done.output + done.errors


@pytest.mark.parametrize(
    "earlier", [DISCONNECTED, NO_REPLY, After(10.0, granted())], ids=["lost", "waiting", "granted"]
)
def test_rejected_retry_cancels_earlier_in_doubt_request(earlier: Any) -> None:
    runtime = FakeRuntime(earlier, redis.OutOfMemoryError(OOM), otherwise=1)
    with pytest.raises(redis.OutOfMemoryError):
        FakeLock(runtime).acquire()
    assert runtime.sent[2:] == ["LOCK.CANCEL lock me REQUEST r1"]


def test_ctrl_c_while_connecting_leaves_client_usable() -> None:
    interrupted, greeted = threading.Event(), threading.Event()

    def interrupt(*_: Any) -> None:
        interrupted.set()
        raise KeyboardInterrupt

    def on_hello() -> None:
        if not greeted.is_set():
            greeted.set()
            signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)
            interrupted.wait(DEADLINE_S)

    previous = signal.signal(signal.SIGUSR1, interrupt)
    try:
        with stub_server("_", on_hello) as (port, _), redis.Redis("127.0.0.1", port) as client:
            with pytest.raises(KeyboardInterrupt):
                resplock.Lock(client, "a").locked()
            assert not resplock.Lock(client, "a", retry_timeout=0).locked()
    finally:
        signal.signal(signal.SIGUSR1, previous)


@pytest.mark.e2e
@pytest.mark.parametrize("is_noticed", [False, True])
@pytest.mark.parametrize("form", ["block", "decorator"])
async def test_exception_of_block_is_context_of_lost_lock_error(
    program: Program, r: Any, server: ServerProcess, name: str, is_noticed: bool, form: str
) -> None:
    failure = ValueError("the job failed")

    def job(lock: Any) -> None:
        server.call("LOCK.BREAK", name)
        if is_noticed:
            with pytest.raises(resplock.LockNotOwnedError):
                lock.reacquire()
        raise failure

    async def async_job(lock: Any) -> None:
        server.call("LOCK.BREAK", name)
        if is_noticed:
            with pytest.raises(resplock.LockNotOwnedError):
                await lock.reacquire()
        raise failure

    async def async_decorated() -> None:
        await async_job(resplock.current_lock())

    async def run_job() -> None:
        locked = resplock.locked(r, lambda: name)
        if form == "decorator" and program.is_async:
            await locked(async_decorated)()
        elif form == "decorator":
            locked(lambda: job(resplock.current_lock()))()
        elif program.is_async:
            async with resplock.AsyncLock(r, name) as lock:
                await async_job(lock)
        else:
            with resplock.Lock(r, name) as lock:
                job(lock)

    with pytest.raises(resplock.LockNotOwnedError) as raised:
        await run_job()
    assert raised.value.__context__ is failure


@pytest.mark.parametrize(
    "url", ["redis://n1,redis://n2", "redis://:secret@n1,n2:7379", "redis://n1 n2"]
)
async def test_list_in_one_url_gets_error_that_says_so(
    program: Program, url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*arguments: Any, **options: Any) -> None:
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")

    monkeypatch.setattr(socket, "getaddrinfo", fail)
    lock = program.lock(program.keep(program.module.from_url(url)), "k", retry_timeout=0)
    with pytest.raises(redis.ConnectionError, match=r"looks like a list.*each URL") as raised:
        await lock.locked()
    with pytest.raises(TypeError, match="each URL") as rejected:
        program.lock(url, "k")
    assert "secret" not in f"{raised.value} {rejected.value}"
