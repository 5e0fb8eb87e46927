"""An entry that is applied incrementally spans several turns, during which its batch may time out."""

from __future__ import annotations

from resplock import limits
from resplock.operations import Granted, InDoubt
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
