"""A node's address and connection settings, and the redis-py clients that are created from them."""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any, override

_STRICT_ERRORS = re.compile(
    r"key usage extension|missing \w+ key identifier|not marked critical", re.IGNORECASE
)
"""OpenSSL's messages for the extensions that VERIFY_X509_STRICT requires."""
_PLAINTEXT_REPLY = re.compile(
    r"\[ssl[^]]*] (wrong version number|record layer failure).*", re.IGNORECASE
)
"""OpenSSL's messages, which depend on its version, for a reply that is not a TLS record."""


@dataclass(frozen=True)
class Target:
    """A node's address, with the credentials and TLS settings for connecting to it."""

    host: str
    port: int
    is_tls: bool = False
    arguments: Mapping[str, Any] = field(default_factory=dict, repr=False)
    """Other redis-py connection arguments, such as `password`. With `path`, the target is a Unix socket."""

    @override
    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    def at(self, host: str, port: int) -> Target:
        """Return the target for another node of the same cluster."""
        return replace(self, host=host, port=port)

    def pool_arguments(self, module: Any) -> dict[str, Any]:
        """Return the arguments for `module.ConnectionPool`, where `module` is `redis` or `redis.asyncio`."""
        if "path" in self.arguments:
            return {"connection_class": module.UnixDomainSocketConnection, **self.arguments}
        return {
            "connection_class": module.SSLConnection if self.is_tls else module.Connection,
            "host": self.host,
            "port": self.port,
            **self.arguments,
        }

    def client(
        self, timeout_s: float = 60.0, *, connect_s: float | None = None, retry: bool = True
    ) -> Any:
        """Return a RESP3 client for administrative commands, which connects on first use.

        timeout_s: the reply timeout, and also the connect timeout if `connect_s` is None.
        retry: whether to retry after a connection error.
        """
        import redis  # expensive import that `serve` does not need
        from redis.backoff import NoBackoff
        from redis.retry import Retry

        arguments = {
            name: value
            for name, value in self.arguments.items()
            if name in ("username", "password") or name.startswith("ssl_")
        }
        if not retry:
            arguments["retry"] = Retry(NoBackoff(), 0)
        return redis.Redis(
            self.host,
            self.port,
            protocol=3,
            decode_responses=True,
            encoding_errors="backslashreplace",  # replies can contain binary keys
            socket_timeout=timeout_s,
            socket_connect_timeout=connect_s,
            ssl=self.is_tls,
            **arguments,
        )

    def explain(self, error: BaseException) -> str:
        """Return a one-line description of the error for an operator."""
        import redis

        from resplock.client.protocol.retries import missing_colon_hint  # imports redis-py

        if isinstance(error, redis.AuthenticationError):
            if self.arguments.get("password"):
                return "wrong user or password"
            return "authentication required; specify --password" + missing_colon_hint(
                self.arguments
            )
        if is_denied(error):
            return "the node has no password and accepts only local clients; see --protected-mode"
        cause = error.__cause__ or error.__context__
        if isinstance(cause, OSError) and cause.strerror:
            return with_tls_advice(cause.strerror.lower())
        return with_tls_advice(str(error).replace("\n", " "))


def with_tls_advice(reason: str) -> str:
    """Add the remedy to a TLS error whose message does not suggest one."""
    if found := _PLAINTEXT_REPLY.search(reason):
        return (
            f"{reason[: found.start()]}the port does not use TLS ({found[1]}); connect to the node's "
            "--tls-port, or without --tls, RESPLOCK_TLS and rediss://"
        )
    if not _STRICT_ERRORS.search(reason):
        return reason
    return (
        f"{reason.rstrip('.')}; Python 3.13 and later enforce RFC 5280, so reissue the node's certificate "
        "or its CA certificate; see docs/security.md#issuing-certificates"
    )


def is_denied(error: BaseException) -> bool:
    """Return whether the error is the DENIED reply of a node in protected mode."""
    return str(error).startswith("DENIED ")
