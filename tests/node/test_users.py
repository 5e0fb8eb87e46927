"""Permissions are checked by the node that takes a command, and changed by the log.

Once a change was answered, nothing is proposed that was checked by the rules before it, whichever node has
checked it, and nothing is lost or done twice for that.
"""

from __future__ import annotations

from collections.abc import Sequence

import pytest

from resplock import levels
from resplock.node.messages import AclOutdated, ForwardCommands, NodeMessage, NotProposed
from resplock.operations import (
    AclDelUser,
    AclSetUser,
    Busy,
    GetLock,
    KeepAlive,
    LockInfo,
    Numbers,
    Operation,
    Result,
    User,
)
from resplock.raft.messages import Heartbeat
from resplock.types import NodeId
from tests.node import servers
from tests.node.servers import (
    Caller,
    Server,
    Trio,
    acquire,
    led_by_n1,
    lose_leadership,
    name,
    release,
)

WITHDRAWN = Busy("the user's ACL rules changed while the command was queued")
N1, N2, N3 = NodeId("n1"), NodeId("n2"), NodeId("n3")


@pytest.fixture
def trio() -> Trio:
    return led_by_n1(level=levels.RELEASE_0_3)


def change(trio: Trio, *names: bytes, at: str = "n1") -> None:
    """Change the rules of these users, on all nodes."""
    caller, users = Caller(), trio[at].node.table.users
    changes = [
        AclSetUser(User(name), user.changed_at if (user := users.get(name)) else 0)
        for name in names
    ]
    trio[at].node.submit(caller, changes)
    trio.settle()
    trio.pass_time(100)
    assert [result.values[0] for result in caller.take() if isinstance(result, Numbers)] == [
        1
    ] * len(names)


def ask(server: Server, user: bytes, *operations: Operation) -> Caller:
    """Submit operations as a client of this user, and have a turn."""
    caller = Caller(user)
    server.node.submit(caller, operations)
    server.turn()
    return caller


def intercept(server: Server) -> list[NodeMessage]:
    """Take the messages that are on their way from this server."""
    messages = [message for _, message in server.node_outbox]
    server.node_outbox.clear()
    return messages


def deliver(messages: Sequence[NodeMessage], from_id: NodeId, to: Server) -> None:
    for message in messages:
        to.node.receive(from_id, message)


def kinds(results: Sequence[Result]) -> list[str]:
    return [type(result).__name__ for result in results]


def times(trio: Trio, operation: Operation) -> int:
    """How often an operation is in the log."""
    return max(server.commands().count(operation) for server in trio.servers.values())


def test_what_was_checked_by_former_rules_is_not_proposed(trio: Trio) -> None:
    change(trio, b"ann", b"bob")
    ann = ask(trio["n2"], b"ann", acquire("a"))
    bob = ask(trio["n2"], b"bob", acquire("b"))
    late = intercept(trio["n2"])
    change(trio, b"ann")
    deliver(late, N2, trio["n1"])
    trio.settle()
    assert ann.take() == [WITHDRAWN]
    assert kinds(bob.take()) == ["Granted"], "his rules are as they were"
    assert (times(trio, acquire("a")), times(trio, acquire("b"))) == (0, 1)


