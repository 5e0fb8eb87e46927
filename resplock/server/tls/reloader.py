"""Hold the current TLS contexts, reload them, and warn before the certificate expires.

I/O layer. A connection keeps the context that was current when it opened, so a reload drops no connections.
The files are polled for changes, because most certificate renewal tools send no notification; see
--tls-auto-reload-interval.

Invariant: a certificate that peers and clients accept is never replaced by one that they would reject.
"""

import asyncio

import structlog

from resplock.config import Settings
from resplock.errors import ConfigError
from resplock.server.clocks import unix_ms
from resplock.server.process.tasks import start_task
from resplock.server.tls.contexts import TlsContexts, build_contexts
from resplock.server.tls.pem_files import FileStats, stat_files

logger = structlog.get_logger()

EXPIRY_WARNING_DAYS = 30
"""How many days before the certificate expires the warnings start."""
_DAY_S = 86_400
_WARNING_INTERVAL_S = _DAY_S
_DEBOUNCE_S = 5
"""Changed files are read once they have been stable for this long, as a key may lag its certificate."""


class TlsReloader:
    """Holds a server's TLS contexts, or none if TLS is disabled."""

    def __init__(self, settings: Settings) -> None:
        """Read the certificates. Raises ConfigError."""
        self._settings = settings
        self._contexts = build_contexts(settings) if settings.uses_tls else None
        self._timer: asyncio.TimerHandle | None = None
        self._poll_timer: asyncio.TimerHandle | None = None
        self._poll_task: asyncio.Task[None] | None = None
        self._changed_stats: FileStats = ()
        """The file metadata from the last poll, if it differed from the files in use."""
        self._failed_stats: FileStats = ()
        """The file metadata of the last failed reload, which is not retried until the files change again."""

    @property
    def settings(self) -> Settings:
        """The settings from which the contexts were built."""
        return self._settings

    @property
    def current(self) -> TlsContexts:
        """The contexts for new connections."""
        assert self._contexts is not None, "TLS is disabled"
        return self._contexts

    # --- reloading -------------------------------------------------------------------------------

    def reload(self, settings: Settings) -> None:
        """Reload the certificates. If this raises ConfigError, the old certificates stay in use."""
        self.install(settings, self.prepare(settings))

    def prepare(self, settings: Settings) -> TlsContexts | None:
        """Return the contexts for new settings, or None without TLS.

        Raises ConfigError, including when a valid certificate would be replaced by one that peers or clients
        reject.
        """
        if not settings.uses_tls:
            return None
        contexts = build_contexts(settings)
        problem = _certificate_problem(contexts)
        if problem and self._contexts is not None and not _certificate_problem(self._contexts):
            raise ConfigError(f"--tls-cert-file {settings.tls_cert_file}: {problem}")
        return contexts

    def install(self, settings: Settings, contexts: TlsContexts | None) -> None:
        """Switch to `settings` and to `contexts`, which `prepare` has returned for those settings."""
        before, self._settings, self._contexts = self._contexts, settings, contexts
        if before is not None and contexts is not None:
            self._log_changes(before, contexts)
        self.watch()

    def _log_changes(self, before: TlsContexts, now: TlsContexts) -> None:
        if set(before.ca_certificates) != set(now.ca_certificates):
            names = sorted({each.name for each in now.ca_certificates})
            logger.warning("the trusted CAs have changed", names=", ".join(names))
        if before.chain[0] != now.chain[0]:
            lost = [name for name in before.names if name not in now.names]
            logger.warning(
                "a new TLS certificate is in use",
                file=str(self._settings.tls_cert_file),
                names=", ".join(now.names),
                issuer=now.chain[0].issuer_name,
                no_longer_named=", ".join(lost),
                days_left=self.days_left,
            )

    # --- polling ---------------------------------------------------------------------------------

    def watch(self) -> None:
        """Warn now and daily if the certificate is invalid or expires soon, and start polling the files."""
        self.close()
        if self._contexts is None:
            return
        for warning in filter(None, (self.warning, self.strict_warning)):
            logger.warning(warning, file=str(self._settings.tls_cert_file), setting="tls-cert-file")
        self._timer = asyncio.get_running_loop().call_later(_WARNING_INTERVAL_S, self.watch)
        self._schedule_poll(self._settings.tls_auto_reload_interval)

    def close(self) -> None:
        """Stop watching."""
        for timer in (self._timer, self._poll_timer):
            if timer is not None:
                timer.cancel()

    def _schedule_poll(self, seconds: int) -> None:
        if seconds:
            self._poll_timer = asyncio.get_running_loop().call_later(seconds, self._start_poll)

    def _start_poll(self) -> None:
        self._poll_task = start_task(self._poll_files())

    async def _poll_files(self) -> None:
        """Reload the certificates if their files have changed.

        The files are checked in a thread, because their disk may hang.
        """
        settings = self._settings
        found = await asyncio.to_thread(stat_files, settings)
        if settings is not self._settings:
            return  # reloaded in the meantime, which restarted the polling
        wait_s = settings.tls_auto_reload_interval
        if found == self.current.file_stats:
            self._changed_stats = ()
        elif found != self._changed_stats:  # still changing: reload once two polls agree
            self._changed_stats = found
            wait_s = min(wait_s, _DEBOUNCE_S)
        else:
            try:
                self.reload(settings)
                return  # `install` has restarted the polling
            except ConfigError as error:
                # The next poll tries again: the files may be valid, and only unreadable for now.
                if found != self._failed_stats:
                    logger.error(
                        "failed to reload the changed TLS files, keeping the current certificate",
                        reason=str(error),
                    )
                self._failed_stats = found
        self._schedule_poll(wait_s)

    # --- expiry and warnings ---------------------------------------------------------------------

    @property
    def seconds_left(self) -> int | None:
        """The seconds until the first certificate in the chain expires (<= 0 afterward); None without TLS."""
        return None if self._contexts is None else _seconds_left(self._contexts)

    @property
    def days_left(self) -> int | None:
        """`seconds_left` in days, rounded up."""
        seconds = self.seconds_left
        return None if seconds is None else -(-seconds // _DAY_S)

    @property
    def warning(self) -> str:
        """A warning about the certificate, or an empty string if there is no problem."""
        days = self.days_left
        if days is None or self._contexts is None:
            return ""
        if problem := _certificate_problem(self._contexts):
            return problem
        if days > EXPIRY_WARNING_DAYS:
            return ""
        return f"{_first_to_expire(self._contexts)} expires in {days} day{'s' if days != 1 else ''}"

    @property
    def strict_warning(self) -> str:
        """A warning that only some clients reject the certificate, or an empty string."""
        if self._contexts is None or not self._contexts.strict_error:
            return ""
        return (
            "clients on Python 3.13 or later will reject the TLS certificate: "
            f"{self._contexts.strict_error}. Reissue it or its CA certificate; see "
            "docs/security.md#issuing-certificates"
        )


def _seconds_left(contexts: TlsContexts) -> int:
    return min(each.expires_s for each in contexts.chain) - unix_ms() // 1000


def _certificate_problem(contexts: TlsContexts) -> str:
    """Return why peers or clients would reject the certificate, or an empty string."""
    if _seconds_left(contexts) <= 0:
        return f"{_first_to_expire(contexts)} has expired: clients will reject it"
    return (
        contexts.validation_error and f"the TLS certificate is invalid: {contexts.validation_error}"
    )


def _first_to_expire(contexts: TlsContexts) -> str:
    """Describe the certificate in the chain that expires first: the node's own, or a CA's."""
    own = contexts.chain[0]
    first = min(contexts.chain, key=lambda each: each.expires_s)
    return (
        "the TLS certificate"
        if first is own
        else f"the CA certificate {first.name!r} in the TLS certificate chain"
    )
