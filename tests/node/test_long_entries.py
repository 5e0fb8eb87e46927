"""An entry that is applied in pieces spans several turns, in which its batch can be resolved otherwise."""

from __future__ import annotations

from resplock import limits
from resplock.operations import Granted, InDoubt
from tests.node.servers import Caller, Server, acquire
from tests.node.test_reads import late_turn


def test_a_batch_that_times_out_halfway_is_answered_once(monkeypatch):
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
