"""Mutants of the rules that keep a node from going back to older users."""

from resplock.node.pending_user_changes import LoggedUsers
from resplock.server.clients import acl_changes
from resplock.server.clients.access_control.enforcement import Enforcement
from resplock.server.clients.access_control.login_review import LoginReview
from resplock.server.clients.access_control.startup_gate import StartupGate
from resplock.server.clients.access_control.users_file_state import UsersFileState
from resplock.server.clients.access_control.users_marker import UsersMarker
from resplock.server.clients.parts.login import Login
from tests.simulation.sim.environment.world import MS, S
from tests.simulation.sim.mutants.mutation import ACL_USERS, Patch, edit_source, mutant_with

LOGINS = ACL_USERS | {
    "has_logins": True,
    "members": 8,
    "faults": {"kill": 500 * MS, "partition": 700 * MS},
    "faulty": 8 * S,
}
"""Knobs for a run in which nodes often restart, with or without a leader."""
LOGINS_WITH_FILES = LOGINS | {"has_users_files": True}
LOGINS_WITH_DATA_LOSS = LOGINS | {"faults": {"damage": 500 * MS, "partition": 700 * MS}}
LOGINS_WITH_NEW_NODES = LOGINS | {
    "faults": {"wipe": 500 * MS},
    "committed_bytes_max": 1,
    "applied_per_turn": 1,
    "members": 16,
}
LOGINS_WITH_REBUILDS = LOGINS | {
    "has_failures": True,
    "faults": {},
    "clients": 0,
    "members": 4,
    "snapshot_entries": 20,
    "tick": 25 * MS,
    "sync": 8 * MS,  # so that a user change often shares its entry with a failing command
    "user_change_interval": 4 * MS,
}
FREQUENT_CHANGES = {"user_change_interval": 30 * MS}


@mutant_with(**LOGINS)
def starting_node_accepts_logins_from_snapshot(patch: Patch) -> None:
    """I60: a restarted node does not wait for the current users."""
    patch.setattr(StartupGate, "delays", lambda self, command, argv: False)


@mutant_with(**LOGINS)
def leaderless_node_ignores_users_in_log(patch: Patch) -> None:
    """I60: a node that restarts without a leader checks logins against its snapshot, as 0.6.0 could."""
    patch.setattr(LoggedUsers, "scan", lambda self, end: True)
    patch.setattr(UsersMarker, "index", 0)


@mutant_with(**LOGINS_WITH_DATA_LOSS)
def node_trusts_log_that_lacks_user_change(patch: Patch) -> None:
    """I60: a node that has lost the end of its log accepts the passwords that were revoked there."""
    patch.setattr(UsersMarker, "index", 0)


@mutant_with(**LOGINS | FREQUENT_CHANGES | {"snapshot_entries": 1_000_000})
def restarted_node_ignores_users_marker(patch: Patch) -> None:
    """I60: a node forgets which users it has applied, and so does not wait for them after a restart."""
    edit_source(patch, Enforcement.start, "or marker.has_users", "")


@mutant_with(**LOGINS_WITH_REBUILDS)
def rebuild_revives_revoked_password(patch: Patch) -> None:
    """I60: an entry changes a password and then fails, and the rebuilt state has the old password."""
    patch.setattr(StartupGate, "include_logged_changes", lambda self: None)


@mutant_with(**LOGINS_WITH_FILES)
def starting_node_serves_before_its_file_is_committed(patch: Patch) -> None:
    """I60: a node with old users, as after a restore, accepts passwords that its users file revokes."""
    patch.setattr(UsersFileState, "startup_wait", lambda self: None)


@mutant_with(**LOGINS | {"members": 32, "election_timeout_ms": 40, "faults": {"kill": 1500 * MS}})
def status_login_survives_catching_up(patch: Patch) -> None:
    """I61: a client logs in to a node without a leader, and keeps its access when the node catches up."""
    edit_source(patch, LoginReview.__init__, "= auth.has_provisional_logins", "= False")


@mutant_with(**LOGINS_WITH_NEW_NODES | {"snapshot_entries": 1_000_000})
def new_node_accepts_logins_while_it_replays_log(patch: Patch) -> None:
    """I61: a client logs in with a long revoked password, and keeps its access, as in 0.6.0."""
    patch.setattr(StartupGate, "on_users_applied", lambda self: None)


@mutant_with(**LOGINS | {"faults": {"partition": 500 * MS}} | FREQUENT_CHANGES)
def login_survives_recreation_of_user(patch: Patch) -> None:
    """I61: a node that applies a user's deletion and creation together keeps the user's clients."""
    edit_source(patch, LoginReview.__init__, "auth.take_removed()", "set()")


@mutant_with(**LOGINS)
def connection_survives_end_of_its_login(patch: Patch) -> None:
    """I61: a deleted user's connection keeps its permissions."""
    patch.setattr(acl_changes, "_end_login", lambda clients, connection: None)


@mutant_with(
    **LOGINS
    | FREQUENT_CHANGES
    | {"faults": {}, "delay": 10 * MS, "user_burst_interval": 30 * MS, "faulty": 6 * S}
)
def ended_login_inherits_recreated_user(patch: Patch) -> None:
    """I61: a deleted user's connection, which still awaits replies, gets a new user's permissions."""
    never = property(lambda self: False, lambda self, value: None)
    patch.setattr(Login, "has_ended", never, raising=False)


@mutant_with(**ACL_USERS)
def outstanding_commands_keep_old_permissions(patch: Patch) -> None:
    """I15: a connection's queued commands are not checked against its user's new rules."""
    patch.setattr(acl_changes, "_allows_outstanding", lambda connection, previous: True)
