"""A server at its memory limit, as applications and operators see it."""

import json
import re
import signal
import sys
from collections.abc import Iterator
from itertools import count
from pathlib import Path
from typing import Any

import pytest
import redis
from playwright.sync_api import expect

from resplock import Lock
from tests.framework import pages
from tests.framework.browser import INSTALL_HINT, chromium
from tests.framework.console import console
from tests.framework.fixtures import MakeServer
from tests.framework.process import COMMAND, ServerProcess, run
from tests.framework.tools import find_tool
from tests.framework.waiting import DEADLINE_S, eventually
from tests.framework.wire import by_field

LIMIT_BYTES = 1 << 20
OOM = "OOM command not allowed when used memory > 'maxmemory'."
VALUE = bytes(50_000)


def memory(server: ServerProcess) -> dict[str, Any]:
    with redis.Redis(port=server.port) as client:
        return client.info("memory")


def wait_for_limit(server: ServerProcess, limit_bytes: int) -> None:
    """Wait until this limit is enforced."""

    def is_enforced() -> bool:
        info = memory(server)
        return bool(info["maxmemory_node"]) and info["maxmemory_effective"] == limit_bytes

    eventually(is_enforced)


def fill(server: ServerProcess) -> None:
    """Reach the limit. A write of this size can do that only as a lock."""
    with server.wire() as wire:
        for number in count():
            if (reply := wire.call("SET", f"cache/{number}", VALUE, "NX")) not in ("OK", None):
                assert reply == OOM
                return
            assert number < 100


@pytest.fixture
def client(server: ServerProcess) -> Iterator[redis.Redis]:
    """A client of the shared server, which is empty and has a small limit."""
    with redis.Redis(port=server.port) as opened:
        opened.flushall()
        opened.config_set("maxmemory", "1mb")
        wait_for_limit(server, LIMIT_BYTES)
        yield opened


def test_cached_pages_leave_room_for_locks(client: redis.Redis) -> None:
    page = bytes(200_000)
    for number in range(4):
        client.set(f"page/{number}", page)
    with pytest.raises(redis.OutOfMemoryError, match="reserved for locks"):
        client.set("page/4", page)
    assert all(client.lock(f"lock/{number}", 60).acquire(blocking=False) for number in range(200))
    assert client.get("page/0") == page


def test_held_lock_is_kept_and_new_one_gets_oom(server: ServerProcess, client: redis.Redis) -> None:
    with Lock(client, "held", timeout=600) as held:
        fill(server)
        with pytest.raises(redis.OutOfMemoryError, match="has reached its memory limit"):
            Lock(client, "new").acquire()
        assert held.extend(10)
    assert client.exists("held", "new") == 0
    client.delete("cache/0", "cache/1")
    with Lock(client, "new", timeout=600):
        assert client.exists("new")


def test_run_once_records_finished_job_but_starts_no_new_job(
    server: ServerProcess, client: redis.Redis, tmp_path: Path
) -> None:
    script = (
        f"import redis; client = redis.Redis(port={server.port}); "
        "client.msetnx({n: bytes(60000) for n in range(15)}); "
        "client.msetnx({n: bytes(60000) for n in range(15, 20)})"
    )
    job = (*COMMAND, "run", f"--port={server.port}", "--ttl=10m", "--lock=job")
    done = run(*job, "--once=monday", "--", sys.executable, "-c", script)
    assert (done.status, done.errors) == (0, "")
    assert memory(server)["maxmemory_state"] == "full"
    assert (client.exists("job:once:monday"), client.exists("job")) == (1, 0)

    assert run(*job, "--once=monday", "--", "touch", "ran", cwd=tmp_path).status == 0
    rejected = run(*job, "--once=tuesday", "--", "touch", "ran", cwd=tmp_path)
    assert rejected.status == 125
    assert "has reached its memory limit" in rejected.errors
    assert not (tmp_path / "ran").exists()


