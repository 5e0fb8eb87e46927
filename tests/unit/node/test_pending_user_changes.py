"""The users at the end of a log that a restarted node has not applied."""

import pytest

from resplock import limits
from resplock.node.pending_user_changes import LoggedUsers
from resplock.operations import AclDelUser, AclSetUser, Operation, SetString, User
from resplock.state.users import Users
from tests.unit.node.servers import Caller, Server, led_by_n1, name


def set_password(password: str, expected_changed_at: int = 0) -> AclSetUser:
    return AclSetUser(User(b"u", passwords=(password,)), expected_changed_at)


def scanned(logged: LoggedUsers, server: Server) -> Users:
    while not logged.scan(server.node.core.last_index):
        pass
    return logged.applied_to(server.node.table.users)


FILLER: list[Operation] = [SetString(name("k"), b"v" * 200)] * 1000


@pytest.mark.parametrize("entries", [0, limits.APPLY_LAG_MAX // len(FILLER) + 2])
def test_restarted_node_finds_users_that_it_had_applied(entries: int) -> None:
    server = Server().lead()
    server.do(set_password("first"))
    server.snapshot()
    for _ in range(entries):
        server.do(*FILLER)
    first = server.node.table.users.changed_at
    # The last change loses its compare-and-set, and must not reinstate the first password.
    server.do(AclDelUser((b"none",)), set_password("second", first), set_password("first", first))
    applied = server.node.table.users.all()
    assert applied[0].passwords == ("second",)
    server.start()
    assert scanned(LoggedUsers(server.node.core), server).all() == applied


def test_truncated_change_is_forgotten() -> None:
    trio = led_by_n1()
    deposed, logged = trio["n1"], LoggedUsers(trio["n1"].node.core)
    trio.isolated = {"n1"}
    deposed.node.submit(Caller(), [set_password("uncommitted")])
    trio.settle()
    assert scanned(logged, deposed).get(b"u") is not None
    trio.pass_time(5_000)
    trio.isolated = set()
    trio.pass_time(1_000)
    assert scanned(logged, deposed).get(b"u") is None
    assert not logged.has_changes


@pytest.mark.parametrize(("entries", "is_assumed"), [(1, False), (20, True)])
def test_new_leader_assumes_user_change_in_log_too_large_to_scan(
    entries: int, is_assumed: bool
) -> None:
    server = Server().lead()
    for _ in range(entries):
        server.do(SetString(name("k"), b"v" * (256 << 10)))
    last_index = server.node.core.last_index
    assert last_index < limits.APPLY_LAG_MAX
    server.start()
    server.lead()
    assert server.node.backlog.acl_barrier == (last_index if is_assumed else 0)
    assert not server.node.backlog.awaits_acl_barrier
