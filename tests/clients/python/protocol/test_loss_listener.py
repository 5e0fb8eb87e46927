"""A holder learns at once that its lock was lost, long before the next renewal."""

import asyncio
import re
from collections.abc import Callable
from typing import Any

import pytest
import redis

import resplock
from resplock.client.protocol import loss_listener
from resplock.client.protocol.commands import Target
from tests.clients.python.fakes import (
    DISCONNECTED,
    NO_LEADER,
    RELEASED,
    VERSION,
    FakeLock,
    FakeRuntime,
    error_reply,
    granted,
)
from tests.clients.python.programs import Program, maybe_await
from tests.framework.process import ServerProcess
from tests.framework.waiting import DEADLINE_S, eventually

WATCH, CHECK = "LOCK.WATCH me", f"LOCK.CHECK lock {VERSION}"
MOMENT_S = 0.5


def loss_push(
    kind: bytes = b"broken", owner: bytes = b"me", version: int = VERSION, reason: bytes = b""
) -> list[Any]:
    """Return what the server pushes about the end of a hold."""
    return [b"lock", kind, 0, b"lock", owner, version, reason]


def listening_lock(*answers: Any, **options: Any) -> FakeLock:
    """Return a lock that has been held long enough to start the listener. LOCK.WATCH has succeeded."""
    lock = FakeLock(FakeRuntime(granted(), *answers), ttl=300.0, **options)
    lock.acquire()
    lock.runtime.advance(MOMENT_S)
    lock.runtime.pushes.deliver(1)
    return lock


class TestRules:
    def test_short_hold_opens_no_listener_connection(self) -> None:
        lock = FakeLock(FakeRuntime(granted(), RELEASED), ttl=300.0)
        lock.acquire()
        lock.runtime.advance(MOMENT_S - 0.01)
        lock.release()
        lock.runtime.advance(1000.0)
        assert lock.runtime.pushes.calls == []

    def test_check_after_watch_detects_earlier_loss(self) -> None:
        lock = listening_lock()
        assert lock.runtime.pushes.calls == [WATCH, CHECK]
        lock.runtime.pushes.deliver(0)
        assert lock.lost.reason == "'lock' was ended by the server"

    def test_push_marks_lock_lost_with_reason(self) -> None:
        lock = listening_lock()
        lock.runtime.pushes.deliver(1)
        lock.runtime.pushes.deliver(loss_push(reason=b"the host is gone"))
        assert lock.lost.reason == "'lock' was broken: the host is gone"

    def test_push_is_handled_while_reply_is_pending(self) -> None:
        lock = listening_lock()
        lock.runtime.pushes.deliver(loss_push())
        assert lock.lost

    @pytest.mark.parametrize(
        "other", [loss_push(owner=b"you"), loss_push(version=VERSION - 1), [b"message", b"a", b"b"]]
    )
    def test_push_for_other_owner_or_version_is_ignored(self, other: list[Any]) -> None:
        lock = listening_lock()
        lock.runtime.pushes.deliver(1)
        lock.runtime.pushes.deliver(other)
        assert not lock.lost

    def test_release_by_other_object_of_same_owner_marks_lock_lost(self) -> None:
        """The server sees one hold, and sends no push to an owner for its own release."""
        outer = listening_lock(granted(), RELEASED)
        inner = FakeLock(outer.runtime, ttl=300.0)
        inner.acquire()
        inner.release()
        assert outer.lost.reason == "it was released through another lock object"
        assert not inner.lost

    def test_each_key_of_multi_lock_is_checked(self) -> None:
        lock = listening_lock(target=Target(("a", "b"), is_multi=True))
        lock.runtime.pushes.deliver(1)
        lock.runtime.pushes.deliver(0)
        assert lock.runtime.pushes.calls[1:] == [f"LOCK.CHECK {name} {VERSION}" for name in "ab"]
        assert lock.lost.reason == "'b' was ended by the server"

    @pytest.mark.parametrize("trouble", [DISCONNECTED, NO_LEADER, None])
    def test_listener_reconnects_after_error_or_timeout(self, trouble: Any) -> None:
        """None stands for a reply that does not arrive in time."""
        lock = listening_lock()
        pushes = lock.runtime.pushes
        pushes.deliver(trouble)
        assert pushes.close_count == 1
        lock.runtime.advance(1.0)
        pushes.deliver(1)
        assert pushes.calls == [WATCH, CHECK] * 2
        assert not lock.lost

    def test_listener_stops_after_permission_error(self) -> None:
        lock = listening_lock()
        pushes = lock.runtime.pushes
        pushes.deliver(error_reply("NOPERM this user has no permissions to run 'lock.check'"))
        lock.runtime.advance(90.0)
        assert (pushes.close_count, pushes.listener) == (1, None)
        assert not lock.lost

    def test_idle_connection_gets_health_check(self) -> None:
        lock = listening_lock()
        pushes = lock.runtime.pushes
        pushes.deliver(1)
        lock.runtime.advance(loss_listener.HEALTH_CHECK_INTERVAL_S)
        pushes.deliver(None)
        assert pushes.calls == [WATCH, CHECK, CHECK]

    def test_listener_unwatches_and_closes_after_last_release(self) -> None:
        lock = listening_lock(RELEASED)
        pushes = lock.runtime.pushes
        pushes.deliver(1)
        lock.release()
        pushes.deliver(None)
        assert pushes.calls == [WATCH, CHECK, "LOCK.UNWATCH me"]
        pushes.deliver(0)
        assert pushes.close_count == 0
        lock.runtime.advance(loss_listener.HEALTH_CHECK_INTERVAL_S)
        pushes.deliver(None)
        assert (pushes.close_count, pushes.listener) == (1, None)

    def test_listener_respects_limit_on_watched_owners(self) -> None:
        runtime = FakeRuntime(otherwise=granted())
        runtime.listener = loss_listener.LossListener(owners_max=1)
        for _ in range(2):
            FakeLock(runtime, ttl=300.0).acquire()
        runtime.advance(MOMENT_S)
        for reply in (1, 1, None):
            runtime.pushes.deliver(reply)
        assert runtime.pushes.calls == [WATCH, CHECK]


