"""The connection options that all client commands share, modeled on redis-cli's.

The address comes from the first of these that is set:

1. --url, or --host and --port.
2. RESPLOCK_HOST and RESPLOCK_PORT. These are the server's listen address, so only administrative commands
   read them: a server's settings must not move the locks of `resplock run` to another cluster.
3. RESPLOCK_URL.

Credentials and TLS files come from a flag, or else from the URL, or else from a variable. A password file
never overrides a password in the URL. A wildcard in RESPLOCK_HOST, such as 0.0.0.0, yields to RESPLOCK_URL.

RESPLOCK_TLS applies to a host and port, while a URL's scheme decides for that URL. If RESPLOCK_TLS is set,
RESPLOCK_USER and RESPLOCK_PASSWORD are not sent to a redis:// URL, and administrative commands ignore such a
URL in RESPLOCK_URL.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import wraps
from importlib import import_module
from pathlib import Path
from typing import Any

import click
from click.core import ParameterSource

from resplock.cli.common import sources, urls
from resplock.cli.common.client_certificates import check_files
from resplock.cli.common.imports import fast_imports
from resplock.cli.common.parameters import ExpandedPath, Option, with_options
from resplock.cli.common.secret_files import read_secret
from resplock.cli.common.target import Target
from resplock.cli.common.usage import SectionOption
from resplock.errors import ConfigError

_HOST, _PORT = "127.0.0.1", 7379
_WILDCARD_HOSTS = {"0.0.0.0": _HOST, "::": "::1", "*": _HOST}
"""The hosts that a server can only listen on, each with an address at which that server is reachable."""
_PROBE_TIMEOUT_S = 2.0
_PREFIX = "connection_"
"""Starts the parameter name of each connection option, to keep it apart from the command's own options."""

type Command = Callable[..., None]


def _option(*flags: str, **attributes: Any) -> Option:
    name = _PREFIX + flags[-1].removeprefix("--").replace("-", "_")
    return click.option(
        *flags,
        name,
        cls=SectionOption,
        section="Connection options",
        allow_from_autoenv=False,
        **attributes,
    )


_URL = _option(
    "--url",
    multiple=True,
    envvar="RESPLOCK_URL",
    metavar="URL",
    help="URL of any node: redis://[[user]:password@]host:port[/db], or rediss://... for TLS. To list "
    "several nodes, repeat the option or separate the URLs with commas. Also set by RESPLOCK_URL.",
)
_CREDENTIALS = (
    _option("--user", envvar="RESPLOCK_USER", show_default="default", help="ACL user name."),
    _option(
        "--password",
        envvar=["RESPLOCK_PASSWORD", "RESPLOCK_REQUIREPASS"],
        help="The user's password. Prefer RESPLOCK_PASSWORD, because ps shows a flag during startup.",
    ),
    _option(
        "--requirepass-file",
        type=ExpandedPath(),
        envvar="RESPLOCK_REQUIREPASS_FILE",
        help="Read the password from this file.",
    ),
)


def _address_options(*, from_environment: bool) -> tuple[Option, ...]:
    return (
        _option(
            "-h",
            "--host",
            envvar="RESPLOCK_HOST" if from_environment else None,
            metavar="HOST",
            show_default=_HOST,
            help="Host of any node, as an alternative to --url.",
        ),
        _option(
            "-p",
            "--port",
            type=click.IntRange(0 if from_environment else 1, 65535),
            envvar="RESPLOCK_PORT" if from_environment else None,
            metavar="PORT",
            show_default=str(_PORT),
            help="Client port of that node.",
        ),
    )


def _tls_options(*, certificate_from_environment: bool = True) -> tuple[Option, ...]:
    return (
        _option(
            "--tls",
            is_flag=True,
            envvar=["RESPLOCK_TLS", "RESPLOCK_IS_TLS"],
            help="Connect with TLS.",
        ),
        _option(
            "--cacert",
            type=ExpandedPath(),
            envvar=["RESPLOCK_TLS_CA_CERT_FILE", "RESPLOCK_CACERT"],
            help="CA certificate (PEM) for verifying the nodes, if the system's CAs do not suffice.",
        ),
        _option(
            "--cert",
            type=ExpandedPath(),
            envvar="RESPLOCK_CERT" if certificate_from_environment else None,
            help="Client certificate (PEM), if the nodes require one.",
        ),
        _option(
            "--key",
            type=ExpandedPath(),
            envvar="RESPLOCK_KEY" if certificate_from_environment else None,
            help="Private key of the client certificate, if it is in a separate file.",
        ),
        _option(
            "--key-pass",
            envvar="RESPLOCK_KEY_PASS",
            help="Passphrase of the private key. Prefer RESPLOCK_KEY_PASS, as for the password.",
        ),
        _option(
            "--key-pass-file",
            type=ExpandedPath(),
            envvar="RESPLOCK_KEY_PASS_FILE",
            help="Read the passphrase from this file.",
        ),
    )


