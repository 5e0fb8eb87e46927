"""Restricts clients until a newly started node has the current ACL users.

I/O layer, but does no I/O. Users may have changed while the node was down, so commands wait until the node
has applied all entries that were committed when it started. That normally takes milliseconds. Without a
leader it can take indefinitely, and operators need to diagnose the cause. The last known users may then
authenticate, set up their connections and query the node's status, but nothing else, because their passwords
may have been revoked.

A node with a users file also waits until the cluster has committed that file's revision or a higher one.

Invariant: a login is never checked against users that are older than those which this node has ever applied.
The last known users are therefore those at the end of the log, with a newer users file on top. A node that
has lost its log, or a user change with the end of it, accepts no login. After the startup phase, a node
that cannot apply its log uses the committed changes in it.
"""

import enum
from collections.abc import Callable
from typing import Final, NamedTuple, Protocol

from resplock.errors import CommandError
from resplock.node import Node
from resplock.operations import LoadUsersFile
from resplock.resp.commands import Command
from resplock.resp.connection_changes import SETTINGS
from resplock.server.clients.access_control.auth import Authenticator
from resplock.server.clients.access_control.latest_users import LatestUsers

_USER_INDEPENDENT_COMMANDS = frozenset(
    {"PING", "RAFT.HEALTH", "HELLO", "CLIENT SETINFO", "CLIENT SETNAME", "QUIT"}
)
"""The commands that do not depend on the client's user."""
_STATUS_COMMANDS = SETTINGS | {"PING", "RAFT.HEALTH", "RAFT.STATUS", "INFO"}
"""The commands that the last known users may run."""
_RECOVERY_COMMANDS = frozenset({"RAFT.SKIP", "RAFT.COMPARE", "RAFT.UPGRADE"})
"""Recovery commands, allowed on a node that cannot apply its log but has all of it, and so knows all
users."""


class UsersFileWait(NamedTuple):
    """Why a node is waiting for its users file."""

    message: str
    advice: str = ""
    """What an operator must do; empty if the wait ends by itself."""
    rejects_logins: bool = False
    """Whether the known users are unfit even for the status commands."""


class LocalUsersFile(Protocol):
    """What the gate needs to know about this node's users file."""

    def startup_wait(self) -> UsersFileWait | None:
        """Return why a starting node must not serve clients yet, or None."""

    @property
    def uncommitted(self) -> LoadUsersFile | None:
        """The file, if the cluster will commit it as soon as it accepts writes."""


class _Stage(enum.Enum):
    UNVERIFIED = enum.auto()
    """This node knows of no users, but the cluster may have some by now. Clients authenticate with
    `requirepass`, and must authenticate again if `default` has changed. Its first users end this stage.
    """
    WAITING = enum.auto()
    """Commands wait until the node has the current users."""
    STATUS_ONLY = enum.auto()
    """The wait may be long. Clients may query the node's status; other commands are rejected."""
    DONE = enum.auto()


_RESTRICTED_STAGES: Final = (_Stage.WAITING, _Stage.STATUS_ONLY)


