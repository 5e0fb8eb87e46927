"""Which REQUEST IDs the reply cache keeps when it is full, or when memory is short."""

from itertools import product

import pytest

from resplock import levels, limits
from resplock import operations as ops
from resplock.state import snapshots
from resplock.state.table import LockTable
from resplock.types import lock_name
from tests.unit.state.harness import A, State
from tests.unit.state.twin import image

REENTRANT = ops.AcquireOptions(reentrant=True)
CAPACITY, LIGHT = 300, 20


@pytest.fixture
def state(monkeypatch: pytest.MonkeyPatch) -> State:
    monkeypatch.setattr(limits, "REQUESTS_MAX", CAPACITY)
    monkeypatch.setattr(limits, "REQUESTS_PER_LIGHT_USER", LIGHT)
    made = State()
    return made


def send(state: State, port: int, *operations: ops.Operation) -> list[ops.Answer]:
    """Apply operations from the connection with this port."""
    sender = ops.pack_sender(b"default", b"%d" % state.index, f"10.0.0.1:{port}")
    senders = ops.Senders((sender,), (len(operations),))
    answers = state.table.apply(state.index, state.now, operations, senders)
    state.index += len(operations)
    return answers


def request(owner: bytes, number: int) -> ops.Acquire:
    return ops.Acquire(lock_name(1, owner), owner, 5000, b"%d" % number)


def requests_of(table: LockTable) -> list[tuple[bytes, bytes]]:
    return [(each.owner, each.request) for each in table.reply_cache.oldest_first()]


def test_resent_pipeline_longer_than_owner_limit_counts_once(state):
    count = limits.REQUESTS_PER_OWNER + 1
    pipeline = [ops.Acquire(A, b"me", 5000, b"%d" % n, (), REENTRANT) for n in range(count)]
    assert state.run(*pipeline) == state.run(*pipeline)
    assert state.run(ops.Release(A, b"me")) == [ops.Released(holds=count - 1)]


@pytest.mark.parametrize("flooder", ["connection", "owner"])
def test_flood_does_not_evict_other_clients_requests(state, flooder):
    retried = ops.Acquire(A, b"me", 5000, b"retried", (), REENTRANT)
    canceled = ops.Acquire(A, b"me", 5000, b"canceled", (), REENTRANT)
    send(state, 1, retried, ops.Cancel(A, b"me", b"canceled"))
    for number in range(2 * CAPACITY):
        if flooder == "connection":
            send(state, 2, request(b"owner-%d" % number, 0))
        else:
            send(state, 100 + number, request(b"flooder", number))
    assert 0 <= CAPACITY - len(state.table.reply_cache) < limits.REQUESTS_EVICTED_TOGETHER
    assert send(state, 3, retried, canceled)[1] == ops.Unblocked("cancelled")
    assert state.run(ops.Release(A, b"me")) == [ops.Released(holds=0)]


def test_cache_of_light_users_evicts_oldest_request(state):
    for number in range(CAPACITY):
        send(state, 100 + number, request(b"owner-%d" % number, 0))
    before = requests_of(state.table)
    send(state, 1, *[request(b"busy", number) for number in range(LIGHT)])
    assert requests_of(state.table) == before[LIGHT:] + [(b"busy", b"%d" % n) for n in range(LIGHT)]


def test_restored_replica_evicts_same_requests(state):
    other = State()
    for number in range(4 * CAPACITY):
        if number % 170 == 0:
            other.table, other.index = snapshots.restore(iter(image(state.table))), state.index
        for each in (state, other):
            send(each, number % 3, request(b"owner-%d" % (number % 4), number % 500))
        assert requests_of(other.table) == requests_of(state.table)


def test_owner_limit_applies_near_memory_limit(state):
    state.run(ops.SetMemoryLimits((ops.NodeMemoryLimit("n1", 400_000),)))
    state.run(*[ops.SetString(lock_name(2, b"%d" % n), b"v" * 1000) for n in range(195)])
    assert state.table.memory.reply_lead_ms
    state.run(*[request(b"me", 0)] + [ops.Cancel(A, b"me", b"c%d" % n) for n in range(200)])
    assert len(state.table.reply_cache) == limits.REQUESTS_PER_OWNER


def test_owner_that_polls_with_new_ids_leaves_memory_for_others():
    state, key = State(), lock_name(1, b"k" * 1000)
    state.run(ops.SetMemoryLimits((ops.NodeMemoryLimit("n1", 400_000),)), ops.Acquire(key, b"a", 0))
    for number in range(1000):
        state.run(ops.Acquire(key, b"poller", 5000, b"%d" % number))
    assert isinstance(state.run(ops.Acquire(A, b"other", 5000))[0], ops.Granted)


def test_requests_are_found_while_owner_gains_and_loses_replies(state):
    cache = state.table.reply_cache
    for number, owner in enumerate([b"a", b"b", b"a", b"a", b"b", b"c", b"b", b"b", b"a"]):
        state.run(request(owner, number))
        cache.evict_expired(state.now + limits.REPLY_CACHE_TTL_MS, len(cache) - 3)
        kept = requests_of(state.table)
        for key in product([b"a", b"b", b"c"], [b"%d" % each for each in range(9)]):
            found = cache.get(*key, (lock_name(1, key[0]),))
            assert (found and (found.owner, found.request)) == (key if key in kept else None)


def test_open_snapshot_ignores_later_upgrade_and_reply_changes():
    state = State(levels.RELEASE_0_6)
    requests = [request(b"owner-%d" % (number % 150), number) for number in range(200)]
    state.run(*requests)
    expected, snapshot = image(state.table), snapshots.TableSnapshot(state.table)
    state.table.raise_level(levels.NEWEST)
    state.run(*[ops.Cancel(each.name, each.owner, each.request) for each in requests])
    state.table.reply_cache.evict_expired(state.now + limits.REPLY_CACHE_TTL_MS, 100)
    assert list(iter(snapshot.next_chunk, None)) == expected
