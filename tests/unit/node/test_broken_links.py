"""Links that break and reconnect under one leader, together with waits, disconnects and ACL changes."""

import pytest

from resplock import levels
from resplock.operations import AcquireOptions, Exec, Granted
from tests.unit.node.clients import Waiter, change_acl, execute, holder_of, result_types, submit
from tests.unit.node.servers import (
    Caller,
    Trio,
    acquire,
    deliver,
    intercept,
    led_by_n1,
    release,
    relink_n2,
)


@pytest.fixture
def trio() -> Trio:
    return led_by_n1(level=levels.NEWEST)


@pytest.mark.parametrize("breaks_again", [False, True])
def test_batch_lost_during_acl_change_is_resubmitted(trio: Trio, breaks_again: bool) -> None:
    """The no-op that would reveal the loss is sent back, because it predates the change."""
    leader, follower = trio["n1"], trio["n2"]
    caller = submit(follower, acquire("a"))
    relink_n2(trio)
    follower.node.submit(caller, [release("a")])
    follower.turn()
    outdated = intercept(follower)
    change_acl(trio, b"ann")
    deliver(outdated, follower.id, leader)
    if breaks_again:
        leader.turn()
        trio.deliver_all()
        follower.turn()
        relink_n2(trio)
    trio.pass_time(300)
    assert result_types(caller) == ["Granted", "Released"]
    assert leader.commands().count(acquire("a")) == 1


def test_lost_wait_is_not_resubmitted_after_later_wait_of_its_connection(trio: Trio) -> None:
    follower = trio["n2"]
    execute(trio, "n1", acquire("a"))
    first, second = Waiter(follower, "first"), Waiter(follower, "second")
    first.wait_group = second.wait_group = Caller()
    first.wait()
    follower.turn()
    relink_n2(trio)
    second.wait()
    trio.pass_time(300)
    assert (result_types(first), result_types(second)) == (["Busy"], ["Blocked"])


def test_lost_transaction_ties_no_lock_to_closed_connection(trio: Trio) -> None:
    follower = trio["n2"]
    id = follower.node.client_id(1)
    submit(
        follower, Exec((acquire("a", ttl_ms=0, options=AcquireOptions(on_close=True, client=id)),))
    )
    relink_n2(trio)
    follower.node.disconnect(id)
    trio.pass_time(300)
    assert holder_of(trio["n1"]) is None


@pytest.mark.parametrize("delay_ms", [0, 250])
def test_late_handshake_of_dead_process_releases_no_lock(trio: Trio, delay_ms: int) -> None:
    """With one of the delays, the leader searches for failed nodes before the live process reconnects."""
    leader, follower = trio["n1"], trio["n2"]
    holder = Waiter(follower, "me").wait(on_close=True)
    trio.pass_time(100 + delay_ms)
    assert isinstance(holder.answer, Granted)
    trio.unlink(follower)
    trio.isolated = {"n2"}
    leader.node.link_up(follower.id, follower.incarnation + 1)
    trio.pass_time(300)
    trio.isolated = set()
    trio.link(follower)
    trio.pass_time(1_000)
    assert holder_of(leader) == b"me"
