"""The node that receives a command checks its permissions; ACL changes go through the log.

Once a change is acknowledged, no command that any node checked under the old rules is proposed, and no
command is lost or executed twice as a result.
"""

import pytest

from resplock.node.messages import AclOutdated, ForwardCommands, NodeMessage, NotProposed
from resplock.node.replay import NO_OP
from resplock.node.users_file import UsersFileProposer
from resplock.operations import (
    AclDelUser,
    AclSetUser,
    GetLock,
    KeepAlive,
    LoadUsersFile,
    LockInfo,
    Operation,
    User,
)
from resplock.raft.messages import Heartbeat
from resplock.types import NodeId
from tests.unit.node import servers
from tests.unit.node.clients import WITHDRAWN, change_acl, type_names
from tests.unit.node.servers import (
    Caller,
    Server,
    Trio,
    acquire,
    deliver,
    intercept,
    lose_leadership,
    name,
    release,
    times_logged,
)

N1, N2, N3 = NodeId("n1"), NodeId("n2"), NodeId("n3")


def ask(server: Server, user: bytes, *operations: Operation) -> Caller:
    """Submit operations as a client of this user, and run a turn."""
    caller = Caller(user)
    server.node.submit(caller, operations)
    server.turn()
    return caller


def test_command_checked_under_old_acl_is_withdrawn(trio: Trio) -> None:
    change_acl(trio, b"ann", b"bob")
    ann = ask(trio["n2"], b"ann", acquire("a"))
    bob = ask(trio["n2"], b"bob", acquire("b"))
    late = intercept(trio["n2"])
    change_acl(trio, b"ann")
    deliver(late, N2, trio["n1"])
    trio.settle()
    assert ann.take() == [WITHDRAWN]
    assert type_names(bob.take()) == ["Granted"], "his rules are as they were"
    assert (times_logged(trio, acquire("a")), times_logged(trio, acquire("b"))) == (0, 1)


def test_still_allowed_command_is_resubmitted(trio: Trio, monkeypatch: pytest.MonkeyPatch) -> None:
    """Even if it was already forwarded, and the leader returns it."""
    change_acl(trio, b"ann")
    ann = ask(trio["n2"], b"ann", KeepAlive(b"ann"))
    late = intercept(trio["n2"])
    monkeypatch.setattr(servers, "rules_changed_at", lambda node, client: 0)
    change_acl(trio, b"ann")
    deliver(late, N2, trio["n1"])
    trio.settle()
    assert type_names(ann.take()) == ["KeepAliveResult"]
    assert times_logged(trio, KeepAlive(b"ann")) == 0
    assert times_logged(trio, KeepAlive(b"ann", user=b"ann")) == 1


def test_command_of_deleted_user_is_withdrawn(trio: Trio) -> None:
    change_acl(trio, b"ann")
    ann = ask(trio["n3"], b"ann", acquire("a"))
    late = intercept(trio["n3"])
    trio["n1"].do(AclDelUser((b"ann",)))
    trio.settle()
    trio.pass_time(100)
    deliver(late, N3, trio["n1"])
    trio.settle()
    assert ann.take() == [WITHDRAWN]
    assert times_logged(trio, acquire("a")) == 0


def test_returned_commands_wait_until_follower_applies_acl(trio: Trio) -> None:
    """The follower has heard of the change from the leader, but not yet from the log."""
    change_acl(trio, b"ann", b"bob")
    follower = trio["n2"]
    ann, bob = ask(follower, b"ann", acquire("a")), ask(follower, b"bob", acquire("b"))
    [first, second] = intercept(follower)
    acl_index = follower.node.table.users.changed_at
    follower.node.receive(N1, AclOutdated(first.serial, acl_index + 1))
    follower.node.receive(N1, AclOutdated(second.serial, acl_index + 1))
    follower.turn()
    assert not follower.node_outbox
    assert not follower.node.has_pending_work, "it has nothing to do but to wait"
    change_acl(trio, b"ann")
    assert ann.take() == [WITHDRAWN]
    assert type_names(bob.take()) == ["Granted"]


