"""Reload the settings that can change at run time, on SIGHUP.

I/O layer. Supervisors and log rotation send SIGHUP, so it must not kill a node that holds locks.
"""

from collections.abc import Callable
from typing import Any

import structlog
from msgspec.structs import asdict, replace

from resplock.config import Settings
from resplock.errors import ConfigError
from resplock.server.handlers import ServerContext, tls_settings
from resplock.server.reporting import logs

logger = structlog.get_logger()

_ADJUSTABLE = ("leader_priority", "log_level", "maxclients", "maxmemory", "timeout")
"""Settings that CONFIG SET can also change. A reload overrides them only if the configured value changed."""
RELOADABLE = (
    *_ADJUSTABLE,
    "requirepass",
    "cluster_secret",
    "allow_plaintext_peers",
    *(name.replace("-", "_") for name in tls_settings.MUTABLE),
)
"""The settings that a reload applies. All others require a restart."""


class Reloader:
    """The SIGHUP handler, which applies changed settings."""

    def __init__(self, settings: Settings, reread: Callable[[], Settings]) -> None:
        """settings: the current settings. reread: rereads them, and can raise ConfigError."""
        self._settings = settings
        self._reread = reread
        self.context: ServerContext | None = None
        """The running server. Until it is set, SIGHUP is ignored."""

    def __call__(self) -> None:
        """Reload the settings. If the new settings are invalid, keep the current ones."""
        if self.context is None:
            logger.warning("SIGHUP ignored, because the server is starting")
            return
        # First, so that an unrelated invalid setting cannot delay the revocation of a password.
        if self.context.users_file is not None:
            self.context.users_file.reload()
        try:
            settings = self._reread()
        except ConfigError as error:
            logger.error(
                "settings not reloaded, the current ones stay in effect", reason=str(error)
            )
            return
        found, known = asdict(settings), asdict(self._settings)
        changed = {name for name, value in found.items() if value != known[name]}
        if settings.auto_join and settings.cluster_file is not None:
            changed.discard("cluster")  # `join_rounds` rereads it
        # Apply `requirepass` and the TLS settings even if unchanged, which also undoes a CONFIG SET.
        values = {
            name: found[name] for name in RELOADABLE if name in changed or name not in _ADJUSTABLE
        }
        reloaded = replace(self._settings, **values)
        try:
            if self.context.protection is not None:
                self.context.protection.check(reloaded)
            if self.context.tls is not None:
                self.context.tls.reload(reloaded)
        except ConfigError as error:
            logger.error(
                "settings not reloaded, the current ones and the certificate in use stay in effect",
                reason=str(error),
            )
            return
        self._apply(values)
        logger.warning(
            "settings reloaded",
            changed=sorted(changed.intersection(RELOADABLE)),
            need_a_restart=sorted(changed.difference(RELOADABLE)),
        )

    def _apply(self, values: dict[str, Any]) -> None:
        context = self.context
        assert context is not None
        self._settings = replace(self._settings, **values)
        context.change_settings(values)
        context.clients.auth.set_password(context.settings.requirepass)
        if context.protection is not None:
            context.protection.apply(context.settings)
        if "leader_priority" in values:
            context.engine.node.priorities.set_priority(values["leader_priority"])
        if "log_level" in values:
            logs.set_level(values["log_level"])
        if "maxclients" in values:
            context.clients.maxclients = context.clients.cap_maxclients(values["maxclients"])
        if "maxmemory" in values:
            context.set_maxmemory(values["maxmemory"])
        if "timeout" in values:
            context.clients.timeout_s = values["timeout"]
