"""Protect the peer port with the administrators' passwords. The server and `serve --check` share these rules.

I/O layer; `peers.keyring` defines the terms. An *administrator* is an enabled user who may call ACL SETUSER,
and so can get every permission. With `--tls-cluster yes`, certificates replace all of this.

| A node that has an administrator's password closes its peer port when | Decided by |
| --- | --- |
| it founds a cluster | `PeerTls.enter_cluster` |
| an authenticated peer reports that its own port is closed | `PeerTls.dial`, `Peers._adopt_cluster` |
| every member has authenticated | `PeerProtection` |

A port reopens only if clients need no password to be administrators, and `may_be_open`.
"""

import asyncio
import functools
import importlib
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from pathlib import Path

import structlog

from resplock import limits
from resplock.acl.permissions import Permissions
from resplock.cluster.addresses import is_loopback
from resplock.config import Settings
from resplock.errors import ConfigError
from resplock.operations import User
from resplock.raft.entries import Member
from resplock.resp.access import COMMAND_CATALOG
from resplock.server.clients.access_control.access import DEFAULT_USER, default_user
from resplock.server.clients.users_file import load_users_file
from resplock.server.disk.file_contents import ClusterFile
from resplock.server.disk.small_files import PEER_KEYS, USERS
from resplock.server.handlers import ServerContext
from resplock.server.membership.peer_port import expects_peers
from resplock.server.peers.dialer import authenticates
from resplock.server.peers.keyring import Keyring, derive_key
from resplock.server.process.tasks import raise_task_error

logger = structlog.get_logger()

_INTERVAL_S = 0.25
_PROBE_INTERVAL_S = 1.0
_OPEN = "the peer port is open, so anyone who can reach it can change any lock"
_ADD_ADMINISTRATOR = "set --requirepass, or add a user with a password and +@all"

_derive_key = functools.lru_cache(4 * limits.PEER_PASSWORDS_MAX)(derive_key)


def _is_administrator(user: User) -> bool:
    return user.is_enabled and _may_change_users(User(b"", selectors=user.selectors))


@functools.lru_cache(limits.USERS_MAX)  # a change to one user must not compile the rules of all
def _may_change_users(user: User) -> bool:
    return not Permissions(user).denial(COMMAND_CATALOG["acl|setuser"], [b"SETUSER"], (), ())


def administrator_hashes(users: Iterable[User]) -> list[str]:
    """Return the hashes of the administrators' passwords: those of `default`, then by user name."""
    ordered = sorted(users, key=lambda user: (user.name != DEFAULT_USER, user.name))
    found = (each for user in ordered if _is_administrator(user) for each in user.passwords)
    return list(dict.fromkeys(found))


def _keys_of(users: Iterable[User]) -> list[str]:
    """Return the keys of the administrators' passwords. Slow, so call it in a thread."""
    hashes = administrator_hashes(users)[: limits.PEER_PASSWORDS_MAX]
    if hashes:
        importlib.import_module("resplock.server.peers.password_tls")  # slow too
    return [_derive_key(each) for each in hashes]


def may_be_open(settings: Settings) -> bool:
    """Return whether the operator trusts every host that can reach this node."""
    host = settings.host
    is_local = is_loopback(host) or host.rpartition(".")[2] == "localhost"
    return is_local or not settings.protected_mode


def is_exposed(settings: Settings, cluster: ClusterFile) -> bool:
    """Return whether the node accepts peers from hosts that the operator has not declared trusted."""
    return expects_peers(settings, cluster) and not may_be_open(settings)


async def load_keyring(
    settings: Settings, scratch: Path | None, fail: Callable[[Exception], None] | None = None
) -> Keyring:
    """Return the keys of a starting node. Raises StorageError. See `Keyring` for the arguments."""
    if settings.tls_cluster == "yes":
        if fail is not None:
            PEER_KEYS.remove(settings.data_dir)  # it would miss the revocations from now on
        return Keyring()
    users = [default_user(settings.requirepass)]
    if settings.users_file is not None:
        with suppress(ConfigError):  # reported elsewhere, and must not prevent a restart
            users += (await asyncio.to_thread(load_users_file, settings.users_file)).users
    keyring = Keyring(PEER_KEYS.read(settings.data_dir), scratch, fail)
    configured = await asyncio.to_thread(_keys_of, users)
    keyring.set_passwords(configured, keyring.stored.replicated, keyring.stored.revoked)
    return keyring


def check_protected(settings: Settings, cluster: ClusterFile, keyring: Keyring) -> None:
    """Raise ConfigError if other machines could take over this node through its peer port."""
    if (
        is_exposed(settings, cluster)
        and settings.tls_cluster == "no"
        and not keyring.password_keys
        and USERS.read(settings.data_dir) is None  # the log may contain an administrator
    ):
        raise ConfigError(
            f"this node expects peers on {settings.host}, but has no password, so anyone who can reach its "
            "peer port could change any lock. Give all nodes the same --requirepass, a valid --users-file "
            "with an administrator (+@all), or certificates with --tls-cluster yes. If you trust every host "
            "that can reach this node, start it with --no-protected-mode."
        )


