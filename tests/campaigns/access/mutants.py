"""Access control bugs of earlier releases, each with a case of the matrix that must detect it."""

from functools import partial

from resplock import limits
from resplock.node.pending_user_changes import LoggedUsers
from resplock.server.clients import acl_changes
from resplock.server.clients.access_control.latest_users import LatestUsers
from resplock.server.clients.access_control.startup_gate import StartupGate
from resplock.server.clients.access_control.users_marker import UsersMarker
from tests.campaigns.access.cases import Case, Login, Revocation, Source, State
from tests.framework.mutation import Registry

MUTANTS = Registry()


def mutant(case: Case, violation: str) -> partial[object]:
    """Register a mutant, with the start of the violation that it causes in `case`."""
    return partial(MUTANTS.add, case=case, violation=violation)


@mutant(
    Case(State.RESTORED, Login.DEFAULT, Source.INVALID_FILE, Revocation.OFF),
    "revoked: write got OK",
)
def restored_node_ignores_invalid_file() -> None:
    """A restored node with an invalid users file accepts the backup's passwords."""
    UsersMarker.is_restored = lambda self, table: False


@mutant(
    Case(State.LEADERLESS, Login.HELLO, Source.COMMANDS, Revocation.PASSWORD),
    "revoked: status got OK",
)
def long_log_is_not_searched_for_users() -> None:
    """A node with many commands after its snapshot checks logins against that snapshot."""
    real = LoggedUsers.scan
    LoggedUsers.scan = lambda self, end: end > limits.APPLY_LAG_MAX or real(self, end)
    UsersMarker.index = 0


@mutant(
    Case(State.STUCK, Login.AUTH, Source.COMMANDS, Revocation.PASSWORD),
    "revoked: status got OK",
)
def stuck_node_keeps_applied_users() -> None:
    """A stuck node ignores the committed changes in its log."""
    LatestUsers.update = lambda self, end, file=None: False


@mutant(
    Case(State.EMPTIED, Login.DEFAULT, Source.SETTING, Revocation.OFF),
    "revoked: status got OK",
)
def node_without_log_accepts_requirepass() -> None:
    """A client keeps its access with `requirepass`, although `default` was disabled."""
    real = StartupGate.start
    StartupGate.start = lambda self, **facts: real(self, has_users=False)


@mutant(Case(State.EMPTIED, Login.AUTH, Source.COMMANDS, Revocation.COMMAND), "waiter: got OK")
def waiter_survives_revocation() -> None:
    """A client keeps waiting, and is granted the lock, after it has lost permission for the command."""
    acl_changes._may_keep_waiting = lambda connection: True