def connection_options(command: Command) -> Command:
    """Add the connection options to an administrative command, which receives one node as `target`."""

    @wraps(command)
    def with_target(*args: Any, targets: Sequence[Target], **values: Any) -> None:
        command(*args, target=_first_reachable(targets), **values)

    return node_list_options(with_target)


def node_list_options(command: Command) -> Command:
    """Add the connection options to an administrative command, which receives all nodes as `targets`."""

    @with_options(
        _URL,
        *_address_options(from_environment=True),
        _option(
            "--tls-port", type=click.IntRange(0, 65535), envvar="RESPLOCK_TLS_PORT", hidden=True
        ),
        *_CREDENTIALS,
        *_tls_options(),
    )
    @wraps(command)
    def with_targets(*args: Any, **values: Any) -> None:
        with fast_imports():
            import_module("redis")  # not at the top, so that --help does not wait for it
        targets = _Values(values).targets(is_administrative=True)
        command(*args, targets=_over_tcp(targets), **values)

    return with_targets


def lock_connection_options(command: Command) -> Command:
    """Add the connection options to a command that takes locks, which receives `get_targets`.

    That function returns all nodes, or raises UsageError. It reads files and imports redis-py, so the command
    can set up its signals and file descriptors first.
    """

    @with_options(_URL, *_address_options(from_environment=False), *_CREDENTIALS, *_tls_options())
    @wraps(command)
    def with_targets(*args: Any, **values: Any) -> None:
        get_targets = _Values(values).targets
        command(*args, get_targets=get_targets, **values)

    return with_targets


def console_connection_options(command: Command) -> Command:
    """Add --url and the TLS options to the console, which receives all nodes as `targets`.

    The console ignores RESPLOCK_CERT: an operator's certificate could log every visitor in as that operator.
    """

    @with_options(_URL, *_tls_options(certificate_from_environment=False))
    @wraps(command)
    def with_targets(*args: Any, **values: Any) -> None:
        targets = _Values(values).targets()
        command(*args, targets=_over_tcp(targets), **values)

    return with_targets


