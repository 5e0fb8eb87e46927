"""An entry that is applied incrementally spans several turns, during which its batch may time out."""

from __future__ import annotations

from resplock import limits
from resplock.operations import AcquireOptions, ClientId, Disconnect, Granted, InDoubt
from tests.unit.node.servers import Caller, Server, acquire, late_turn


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
