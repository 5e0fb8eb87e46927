"""The options for connecting to a node, which are modeled on redis-cli's."""

from __future__ import annotations

from collections.abc import Callable
from functools import wraps
from pathlib import Path
from typing import Any

import click
import msgspec

from resplock.cli import options, parameters, secret_files
from resplock.cli.client_certificates import check_files
from resplock.errors import ConfigError


class Target(msgspec.Struct, frozen=True):
    """A node's address, with the credentials and TLS settings for connecting to it."""

    host: str
    port: int
    user: str = ""
    password: str = ""
    is_tls: bool = False
    cacert: Path | None = None
    cert: Path | None = None
    key: Path | None = None
    key_pass: str = ""

    def client(
        self, timeout_s: float = 60.0, *, connect_s: float | None = None, is_repeated: bool = True
    ) -> Any:
        """Return a redis-py client, which connects on first use.

        timeout_s: the reply timeout, and also the connect timeout if `connect_s` is None.
        is_repeated: whether to retry after a connection error.
        """
        import redis  # expensive import that `serve` does not need
        from redis.backoff import NoBackoff
        from redis.retry import Retry

        files: dict[str, Any] = {
            "ssl_ca_certs": self.cacert,
            "ssl_certfile": self.cert,
            "ssl_keyfile": self.key,
        }
        more: dict[str, Any] = {} if is_repeated else {"retry": Retry(NoBackoff(), 0)}
        if self.is_tls:
            more |= {name: path and str(path) for name, path in files.items()}
            more["ssl_password"] = self.key_pass  # with None, OpenSSL prompts on the terminal
        return redis.Redis(
            self.host,
            self.port,
            username=self.user or None,
            password=self.password or None,
            protocol=3,
            decode_responses=True,
            socket_timeout=timeout_s,
            socket_connect_timeout=connect_s,
            ssl=self.is_tls,
            **more,
        )

    def explain(self, error: BaseException) -> str:
        """Return a one-line description of the error for an operator."""
        import redis

        if isinstance(error, redis.AuthenticationError):
            return "wrong user or password" if self.password else "it wants a password: --password"
        if is_denied(error):
            return "it has no password, and lets in only its own machine: see --protected-mode"
        cause = error.__cause__ or error.__context__
        if isinstance(cause, OSError) and cause.strerror:
            return cause.strerror.lower()
        return str(error).replace("\n", " ")


def is_denied(error: BaseException) -> bool:
    """Return whether the error is the DENIED reply of a node in protected mode."""
    return str(error).startswith("DENIED ")


def connection_options(command: Callable[..., None]) -> Callable[..., None]:
    """Add the connection options to a command, which receives their values as `target`."""

    @options.setting("host", help="Host of a node.")
    @options.setting("port", type=click.IntRange(0, 65535), help="Its port for clients.")
    @options.setting("tls_port", type=click.IntRange(0, 65535), hidden=True)
    @click.option(
        "--user", default="", envvar="RESPLOCK_USER", help="User, if it is not `default`."
    )
    @click.option(
        "--password",
        default="",
        envvar=["RESPLOCK_PASSWORD", "RESPLOCK_REQUIREPASS"],
        callback=secret_files.or_from("requirepass_file"),
        help="The user's password. Set RESPLOCK_PASSWORD to keep it out of process lists.",
    )
    @parameters.PASSWORD_FILE
    @click.option(
        "--tls",
        "is_tls",
        is_flag=True,
        envvar="RESPLOCK_TLS",
        help="Connect with TLS, as redis-cli --tls does.",
    )
    @click.option(
        "--cacert",
        type=parameters.ExpandedPath(),
        envvar="RESPLOCK_TLS_CA_CERT_FILE",
        help="The authority of the node's certificate, in PEM form; by default those of the system.",
    )
    @click.option(
        "--cert",
        type=parameters.ExpandedPath(),
        envvar="RESPLOCK_CERT",
        help="Your own certificate, if the node asks for one.",
    )
    @click.option(
        "--key", type=parameters.ExpandedPath(), envvar="RESPLOCK_KEY", help="Its private key."
    )
    @click.option(
        "--key-pass",
        default="",
        envvar="RESPLOCK_KEY_PASS",
        callback=secret_files.or_from("key_pass_file"),
        help="Passphrase of the key. Set RESPLOCK_KEY_PASS to keep it out of process lists.",
    )
    @parameters.secret_file("key_pass", help="File with that passphrase, on one line.")
    @wraps(command)
    def with_target(*arguments: Any, **given: Any) -> None:
        tls_port = given.pop("tls_port")
        if not given["port"]:  # RESPLOCK_PORT=0 in the environment of a TLS-only node
            if not tls_port:
                raise click.BadParameter("there is no port 0", param_hint="--port, RESPLOCK_PORT")
            given["port"], given["is_tls"] = tls_port, True
        target = Target(**{name: given.pop(name) for name in Target.__struct_fields__})
        if target.is_tls:
            try:
                check_files(target.cacert, target.cert, target.key, target.key_pass)
            except ConfigError as error:
                raise click.UsageError(str(error)) from error
        command(*arguments, target=target, **given)

    return with_target
