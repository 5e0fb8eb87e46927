"""The certificates and the login of the benchmarks that run with TLS and a password."""

import hashlib
import ssl
from pathlib import Path

from resplock.cli.dev_certificates import make_certificates

USER = "app"
PASSWORD = "benchmark"
"""The password of `USER`, and of the administrator."""
KEY_PREFIX = "bench"
"""`USER` may use only these keys, like an application in docs/production.md."""
_HASH = f"#{hashlib.sha256(PASSWORD.encode()).hexdigest()}"
RULES = ("on", _HASH, f"~{KEY_PREFIX}*", "~redisson_*", "&*", "+@all", "-@dangerous")
"""The ACL rules of `USER`. Redisson adds a prefix to the names of a lock's auxiliary keys."""


class Security:
    """Creates the files that all servers of a run share. Only nodes have certificates, not clients."""

    def __init__(self, directory: Path) -> None:
        make_certificates(directory)
        self.ca, self.certificate, self.key, self.users_file = (
            str(directory / name) for name in ("ca.crt", "server.crt", "server.key", "users.acl")
        )
        Path(self.users_file).write_text(
            f"revision 1\nuser default on {_HASH} ~* &* +@all\nuser {USER} {' '.join(RULES)}\n"
        )
        self.client_context = ssl.create_default_context(cafile=self.ca)

    def resplock_flags(self, port: int) -> list[str]:
        """Return the flags with which resplock serves only TLS, on `port`, and requires a login."""
        return [*self.tls_flags(port), "--tls-cluster", "yes", "--users-file", self.users_file]

    def redis_flags(self, port: int) -> list[str]:
        """Return the equivalent of `resplock_flags` for redis-server."""
        return [*self.tls_flags(port), "--requirepass", PASSWORD, "--user", USER, *RULES]

    def client_flags(self) -> list[str]:
        """Return the flags of lockbench and etcdbench."""
        return ["-t", self.ca, "-u", USER, "-a", PASSWORD]

    def tls_flags(self, port: int) -> list[str]:
        """Return the flags with which resplock or Redis serves only TLS, on `port`."""
        return [
            *("--port", "0", "--tls-port", str(port), "--tls-auth-clients", "no"),
            *("--tls-cert-file", self.certificate, "--tls-key-file", self.key),
            *("--tls-ca-cert-file", self.ca),
        ]
