"""Semaphores, RWLocks, MultiLocks and elections over a real server, with threads and with asyncio."""

import asyncio
import dataclasses
import re
from typing import Any

import pytest
import redis
import redis.asyncio
from redis.exceptions import LockError, LockNotOwnedError

import resplock
from resplock.client import Leader
from tests.clients.python.programs import Adapter, Program, maybe_await
from tests.framework.process import ServerProcess
from tests.framework.waiting import DEADLINE_S, eventually
from tests.framework.wire import by_field

pytestmark = [pytest.mark.fast, pytest.mark.e2e]


class TestSemaphore:
    async def test_semaphore_admits_up_to_limit_holders(
        self, program: Program, r: Any, name: str
    ) -> None:
        holders = [program.lock(r, name, 2, kind="Semaphore") for _ in range(3)]
        got = [await each.acquire(blocking=False) for each in holders]
        assert got == [True, True, False]
        versions = {each.version for each in holders[:2]}
        assert len(versions) == 2
        assert [await each.owned() for each in holders] == [True, True, False]
        await holders[0].release()
        assert await holders[2].acquire(blocking=False)
        assert await holders[1].locked()
        for each in holders[1:]:
            await each.release()
        assert not await holders[1].locked()

    async def test_holder_can_take_several_permits(
        self, program: Program, r: Any, name: str
    ) -> None:
        large = program.lock(r, name, 3, 2, kind="Semaphore")
        other = program.lock(r, name, 3, 2, kind="Semaphore", blocking=False)
        small = program.lock(r, name, 3, kind="Semaphore", blocking=False)
        async with large, small:
            assert not await other.acquire()
        assert await other.acquire()
        await other.release()

    async def test_permits_are_renewed(self, program: Program, r: Any, name: str) -> None:
        holders = [program.lock(r, name, 2, ttl=3.0, kind="Semaphore") for _ in range(2)]
        async with holders[0], holders[1]:
            await asyncio.sleep(3.2)
            assert not holders[0].lost
            assert await holders[1].owned()

    async def test_second_acquire_on_same_object_raises(
        self, program: Program, r: Any, name: str
    ) -> None:
        permit = program.lock(r, name, 2, kind="Semaphore")
        async with permit:
            with pytest.raises(LockError, match="already holds"):
                await permit.acquire()

    @pytest.mark.parametrize("protocol", [2, 3])
    async def test_info_lists_holders_with_permits_and_metadata(
        self, program: Program, server: ServerProcess, protocol: int
    ) -> None:
        client = program.client(server.port, protocol=protocol)
        permit = program.lock(client, "who/holds", 2, kind="Semaphore", metadata={"host": "web-1"})
        async with permit:
            (holder,) = (await permit.info())["holders"]
            assert (holder["owner"], holder["permits"]) == (permit.token, 1)
            assert holder["metadata"] == {"host": b"web-1"}

    async def test_each_holder_gets_lowest_free_slot(
        self, program: Program, r: Any, name: str
    ) -> None:
        workers = [program.lock(r, name, 2, slot=True, kind="Semaphore") for _ in range(3)]
        assert workers[0].slot is None
        assert [await each.acquire(blocking=False) for each in workers] == [True, True, False]
        assert [each.slot for each in workers] == [0, 1, None]
        assert [each["slot"] for each in (await workers[0].info())["holders"]] == [0, 1]
        await workers[0].release()
        assert await workers[2].acquire(blocking=False)
        assert workers[2].slot == 0
        for each in workers[1:]:
            await each.release()

    async def test_at_least_keeps_lock_after_release(
        self, program: Program, r: Any, name: str
    ) -> None:
        async with program.lock(r, name, at_least=600.0):
            pass
        assert not await program.lock(r, name, blocking=False).acquire()

    async def test_at_least_runs_job_once_unless_timeout_is_given(
        self, program: Program, r: Any, name: str
    ) -> None:
        async with program.lock(r, name, at_least=2.0):
            pass
        second = program.lock(r, name, at_least=2.0)
        with pytest.raises(resplock.LockTimeoutError, match="minimum hold time"):
            await second.acquire()  # its caller may ignore the result
        assert not await second.acquire(blocking=False)
        assert await second.acquire(blocking_timeout=float("inf"))
        await second.release()

    def test_candidate_with_at_least_waits(self, server: ServerProcess, name: str) -> None:
        with redis.Redis(port=server.port) as client:
            for candidate in "ab":
                with resplock.Election(client, name, candidate, at_least=0.5) as election:
                    assert election.is_leader

    def test_invalid_permit_count_raises_value_error(self, r: Any, name: str) -> None:
        with pytest.raises(ValueError, match="permits must be between 1 and the limit of 2, got 3"):
            resplock.Semaphore(r, name, 2, 3)
        with pytest.raises(ValueError, match="permits must be 1 with slot=True, got 2"):
            resplock.Semaphore(r, name, 2, 2, slot=True)


