"""A process's access control: the server's own checks, on the simulated disk and connections.

Only `resplock.server.clients.acl_changes`, which needs real connections, has a counterpart here. Runs without
ACL users never poll, so that access control costs them nothing.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from resplock.errors import CommandError, StorageError
from resplock.node import Client
from resplock.operations import Operation
from resplock.resp.commands import find
from resplock.server.clients.access_control.access import Access
from resplock.server.clients.access_control.auth import Authenticator
from resplock.server.clients.access_control.enforcement import Enforcement
from resplock.server.clients.access_control.login_review import LoginReview
from resplock.server.clients.access_control.startup_gate import StartupGate
from resplock.server.clients.access_control.users_file_state import UsersFileState
from resplock.server.clients.access_control.users_marker import UsersMarker

if TYPE_CHECKING:
    from tests.sim.environment.host import Process

REQUIREPASS = b"requirepass"


class Login:
    """One client's login."""

    def __init__(self, access: Access, password: bytes) -> None:
        self.access = access
        self.password = password
        self.user = access.user
        """The user, as the node knew it at the login."""
        self.has_ended = False
        self.acl_index = access.acl_index
        """As `Login.acl_index`, which never decreases."""


class AccessControl:
    """The parts of `resplock.server.clients.access_control`, connected as `resplock.server.app` does."""

    def __init__(self, process: Process) -> None:
        self._process = process
        self._knobs = knobs = process.simulation.knobs
        self._node = node = process.node
        self.auth = Authenticator(
            lambda: node.table.users,
            REQUIREPASS.decode(),
            lambda warning: None,
            has_users_file=knobs.has_users_files,
        )
        self._startup_gate = gate = StartupGate(node, self.auth, lambda: None)
        marker = UsersMarker(process.host.disk.users_marker, self._store_marker)
        self.users_file = UsersFileState("/users", node, self.auth, marker)
        self.users_file.set_error("there is no file yet", 0)
        self._enforcement = Enforcement(node, self.auth, gate, marker, self._update_logins, _fail)
        self._logins: list[Login] = []
        self.acl_index = 0
        """The log index of the latest user change that this node enforces."""

    @property
    def is_starting(self) -> bool:
        """Whether the node still restricts its clients."""
        return bool(self._startup_gate)

    def start(self) -> None:
        """Run the startup sequence. Without `has_logins`, a node serves clients immediately."""
        if self._knobs.has_logins:
            for scenario in self._process.simulation.users_files:
                scenario.load_at_start(self._process)
                self._startup_gate.users_file = self.users_file
            self._enforcement.start()
        elif self._node.table.users.changed_at:
            self.refresh()

    def poll(self) -> None:
        """Call this on every tick."""
        if self._knobs.has_logins:
            self._enforcement.poll()

    def refresh(self) -> None:
        """Make the node enforce the current permissions. Call this before sending any reply."""
        # After a resync, the turn calls this even if there have never been users.
        if self._knobs.has_logins or self._node.table.users.changed_at != self.acl_index:
            self._enforcement.on_users_changed()

    def log_in(self, name: bytes, password: bytes) -> Login | None:
        """Run AUTH. Return None if it fails or has to wait."""
        try:
            self._check_gate([b"AUTH", name, password])
            return Login(self.auth.authenticate(name, password), password)
        except CommandError:
            return None

    def keep(self, login: Login) -> None:
        """Apply later changes of the users to a login."""
        self._logins.append(login)

    def admit(self, login: Login, argv: list[bytes], db: int) -> Operation | None:
        """Check and bind a write. Return None if it is rejected or has to wait."""
        try:
            self._check_gate(argv)
        except CommandError:
            return None
        command, access = find(argv), login.access
        if access.denial(command, argv) is not None:
            return None
        return access.admit(command.bind(argv, db), self._node)

    def _check_gate(self, argv: list[bytes]) -> None:
        command = find(argv)
        if self._startup_gate.delays(command, argv):
            raise CommandError("the client does not wait")
        self._startup_gate.check(command)

    def _update_logins(self) -> None:
        table = self._node.table
        review = LoginReview(self.auth, self._startup_gate, table.feature_level)
        for login in self._logins:
            access = review.next_access(login.access, has_credentials=True)
            login.has_ended = access is None
            login.access = access or self.auth.without_permissions(login.access)
            login.acl_index = max(login.acl_index, login.access.acl_index)
        self._logins = [login for login in self._logins if not login.has_ended]
        self.acl_index = table.users.changed_at
        self._node.on_acl_change(_acl_index_of)
        disk = self._process.host.disk
        disk.applied_users_index = max(disk.applied_users_index, self.acl_index)

    def _store_marker(self, data: bytes) -> None:
        self._process.host.disk.users_marker = data


def _acl_index_of(client: Client) -> int:
    login = getattr(client, "login", None)
    return 0 if login is None else login.acl_index


def _fail(error: StorageError) -> None:
    raise error