# --- over real sockets ---------------------------------------------------------------------------


def listeners(server: ServerProcess, name: str) -> dict[bytes, bytes]:
    """Return the connections of a client that listen: their ids, and the last command of each."""
    lines = server.call("CLIENT", "LIST").splitlines()
    fields = [dict(word.partition(b"=")[::2] for word in line.split()) for line in lines]
    return {
        each[b"id"]: each[b"cmd"]
        for each in fields
        if each[b"name"] == name.encode()
        and each[b"cmd"] in (b"lock.watch", b"lock.check", b"lock.unwatch")
    }


type Connections = Callable[[], dict[bytes, bytes]]


def as_word(name: str) -> str:
    """Return the name in a form that CLIENT SETNAME accepts."""
    return re.sub(r"\W+", "-", name)


async def until_heard(connections: Connections) -> None:
    """Wait until a hold was checked. From then on each loss is pushed."""
    await until(lambda: b"lock.check" in connections().values())


async def until(look: Callable[[], Any]) -> Any:
    """Poll without blocking the event loop."""
    return await asyncio.to_thread(eventually, look)


HOLDS: list[Any] = [
    {},
    {"auto_renew": False},
    {"ttl": None},
    {"kind": "Semaphore", "limit": 2},
    {"kind": "Election", "candidate": "one"},
]


