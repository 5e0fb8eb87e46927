"""A follower can apply and acknowledge a user change before the leader has applied it.

Commands and queries that are sent after that must not run under the old permissions (I15).
"""

from collections.abc import Sequence

import pytest

from resplock import limits
from resplock.node import leader as leader_module
from resplock.operations import AclDelUser, AclSetUser, GetLock, Operation, User
from tests.unit.node.clients import WITHDRAWN, change_acl, type_names
from tests.unit.node.poison import POISON, Bug, trio_with
from tests.unit.node.servers import Caller, Server, Trio, acquire, led_by_n1, name, times_logged

BACKLOG = 6
"""The number of entries in front of the change. The leader applies one per turn."""


@pytest.fixture
def trio(monkeypatch: pytest.MonkeyPatch) -> Trio:
    trio = led_by_n1(committed_bytes_max=1)
    change_acl(trio, b"ann", b"bob")
    monkeypatch.setattr(limits, "APPLIED_PER_TURN", 1)
    monkeypatch.setattr(limits, "BATCH_COMMANDS_TARGET", 1)
    monkeypatch.setattr(limits, "QUORUM_ONLY_CLIENTS_MAX", 0)
    return trio


def revocation(trio: Trio) -> AclSetUser:
    ann = trio["n1"].node.table.users.get(b"ann")
    assert ann is not None
    return AclSetUser(User(b"ann"), ann.changed_at)


def acknowledge_at_n2(trio: Trio, operation: Operation) -> Server:
    """Have n2 apply and acknowledge an operation that the leader and n3 have not applied. Return the
    leader."""
    leader, follower, admin = trio["n1"], trio["n2"], Caller()
    acl_index = leader.node.table.users.changed_at
    for number in range(BACKLOG):
        leader.node.submit(Caller(), [acquire(f"load{number}")])
        leader.turn()
    follower.node.submit(admin, [operation])
    follower.turn()
    trio.deliver_all()
    leader.turn()
    for id in ("n2", "n3"):
        trio.deliver_all()
        trio[id].settle()
    trio.deliver_all()
    leader.node.core.announce_commit()
    leader.turn()
    trio.deliver_all()
    follower.settle()
    assert len(admin.take()) == 1
    assert leader.node.core.applied_index < follower.node.core.applied_index
    assert leader.node.table.users.changed_at == trio["n3"].node.table.users.changed_at == acl_index
    return leader


def submit(trio: Trio, at: str, user: bytes) -> Caller:
    """Submit an acquire as this user. If it is forwarded, it reaches the leader before `at` applies more."""
    caller, server = Caller(user), trio[at]
    server.node.submit(caller, [acquire(user.decode())])
    if at != "n1":
        forward(trio, server)
    return caller


def forward(trio: Trio, follower: Server) -> None:
    follower.node.start_turn(follower.now_ms, follower.unix_ms)
    for _, message in follower.node.take_messages():
        trio["n1"].node.receive(follower.id, message)


@pytest.mark.parametrize("at", ["n1", "n3"])
@pytest.mark.parametrize("deletes", [False, True])
def test_write_after_acked_revocation_is_rejected(trio: Trio, at: str, deletes: bool) -> None:
    acknowledge_at_n2(trio, AclDelUser((b"ann",)) if deletes else revocation(trio))
    ann, bob = submit(trio, at, b"ann"), submit(trio, at, b"bob")
    trio.pass_time(300)
    assert ann.take() == [WITHDRAWN]
    assert type_names(bob.take()) == ["Granted"]
    assert (times_logged(trio, acquire("ann")), times_logged(trio, acquire("bob"))) == (0, 1)


@pytest.mark.parametrize("at", ["n1", "n3"])
def test_read_after_acked_revocation_is_rejected(trio: Trio, at: str) -> None:
    leader = acknowledge_at_n2(trio, revocation(trio))
    ann, bob = Caller(b"ann"), Caller(b"bob")
    for caller in (ann, bob):
        trio[at].node.submit_query(caller, GetLock(name("a")))
    if at != "n1":
        forward(trio, trio[at])
    for _ in range(2 * BACKLOG):  # n3 receives the leader's replies, but applies nothing
        leader.turn()
        trio.deliver_all()
        trio["n2"].settle()
        trio.deliver_all()
    trio.pass_time(300)
    assert [str(result) for result in ann.take()] == [WITHDRAWN.reason]
    assert bob.take() == [None]


def test_commands_continue_after_a_change_that_had_no_effect(trio: Trio) -> None:
    acknowledge_at_n2(trio, AclDelUser((b"nobody",)))
    ann = submit(trio, "n1", b"ann")
    trio.pass_time(300)
    assert type_names(ann.take()) == ["Granted"]


def test_lagging_leader_keeps_proposing_without_a_user_change(trio: Trio) -> None:
    leader = acknowledge_at_n2(trio, acquire("other"))
    submit(trio, "n1", b"ann")
    leader.turn()
    assert acquire("ann") in leader.commands()


def test_uncommitted_acl_change_does_not_delay_commands(trio: Trio) -> None:
    """No node can have acknowledged it."""
    leader = acknowledge_at_n2(trio, acquire("other"))
    leader.node.submit(Caller(), [revocation(trio)])
    leader.turn()
    submit(trio, "n1", b"bob")
    leader.turn()
    assert acquire("bob") in leader.commands()


def test_only_lagging_leader_scans_for_acl_changes_once(
    trio: Trio, monkeypatch: pytest.MonkeyPatch
) -> None:
    inspected: list[Operation] = []

    def changes_users(operations: Sequence[Operation]) -> bool:
        inspected.append(operations[0])
        return False

    monkeypatch.setattr(leader_module, "changes_users", changes_users)
    trio["n1"].node.submit(Caller(), [acquire("first")])
    trio.pass_time(100)
    assert not inspected
    acknowledge_at_n2(trio, acquire("other"))
    trio.pass_time(300)
    assert 0 < len(inspected) == len(set(inspected))


def test_leader_that_resyncs_checks_its_backlog_against_the_new_users(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    bug = Bug(monkeypatch)
    bug.strikes = {"n1"}
    trio = trio_with(bug)
    change_acl(trio, b"ann")
    leader, follower = trio["n1"], trio["n2"]
    leader.node.submit(Caller(), [POISON, revocation(trio)])
    trio.settle()
    leader.node.core.announce_commit()
    trio.settle()
    assert leader.node.core.is_degraded
    follower.snapshot()
    trio.send_snapshot(follower, leader)
    ann = submit(trio, "n1", b"ann")
    trio.settle()
    assert leader.node.core.is_leader
    assert ann.take()[-1:] == [WITHDRAWN]
    assert times_logged(trio, acquire("ann")) == 0


def test_in_doubt_acl_change_still_delays_commands(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A stuck leader replies INDOUBT and drops its batches. They are applied once the command is skipped."""
    trio = trio_with(Bug(monkeypatch))
    change_acl(trio, b"ann")
    leader, admin = trio["n1"], Caller()
    trio.unlink(trio["n3"])  # so that only an operator can skip the command
    trio.isolated = {"n3"}
    leader.node.submit(admin, [POISON, revocation(trio)])
    trio.pass_time(limits.FORWARD_TIMEOUT_MS + 500)
    assert leader.node.core.is_leader
    assert type_names(admin.take()) == ["InDoubt"] * 2
    assert leader.node.backlog.awaits_acl_barrier
