"""A process's access control: the server's own enforcement, on the simulated disk.

Runs without ACL users never poll, so that access control costs them nothing.
"""

from typing import TYPE_CHECKING

from resplock.errors import StorageError
from resplock.server.clients.access_control.enforcement import Enforcement
from resplock.server.clients.access_control.users_file_state import UsersFileState
from resplock.server.clients.access_control.users_marker import UsersMarker
from resplock.server.clients.acl_changes import apply_acl_changes

if TYPE_CHECKING:
    from tests.simulation.sim.environment.host import Process

REQUIREPASS = b"requirepass"


class AccessControl:
    """The parts of `resplock.server.clients.access_control`, connected as `ClientService` does."""

    def __init__(self, process: Process) -> None:
        self._process = process
        self._knobs = process.simulation.knobs
        self._node = node = process.node
        self.auth = process.frontend.auth
        self._startup_gate = gate = process.frontend.startup_gate
        marker = UsersMarker(process.host.disk.users_marker, self._store_marker)
        self.users_file = UsersFileState("/users", node, self.auth, marker)
        self.users_file.set_error("there is no file yet", 0)
        self._enforcement = Enforcement(node, self.auth, gate, marker, self._update_clients, _fail)
        self.acl_index = 0
        """The log index of the latest user change that this node enforces."""

    @property
    def is_starting(self) -> bool:
        """Whether the node still restricts its clients."""
        return bool(self._startup_gate)

    def start(self) -> None:
        """Run the startup sequence. In a run without users, a node serves clients immediately."""
        if self._knobs.has_users:
            for scenario in self._process.simulation.users_files:
                scenario.load_at_start(self._process)
                self._startup_gate.users_file = self.users_file
            self._enforcement.start()
        elif self._node.table.users.changed_at:
            self.refresh()

    def poll(self) -> None:
        """Call this on every tick."""
        if self._knobs.has_users:
            self._enforcement.poll()

    def refresh(self) -> None:
        """Make the node enforce the current permissions. Call this before sending any reply."""
        # After a resync, the turn calls this even if there have never been users.
        if self._knobs.has_users or self._node.table.users.changed_at != self.acl_index:
            self._enforcement.on_users_changed()

    def _update_clients(self) -> None:
        apply_acl_changes(self._process.frontend, self._node)
        self.acl_index = self._node.table.users.changed_at
        disk = self._process.host.disk
        disk.applied_users_index = max(disk.applied_users_index, self.acl_index)

    def _store_marker(self, data: bytes) -> None:
        self._process.host.disk.users_marker = data


def _fail(error: StorageError) -> None:
    raise error