@pytest.mark.e2e
class TestLoss:
    """Tests with a TTL so long that the next renewal would come after 100 seconds: only a push can be in
    time."""

    @pytest.fixture
    def client(self, program: Program, server: ServerProcess, name: str) -> Any:
        return program.client(server.port, client_name=as_word(name))

    @pytest.fixture
    def connections(self, server: ServerProcess, name: str) -> Connections:
        """The client's connections that listen."""
        return lambda: listeners(server, as_word(name))

    @pytest.mark.parametrize("options", HOLDS, ids=str)
    @pytest.mark.parametrize("protocol", [2, 3])
    async def test_broken_lock_is_reported_before_next_renewal(
        self, program: Program, server: ServerProcess, options: dict[str, Any], protocol: int
    ) -> None:
        client = program.client(server.port, protocol=protocol, decode_responses=protocol == 2)
        lock = program.lock(client, "told/at/once", **{"ttl": 300.0, **options})
        await lock.acquire()
        server.call("LOCK.BREAK", "told/at/once")
        assert await maybe_await(lock.lost.wait(DEADLINE_S))

    @pytest.mark.parametrize(
        ("end", "reason"),
        [
            (("LOCK.BREAK", "{}", "REASON", "the host is gone"), "was broken: the host is gone"),
            (("DEL", "{}"), "was deleted"),
            (("SET", "{}", "other"), "was deleted: replaced"),
            (("PEXPIRE", "{}", "1"), "was expired"),
        ],
    )
    async def test_loss_reason_names_cause(
        self,
        program: Program,
        server: ServerProcess,
        client: Any,
        connections: Connections,
        name: str,
        end: tuple[str, ...],
        reason: str,
    ) -> None:
        lock = program.lock(client, name, 300.0)
        await lock.acquire()
        await until_heard(connections)
        server.call(*(word.format(name) for word in end))
        assert await maybe_await(lock.lost.wait(DEADLINE_S))
        assert lock.lost.reason == f"{name!r} {reason}"
        server.call("DEL", name)

    async def test_listener_works_while_client_pool_is_exhausted(
        self, program: Program, server: ServerProcess, name: str
    ) -> None:
        client = program.client(server.port, max_connections=1)
        lock = program.lock(client, name, 300.0)
        await lock.acquire()
        busy = await maybe_await(client.connection_pool.get_connection())
        server.call("LOCK.BREAK", name)
        assert await maybe_await(lock.lost.wait(DEADLINE_S))
        await maybe_await(client.connection_pool.release(busy))

    async def test_all_holds_share_one_listener_connection(
        self,
        program: Program,
        server: ServerProcess,
        client: Any,
        connections: Connections,
        name: str,
    ) -> None:
        locks = [program.lock(client, f"{name}/{number}", 300.0) for number in range(3)]
        for lock in locks:
            await lock.acquire()
        for number, lock in enumerate(locks):
            server.call("LOCK.BREAK", f"{name}/{number}")
            assert await maybe_await(lock.lost.wait(DEADLINE_S))
            assert len(connections()) == 1

    async def test_release_by_other_semaphore_holder_is_not_loss(
        self,
        program: Program,
        server: ServerProcess,
        client: Any,
        connections: Connections,
        name: str,
    ) -> None:
        ours, other = (program.lock(client, name, 2, ttl=300.0, kind="Semaphore") for _ in "ab")
        await ours.acquire()
        await other.acquire()
        await until_heard(connections)
        await other.release()
        assert await ours.owned()
        server.call("LOCK.BREAK", name)
        assert await maybe_await(ours.lost.wait(DEADLINE_S))
        assert ours.lost.reason == f"{name!r} was broken"

    async def test_killed_listener_connection_is_reopened(
        self,
        program: Program,
        server: ServerProcess,
        client: Any,
        connections: Connections,
        name: str,
    ) -> None:
        lock = program.lock(client, name, 300.0)
        await lock.acquire()
        await until_heard(connections)
        (first,) = connections()
        server.call("CLIENT", "KILL", "ID", first)
        await until(lambda: connections().keys() - {first})
        assert not lock.lost
        server.call("LOCK.BREAK", name)
        assert await maybe_await(lock.lost.wait(DEADLINE_S))

    async def test_listener_connection_closes_after_last_release(
        self,
        program: Program,
        client: Any,
        connections: Connections,
        name: str,
        monkeypatch: pytest.MonkeyPatch,
    ) -> None:
        monkeypatch.setattr(loss_listener, "HEALTH_CHECK_INTERVAL_S", 0.1)
        async with program.lock(client, name, 300.0):
            await until(connections)
        await until(lambda: not connections())


@pytest.mark.e2e
def test_briefly_held_lock_opens_no_listener_connection(server: ServerProcess, name: str) -> None:
    with redis.Redis(port=server.port, client_name=as_word(name)) as client:
        with resplock.Lock(client, name):
            pass
        assert not listeners(server, as_word(name))
