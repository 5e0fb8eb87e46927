from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable

import pytest

from resplock.console.client import Rejected
from resplock.console.lock_events import NARROW_ABOVE_PER_S, VIEWED_MAX, LockEvents
from tests.console.fakes import FakeCluster, eventually


async def keep_listening(events: LockEvents) -> None:
    while True:
        await events.listen()


@pytest.fixture
def cluster() -> FakeCluster:
    return FakeCluster()


@pytest.fixture
async def events(cluster: FakeCluster) -> AsyncIterator[LockEvents]:
    made = LockEvents(cluster.client(None), database=0)
    task = asyncio.create_task(keep_listening(made))
    yield made
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)


def subscribed(cluster: FakeCluster, keys: set[bytes] | None) -> Callable[[], bool]:
    return lambda: cluster.subscriptions[-1:] == [keys]


async def test_all_locks_are_heard_while_events_are_few(
    events: LockEvents, cluster: FakeCluster
) -> None:
    events.set_event_rate(NARROW_ABOVE_PER_S)
    await eventually(subscribed(cluster, None))
    assert events.for_lock(b"a").since_ms > 0


async def test_a_busy_cluster_is_only_heard_about_open_locks(
    events: LockEvents, cluster: FakeCluster
) -> None:
    await eventually(subscribed(cluster, None))
    events.for_lock(b"a")
    events.set_event_rate(NARROW_ABOVE_PER_S + 1)
    cluster.events.put_nowait(None)
    await eventually(subscribed(cluster, {b"a"}))
    await eventually(lambda: events.for_lock(b"a").since_ms > 0)
    events.set_event_rate(NARROW_ABOVE_PER_S - 1)
    assert events.for_lock(b"b").since_ms == 0
    cluster.events.put_nowait(None)
    await eventually(subscribed(cluster, {b"a", b"b"}))
    events.set_event_rate(0)
    cluster.events.put_nowait(None)
    await eventually(subscribed(cluster, None))


async def test_only_the_locks_opened_last_are_heard(
    events: LockEvents, cluster: FakeCluster
) -> None:
    events.set_event_rate(NARROW_ABOVE_PER_S + 1)
    keys = [b"%d" % number for number in range(VIEWED_MAX + 3)]
    for key in keys:
        events.for_lock(key)
    cluster.events.put_nowait(None)
    await eventually(subscribed(cluster, set(keys[3:])))


async def test_who_may_not_hear_all_hears_of_open_locks(cluster: FakeCluster) -> None:
    cluster.refusal = Rejected("no permissions to access a channel")
    events = LockEvents(cluster.client(None), database=0)
    await events.listen()
    events.for_lock(b"a")
    cluster.refusal = None
    async with asyncio.TaskGroup() as tasks:
        task = tasks.create_task(events.listen())
        await eventually(subscribed(cluster, {b"a"}))
        task.cancel()


async def test_the_reason_of_a_refusal_is_told(events: LockEvents, cluster: FakeCluster) -> None:
    cluster.refusal = Rejected("no permissions to access a channel")
    events.set_event_rate(NARROW_ABOVE_PER_S + 1)  # triggers a resubscribe
    cluster.events.put_nowait(None)
    await eventually(lambda: events.for_lock(b"a").refusal)
    assert events.for_lock(b"a").refusal == "no permissions to access a channel"