def test_later_commands_are_returned_with_outdated_one(trio: Trio) -> None:
    """The follower resubmits them, so the leader must not propose them, although it could."""
    change_acl(trio, b"ann", b"bob")
    follower, bob = trio["n2"], Caller(b"bob")
    follower.node.submit(bob, [acquire("a")])
    follower.turn()
    late = intercept(follower)
    change_acl(trio, b"ann")
    follower.node.submit(bob, [release("a")])
    follower.turn()
    follower.node.submit(bob, [acquire("b")])
    follower.turn()
    late += intercept(follower)
    assert len({message.acl_index for message in late if isinstance(message, ForwardCommands)}) == 2
    deliver(late, N2, trio["n1"])
    trio["n1"].turn()
    answers = intercept(trio["n1"])
    assert type_names(answers) == ["AclOutdated"] * 3
    deliver(answers, N1, follower)
    trio.settle()
    assert type_names(bob.take()) == ["Granted", "Released", "Granted"]
    assert [times_logged(trio, each) for each in (acquire("a"), release("a"), acquire("b"))] == [
        1
    ] * 3


def test_outdated_acl_of_one_follower_does_not_affect_another(trio: Trio) -> None:
    change_acl(trio, b"ann", b"bob")
    bobs = [ask(trio[name], b"bob", acquire(name)) for name in ("n2", "n3")]
    late = intercept(trio["n2"])
    trio.settle()
    change_acl(trio, b"ann")
    deliver(late, N2, trio["n1"])
    again = ask(trio["n3"], b"bob", acquire("again"))
    [forwarded] = intercept(trio["n3"])
    deliver([forwarded], N3, trio["n1"])
    trio["n1"].turn()
    assert type_names(intercept(trio["n1"])) == ["AclOutdated"], "for n2; n3 was not behind"
    trio.settle()
    assert type_names(again.take()) == ["Granted"]
    assert type_names(bobs[1].take()) == ["Granted"]


def test_acl_change_withdraws_commands_in_leader_backlog(trio: Trio) -> None:
    """The leader has received them, and applies the change before it proposes them."""
    change_acl(trio, b"ann", b"bob")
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
    assert len(leader.node.backlog.batch.clients) == 2, (
        "more may come while an entry is being committed"
    )
    trio.settle()
    trio.pass_time(100)
    assert ann.take() == [WITHDRAWN]
    assert type_names(bob.take()) == ["Granted"]
    assert (times_logged(trio, acquire("a")), times_logged(trio, acquire("b"))) == (0, 1)


def test_acl_changes_in_one_entry_affect_each_named_user(trio: Trio) -> None:
    change_acl(trio, b"ann", b"bob", b"cid")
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
    assert len(leader.node.backlog.batch.clients) == 3
    trio.settle()
    assert [type_names(caller.take()) for caller in callers] == [["Busy"], ["Busy"], ["Granted"]]
    assert times_logged(trio, acquire("ann")) == times_logged(trio, acquire("bob")) == 0


def test_late_reply_does_not_affect_returned_commands(trio: Trio) -> None:
    """The follower has resolved the first command from the log; the leader has returned the second."""
    change_acl(trio, b"ann")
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
    assert type_names(answers) == ["Results"]
    change_acl(trio, b"ann")
    deliver(late, N2, trio["n1"])
    trio["n1"].turn()
    deliver(intercept(trio["n1"]), N1, follower)
    follower.turn()
    assert type_names(first.take()) == ["Granted"]
    assert second.take() == [WITHDRAWN]
    deliver(answers, N1, follower)
    trio.settle()
    assert (first.take(), second.take()) == ([], [])
    assert times_logged(trio, acquire("b")) == 0


def test_commands_returned_by_deposed_leader_are_rechecked(trio: Trio) -> None:
    """They are returned long after the follower has applied the change."""
    change_acl(trio, b"ann", b"bob")
    ann, bob = ask(trio["n2"], b"ann", acquire("a")), ask(trio["n2"], b"bob", acquire("b"))
    late = [message for message in intercept(trio["n2"]) if isinstance(message, ForwardCommands)]
    change_acl(trio, b"ann")
    lose_leadership(trio, trio["n1"])
    deliver([NotProposed(message.serial) for message in late], N1, trio["n2"])
    trio.elect("n3")
    trio.pass_time(200)
    assert ann.take() == [WITHDRAWN]
    assert type_names(bob.take()) == ["Granted"]
    assert (times_logged(trio, acquire("a")), times_logged(trio, acquire("b"))) == (0, 1)