class TestReadersAndWriters:
    async def test_rwlock_admits_many_readers_or_one_writer(
        self, program: Program, r: Any, name: str
    ) -> None:
        kind = resplock.AsyncRWLock if program.is_async else resplock.RWLock
        both = kind(r, name, blocking=False)
        reader, other, writer = (
            Adapter(each) for each in (both.reader(), both.reader(), both.writer())
        )
        assert await reader.acquire()
        assert await other.acquire()
        assert not await writer.acquire()
        await reader.release()
        await other.release()
        assert await writer.acquire()
        assert not await reader.acquire()
        assert writer.version > 0
        await writer.release()

    async def test_new_reader_cannot_overtake_waiting_writer(
        self, program: Program, r: Any, name: str, server: ServerProcess
    ) -> None:
        kind = resplock.AsyncRWLock if program.is_async else resplock.RWLock
        both = kind(r, name)
        reader, late, writer = (
            Adapter(each) for each in (both.reader(), both.reader(), both.writer())
        )
        await reader.acquire()
        waiting = asyncio.create_task(in_background(program, writer.lock.acquire))
        await wait_for_waiters(server, name, 1)
        assert not await late.acquire(blocking=False)
        await reader.release()
        assert await waiting
        # With threads, only the thread that acquired the lock can release it.
        await maybe_await(r.execute_command("LOCK.BREAK", name))


class TestMultiLock:
    async def test_multi_lock_acquires_all_keys_or_none(
        self, program: Program, r: Any, name: str
    ) -> None:
        names = [f"{name}/{number}" for number in range(3)]
        both = program.lock(r, names[:2], kind="MultiLock", blocking=False)
        other = program.lock(r, names[1:], kind="MultiLock", blocking=False)
        async with both:
            assert both.version > 0
            assert not await other.acquire()
            assert await maybe_await(r.execute_command("LOCK.GET", names[2])) is None
            assert await both.owned()
        async with other:
            assert await other.locked()
        assert [await maybe_await(r.execute_command("LOCK.GET", each)) for each in names] == [
            None
        ] * 3

    async def test_breaking_one_key_loses_whole_multi_lock(
        self, program: Program, r: Any, name: str
    ) -> None:
        names = [f"{name}/{number}" for number in range(2)]
        locks = program.lock(r, names, 300.0, kind="MultiLock")
        await locks.acquire()
        await maybe_await(r.execute_command("LOCK.BREAK", names[1]))
        await maybe_await(locks.lost.wait())
        with pytest.raises(LockNotOwnedError, match=re.escape(f"'{name}/1' was ended")):
            await locks.release()
        assert await maybe_await(r.execute_command("LOCK.GET", names[0])) is None

    async def test_renewal_leaves_other_locks_of_owner_unchanged(
        self, program: Program, r: Any, name: str
    ) -> None:
        other = program.lock(r, name, None)
        locks = program.lock(r, [f"{name}/1", f"{name}/2"], 10.0, kind="MultiLock")
        await other.acquire(token=name)
        await locks.acquire(token=name)
        await locks.reacquire()
        assert (await other.info())["ttl_ms"] == 0
        await locks.release()
        await other.release()

    @pytest.mark.parametrize("names", [[], ["a", "a"], "abc", b"abc"])
    def test_empty_duplicate_or_string_names_are_rejected(self, r: Any, names: Any) -> None:
        with pytest.raises(ValueError, match="names must be a list of at least one name"):
            resplock.MultiLock(r, names)


