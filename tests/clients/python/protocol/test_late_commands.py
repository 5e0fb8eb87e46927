"""No command affects a later hold, however late it arrives."""

import pytest
from redis import exceptions

from tests.clients.python.fakes import (
    DISCONNECTED,
    NO_REPLY,
    RELEASED,
    VERSION,
    After,
    FakeLock,
    FakeRuntime,
    error_reply,
    granted,
    renewed,
)
from tests.clients.python.programs import Program
from tests.framework.process import ServerProcess
from tests.framework.proxy import proxy

RELEASE = f"LOCK.RELEASE lock me VERSION {VERSION}"
IN_DOUBT = b"-INDOUBT the outcome of the command is unknown\r\n"


def words_of(request: bytes) -> list[str]:
    return request.decode().split("\r\n")[2::2]


@pytest.mark.e2e
async def test_late_release_of_lost_multi_lock_grant_leaves_next_hold(
    program: Program, server: ServerProcess, name: str
) -> None:
    names, late = [f"{name}/a", f"{name}/b"], []

    def intercept(request: bytes) -> bytes | None:
        if b"LOCK.MACQUIRE" in request and not late and not server.call("LOCK.GET", names[0]):
            server.call(*words_of(request))
            server.call("LOCK.BREAK", names[1])
            return IN_DOUBT
        if b"LOCK.RELEASE" in request and not late:
            late.append(words_of(request))
            return IN_DOUBT
        return None

    with proxy(server.port, intercept) as port:
        async with program.lock(program.client(port), names, kind="MultiLock") as lock:
            server.call(*late[0])
            assert await lock.owned()


@pytest.mark.e2e
async def test_late_release_leaves_next_hold_of_named_owner(
    program: Program, server: ServerProcess, name: str
) -> None:
    late = []

    def intercept(request: bytes) -> bytes | None:
        if b"LOCK.RELEASE" in request and not late:
            late.append(words_of(request))
            return IN_DOUBT
        return None

    with proxy(server.port, intercept) as port:
        client = program.client(port)
        first, second = program.lock([client], name, retry_timeout=0), program.lock([client], name)
        await first.acquire(token="worker-7")
        with pytest.raises(exceptions.ResponseError, match="INDOUBT"):
            await first.release()
        await second.acquire(token="worker-7")
        server.call(*late[0])
        assert await second.owned()
        await second.release()


def test_grant_of_token_with_unanswered_release_is_replaced() -> None:
    runtime = FakeRuntime(granted(), DISCONNECTED, granted(), RELEASED, granted(9))
    lock = FakeLock(runtime, auto_renew=False)
    lock.acquire()
    runtime.freeze(60.0)
    runtime.answers[0] = NO_REPLY
    with pytest.raises(exceptions.LockNotOwnedError):
        lock.release()
    assert lock.acquire()
    assert (runtime.sent[3], lock.version) == (RELEASE, 9)


def test_release_through_one_object_ends_hold_of_the_other_immediately() -> None:
    runtime = FakeRuntime(granted(), granted(), lambda _: seen.append(bool(outer.lost)))
    outer, inner, seen = FakeLock(runtime), FakeLock(runtime), []
    assert outer.acquire()
    assert inner.acquire()
    inner.release()
    assert seen == [True]


def test_renewal_through_one_object_limits_deadline_of_the_other() -> None:
    runtime = FakeRuntime(granted(), granted(), renewed())
    long, short = FakeLock(runtime, ttl=600, auto_renew=False), FakeLock(runtime, ttl=3)
    assert long.acquire()
    assert short.acquire()
    short.reacquire()
    assert 0 < long.remaining < 3


def test_unanswered_renewal_limits_next_hold_with_same_token() -> None:
    runtime = FakeRuntime(granted(), KeyboardInterrupt(), granted())
    lock = FakeLock(runtime, auto_renew=False)
    lock.acquire()
    with pytest.raises(KeyboardInterrupt):
        lock.extend(2.0, replace_ttl=True)
    runtime.advance(3.0)
    assert lock.acquire()
    assert 0 < lock.remaining < 2


def test_unanswered_confirmation_limits_later_extension() -> None:
    runtime = FakeRuntime(After(20.0, granted()), DISCONNECTED, otherwise=renewed())
    lock = FakeLock(runtime, auto_renew=False)
    lock.acquire()
    lock.extend(600.0)
    assert 0 < lock.remaining < 30


def test_request_in_doubt_keeps_its_id_after_full_queue() -> None:
    runtime = FakeRuntime(DISCONNECTED, error_reply("QUEUEFULL the queue is full"), granted())
    assert FakeLock(runtime).acquire()
    assert [words.split()[-1] for words in runtime.sent] == ["r1"] * 3
