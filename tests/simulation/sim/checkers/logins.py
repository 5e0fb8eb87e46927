"""Checks which passwords a node accepts (I60), and which logins may write (I61), as docs/users.md promises.

Every change gives its user a password that no other change has, so each password identifies one definition of
one user. The clients are the worst possible: they always try the password that a node would accept.
"""

from typing import TYPE_CHECKING

from msgspec.structs import replace

from resplock.acl.rules import password_hash
from resplock.operations import User
from tests.simulation.sim.checkers.linearizable import NEVER
from tests.simulation.sim.environment.access_control import REQUIREPASS
from tests.simulation.sim.environment.local_client import LocalClient
from tests.simulation.sim.environment.world import MS, Violation

if TYPE_CHECKING:
    from tests.simulation.sim.environment.host import Process
    from tests.simulation.sim.simulation import Simulation

_RETRY_INTERVAL = 50 * MS


class LoginChecker:
    """The history of all passwords."""

    def __init__(self, simulation: Simulation) -> None:
        self._simulation = simulation
        self._passwords = {password_hash(REQUIREPASS): REQUIREPASS}
        """All passwords, by their hashes."""
        self._valid: dict[bytes, bytes | None] = {b"default": REQUIREPASS}
        """Each user's password after the latest committed entry; None if it was deleted."""
        self._revoked_at: dict[bytes, int] = {}
        """The log index from which a password is invalid."""
        self._deleted_at: dict[bytes, int] = {}
        """For a password, the log index at which its user was next deleted."""
        self._since_creation: dict[bytes, list[bytes]] = {}
        """Each existing user's passwords since it was created."""
        self._revisions: dict[bytes, int] = {}
        """The revision of the users file that a password is from."""
        self._tried_at: dict[tuple[Process, bytes], tuple[int, ...]] = {}
        """The time and the node's progress at the last attempt with each revoked password."""
        self.revision_at_start: dict[Process, int] = {}
        """The revision of the file that a process started with, until it gets another file."""

    def with_password(self, user: User, revision: int = 0) -> User:
        """Give a user a new password. revision: that of the users file that will define the user."""
        password = b"password-%d" % len(self._passwords)
        self._passwords[password_hash(password)] = password
        if revision:
            self._revisions[password] = revision
        return replace(user, passwords=(password_hash(password),))

    def password_at(self, process: Process, name: bytes) -> bytes:
        """Return the password that a node has for a user, or else any."""
        user = process.gate.auth.get(name)
        return self._passwords[user.passwords[0]] if user and user.passwords else b"any"

    # --- the committed changes --------------------------------------------------------------------

    def changed(self, name: bytes, user: User | None, index: int) -> None:
        """Record that a user was replaced, or deleted."""
        if (previous := self._valid.get(name)) is not None:
            self._revoked_at[previous] = index
        if user is None:
            self._valid[name] = None
            self._deleted_at |= dict.fromkeys(self._since_creation.pop(name, ()), index)
        else:
            self._valid[name] = password = self._passwords[user.passwords[0]]
            self._since_creation.setdefault(name, []).append(password)

    def file_committed(self, revision: int, index: int) -> None:
        """Record that no other file up to this revision can be committed any more."""
        for password, its_revision in self._revisions.items():
            if its_revision <= revision and password not in self._valid.values():
                self._revoked_at.setdefault(password, index)

    # --- the checks -------------------------------------------------------------------------------

    def check_node(self, process: Process) -> None:
        """I60: try to log in with every password that the node has, but should know to be revoked."""
        if not self._simulation.knobs.has_users:
            return
        applied = process.host.disk.applied_users_index
        revision = self.revision_at_start.get(process, 0)
        for name in self._valid:
            password = self.password_at(process, name)
            if self._revoked_at.get(password, NEVER) <= applied:
                reason = (
                    f"was revoked at {self._revoked_at[password]}, and it has applied {applied}"
                )
            elif self._revisions.get(password, NEVER) < revision:
                reason = (
                    f"is from revision {self._revisions[password]}, and it started with {revision}"
                )
            else:
                continue
            if self._try_login(process, name, password):
                raise Violation(f"I60: {process.id} accepts a password of {name!r} that {reason}")

    def _try_login(self, process: Process, name: bytes, password: bytes) -> bool:
        """Return whether AUTH succeeds without waiting."""
        # An attempt causes another turn, and so another check.
        core = process.core
        moment = process.world.now // _RETRY_INTERVAL, core.applied_index, core.last_index
        if self._tried_at.get((process, password)) == moment:
            return False
        self._tried_at[process, password] = moment
        self._simulation.coverage["logins with revoked passwords"] += 1
        replies: list[object] = []
        client = LocalClient(process.frontend)
        client.send(replies.append, b"AUTH", name, password)
        client.close()
        return replies == [b"OK"]

    def why_outdated(self, process: Process, password: bytes) -> str:
        """I61: return why a login with this password must not write from now on, or an empty string."""
        revoked_at = self._revoked_at.get(password, 0)
        if self._simulation.rules.answered.get(revoked_at, NEVER) < process.started_at:
            return f"its password was revoked at {revoked_at}, before that process started"
        if (deleted_at := self._deleted_at.get(password, NEVER)) <= process.gate.acl_index:
            return f"its user was deleted at {deleted_at}"
        return ""
