"""`Node.visible` counts a forwarded command only once the follower has applied it."""

from resplock.node.requests.reply_lag import ReplyLag
from tests.unit.node.servers import Caller, Trio, acquire, name


def test_command_becomes_visible_when_it_is_applied(trio: Trio) -> None:
    node, caller = trio["n2"].node, Caller()
    trio.drops_entries_to.add("n2")
    sequence = node.next_sequence
    node.submit(caller, [acquire("a")])
    trio.pass_time(200)
    assert caller.results
    assert (node.visible, node.table.locks.get(name("a"))) == (sequence, None)
    trio.drops_entries_to.clear()
    trio.pass_time(2_000)
    assert node.visible == sequence + 1


def test_merged_replies_never_become_visible_early() -> None:
    lag = ReplyLag()
    for sequence in range(300):
        lag.add(sequence + 1, sequence, 0)
    assert [lag.visible(300, applied) for applied in range(301)] == [*range(255), *[255] * 45, 300]