class _Values:
    """The values of a command's connection options. All methods can raise UsageError."""

    def __init__(self, values: dict[str, Any]) -> None:
        """Remove the connection options from `values`, the command's arguments."""
        names = [name for name in values if name.startswith(_PREFIX)]
        self._values = {name.removeprefix(_PREFIX): values.pop(name) for name in names}
        self._context = click.get_current_context()

    def targets(self, *, is_administrative: bool = False) -> list[Target]:
        """Return the nodes to connect to."""
        has_address_flag = self._is_flag("host") or self._is_flag("port")
        if has_address_flag and self._is_flag("url"):
            raise click.UsageError("--url cannot be used with --host or --port.")
        if has_address_flag or (is_administrative and not self._prefers_url()):
            return [self._complete(self._address())]
        with self._reading("url"):
            targets = urls.parse(self._values["url"]) or [Target(_HOST, _PORT)]
        return [self._complete(target) for target in targets]

    def _prefers_url(self) -> bool:
        """Return whether an administrative command without --host and --port uses the URLs."""
        values = self._values
        if not values["url"] or self._is_flag("url"):
            return bool(values["url"])
        if values["port"] is not None or values["host"] not in (None, *_WILDCARD_HOSTS):
            return False
        if values["tls"] and not self._is_flag("tls"):  # do not downgrade RESPLOCK_TLS to plaintext
            return str(values["url"][0]).lower().startswith("rediss:")
        return True

    def _address(self) -> Target:
        """Return the node that --host and --port select."""
        values = self._values
        host, port = (values["host"] or _HOST).strip(), values["port"]
        if "/" in host or host.count(":") == 1:
            raise self._invalid(
                "host", "expected only a host name or IP address; use --port or --url."
            )
        host = _WILDCARD_HOSTS.get(host, host)
        if port != 0:
            return Target(host, port or _PORT, values["tls"])
        if not values["tls_port"]:
            raise self._invalid("port", "0 is not a port that clients can connect to.")
        return Target(host, values["tls_port"], is_tls=True)  # the environment of a TLS-only node

    def _complete(self, target: Target) -> Target:
        """Return the target with the credentials and TLS files from the other options."""
        is_tls = target.is_tls or self._is_flag("tls")
        arguments = dict(target.arguments)
        self._add_credentials(arguments, is_tls=is_tls)
        if is_tls:
            self._add_tls_files(arguments)
        target = replace(target, is_tls=is_tls, arguments=arguments)
        with self._reading("url"):
            urls.validate(target)
        return target

    def _add_credentials(self, arguments: dict[str, Any], *, is_tls: bool) -> None:
        user, password = self._values.get("user"), self._values.get("password")
        if self._values["tls"] and not is_tls:
            # RESPLOCK_TLS is set, so the credentials in the environment must not be sent in plaintext.
            user = user if self._is_flag("user") else None
            password = password if self._is_flag("password") else None
        # A login in the URL overrides the environment's user, but not --user.
        has_login = "username" in arguments or "password" in arguments
        if user and (self._is_flag("user") or not has_login):
            arguments["username"] = user
        if self._is_flag("password") or "password" not in arguments:
            if secret := self._secret("password", password, "requirepass_file"):
                arguments["password"] = secret
                # Unlike AUTH with only a password, this also succeeds if the user has no password.
                arguments.setdefault("username", "default")

    def _add_tls_files(self, arguments: dict[str, Any]) -> None:
        files: dict[str, Path | None] = {}
        # RESPLOCK_KEY applies only together with --cert or RESPLOCK_CERT.
        has_certificate = "ssl_certfile" in arguments and not self._is_flag("cert")
        # `needs_flag`: the variable is ignored, because the URL supplies the file or there is no certificate
        # for the key.
        for name, argument, needs_flag in (
            ("cacert", "ssl_ca_certs", "ssl_ca_certs" in arguments),
            ("cert", "ssl_certfile", has_certificate),
            ("key", "ssl_keyfile", has_certificate or not self._values["cert"]),
        ):
            files[name] = self._values[name] if self._is_flag(name) or not needs_flag else None
            if files[name]:
                arguments[argument] = str(files[name])
        if (
            self._is_flag("key_pass")
            or self._is_flag("key_pass_file")
            or not arguments.get("ssl_password")
        ):
            # Never None, which would make OpenSSL prompt on the terminal.
            arguments["ssl_password"] = self._secret(
                "key_pass", self._values["key_pass"], "key_pass_file"
            )
        key = None if has_certificate else files["key"]
        try:
            check_files(files["cacert"], files["cert"], key, arguments["ssl_password"])
        except ConfigError as error:
            raise click.UsageError(str(error)) from error

    def _secret(self, name: str, value: str | None, file_option: str) -> str:
        """Return a secret from its own option or from a file. The file wins, except over a flag."""
        if self._is_flag(name) and self._is_flag(file_option):
            flag = "--" + name.replace("_", "-")
            raise self._invalid(file_option, f"{flag} is also set; specify only one of them.")
        path = self._values.get(file_option)
        if path is None or self._is_flag(name):
            return value or ""
        with self._reading(file_option):
            return read_secret(path)

    def _is_flag(self, name: str) -> bool:
        return self._context.get_parameter_source(_PREFIX + name) is ParameterSource.COMMANDLINE

    def _invalid(self, name: str, reason: str) -> click.BadParameter:
        return _invalid(self._context, name, reason)

    @contextmanager
    def _reading(self, name: str) -> Iterator[None]:
        """Report a ConfigError as an invalid value of an option."""
        try:
            yield
        except ConfigError as error:
            raise self._invalid(name, f"{error}.") from error


def _invalid(context: click.Context, name: str, reason: str) -> click.BadParameter:
    parameter = next(each for each in context.command.params if each.name == _PREFIX + name)
    return click.BadParameter(reason, param_hint=sources.hint(context, parameter))


def _over_tcp(targets: list[Target]) -> list[Target]:
    """Return `targets`. Raises UsageError for a Unix socket, through which other nodes cannot be found."""
    if any("path" in target.arguments for target in targets):
        reason = "nodes have no Unix sockets; use redis://host:port or rediss://host:port."
        raise _invalid(click.get_current_context(), "url", reason)
    return targets


def _first_reachable(targets: Sequence[Target]) -> Target:
    """Return the first node that replies, or else the last one, whose error the command will report."""
    import redis

    for target in targets[:-1]:
        with suppress(redis.RedisError), target.client(_PROBE_TIMEOUT_S, retry=False) as client:
            # A node that denies PING has still replied.
            with suppress(redis.exceptions.NoPermissionError):
                client.ping()
            return target
    return targets[-1]