def describe_risk(
    settings: Settings,
    keyring: Keyring,
    lacking: Sequence[str],
    *,
    needs_protection: bool,
) -> str:
    """Return why the peer port is open, or admits no new node. Empty if there is nothing to report.

    lacking: the members that have not authenticated.
    needs_protection: whether an open port is a risk even without an administrator's password.
    """
    if settings.tls_cluster == "yes" or (keyring.is_closed and keyring.password_keys):
        return ""
    if keyring.is_closed:
        return (
            f"no new node can join, because no administrator has a password: {_ADD_ADMINISTRATOR}"
        )
    if not (keyring.password_keys and keyring.may_close):
        if needs_protection:
            return f"{_OPEN}: no administrator's password is known; {_ADD_ADMINISTRATOR}"
        return ""
    return (
        f"{_OPEN}: {', '.join(lacking) or 'a member'} has not authenticated; start all members with the "
        "same password, or remove those that are gone"
    )


class PeerProtection:
    """Keeps a running node's keyring in step with its users, and closes its peer port."""

    def __init__(self, context: ServerContext) -> None:
        self._context = context
        self._node = context.engine.node
        self._peers = context.engine.peers
        self._keyring = self._peers.security.keyring
        self._settings_seen: object = None
        self._users_seen: object = None
        """With `_settings_seen`, what the keys were last computed from."""
        self._lacking: list[str] = []
        """The members that keep the port open, because they have not authenticated."""
        self._task: asyncio.Task[None] | None = None

    async def settle_single_node(self) -> None:
        """Close a single node's port, if it has a password, before any link is accepted."""
        if self._node.core.is_sole_voter and not self._keyring.is_closed:
            await self._update_keys()
            if not self._others:
                await self._close_if_safe()
        self._peers.security.is_deciding = False

    def start(self) -> None:
        """Follow the users and the members until `stop`."""
        self._task = asyncio.create_task(self._run())
        self._task.add_done_callback(raise_task_error)

    def stop(self) -> None:
        if self._task is not None:
            self._task.cancel()

    async def _run(self) -> None:
        while self._context.settings.tls_cluster != "yes":
            await self._update_keys()
            await self._close_if_safe()
            self._peers.security.end_untrusted_streams()
            self._report()
            await asyncio.sleep(_PROBE_INTERVAL_S if self._lacking else _INTERVAL_S)

    @property
    def _others(self) -> list[Member]:
        core = self._node.core
        members = core.configuration.voters + core.configuration.learners
        return [each for each in members if each.id != core.id]

    @property
    def _knows_users(self) -> bool:
        """Whether the state machine's users are current. A replayed log passes through former ones."""
        return self._node.is_caught_up and self._node.core.leader_id is not None

    async def _update_keys(self) -> None:
        context, keyring, users = self._context, self._keyring, self._node.table.users
        if context.settings.tls_cluster == "yes":
            return
        password, knows_users = context.settings.requirepass, self._knows_users
        file = context.users_file.file if context.users_file else None
        pending = context.users_file.uncommitted if context.users_file else None
        default = context.clients.auth.get(DEFAULT_USER)
        assert default is not None, "the user `default` cannot be deleted"
        # A restored node serves nothing until the listed nodes reply, and their password may be newer than
        # the backup's.
        may_revoke = context.auto_join is None or context.auto_join.verification.is_verified
        settings_now = (password, file)
        users_now = (users.changed_at, default, pending, may_revoke)
        if settings_now == self._settings_seen and (
            users_now == self._users_seen or not knows_users
        ):
            return
        self._settings_seen, self._users_seen = settings_now, users_now if knows_users else None
        configured_users = [default_user(password), *(file.users if file else ())]
        if not knows_users:
            configured = await asyncio.to_thread(_keys_of, configured_users)
            keyring.set_passwords(configured, keyring.stored.replicated, keyring.stored.revoked)
            return
        replicated_users = list(users.all())
        valid_users = [*replicated_users, default, *(pending.users if pending else ())]
        configured, replicated, valid = await asyncio.to_thread(
            lambda: [_keys_of(each) for each in (configured_users, replicated_users, valid_users)]
        )
        revoked = [key for key in configured if may_revoke and key not in valid]
        keyring.set_passwords(configured, replicated, revoked)
        is_public = default.is_nopass and _is_administrator(default)
        keyring.may_close = not (is_public and may_be_open(context.settings))
        if not keyring.may_close:
            keyring.reopen()

    async def _close_if_safe(self) -> None:
        """Close the port if that locks no member out."""
        keyring, others = self._keyring, self._others
        if keyring.is_closed or not (
            keyring.may_close and keyring.password_keys and self._knows_users
        ):
            self._lacking = []
            return
        results = await asyncio.gather(*(authenticates(self._peers, each) for each in others))
        self._lacking = [each.id for each, ok in zip(others, results, strict=True) if not ok]
        if not self._lacking and others == self._others:
            keyring.close()

    def _report(self) -> None:
        context = self._context
        if not self._knows_users:
            return
        risk = describe_risk(
            context.settings,
            self._keyring,
            self._lacking,
            needs_protection=not (
                context.clients.auth.allows_anonymous and may_be_open(context.settings)
            ),
        )
        if risk != context.peer_port_warning:
            context.peer_port_warning = risk
            if risk:
                logger.warning(risk)
