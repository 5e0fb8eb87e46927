"""Read and watch the users file (--users-file), and report how it compares with the committed one.

I/O layer. The local file is only a proposal (`resplock.node.users_file`), so a stale file cannot reinstate a
revoked password. Until it is committed, it authenticates clients only for the status commands of a starting
node (`startup_gate`). A missing or invalid file changes nothing.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import stat
from pathlib import Path
from typing import NamedTuple

import structlog

from resplock import levels, limits
from resplock.acl.users_file import declared_revision, parse_users_file
from resplock.errors import ConfigError
from resplock.node.users_file import UsersFileProposer
from resplock.operations import LoadUsersFile
from resplock.resp.access import COMMAND_CATALOG, SCRIPT_CALLABLE_COMMANDS
from resplock.server.clients.access_control.auth import Authenticator
from resplock.server.clients.access_control.startup_gate import UsersFileWait
from resplock.server.clocks import now_ms
from resplock.server.engine import Engine
from resplock.server.tasks import raise_task_error
from resplock.server.users_marker import UsersMarker
from resplock.text_files import decode

logger = structlog.get_logger()

_POLL_INTERVAL_S = 1.0


class UsersFileStatus(NamedTuple):
    """How the local file compares with the committed one."""

    state: str
    """`current`, `pending`, `stale`, `conflict` or `error`."""
    problem: str = ""
    """Why the file is not in effect; empty if it is, or is about to be."""


def load_users_file(path: Path) -> LoadUsersFile:
    """Read and parse a users file. Raises ConfigError."""
    loaded = _parse(path, _read(path))
    if isinstance(loaded, str):
        raise ConfigError(loaded)
    return loaded


def _read(path: Path) -> bytes | str:
    """Return the file's contents, or an error message."""
    try:
        if not stat.S_ISREG(path.stat().st_mode):  # opening a pipe would block
            return f"cannot read {_display(path)}: not a regular file"
        with path.open("rb") as file:
            data = file.read(limits.USERS_FILE_BYTES_MAX + 1)
    except OSError as error:
        return f"cannot read {_display(path)}: {error.strerror}"
    if len(data) > limits.USERS_FILE_BYTES_MAX:
        return f"{_display(path)}: the file must be at most {limits.USERS_FILE_BYTES_MAX} bytes"
    return data


def _parse(path: Path, contents: bytes | str) -> LoadUsersFile | str:
    """Parse the result of `_read`. Return the operation, or an error message."""
    if isinstance(contents, str):
        return contents
    name = _display(path)
    try:
        text = decode(Path(name), contents)
        return parse_users_file(name, text, COMMAND_CATALOG, SCRIPT_CALLABLE_COMMANDS)
    except ConfigError as error:
        return str(error)


def _revision_in(path: Path, contents: bytes | str) -> int:
    """Return the revision in the result of `_read`, even if the file is invalid; 0 if there is none."""
    try:
        return 0 if isinstance(contents, str) else declared_revision(decode(path, contents))
    except ConfigError:
        return 0


def _display(path: Path) -> str:
    """Return the absolute path as one line of valid Unicode, for log entries and replies."""
    return " ".join(os.fsencode(path.absolute()).decode(errors="replace").splitlines())