@pytest.mark.usefixtures("client")
def test_status_shows_usage_and_limit(server: ServerProcess) -> None:
    fill(server)
    status = (*COMMAND, "status", f"--port={server.port}")
    done = run(*status)
    assert done.status == 0
    line = r"^data: 1\.\d MiB of 1\.0 MiB \(10\d%\); commands that add data are rejected"
    assert re.search(line, done.output, re.MULTILINE), done
    [node] = json.loads(run(*status, "--json").output)["nodes"]
    assert (node["memory_limit"], node["memory_state"]) == (LIMIT_BYTES, "full")
    assert node["memory_used"] >= LIMIT_BYTES


@pytest.mark.slow
@pytest.mark.timeout(180)  # it starts a browser
def test_console_shows_usage_and_limit(
    server: ServerProcess, client: redis.Redis, tmp_path: Path
) -> None:
    timeout_ms = 1000 * DEADLINE_S
    with chromium() as browser, console(f"redis://127.0.0.1:{server.port}", tmp_path) as address:
        if browser is None:
            pytest.skip(INSTALL_HINT)
        page = browser.new_page()
        fill(server)
        page.goto(f"{address}#/cluster")
        warning = page.get_by_role("main").get_by_text("commands that add data are rejected")
        expect(warning).to_be_visible(timeout=timeout_ms)
        usage = re.compile(r"\(data 1\.\d\dM of 1\.00M\)")
        expect(page.get_by_role("region", name="Nodes")).to_contain_text(usage, timeout=timeout_ms)
        client.flushall()
        expect(warning).to_be_hidden(timeout=timeout_ms)


def test_runbook_finds_largest_memory_users(server: ServerProcess, client: redis.Redis) -> None:
    client.execute_command("LOCK.ACQUIRE", "pool", "me", "LIMIT", 3, "TTL", 600_000)
    client.execute_command("LOCK.ACQUIRE", "report", "me", "SHARED", "TTL", 600_000)
    client.mset({f"session:{number * 2654435761:016x}": "leaked" for number in range(300)})
    with server.wire() as wire:
        wire.call("CLIENT", "SETNAME", "billing")
        wire.call("SET", "invoice", "x")
        wire.call("RPUSH", "backlog", *[VALUE] * 4)
    fill(server)

    runbooks = pages.read((pages.ROOT / "docs" / "runbooks.md").read_text())
    cli = f"{find_tool('redis-cli')} -p {server.port}"
    patterns, largest = (
        run("/bin/sh", "-c", example.command.replace("redis-cli -p 7379", cli)).output
        for example in runbooks.examples
        if " -n 0 " in example.command
    )
    assert patterns.split()[:2] == ["300", "session:*"]
    assert re.search(r"Biggest +list found .*backlog.* has 20\d{4} bytes", largest), largest
    assert by_field(server.call("LOCK.GET", "invoice"))["client_name"] == b"billing"
    assert "number_of_cached_replies" in memory(server)


def test_restart_with_lower_limit_keeps_data_and_reload_raises_it(make_server: MakeServer) -> None:
    server = make_server("--config=settings.toml")
    file = server.directory / "settings.toml"
    file.write_text("maxmemory = '2mb'\n")
    wait_for_limit(server.start(), 2 * LIMIT_BYTES)
    assert by_field(server.call("LOCK.ACQUIRE", "held", "me", "TTL", 600_000))["version"]
    fill(server)
    keys = server.call("DBSIZE")
    server.call("RAFT.SNAPSHOT")

    file.write_text("maxmemory = '100k'\n")
    wait_for_limit(server.restart(), 100_000)
    assert (server.call("DBSIZE"), server.call("SET", "new", "x")) == (keys, OOM)
    assert by_field(server.call("LOCK.RENEW", "held", "me", "TTL", 600_000))["ttl_ms"]
    eventually(lambda: "memory limit reached" in server.log())

    file.write_text("")
    server.signal(signal.SIGHUP)
    eventually(lambda: server.call("SET", "new", "x") == "OK", "the default limit applies")
    assert 2 * LIMIT_BYTES < memory(server)["maxmemory"] < memory(server)["total_system_memory"] / 4

    file.write_text("maxmemory = 0\n")
    server.signal(signal.SIGHUP)
    eventually(lambda: memory(server)["maxmemory_effective"] == 0)