class TestElection:
    async def test_next_candidate_leads_after_resignation(
        self, program: Program, r: Any, name: str, server: ServerProcess
    ) -> None:
        one, two = (program.lock(r, name, each, kind="Election") for each in ("one", "two"))
        assert await one.leader() is None
        assert await one.campaign()
        assert one.is_leader
        assert not two.is_leader
        assert await two.leader() == Leader("one", one.version)
        assert not await two.campaign(blocking_timeout=0.05)
        waiting = asyncio.create_task(in_background(program, two.lock.campaign))
        await wait_for_waiters(server, name, 1)
        term = one.version
        await one.resign()
        assert await waiting
        assert two.is_leader
        assert two.version > term
        assert await one.leader() == Leader("two", two.version)
        await two.resign()

    async def test_leader_notices_broken_lock(self, program: Program, r: Any, name: str) -> None:
        leader = program.lock(r, name, "one", 0.3, kind="Election")
        await leader.campaign()
        await maybe_await(r.execute_command("LOCK.BREAK", name))
        await maybe_await(leader.lost.wait())
        assert not leader.is_leader
        with pytest.raises(LockNotOwnedError):
            await leader.resign()

    @pytest.mark.parametrize("iterations", range(3))
    async def test_election_loop_that_is_canceled_after_loss_ends(
        self, server: ServerProcess, name: str, iterations: int
    ) -> None:
        terms, is_lost = [], asyncio.Event()

        async def lead() -> None:
            while True:
                async with resplock.AsyncElection(client, name, "web-1", max_hold=0.01) as election:
                    terms.append(election.version)
                    await election.lost.wait()
                    is_lost.set()
                    await asyncio.sleep(0)

        async with redis.asyncio.Redis(port=server.port) as client:
            task = asyncio.create_task(lead())
            await is_lost.wait()
            for _ in range(iterations):
                await asyncio.sleep(0)
            task.cancel()
            await asyncio.wait([task], timeout=DEADLINE_S)
        assert (task.cancelled(), len(terms)) == (True, 1)

    async def test_plain_lock_owner_is_reported_as_candidate(
        self, program: Program, r: Any, name: str
    ) -> None:
        await maybe_await(r.execute_command("LOCK.ACQUIRE", name, "somebody"))
        leader = await program.lock(r, name, "one", kind="Election").leader()
        assert leader.candidate == "somebody"

    def test_observer_sees_each_leader_change(self, server: ServerProcess, name: str) -> None:
        with redis.Redis(port=server.port) as r:
            changes = resplock.Election(r, name, "observer").observe()
            assert next(changes) is None
            for candidate in ("one", "two"):
                with resplock.Election(r, name, candidate) as election:
                    assert next(changes) == Leader(candidate, election.version)
                assert next(changes) is None
            changes.close()

    async def test_async_observer_sees_each_leader_change(
        self, server: ServerProcess, name: str
    ) -> None:
        async def next_change() -> Leader | None:
            return await asyncio.wait_for(anext(changes), DEADLINE_S)

        program = Program("asyncio")
        r = program.client(server.port)
        changes = resplock.AsyncElection(r, name, "observer").observe()
        assert await next_change() is None
        election = resplock.AsyncElection(r, name, "one")
        await election.campaign()
        assert await next_change() == Leader("one", election.version)
        await election.resign()
        assert await next_change() is None
        await changes.aclose()
        await program.close()


async def in_background(program: Program, method: Any) -> Any:
    """A sync method in a thread, an asyncio one in this task."""
    return await (method() if program.is_async else asyncio.to_thread(method))


async def wait_for_waiters(server: ServerProcess, name: str, count: int) -> None:
    def look() -> bool:
        info = server.call("LOCK.GET", name)
        return info is not None and by_field(info)["waiter_count"] == count

    await asyncio.to_thread(eventually, look)


@pytest.mark.parametrize("kind", ["Lock", "Semaphore", "MultiLock", "Election", "reader", "writer"])
async def test_fencing_token_is_version(program: Program, r: Any, name: str, kind: str) -> None:
    if kind in ("reader", "writer"):
        lock = Adapter(getattr(program.lock(r, name, kind="RWLock").lock, kind)())
    else:
        arguments = {"Semaphore": (name, 2), "MultiLock": ([name],), "Election": (name, "me")}
        lock = program.lock(r, *arguments.get(kind, (name,)), kind=kind)
    assert lock.fencing_token is None
    async with lock:
        assert lock.fencing_token == lock.version > 0
    assert lock.fencing_token is None


def test_dataclass_subclass_can_declare_fencing_token_before_required_field() -> None:
    @dataclasses.dataclass
    class Job(resplock.Lock):
        fencing_token: int
        label: str

    assert dataclasses.astuple(Job(7, "export")) == (7, "export")


def test_subclass_can_assign_fencing_token(server: ServerProcess, name: str) -> None:
    class Remembering(resplock.Lock):
        def __init__(self, *arguments: Any) -> None:
            self.fencing_token = 0
            super().__init__(*arguments)

        def acquire(self) -> bool:
            is_acquired = super().acquire()
            self.fencing_token = self.version
            return is_acquired

    with redis.Redis(port=server.port) as client:
        lock = Remembering(client, name)
        assert lock.fencing_token == 0
        with lock:
            version = lock.version
        assert (lock.fencing_token, lock.version) == (version, None)