def test_what_may_go_on_is_asked_by_the_present_rules(
    trio: Trio, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Even if it is on its way to the leader, which sends it back."""
    change(trio, b"ann")
    ann = ask(trio["n2"], b"ann", KeepAlive(b"ann"))
    late = intercept(trio["n2"])
    monkeypatch.setattr(servers, "rules_changed_at", lambda node, client: 0)
    change(trio, b"ann")
    deliver(late, N2, trio["n1"])
    trio.settle()
    assert kinds(ann.take()) == ["KeepAliveResult"]
    assert times(trio, KeepAlive(b"ann")) == 0
    assert times(trio, KeepAlive(b"ann", user=b"ann")) == 1


def test_who_was_deleted_gets_nothing_done(trio: Trio) -> None:
    change(trio, b"ann")
    ann = ask(trio["n3"], b"ann", acquire("a"))
    late = intercept(trio["n3"])
    trio["n1"].do(AclDelUser((b"ann",)))
    trio.settle()
    trio.pass_time(100)
    deliver(late, N3, trio["n1"])
    trio.settle()
    assert ann.take() == [WITHDRAWN]
    assert times(trio, acquire("a")) == 0


def test_commands_wait_until_their_node_follows_the_change(trio: Trio) -> None:
    """The leader has told it of the change, and the log has not."""
    change(trio, b"ann", b"bob")
    follower = trio["n2"]
    ann, bob = ask(follower, b"ann", acquire("a")), ask(follower, b"bob", acquire("b"))
    [first, second] = intercept(follower)
    acl_index = follower.node.table.users.changed_at
    follower.node.receive(N1, AclOutdated(first.serial, acl_index + 1))
    follower.node.receive(N1, AclOutdated(second.serial, acl_index + 1))
    follower.turn()
    assert not follower.node_outbox
    assert not follower.node.has_pending_work, "it has nothing to do but to wait"
    change(trio, b"ann")
    assert ann.take() == [WITHDRAWN]
    assert kinds(bob.take()) == ["Granted"]


def test_later_commands_of_a_round_are_sent_back_with_the_first(trio: Trio) -> None:
    """They are submitted again, so the leader must not take them, although it could."""
    change(trio, b"ann", b"bob")
    follower, bob = trio["n2"], Caller(b"bob")
    follower.node.submit(bob, [acquire("a")])
    follower.turn()
    late = intercept(follower)
    change(trio, b"ann")
    follower.node.submit(bob, [release("a")])
    follower.turn()
    follower.node.submit(bob, [acquire("b")])
    follower.turn()
    late += intercept(follower)
    assert len({message.acl_index for message in late if isinstance(message, ForwardCommands)}) == 2
    deliver(late, N2, trio["n1"])
    trio["n1"].turn()
    answers = intercept(trio["n1"])
    assert kinds(answers) == ["AclOutdated"] * 3
    deliver(answers, N1, follower)
    trio.settle()
    assert kinds(bob.take()) == ["Granted", "Released", "Granted"]
    assert [times(trio, each) for each in (acquire("a"), release("a"), acquire("b"))] == [1] * 3


def test_each_node_has_rounds_of_its_own(trio: Trio) -> None:
    change(trio, b"ann", b"bob")
    bobs = [ask(trio[name], b"bob", acquire(name)) for name in ("n2", "n3")]
    late = intercept(trio["n2"])
    trio.settle()
    change(trio, b"ann")
    deliver(late, N2, trio["n1"])
    again = ask(trio["n3"], b"bob", acquire("again"))
    [forwarded] = intercept(trio["n3"])
    deliver([forwarded], N3, trio["n1"])
    trio["n1"].turn()
    assert kinds(intercept(trio["n1"])) == ["AclOutdated"], "for n2; n3 was not behind"
    trio.settle()
    assert kinds(again.take()) == ["Granted"]
    assert kinds(bobs[1].take()) == ["Granted"]


def test_commands_that_the_leader_gathers_are_sent_back_when_users_change(trio: Trio) -> None:
    """It has taken them, and the change is applied before they are proposed."""
    change(trio, b"ann", b"bob")
    leader, busy = trio["n1"], Caller()
    user = leader.node.table.users.get(b"ann")
    assert user is not None
    leader.node.submit(
        busy, [AclSetUser(User(b"ann"), user.changed_at), acquire("x"), acquire("y")]
    )
    leader.turn()
    ann, bob = ask(trio["n2"], b"ann", acquire("a")), ask(trio["n3"], b"bob", acquire("b"))
    for id in (N2, N3):
        deliver(intercept(trio[id]), id, leader)
    leader.turn()
    assert leader.node.submitted == 2, "more may come while an entry is being committed"
    trio.settle()
    trio.pass_time(100)
    assert ann.take() == [WITHDRAWN]
    assert kinds(bob.take()) == ["Granted"]
    assert (times(trio, acquire("a")), times(trio, acquire("b"))) == (0, 1)


def test_several_changes_at_once_concern_everybody_whom_they_name(trio: Trio) -> None:
    change(trio, b"ann", b"bob", b"cid")
    leader, users = trio["n1"], trio["n1"].node.table.users
    changes = [
        AclSetUser(User(name), users.all()[at].changed_at)
        for at, name in enumerate((b"ann", b"bob"))
    ]
    leader.node.submit(Caller(), [*changes, acquire("x"), acquire("y")])
    leader.turn()
    callers = [Caller(name) for name in (b"ann", b"bob", b"cid")]
    for caller in callers:
        leader.node.submit(caller, [acquire(caller.user.decode())])
    leader.turn()
    assert leader.node.submitted == 3
    trio.settle()
    assert [kinds(caller.take()) for caller in callers] == [["Busy"], ["Busy"], ["Granted"]]
    assert times(trio, acquire("ann")) == times(trio, acquire("bob")) == 0


def test_a_late_answer_does_not_disturb_commands_that_came_back(trio: Trio) -> None:
    """The node has found the outcome of the first one in the log, and the leader has refused the second."""
    change(trio, b"ann")
    follower, first, second = trio["n2"], Caller(b"ann"), Caller(b"ann")
    follower.node.submit(first, [acquire("a")])
    follower.turn()
    deliver(intercept(follower), N2, trio["n1"])
    follower.node.submit(second, [acquire("b")])
    follower.turn()
    late = intercept(follower)
    trio["n1"].turn()
    for id in ("n2", "n3", "n1"):
        trio.deliver_all()
        trio[id].turn()
    answers = intercept(trio["n1"])
    assert kinds(answers) == ["Results"]
    change(trio, b"ann")
    deliver(late, N2, trio["n1"])
    trio["n1"].turn()
    deliver(intercept(trio["n1"]), N1, follower)
    follower.turn()
    assert kinds(first.take()) == ["Granted"]
    assert second.take() == [WITHDRAWN]
    deliver(answers, N1, follower)
    trio.settle()
    assert (first.take(), second.take()) == ([], [])
    assert times(trio, acquire("b")) == 0


def test_what_another_leader_has_not_taken_is_checked_again(trio: Trio) -> None:
    """The commands come back long after their node has followed the change."""
    change(trio, b"ann", b"bob")
    ann, bob = ask(trio["n2"], b"ann", acquire("a")), ask(trio["n2"], b"bob", acquire("b"))
    late = [message for message in intercept(trio["n2"]) if isinstance(message, ForwardCommands)]
    change(trio, b"ann")
    lose_leadership(trio, trio["n1"])
    deliver([NotProposed(message.serial) for message in late], N1, trio["n2"])
    trio.elect("n3")
    trio.pass_time(200)
    assert ann.take() == [WITHDRAWN]
    assert kinds(bob.take()) == ["Granted"]
    assert (times(trio, acquire("a")), times(trio, acquire("b"))) == (0, 1)


def test_what_a_former_leader_proposed_in_vain_is_checked_again(trio: Trio) -> None:
    change(trio, b"ann", b"bob")
    former = trio["n1"]
    trio.isolated = {"n1"}
    ann, bob = ask(former, b"ann", acquire("a")), ask(former, b"bob", acquire("b"))
    lose_leadership(trio, former)
    trio.isolated = {"n1"}
    trio.elect("n2")
    change(trio, b"ann", at="n2")
    trio.isolated = set()
    trio.pass_time(300)
    assert ann.take() == [WITHDRAWN]
    assert kinds(bob.take()) == ["Granted"]
    assert trio["n2"].commands().count(acquire("a")) == 0
    assert trio["n2"].commands().count(acquire("b")) == 1


def test_a_new_leader_applies_the_changes_in_its_log_first(trio: Trio) -> None:
    """The previous leader may have replied to them, and no other node knows yet that they are committed."""
    change(trio, b"ann", b"bob")
    former, new, admin = trio["n1"], trio["n2"], Caller()
    user = former.node.table.users.get(b"ann")
    assert user is not None
    former.node.submit(admin, [AclSetUser(User(b"ann"), user.changed_at)])
    former.turn()
    trio.deliver_all()
    new.turn()
    trio["n3"].turn()
    trio.deliver_all()
    former.turn()
    assert kinds(admin.take()) == ["Numbers"]
    lose_leadership(trio, former)
    trio.isolated = {"n1"}
    assert new.node.table.users.changed_at == user.changed_at + 1, "that of bob"
    callers = [Caller(b"ann"), Caller(b"bob")]
    new.node.core.campaign()
    for server in (new, trio["n3"], new, trio["n3"], new):
        server.work()
        trio.deliver_all()
    assert new.node.core.is_leader
    for caller in callers:
        new.node.submit(caller, [acquire(caller.user.decode())])
    late = ask(trio["n3"], b"ann", acquire("late"))
    trio.deliver_all()
    trio.settle()
    trio.pass_time(100)
    assert kinds(callers[0].take()) == ["Busy"]
    assert kinds(callers[1].take()) == ["Granted"]
    assert kinds(late.take()) == ["Busy"]
    assert acquire("ann") not in new.commands()
    assert acquire("late") not in new.commands()


def test_a_node_that_redirects_does_not_insist(trio: Trio) -> None:
    """What it has to log itself waits, too, until it follows the users."""
    trio = Trio(redirects=True)
    trio.elect("n1")
    trio.pass_time(100)
    follower = trio["n2"]
    follower.node.disconnect(follower.node.client_id(1))
    follower.turn()
    [forwarded] = intercept(follower)
    follower.node.receive(N1, AclOutdated(forwarded.serial, 1000))
    follower.turn()
    follower.turn()
    assert not follower.node_outbox


def test_a_node_that_was_restarted_waits_for_what_it_has_missed(trio: Trio) -> None:
    change(trio, b"ann")
    restarted = trio["n3"]
    trio.isolated = {"n3"}
    change(trio, b"ann")
    trio.unlink(restarted)
    restarted.incarnation += 1
    restarted.start()
    trio.isolated = set()
    trio.link(restarted)
    assert not restarted.node.is_caught_up
    trio.pass_time(200)
    assert restarted.node.is_caught_up
    assert restarted.node.table.users.changed_at == trio["n1"].node.table.users.changed_at


def test_a_new_leader_does_not_know_yet_what_a_restarted_node_has_missed(trio: Trio) -> None:
    restarted = trio["n3"]
    trio.unlink(restarted)
    restarted.start()
    core = trio["n1"].node.core
    old = core.term, core.commit_index
    for commit_term, is_caught_up in ((old[0], False), (old[0] + 1, True)):
        known = Heartbeat(old[0] + 1, N2, N3, old[1], commit_term, 0, 0)
        restarted.node.step(known)
        restarted.turn()
        assert restarted.node.core.applied_index == old[1]
        assert restarted.node.is_caught_up == is_caught_up


def test_queries_go_by_the_present_rules_too(trio: Trio) -> None:
    """A node that lags behind asks for clients that may not look any more, and is told so."""
    change(trio, b"ann", b"bob")
    follower, ann, bob = trio["n2"], Caller(b"ann"), Caller(b"bob")
    for caller in (ann, bob):
        follower.node.submit_query(caller, GetLock(name("a")))
    follower.turn()
    [late] = intercept(follower)
    trio["n1"].do(acquire("a"))
    trio.isolated = {"n2"}
    change(trio, b"ann")
    trio["n1"].node.receive(N2, late)
    trio["n1"].turn()
    [rejection] = intercept(trio["n1"])
    assert isinstance(rejection, AclOutdated)
    follower.node.receive(N1, rejection)
    follower.turn()
    assert not follower.node_outbox, "it waits until it knows the rules"
    trio.isolated = set()
    trio.pass_time(200)
    assert [str(result) for result in ann.take()] == [WITHDRAWN.reason]
    [info] = bob.take()
    assert isinstance(info, LockInfo)


def test_queries_that_wait_on_the_leader_are_withdrawn(trio: Trio) -> None:
    change(trio, b"ann", b"bob")
    leader, ann, bob = trio["n1"], Caller(b"ann"), Caller(b"bob")
    user = leader.node.table.users.get(b"ann")
    assert user is not None
    leader.node.submit(Caller(), [AclSetUser(User(b"ann"), user.changed_at)])
    leader.turn()
    trio.deliver_all()
    trio["n2"].turn()
    trio["n3"].turn()
    trio.deliver_all()
    for caller in (ann, bob, ann):
        leader.node.submit_query(caller, GetLock(name("a")))
    leader.turn()
    assert leader.node.table.users.changed_at > user.changed_at + 1
    trio.settle()
    assert [str(result) for result in ann.take()] == [WITHDRAWN.reason] * 2
    assert bob.take() == [None]


def test_nothing_overtakes_commands_that_are_coming_back(trio: Trio) -> None:
    """An earlier command is unanswered, and those behind it are sent back."""
    change(trio, b"ann", b"bob")
    follower, bob = trio["n2"], Caller(b"bob")
    late: list[NodeMessage] = []
    for operation in (acquire("a"), release("a")):
        follower.node.submit(bob, [operation])
        follower.turn()
        late += intercept(follower)
    change(trio, b"ann")
    [first, second] = late
    assert isinstance(second, ForwardCommands)
    follower.node.receive(N1, AclOutdated(second.serial, 0))
    follower.node.submit(bob, [acquire("b")])
    follower.turn()
    assert not follower.node_outbox
    assert not follower.node.has_pending_work
    deliver([first], N2, trio["n1"])
    trio.settle()
    assert kinds(bob.take()) == ["Granted", "Released", "Granted"]