class StartupGate:
    """Tracks the startup phase in which the current users are unknown. Truthy while commands are
    restricted."""

    def __init__(self, node: Node, auth: Authenticator, on_change: Callable[[], None]) -> None:
        """on_change: called when delayed commands can be resumed or rejected."""
        self._node = node
        self._auth = auth
        self._on_change = on_change
        self._stage = _Stage.DONE
        self._latest = LatestUsers(node)
        auth.latest_users = self._latest.get
        self._had_default = False
        self._known_index = 0
        self._started_empty = False
        """Whether the log was empty at startup, because it is new or was lost."""
        self._started_without_default = False
        """Whether neither `requirepass` nor the state defined `default` at startup."""
        self.users_file: LocalUsersFile | None = None
        """Set by the server if there is such a file."""

    def __bool__(self) -> bool:
        return self._stage in _RESTRICTED_STAGES

    @property
    def is_waiting(self) -> bool:
        """Whether there are no users to check a login against yet, so that logins wait."""
        return self._stage is _Stage.WAITING

    @property
    def is_unverified(self) -> bool:
        """Whether clients may have authenticated with an outdated definition of `default`."""
        return self._stage is _Stage.UNVERIFIED

    @property
    def users_file_wait(self) -> UsersFileWait | None:
        """Why a node with a users file restricts commands; None without a file, or once the node serves."""
        if not self or self.users_file is None:
            return None
        return self.users_file.startup_wait() or UsersFileWait(
            "this node does not know the current users yet"
        )

    def start(
        self, *, has_users: bool = True, had_default: bool = False, known_index: int = 0
    ) -> None:
        """Enter the startup phase, because users may have changed while this node was down.

        has_users: whether this node knows that the cluster has users.
        had_default: whether this node has ever applied a change to `default`.
        known_index: the log index of the latest user change that this node has ever applied.
        """
        self._stage = _Stage.WAITING if has_users else _Stage.UNVERIFIED
        self._auth.has_provisional_logins = has_users
        self._had_default, self._known_index = had_default, known_index
        self._started_empty = self._node.core.last_index == 0
        self._started_without_default = self._auth.is_default_undefined

    def on_users_applied(self) -> None:
        """Start to restrict clients if a new node meets its first users while it replays the log.

        Their passwords may have been revoked long ago, further on in that log.
        """
        if self._stage is _Stage.UNVERIFIED and not self._node.is_caught_up:
            self._auth.has_provisional_logins = True
            self._enter(_Stage.WAITING)

    def include_logged_changes(self) -> None:
        """Use the logged user changes that the state lacks, without waiting for the next `poll`."""
        if self._stage is _Stage.STATUS_ONLY:
            self._latest.update(self._node.core.last_index, self._latest.file)
        elif self._stage is not _Stage.WAITING:  # which accepts no logins
            self._latest.update(self._node.core.commit_index)

    def poll(self) -> bool:
        """Poll the node's progress, once per tick. Return True if the users must be enforced again."""
        node = self._node
        if not self:
            if self._stage is _Stage.UNVERIFIED and node.is_caught_up:
                self._stage = _Stage.DONE
            # A diverged or stuck node applies nothing, so it takes the changes from its committed log.
            if node.core.is_degraded or self._latest.is_ahead:
                return self._latest.update(node.core.commit_index)
            return False
        needs_operator = False
        if node.is_caught_up:
            wait = None if self.users_file is None else self.users_file.startup_wait()
            if wait is None:
                self._latest.update(node.core.applied_index)  # drops the uncommitted changes
                self._enter(_Stage.DONE)
                return True
            needs_operator = bool(wait.advice)
        may_take_long = needs_operator or node.has_no_leader or node.core.is_degraded
        if node.is_caught_up and not may_take_long:
            # Only the users file is missing, and it is about to be committed.
            self._stage = _Stage.WAITING
        if self._stage is _Stage.WAITING and not may_take_long:
            return False
        has_changed = self._latest.update(node.core.last_index, self._uncommitted_file)
        if self._stage is _Stage.WAITING:
            # Part of the log may yield older users than this node had applied before its restart.
            has_changed = self._latest.is_complete
        if has_changed:
            self._enter(_Stage.STATUS_ONLY)
        return has_changed

    @property
    def _uncommitted_file(self) -> LoadUsersFile | None:
        return None if self.users_file is None else self.users_file.uncommitted

    def _enter(self, stage: _Stage) -> None:
        self._stage = stage
        self._auth.refresh()
        self._on_change()

    def delays(self, command: Command, argv: list[bytes]) -> bool:
        """Return whether a command must wait for the current users."""
        if self._stage is not _Stage.WAITING:
            return False
        if self.users_file is not None and self._started_without_default:
            return True  # even PING depends on whether the file gives `default` a password
        return command.name not in _USER_INDEPENDENT_COMMANDS or has_auth(argv)

    def check(self, command: Command) -> None:
        """Raise CLUSTERDOWN if a command may not run on the basis of the last known users."""
        if self._stage is not _Stage.STATUS_ONLY:
            return
        if command.name != "QUIT" and (reason := self._no_login_reason()):
            # Retryable, unlike the WRONGPASS that a valid password would otherwise get.
            raise CommandError(f"no client can log in yet: {reason}", "CLUSTERDOWN")
        if command.name in _STATUS_COMMANDS:
            return
        knows_all_users = self._node.is_log_caught_up and self._latest.is_complete
        if not (command.name in _RECOVERY_COMMANDS and knows_all_users):
            raise CommandError(
                "this node has just started and has no leader, so its ACL users may be outdated: only "
                "RAFT.HEALTH, RAFT.STATUS and INFO are available until it catches up",
                "CLUSTERDOWN",
            )

    @property
    def _has_outdated_users(self) -> bool:
        """Whether the last known users are from before a change that this node had applied."""
        # A log that has caught up may be shorter, if the node has since joined a restored cluster.
        # The users must include all of it: it may have grown since the last poll.
        if self._node.is_log_caught_up and self._latest.index >= self._node.core.last_index:
            return False
        return self._latest.index < self._known_index and len(self._latest.get()) > 0

    def _no_login_reason(self) -> str:
        """Return why this node has no users to check a login against; empty if it has."""
        if self._has_outdated_users:
            return "this node has lost a change to its ACL users with the end of its log"
        wait = self.users_file_wait
        if wait is None and not self._had_default:
            return ""  # no change that this node has applied revokes `requirepass`
        reason = "this node has lost its ACL users with its log" if wait is None else wait.message
        if wait is not None and wait.rejects_logins:
            return reason
        if self._uncommitted_file not in (None, self._latest.file):
            return reason  # the file has changed since the last poll
        if self._started_empty and not self._node.is_log_caught_up:
            # The lost log may have revoked `requirepass`, or the local file's passwords.
            return reason
        if self._auth.has_replicated_default:
            return ""
        return reason if self._had_default or self._auth.is_default_undefined else ""


def has_auth(argv: list[bytes]) -> bool:
    """Return whether a command may be HELLO with its AUTH option, which does depend on the users."""
    return any(word.upper() == b"AUTH" for word in argv)
