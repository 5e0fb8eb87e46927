"""ACL users, created with `ACL SETUSER` on a fake server."""

from typing import Any

from resplock.operations import User
from tests.unit.server.fakes import FakeClient, FakeServer, ask, call


class Teams:
    """A server with an administrator's connection, and one of a user who may use only the keys `own*`."""

    def __init__(self, rules: str = "~own* &* +@all") -> None:
        self.server = FakeServer()
        self._admin, self.client = self.server.connect(), self.server.connect()
        assert self.admin(f"ACL SETUSER u on nopass {rules}") == b"OK", f"invalid rules: {rules}"
        assert self.user("AUTH u x") == b"OK", "AUTH failed"

    def admin(self, line: str) -> Any:
        return call(self.server, self._admin, line)

    def user(self, line: str, *, in_transaction: bool = False) -> Any:
        if not in_transaction:
            return call(self.server, self.client, line)
        assert self.user("MULTI") == b"OK", "MULTI failed"
        queued, executed = self.user(line), self.user("EXEC")
        return executed[0] if queued == b"QUEUED" else queued

    def other_client(self, line: str) -> tuple[FakeClient, int]:
        """Send a command on a new connection of the administrator, and return that connection and its ID."""
        client = self.server.connect()
        id = call(self.server, client, "CLIENT ID")
        ask(self.server, client, *line.encode().split())
        return client, id


def user_of(rules: str) -> User:
    """Return the user that `ACL SETUSER` creates from a name followed by rules."""
    server = FakeServer()
    assert call(server, server.connect(), f"ACL SETUSER {rules}") == b"OK", (
        f"invalid rules: {rules}"
    )
    found = server.engine.table.users.get(rules.split()[0].encode())
    assert found is not None, f"no user was created: {rules}"
    return found
