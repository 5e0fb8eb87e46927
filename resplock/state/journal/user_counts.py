"""`UserCounts`: counts events by the user of a hold, for the metrics. Pure."""

from typing import Final, final

from resplock import limits
from resplock.state.users import Users

_DEFAULT_USER: Final = b"default"


@final
class UserCounts:
    """A counter for each user, whose name is truncated as in a sender."""

    def __init__(self) -> None:
        self.by_user: dict[bytes, int] = {b"": 0}
        """The empty name has the events of deleted and unknown users."""

    def add(self, users: Users, name: bytes) -> None:
        """Count an event of a user. name: the result of `clients.user_of`."""
        if not _exists(users, name):
            name = b""
        elif name not in self.by_user and len(self.by_user) > 2 * limits.USERS_MAX:
            self.by_user = {
                each: count
                for each, count in self.by_user.items()
                if not each or _exists(users, each)
            }
        self.by_user[name] = self.by_user.get(name, 0) + 1


def _exists(users: Users, name: bytes) -> bool:
    # `default` is stored only once its rules have changed.
    if name == _DEFAULT_USER or users.get(name) is not None:
        return True
    return bool(users.with_truncated_name(name))
