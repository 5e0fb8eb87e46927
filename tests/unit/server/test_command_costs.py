"""Commands whose work must not grow with the size of a key, or with the number of clients.

Work is counted, not timed: executed lines, plus allocated memory for the copies that are made in C.
`make bench-complexity` measures the time of all commands.
"""

import sys
import tracemalloc
from collections.abc import Callable
from functools import partial
from typing import Any

import pytest

from resplock.server.handlers import info
from tests.repository.complexity.measure import Case
from tests.repository.complexity.server import Server
from tests.unit.server.fakes import FakeServer, call

pytestmark = pytest.mark.standard


BYTES_PER_LINE = 8


def work_of(run: Callable[[], object]) -> int:
    work = allocated = 0

    def trace(*_: Any) -> Any:
        nonlocal work, allocated
        current, peak = tracemalloc.get_traced_memory()
        work += 1 + max(peak - allocated - 256, 0) // BYTES_PER_LINE  # small objects are noise
        allocated = current
        tracemalloc.reset_peak()
        return trace

    former = sys.gettrace()
    tracemalloc.start()
    sys.settrace(trace)
    try:
        run()
    finally:
        sys.settrace(former)
        tracemalloc.stop()
    return work


def growth(servers: list[Server], line: str) -> float:
    """Return the ratio of the work on the two servers, once caches are warm."""
    case, works = Case.parse(f"- {line}"), []
    for server in servers:
        server.run(case.measured, *case.after)
        words = server.expand(case.measured)
        works.append(work_of(partial(server.timed, [words])))
        server.run(*case.after)
    return works[1] / works[0]


@pytest.fixture(scope="module")
def large_keys() -> list[Server]:
    servers = [Server(600), Server(6_000)]
    for server in servers:
        for line in ("HSET h [],1", "SADD s []", "ZADD z 1,[]", "RPUSH l item:[]"):
            server.fill(line, server.size)
        server.fill("SUBSCRIBE c[]", server.size // 2)
        server.run("ZADD small 1 1")
    return servers


@pytest.mark.parametrize(
    "line",
    [
        "SPOP s",
        "SRANDMEMBER s 3",
        "HRANDFIELD h",
        "ZRANDMEMBER z -3",
        "HSCAN h 0",
        "ZSCAN z 500",
        "LOCK.CHECK h 999999",
        "OBJECT ENCODING h",
        "OBJECT ENCODING l",
        "ZINTER 2 z small",
        "LREM l 1 item:0; LPUSH l item:0",
        "LPOS l item:$(n-1) RANK -1",
        "LTRIM l 1 -1; LPUSH l item:0",
        "SUBSCRIBE new; UNSUBSCRIBE new",
    ],
)
def test_work_does_not_grow_with_collection_size(large_keys: list[Server], line: str) -> None:
    assert growth(large_keys, line) < 1.5


@pytest.mark.parametrize("line", ["INFO keyspace", "LOCK.LIST COUNT 1"])
def test_work_does_not_grow_with_the_used_hash_slots(line: str) -> None:
    servers = [Server(300), Server(3_000)]
    for server in servers:
        server.fill("MSET k[],1", server.size)
    assert growth(servers, line) < 1.5


def test_zunion_is_linear_in_the_number_of_keys() -> None:
    servers = [Server(15), Server(150)]
    for server in servers:
        for key in range(server.size):
            server.run(f"ZADD z{key} 1,{key}:[0..10]")
    assert growth(servers, "ZUNION $(n) z[0..$(n)]") < 15


@pytest.fixture(scope="module")
def many_clients() -> list[Server]:
    servers = [Server(210), Server(1_000)]
    for server in servers:
        server.run("ACL SETUSER limited on nopass ~* +@all max-connections=9")
        for _ in range(server.size):
            server.fake.connect()
    return servers


@pytest.mark.parametrize("line", ["AUTH limited x; AUTH default x", "INFO clients memory stats"])
def test_work_does_not_grow_with_the_connections(
    many_clients: list[Server], line: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(info, "now_ms", lambda: 1)
    assert growth(many_clients, line) < 1.2


def test_acl_change_is_cheap_for_unaffected_connections(many_clients: list[Server]) -> None:
    server = many_clients[1]
    assert work_of(server.fake.engine.on_users_changed) < 6 * server.size


def test_cached_totals_of_info_expire_and_are_reset(
    many_clients: list[Server], monkeypatch: pytest.MonkeyPatch
) -> None:
    server = many_clients[1]

    def commands_at(stamp_ms: int) -> int:
        monkeypatch.setattr(info, "now_ms", lambda: stamp_ms)
        text = info.info(server.fake.context, next(iter(server.fake.clients)), (b"stats",))
        return int(text.partition("total_commands_processed:")[2].split()[0])

    first = commands_at(1_000)
    server.run("PING")
    assert (commands_at(1_099), commands_at(1_100)) == (first, first + 1)
    server.run("CONFIG RESETSTAT")
    assert commands_at(1_100) == 1


@pytest.mark.parametrize("leaving", ["QUIT", "RESET", "AUTH default x"])
def test_logout_frees_connection_quota_of_user(server: FakeServer, leaving: str) -> None:
    first, second = server.connect(), server.connect()
    call(server, first, "ACL SETUSER u on nopass +@all ~* max-connections=1")
    assert [call(server, first, "AUTH u x") for _ in range(2)] == [b"OK", b"OK"]
    assert str(call(server, second, "AUTH u x")).startswith("BUSY")
    call(server, first, leaving)
    assert call(server, second, "AUTH u x") == b"OK"


@pytest.mark.parametrize(
    ("rule", "command", "release"),
    [
        ("max-locks", "SET new{} 1", "DEL new0"),
        ("max-waiters", "LOCK.ENQUEUE held{} me", "LOCK.CANCEL held0 me"),
    ],
)
def test_user_at_its_limit_is_rejected_cheaply_until_it_has_room(
    rule: str, command: str, release: str
) -> None:
    servers = [Server(20), Server(200)]
    works = []
    for server in servers:
        server.run("MSET held[0..$(n)],1 heldmore 1")
        server.run(f"ACL SETUSER u on nopass ~* +@all {rule}=$(n)", "AUTH u x")
        server.run(*map(command.format, range(server.size)))
        more = [server.expand(command.format("more"))]
        assert server.timed(more)[1].startswith(b"-BUSY")
        works.append(work_of(partial(server.timed, more)))
        server.run(release, command.format("more"))
    assert works[1] < 1.2 * works[0]
