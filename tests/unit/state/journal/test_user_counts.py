"""The counters by user stay bounded while users come and go."""

from resplock import limits
from resplock.operations import User
from resplock.state.journal.user_counts import UserCounts
from resplock.state.users import Users


def test_deleted_users_are_forgotten_and_others_keep_their_counts() -> None:
    users, counts = Users(), UserCounts()
    users.put(User(b"kept"), 1)
    for name in (b"kept", b""):
        counts.add(users, name)
    for number in range(5 * limits.USERS_MAX):
        name = b"u%d" % number
        users.put(User(name), 1)
        counts.add(users, name)
        users.remove(name, 1)
        assert len(counts.by_user) <= 2 * limits.USERS_MAX + 1
    assert (counts.by_user[b"kept"], counts.by_user[b""]) == (1, 1)