def test_overwritten_commands_are_rechecked(trio: Trio) -> None:
    change_acl(trio, b"ann", b"bob")
    former = trio["n1"]
    trio.isolated = {"n1"}
    ann, bob = ask(former, b"ann", acquire("a")), ask(former, b"bob", acquire("b"))
    lose_leadership(trio, former)
    trio.isolated = {"n1"}
    trio.elect("n2")
    change_acl(trio, b"ann", at="n2")
    trio.isolated = set()
    trio.pass_time(300)
    assert ann.take() == [WITHDRAWN]
    assert type_names(bob.take()) == ["Granted"]
    assert trio["n2"].commands().count(acquire("a")) == 0
    assert trio["n2"].commands().count(acquire("b")) == 1


def test_new_leader_applies_acl_changes_before_proposing(trio: Trio) -> None:
    """The previous leader may have replied to them, and no other node knows yet that they are committed."""
    change_acl(trio, b"ann", b"bob")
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
    assert type_names(admin.take()) == ["Numbers"]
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
    assert type_names(callers[0].take()) == ["Busy"]
    assert type_names(callers[1].take()) == ["Granted"]
    assert type_names(late.take()) == ["Busy"]
    assert acquire("ann") not in new.commands()
    assert acquire("late") not in new.commands()


def test_redirecting_node_waits_after_acl_outdated(trio: Trio) -> None:
    """Even its internal commands wait until it has applied the ACL change."""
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


def test_restarted_node_catches_up_with_acl_changes(trio: Trio) -> None:
    change_acl(trio, b"ann")
    restarted = trio["n3"]
    trio.isolated = {"n3"}
    change_acl(trio, b"ann")
    trio.unlink(restarted)
    restarted.incarnation += 1
    restarted.start()
    trio.isolated = set()
    trio.link(restarted)
    assert not restarted.node.is_caught_up
    trio.pass_time(200)
    assert restarted.node.is_caught_up
    assert restarted.node.table.users.changed_at == trio["n1"].node.table.users.changed_at


def test_caught_up_requires_commit_in_current_term(trio: Trio) -> None:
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


def test_forwarded_queries_under_old_acl_are_rechecked(trio: Trio) -> None:
    """A lagging follower forwards queries of a user who may have lost access."""
    change_acl(trio, b"ann", b"bob")
    follower, ann, bob = trio["n2"], Caller(b"ann"), Caller(b"bob")
    for caller in (ann, bob):
        follower.node.submit_query(caller, GetLock(name("a")))
    follower.turn()
    [late] = intercept(follower)
    trio["n1"].do(acquire("a"))
    trio.isolated = {"n2"}
    change_acl(trio, b"ann")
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


def test_acl_change_withdraws_queries_pending_on_leader(trio: Trio) -> None:
    change_acl(trio, b"ann", b"bob")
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


def test_new_commands_do_not_overtake_returned_ones(trio: Trio) -> None:
    """An earlier command is still pending, and the one behind it is returned."""
    change_acl(trio, b"ann", b"bob")
    follower, bob = trio["n2"], Caller(b"bob")
    late: list[NodeMessage] = []
    for operation in (acquire("a"), release("a")):
        follower.node.submit(bob, [operation])
        follower.turn()
        late += intercept(follower)
    change_acl(trio, b"ann")
    [first, second] = late
    assert isinstance(second, ForwardCommands)
    follower.node.receive(N1, AclOutdated(second.serial, 0))
    follower.node.submit(bob, [acquire("b")])
    follower.turn()
    assert [message.operations for message in intercept(follower)] == [[NO_OP]]
    assert not follower.node.has_pending_work
    deliver([first], N2, trio["n1"])
    trio.settle()
    assert type_names(bob.take()) == ["Granted", "Released", "Granted"]


def test_follower_submits_its_newer_users_file(trio: Trio) -> None:
    follower = trio["n2"]
    proposer = UsersFileProposer(follower.node)
    proposer.set_file(LoadUsersFile(2, "users", ()))
    assert proposer.poll(follower.now_ms)
    trio.pass_time(200)
    assert [each.node.table.users.file.revision for each in trio.servers.values()] == [2, 2, 2]
