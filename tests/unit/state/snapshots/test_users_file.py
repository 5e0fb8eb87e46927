"""The committed users file: its revision, its users, snapshots and digests."""

from msgspec.structs import replace

from resplock import limits
from resplock.operations import (
    AclDelUser,
    AclSetUser,
    Answer,
    Done,
    LoadUsersFile,
    Operation,
    Rejected,
    Selector,
    User,
)
from resplock.state import snapshots
from resplock.state.snapshots.digests import TableDigest
from resplock.state.table import LockTable
from tests.unit.node.servers import image
from tests.unit.state.harness import new_table

ANN, BOB = User(b"ann", passwords=("1", "2")), User(b"bob")


def file(revision: int, *users: User) -> LoadUsersFile:
    return LoadUsersFile(revision, "/etc/users", users)


def table_after(*operations: Operation) -> LockTable:
    table = new_table()
    for operation in operations:
        apply(table, operation)
    return table


def apply(table: LockTable, operation: Operation) -> Answer:
    return table.apply(table.users.changed_at + 1, 0, [operation])[0]


def digests(table: LockTable) -> dict[str, bytes]:
    digest = TableDigest(table)
    while digest.step():
        pass
    return digest.non_key_digests


def test_lower_or_equal_revision_changes_nothing_after_snapshot() -> None:
    table = snapshots.restore(iter(image(table_after(file(5, ANN)))))
    before = digests(table)
    for operation in (file(4, BOB), file(5, BOB), AclSetUser(ANN, 1), AclDelUser((b"ann",))):
        assert isinstance(apply(table, operation), Rejected)
    assert digests(table) == before
    assert apply(table, file(6, BOB)) == Done()
    assert [user.name for user in table.users.all()] == [b"bob"]


def test_digest_covers_revision() -> None:
    assert digests(table_after(file(1, ANN))) != digests(table_after(file(2, ANN)))
    assert "the users file" not in digests(table_after()), "0.5.0 nodes have no such digest"


def test_unchanged_user_keeps_its_change_index() -> None:
    table = table_after(file(1, ANN, BOB), file(2, ANN, replace(BOB, is_enabled=True)))
    assert [user.changed_at for user in table.users.all()] == [1, 2]


def test_file_that_exceeds_user_limit_is_rejected_whole() -> None:
    manual = [AclSetUser(User(b"u%d" % number)) for number in range(limits.USERS_MAX - 1)]
    table = table_after(file(1, ANN), *manual)
    assert isinstance(apply(table, file(2, replace(ANN, is_enabled=True), BOB)), Rejected)
    assert table.users.matches_file(file(1, ANN))
    assert apply(table, file(2, BOB, User(b"u0"))) == Done()


def test_comparison_ignores_password_order_and_release() -> None:
    users = table_after(file(1, ANN)).users
    other_release = (Selector(script_commands=(b"NEW",)),)
    assert users.matches_file(file(1, replace(ANN, passwords=("2", "1"), selectors=other_release)))
    assert not users.matches_file(file(1, replace(ANN, passwords=("1",))))
    assert not users.matches_file(file(1, ANN, BOB))