class UsersFileWatcher:
    """Keeps a running node's users file loaded, and submits it when it is newer."""

    def __init__(
        self, path: Path, engine: Engine, auth: Authenticator, marker: UsersMarker
    ) -> None:
        """Load the file. An error is only reported, so that a bad file cannot keep nodes from restarting."""
        self._marker = marker
        self._invalid_revision = 0
        """The revision of an invalid file; 0 if it is unknown."""
        self._path = path
        self.name = _display(path)
        self._engine = engine
        self._auth = auth
        self._proposer = UsersFileProposer(engine.node)
        self._contents: bytes | str = b""
        """The last loaded contents, or the error message if the file was unreadable."""
        self._error = ""
        self._task: asyncio.Task[None] | None = None
        self._reported: tuple[UsersFileStatus, int] | None = None
        """The status and committed revision that were last logged."""
        self._compared: tuple[int, bool] | None = None
        """The index of a change to the users, and whether the file matched them after that change."""
        self._reload_requested = asyncio.Event()
        contents = _read(path)
        self._install(contents, _parse(path, contents))

    # --- loading ---------------------------------------------------------------------------------

    def reload(self) -> None:
        """Load the file without waiting for the next poll, or for a second read."""
        self._reload_requested.set()

    def start(self, stopping: asyncio.Event) -> None:
        """Poll the file for changes until `stopping` is set."""
        self._task = asyncio.get_running_loop().create_task(self._watch(stopping))
        self._task.add_done_callback(raise_task_error)

    async def _watch(self, stopping: asyncio.Event) -> None:
        """Load changed contents once two reads agree, because a half-written file can be valid.

        Contents are compared rather than timestamps, which a symlink swap or a copy may preserve. The work
        is done in a thread, because the disk may hang and 1,000 users take about 0.5 s to parse.
        """
        previous = self._contents
        while not stopping.is_set():
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_POLL_INTERVAL_S):
                    await self._reload_requested.wait()
            is_requested = self._reload_requested.is_set()
            self._reload_requested.clear()
            contents = await asyncio.to_thread(_read, self._path)
            if is_requested or contents == previous != self._contents:
                self._install(contents, await asyncio.to_thread(_parse, self._path, contents))
            previous = contents

    def _install(self, contents: bytes | str, loaded: LoadUsersFile | str) -> None:
        self._contents, self._compared, self._reported = contents, None, None
        if isinstance(loaded, str):
            self._error = loaded
            self._invalid_revision = _revision_in(self._path, contents)
            self._proposer.set_file(None)
            logger.error("failed to load the users file; the users are unchanged", reason=loaded)
        else:
            self._error = ""
            self._proposer.set_file(loaded)

    def poll(self) -> None:
        """Submit the file if it is newer, and log changes of its status. Call this on every tick."""
        if self._proposer.poll(now_ms()):
            self._engine.schedule()
        # `_install` has logged the error, and a node that is behind would compare with outdated users.
        if self._error or not self._engine.node.is_caught_up:
            return
        status, revision = self.status, self.committed_revision
        if (status, revision) != self._reported:
            self._reported = (status, revision)
            if status.problem:
                logger.warning("the users file is not in effect", reason=status.problem)
            elif status.state == "current":
                logger.warning("the users file is in effect", file=self.name, revision=revision)

    # --- status ----------------------------------------------------------------------------------

    @property
    def local_revision(self) -> int:
        """The revision of this node's file; 0 if the file is missing or invalid."""
        return 0 if self._proposer.file is None else self._proposer.file.revision

    @property
    def committed_revision(self) -> int:
        """The revision in this node's state machine; 0 if no file was ever committed."""
        return self._engine.node.table.users.file.revision

    @property
    def status(self) -> UsersFileStatus:
        file, committed = self._proposer.file, self.committed_revision
        if file is None:
            return UsersFileStatus("error", self._error)
        subject = f"{self.name} has revision {file.revision}"
        if file.revision < committed:
            return UsersFileStatus("stale", f"{subject}, but revision {committed} is committed")
        if file.revision == committed:
            if self._matches_committed(file):
                return UsersFileStatus("current")
            return UsersFileStatus(
                "conflict",
                f"{subject}, which was committed with other contents; raise the revision",
            )
        # A newer file is not proposed if it would exceed the limit on users.
        if not self._proposer.is_pending:
            return UsersFileStatus(
                "error",
                f"{subject}, but together with the users from ACL SETUSER, there would be more than "
                f"{limits.USERS_MAX} users",
            )
        if self._engine.node.is_caught_up and not self._is_level_expected:
            return UsersFileStatus(
                "pending",
                f"{subject}, but a users file needs feature level {levels.RELEASE_0_6}; finish the "
                "upgrade with RAFT.UPGRADE",
            )
        return UsersFileStatus("pending")

    def _matches_committed(self, file: LoadUsersFile) -> bool:
        users = self._engine.node.table.users
        if self._compared is None or self._compared[0] != users.changed_at:
            self._compared = (users.changed_at, users.matches_file(file))
        return self._compared[1]

    @property
    def _is_level_expected(self) -> bool:
        """Whether the cluster supports users files, or is new and about to raise its feature level."""
        node = self._engine.node
        return node.core.configuration.level >= levels.RELEASE_0_6 or (
            node.upgrade.is_immediate and node.upgrade.common_level >= levels.RELEASE_0_6
        )

    @property
    def uncommitted(self) -> LoadUsersFile | None:
        """The file, if the cluster will commit it as soon as it accepts writes."""
        return (
            self._proposer.file if self._proposer.is_pending and self._is_level_expected else None
        )

    def startup_wait(self) -> UsersFileWait | None:
        """Return why a starting node must not serve clients yet, or None.

        It waits for a newer file to be committed, because the state may be empty or from an old backup. If
        the file cannot be committed, the existing users apply, unless nothing defines `default`, or they
        come from a backup that may be older than the file.
        """
        status = self.status
        # Pending without a problem: the commit needs no operator.
        if status == UsersFileStatus("pending"):
            return UsersFileWait(
                f"waiting for the cluster to commit revision {self.local_revision} of {self.name}"
            )
        revision = self.local_revision or self._invalid_revision
        is_committed = 0 < revision <= self.committed_revision
        if not is_committed and self._marker.is_restored(self._engine.node.table):
            return UsersFileWait(
                f"this cluster was restored, and the backup may contain revoked passwords: {status.problem}",
                "correct the users file, or start without --users-file to use the backup's users",
                rejects_logins=True,
            )
        if self._auth.is_default_undefined:
            return UsersFileWait(
                f"this node knows no users yet: {status.problem}",
                "correct the users file, or set --requirepass until the file is committed",
            )
        return None
