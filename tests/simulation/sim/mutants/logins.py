"""Mutants of the rules that keep a node from going back to older users."""

from resplock.node.pending_user_changes import LoggedUsers
from resplock.server.clients import acl_changes
from resplock.server.clients.access_control.auth import Authenticator
from resplock.server.clients.access_control.enforcement import Enforcement
from resplock.server.clients.access_control.login_review import LoginReview
from resplock.server.clients.access_control.startup_gate import StartupGate
from resplock.server.clients.access_control.users_file_state import UsersFileState
from resplock.server.clients.access_control.users_marker import UsersMarker
from resplock.server.clients.parts.login import Login
from tests.simulation.sim.environment.world import MS, S
from tests.simulation.sim.mutants.mutation import Patch, detected_by, edit_source, mutant_with
from tests.simulation.sim.scenarios import ACL_USERS

LOGINS = ACL_USERS | {
    "members": 8,
    "faults": {"kill": 500 * MS, "partition": 700 * MS},
    "faulty": 8 * S,
}
"""Knobs for a run in which nodes often restart, with or without a leader."""
LOGINS_WITH_FILES = LOGINS | {"has_users_files": True}
LOGINS_WITH_NEW_NODES = LOGINS | {
    "faults": {"wipe": 500 * MS},
    "committed_bytes_max": 1,
    "applied_per_turn": 1,
    "members": 16,
}
FREQUENT_CHANGES = {"user_change_interval": 30 * MS}


@detected_by(
    "unit/server/clients/access_control/test_startup_gate.py",
    "test_commands_wait_until_current_users_are_known",
)
def starting_node_accepts_logins_from_snapshot(patch: Patch) -> None:
    """I60: a restarted node does not wait for the current users."""
    patch.setattr(StartupGate, "delays", lambda self, command, argv: False)


@detected_by(
    "unit/node/test_pending_user_changes.py", "test_restarted_node_finds_users_that_it_had_applied"
)
def leaderless_node_ignores_users_in_log(patch: Patch) -> None:
    """I60: a node that restarts without a leader checks logins against its snapshot, as 0.6.0 could."""
    patch.setattr(LoggedUsers, "scan", lambda self, end: True)
    patch.setattr(UsersMarker, "index", 0)


@detected_by(
    "unit/server/clients/access_control/test_enforcement.py",
    "test_status_login_waits_until_users_include_refilled_log",
)
def node_trusts_log_that_lacks_user_change(patch: Patch) -> None:
    """I60: a node that has lost the end of its log accepts the passwords that were revoked there."""
    patch.setattr(UsersMarker, "index", 0)


@mutant_with(**LOGINS | FREQUENT_CHANGES | {"snapshot_entries": 1_000_000})
def restarted_node_ignores_users_marker(patch: Patch) -> None:
    """I60: a node forgets which users it has applied, and so does not wait for them after a restart."""
    edit_source(patch, Enforcement.start, "or marker.has_users", "")


@detected_by(
    "unit/server/clients/access_control/test_enforcement.py",
    "test_rebuild_does_not_revive_revoked_password",
)
def rebuild_revives_revoked_password(patch: Patch) -> None:
    """I60: an entry changes a password and then fails, and the rebuilt state has the old password."""
    patch.setattr(StartupGate, "include_logged_changes", lambda self: None)


@mutant_with(**LOGINS_WITH_FILES)
def starting_node_serves_before_its_file_is_committed(patch: Patch) -> None:
    """I60: a node with old users, as after a restore, accepts passwords that its users file revokes."""
    patch.setattr(UsersFileState, "startup_wait", lambda self: None)


@detected_by(
    "unit/server/clients/access_control/test_startup_gate.py",
    "test_without_leader_last_known_users_may_only_check_status",
)
def status_login_survives_catching_up(patch: Patch) -> None:
    """I61: a client logs in to a node without a leader, and keeps its access when the node catches up."""
    edit_source(patch, LoginReview.__init__, "= auth.has_provisional_logins", "= False")


@mutant_with(**LOGINS_WITH_NEW_NODES | {"snapshot_entries": 1_000_000})
def new_node_accepts_logins_while_it_replays_log(patch: Patch) -> None:
    """I61: a client logs in with a long revoked password, and keeps its access, as in 0.6.0."""
    patch.setattr(StartupGate, "on_users_applied", lambda self: None)


@detected_by(
    "unit/server/clients/access_control/test_users.py",
    "test_deleting_and_recreating_user_closes_old_clients",
)
def login_survives_recreation_of_user(patch: Patch) -> None:
    """I61: a node that applies a user's deletion and creation together keeps the user's clients."""
    edit_source(patch, LoginReview.__init__, "auth.take_removed()", "set()")


@detected_by(
    "unit/server/clients/access_control/test_revocations.py",
    "test_revocation_closes_waiting_connection",
)
def connection_survives_end_of_its_login(patch: Patch) -> None:
    """I61: a deleted user's connection keeps its permissions."""
    patch.setattr(acl_changes, "_end_login", lambda clients, connection: None)


@detected_by(
    "unit/server/clients/access_control/test_users.py",
    "test_draining_connection_does_not_inherit_recreated_user",
)
def ended_login_inherits_recreated_user(patch: Patch) -> None:
    """I61: a deleted user's connection, which still awaits replies, gets a new user's permissions."""
    never = property(lambda self: False, lambda self, value: None)
    patch.setattr(Login, "has_ended", never, raising=False)


@detected_by(
    "unit/server/clients/access_control/test_users.py",
    "test_commands_in_flight_are_rechecked_after_acl_change",
)
def outstanding_commands_keep_old_permissions(patch: Patch) -> None:
    """I15: a connection's queued commands are not checked against its user's new rules."""
    patch.setattr(acl_changes, "_allows_outstanding", lambda connection, previous: True)


@detected_by(
    "unit/server/clients/access_control/test_users.py",
    "test_recreating_user_that_snapshot_lacks_closes_old_clients",
)
def login_survives_deletion_that_snapshot_skips(patch: Patch) -> None:
    """I61: a snapshot lacks a user, the next entry recreates it, and the node keeps the user's clients."""
    edit_source(patch, Authenticator.take_removed, "self._accesses.items()", "()")


@detected_by(
    "unit/server/clients/access_control/test_enforcement.py",
    "test_status_login_waits_until_users_include_refilled_log",
)
def status_login_precedes_scan_of_refilled_log(patch: Patch) -> None:
    """I60: a node gets a lost user change again, and accepts the revoked password until its next poll."""
    is_scanned = "self._latest.index >= self._node.core.last_index"
    edit_source(patch, StartupGate._has_outdated_users.fget, is_scanned, "self._latest.is_complete")
