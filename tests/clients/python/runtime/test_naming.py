"""Locks name their connections PROGRAM@HOST, unless the application has named them."""

import socket
import sys
from pathlib import Path
from typing import Any

import pytest
import redis

from resplock.client.runtime import naming
from tests import ROOT
from tests.clients.python.cluster_clients import CONNECT, Connect
from tests.clients.python.programs import Program, maybe_await
from tests.framework.cluster import Cluster
from tests.framework.process import COMMAND, ServerProcess, run
from tests.framework.proxy import proxy
from tests.framework.wire import by_field

pytestmark = pytest.mark.e2e

DEFAULT = naming.default_name()
HOST = socket.gethostname()
PRINT_HOLDER = """
import os, redis, resplock
client = redis.Redis(port=int(os.environ["PORT"]), decode_responses=True)
def print_holder():
    with resplock.Lock(client, os.environ["LOCK"]) as lock:
        print(lock.info()["client_name"], flush=True)
print_holder()
"""


def holder_name(server: Any, name: str) -> str | None:
    found = by_field(server.call("LOCK.GET", name))["client_name"]
    return found and found.decode()


def denials(server: ServerProcess, user: str) -> dict[str, int]:
    """Return how often each command that is related to names was denied to `user`."""
    with redis.Redis(port=server.port, decode_responses=True) as client:
        return {
            each["object"]: each["count"]
            for each in client.acl_log(128)
            if each["username"] == user and each["object"].endswith(("name", "hello"))
        }


@pytest.mark.parametrize("protocol", [2, 3])
async def test_holder_has_default_name_and_protocol_is_kept(
    program: Program, server: ServerProcess, name: str, protocol: int
) -> None:
    client = program.client(server.port, protocol=protocol)
    async with program.lock(client, name) as lock:
        assert holder_name(server, name) == DEFAULT
        await lock.reacquire()
        assert holder_name(server, name) == DEFAULT
        reply = await maybe_await(client.execute_command("LOCK.GET", name))
        assert type(reply) is (dict if protocol == 3 else list)
    assert not client.connection_pool.connection_kwargs.get("client_name")


@pytest.mark.parametrize("connect", CONNECT)
async def test_every_client_type_has_default_name(
    program: Program, cluster: Cluster, name: str, connect: Connect
) -> None:
    async with program.lock(connect(program, cluster), name):
        assert holder_name(cluster.leader(), name) == DEFAULT


async def test_waiter_has_default_name_after_handoff(
    program: Program, r: Any, server: ServerProcess, name: str
) -> None:
    server.call("LOCK.ACQUIRE", name, "other", "TTL", 300)
    async with program.lock(r, name):
        assert holder_name(server, name) == DEFAULT


async def test_reconnected_connection_is_named_again(
    program: Program, r: Any, server: ServerProcess, name: str
) -> None:
    for _ in range(2):
        async with program.lock(r, name):
            assert holder_name(server, name) == DEFAULT
        await maybe_await(r.connection_pool.disconnect())


@pytest.mark.parametrize("source", ["argument", "url", "connect_hook"])
async def test_configured_name_is_kept(
    program: Program, server: ServerProcess, name: str, source: str
) -> None:
    def hook(connection: Any) -> None:
        connection.on_connect()
        connection.send_command("CLIENT", "SETNAME", "billing")
        connection.read_response()

    async def async_hook(connection: Any) -> None:
        await connection.on_connect()
        await connection.send_command("CLIENT", "SETNAME", "billing")
        await connection.read_response()

    query, options = {
        "argument": ("", {"client_name": "billing"}),
        "url": ("?client_name=billing", {}),
        "connect_hook": ("", {"redis_connect_func": async_hook if program.is_async else hook}),
    }[source]
    url = f"redis://127.0.0.1:{server.port}{query}"
    client = program.module.Redis.from_url(url, **options)
    server.call("LOCK.ACQUIRE", f"{name}/awaited", "other", "TTL", 300)
    async with program.lock(program.keep(client), name), program.lock(client, f"{name}/awaited"):
        assert holder_name(server, name) == holder_name(server, f"{name}/awaited") == "billing"


