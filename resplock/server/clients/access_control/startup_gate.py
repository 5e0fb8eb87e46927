"""Restricts clients until a newly started node has the current ACL users.

I/O layer, but does no I/O. Users may have changed while the node was down, so commands wait until the node
has applied all entries that were committed when it started. That normally takes milliseconds. Without a
leader it can take indefinitely, and operators need to diagnose the cause. The last known users may then
authenticate and query the node's status, but nothing else, because their passwords may have been revoked.

A node with a users file also waits until the cluster has committed that file's revision or a higher one.
"""

from __future__ import annotations

import enum
from collections.abc import Callable
from typing import NamedTuple

from resplock.errors import CommandError
from resplock.node import Node
from resplock.resp.commands import Command
from resplock.server.clients.access_control.auth import Authenticator

_USER_INDEPENDENT_COMMANDS = frozenset(
    {"PING", "RAFT.HEALTH", "HELLO", "CLIENT SETINFO", "CLIENT SETNAME", "QUIT"}
)
"""The commands that do not depend on the client's user."""
_STATUS_COMMANDS = _USER_INDEPENDENT_COMMANDS | {"AUTH", "RAFT.STATUS", "INFO"}
"""The status commands that the last known users may run."""
_RECOVERY_COMMANDS = frozenset({"RAFT.SKIP", "RAFT.COMPARE", "RAFT.UPGRADE"})
"""Recovery commands, allowed on a node that cannot apply its log but has all of it, and so knows all
users."""


class UsersFileWait(NamedTuple):
    """Why a node is waiting for its users file."""

    message: str
    advice: str = ""
    """What an operator must do; empty if the wait ends by itself."""


class _Stage(enum.Enum):
    UNVERIFIED = enum.auto()
    """This node knows of no users, but the cluster may have some by now. Clients authenticate with
    `requirepass`, and must authenticate again if `default` has changed.
    """
    WAITING = enum.auto()
    """Commands wait until the node has the current users."""
    STATUS_ONLY = enum.auto()
    """The wait may be long. Clients may query the node's status; other commands are rejected."""
    DONE = enum.auto()


class StartupGate:
    """Tracks the startup phase in which the current users are unknown. Truthy while commands are
    restricted."""

    def __init__(self, node: Node, auth: Authenticator, on_change: Callable[[], None]) -> None:
        """on_change: called when delayed commands can be resumed or rejected."""
        self._node = node
        self._auth = auth
        self._on_change = on_change
        self._stage = _Stage.DONE
        self.check_users_file: Callable[[], UsersFileWait | None] | None = None
        """Returns why the node must wait for its users file. Set by the server if there is such a file."""

    def __bool__(self) -> bool:
        return self._stage in (_Stage.WAITING, _Stage.STATUS_ONLY)

    @property
    def is_unverified(self) -> bool:
        """Whether clients may have authenticated with an outdated definition of `default`."""
        return self._stage is _Stage.UNVERIFIED

    @property
    def users_file_wait(self) -> UsersFileWait | None:
        """Why a node with a users file restricts commands; None without a file, or once the node serves."""
        if not self or self.check_users_file is None:
            return None
        return self.check_users_file() or UsersFileWait(
            "this node does not know the current users yet"
        )

    def start(self, *, has_users: bool = True) -> None:
        """Enter the startup phase, because users may have changed while this node was down.

        has_users: whether this node knows that the cluster has users.
        """
        self._stage = _Stage.WAITING if has_users else _Stage.UNVERIFIED

    def poll(self) -> bool:
        """Poll the node's progress, once per tick. Return True when the restrictions have just ended."""
        if self._stage is _Stage.DONE:
            return False
        if self._stage is _Stage.UNVERIFIED:
            if self._node.is_caught_up:
                self._stage = _Stage.DONE
            return False
        needs_operator = False
        if self._node.is_caught_up:
            wait = None if self.check_users_file is None else self.check_users_file()
            if wait is None:
                self._enter(_Stage.DONE)
                return True
            needs_operator = bool(wait.advice)
        if (needs_operator or self._node.has_no_leader) and self._stage is _Stage.WAITING:
            self._auth.last_known = self._node.latest_users()
            self._enter(_Stage.STATUS_ONLY)
        return False

    def _enter(self, stage: _Stage) -> None:
        self._stage = stage
        if stage is _Stage.DONE:
            self._auth.use_current_users()
        self._auth.refresh()
        self._on_change()

    def delays(self, command: Command, argv: list[bytes]) -> bool:
        """Return whether a command must wait for the current users."""
        if self._stage is not _Stage.WAITING:
            return False
        if self.check_users_file is not None and self._auth.is_default_undefined:
            return True  # even PING depends on whether the file gives `default` a password
        return command.name not in _USER_INDEPENDENT_COMMANDS or _has_auth(argv)

    def check(self, command: Command) -> None:
        """Raise CLUSTERDOWN if a command may not run on the basis of the last known users."""
        if self._stage is not _Stage.STATUS_ONLY:
            return
        wait = self.users_file_wait
        if wait is not None and self._has_no_trusted_login and command.name != "QUIT":
            # Retryable, unlike the WRONGPASS that a valid password would otherwise get.
            raise CommandError(f"no client can log in yet: {wait.message}", "CLUSTERDOWN")
        if command.name in _STATUS_COMMANDS:
            return
        if not (command.name in _RECOVERY_COMMANDS and self._node.is_log_caught_up):
            raise CommandError(
                "this node has just started and has no leader, so its ACL users may be outdated: only "
                "RAFT.HEALTH, RAFT.STATUS and INFO are available until it catches up",
                "CLUSTERDOWN",
            )

    @property
    def _has_no_trusted_login(self) -> bool:
        """Whether a node with a users file knows no users.

        With an empty log, it cannot tell whether a committed file has revoked its `requirepass`.
        """
        if self._auth.has_replicated_default:
            return False
        return self._auth.is_default_undefined or self._node.core.last_index == 0


def _has_auth(argv: list[bytes]) -> bool:
    return any(word.upper() == b"AUTH" for word in argv)
