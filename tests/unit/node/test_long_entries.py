"""An entry that is applied incrementally spans several turns, during which its batch may time out,
and reads may be confirmed.
"""

import pytest

from resplock import limits
from resplock.operations import AcquireOptions, ClientId, Disconnect, Granted, InDoubt, Values
from tests.unit.node.servers import Caller, Server, acquire, late_turn, led_by_n1
from tests.unit.state.harness import bind


def test_batch_that_times_out_during_apply_gets_one_reply(monkeypatch):
    monkeypatch.setattr(limits, "OPERATIONS_PER_YIELD", 1)
    server = Server().lead()
    first, second = Caller(), Caller()
    server.node.submit(first, [acquire(key) for key in "abc"])
    late_turn(server)
    assert server.node.applier.has_long_entry
    server.node.pipeline.mark_in_doubt()  # as a deposed leader does after two election timeouts
    server.node.submit(second, [acquire("d")])
    server.settle()
    assert first.take() == [InDoubt()] * 3
    assert [type(result) for result in second.take()] == [Granted]


def test_entry_without_commands_is_applied_in_pieces(monkeypatch):
    monkeypatch.setattr(limits, "OPERATIONS_PER_YIELD", 1)
    monkeypatch.setattr(limits, "EXPIRATIONS_PER_ENTRY", 2 * limits.WAITER_REMOVAL_COST)
    server, client = Server().lead(), ClientId("n1", 1, 1)
    tied = AcquireOptions(on_close=True, client=client)
    server.do(*(acquire(key, options=tied) for key in "abcd"))
    table = server.node.table
    table.apply(server.node.core.applied_index, table.clock_ms, [Disconnect((client,))])
    assert sum(table.locks_by_db) == 2
    server.now_ms += 100
    server.node.tick(server.now_ms)
    late_turn(server)
    assert (server.node.applier.has_long_entry, sum(table.locks_by_db)) == (True, 1)
    server.settle()
    assert (server.node.applier.has_long_entry, sum(table.locks_by_db)) == (False, 0)


@pytest.mark.parametrize("earlier_entries", [0, 1])
def test_read_never_sees_paused_handoff(monkeypatch, earlier_entries: int):
    """A handoff is atomic, so a lock with a waiter is never free."""
    monkeypatch.setattr(limits, "OPERATIONS_PER_YIELD", 1)
    trio, reader = led_by_n1(), Caller()
    leader = trio["n1"]
    lines = "LOCK.ACQUIRE a old", "LOCK.ACQUIRE b old", "LOCK.ENQUEUE a new", "LOCK.ENQUEUE b new"
    leader.node.submit(None, [bind(line) for line in lines])
    trio.pass_time(200)
    # The read starts before the entries are committed, and is confirmed together with them.
    leader.node.submit_query(reader, bind("MGET a b"))
    for line in ["PERSIST c"] * earlier_entries + ["DEL a b"]:
        leader.node.submit(None, [bind("PERSIST c"), bind(line)])
        leader.turn()
    for _ in range(2):
        trio.deliver_all()
        trio["n2"].turn()
        trio["n3"].turn()

    def is_b_free() -> bool:
        return leader.peek(bind("GET b")).value is None

    leader.driver.propose(leader.now_ms, leader.unix_ms)
    leader.node.advance(leader.node.ready(), is_b_free)
    trio.settle()
    # It waits for one entry at most, or a busy leader could starve it.
    owner = b"old" if earlier_entries else b"new"
    assert reader.take() == [Values((owner, owner))]