async def test_user_without_client_commands_is_named_without_denial(
    program: Program, own_server: ServerProcess, name: str
) -> None:
    user = "locks"
    own_server.call("ACL", "SETUSER", user, "on", ">secret", "~*", "+@lock")
    for _ in range(3):
        client = program.client(own_server.port, username=user, password="secret")
        await maybe_await(client.execute_command("LOCK.GET", name))  # opens a pooled connection
        async with program.lock(client, name):
            assert holder_name(own_server, name) == DEFAULT
    assert denials(own_server, user) == {}


async def test_connection_is_named_once(program: Program, server: ServerProcess, name: str) -> None:
    requests: list[bytes] = []
    with proxy(server.port, requests.append) as port:
        client = program.client(port)
        for _ in range(5):
            async with program.lock(client, name):
                pass
    sent = b"".join(requests)
    assert [sent.count(each) for each in (b"GETNAME", b"SETNAME", b"LOCK.ACQUIRE")] == [0, 1, 5]


async def test_error_reply_to_naming_does_not_fail_lock(
    program: Program, server: ServerProcess, name: str
) -> None:
    with proxy(server.port, lambda sent: b"-ERR no\r\n" if b"SETNAME" in sent else None) as port:
        async with program.lock(program.client(port), name):
            assert holder_name(server, name) is None


@pytest.mark.parametrize(
    ("file", "arguments", "expected"),
    [
        ("jobs/importer.py", ["jobs/importer.py", "--password=secret"], "importer.py"),
        ("bin/gunicorn", ["bin/gunicorn"], "gunicorn"),
        ("my job é.py", ["my job é.py"], "my_job__.py"),
        ("shop/worker.py", ["-m", "shop.worker"], "shop.worker"),
        ("shop/__main__.py", ["-m", "shop"], "shop"),
        ("shop/__main__.py", ["shop/"], "shop"),
        ("shop/__main__.py", ["shop/__main__.py"], "shop"),
        ("unused", ["-c", PRINT_HOLDER], Path(sys.executable).name),
        ("x" * 100, ["x" * 100], "x" * 100),
    ],
    ids=["script", "tool", "unicode", "module", "package", "directory", "main", "command", "long"],
)
def test_default_name_follows_invocation(
    server: ServerProcess, tmp_path: Path, file: str, arguments: list[str], expected: str
) -> None:
    (tmp_path / file).parent.mkdir(exist_ok=True)
    (tmp_path / file).write_text(PRINT_HOLDER)
    settings = {"PORT": str(server.port), "LOCK": str(tmp_path), "PYTHONPATH": str(ROOT)}
    result = run(sys.executable, *arguments, cwd=tmp_path, settings=settings)
    assert result.output.split() == [f"{expected}@{HOST}"[:64]], result


def test_forked_child_has_same_name(server: ServerProcess, name: str) -> None:
    script = PRINT_HOLDER + "os.wait() if os.fork() else print_holder()"
    settings = {"PORT": str(server.port), "LOCK": name}
    result = run(sys.executable, "-c", script, cwd=ROOT, settings=settings)
    assert result.output.split() == [f"{Path(sys.executable).name}@{HOST}"[:64]] * 2, result


@pytest.mark.parametrize(
    ("query", "permission", "expected"),
    [
        ("", "-client", f"nightly_job@{HOST}"[:64]),
        ("?client_name=billing", "+client|setname", "billing"),
    ],
    ids=["default", "url"],
)
def test_run_is_named_after_its_command(
    own_server: ServerProcess, tmp_path: Path, query: str, permission: str, expected: str
) -> None:
    own_server.call("ACL", "SETUSER", "cron", "on", ">secret", "~*", "+@lock", permission)
    job = tmp_path / "nightly job"
    job.symlink_to("/bin/sh")
    script = (
        f"import redis; client = redis.Redis(port={own_server.port}, protocol=3); "
        "print(client.execute_command('LOCK.GET', 'a')[b'client_name'].decode())"
    )
    url = f"redis://cron:secret@127.0.0.1:{own_server.port}{query}"
    command = (str(job), "-c", '"$0" -c "$1"', sys.executable, script)
    result = run(*COMMAND, "run", "--url", url, "--lock", "a", "--", *command)
    assert result.output.split() == [expected], result
    assert denials(own_server, "cron") == {}
