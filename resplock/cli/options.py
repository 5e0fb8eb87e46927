"""The options for the server's settings. Names and defaults come from `config.Settings`.

In order of precedence, a value comes from the flag, RESPLOCK_<NAME>, the --config file, or the default.
Surrounding whitespace is ignored, except in passwords and key prefixes.
"""

from __future__ import annotations

from collections.abc import Callable, Container
from functools import reduce
from pathlib import Path
from typing import Any, Literal, get_args, get_origin

import click
import msgspec

from resplock.addresses import check_node_id, parse_address, parse_cluster
from resplock.cli import secret_files, sources
from resplock.cli.parameters import CONTEXT, ExpandedPath, Keyword, Option, secret_file
from resplock.cli.settings_file import read_file
from resplock.cli.text_files import QUOTES
from resplock.config import Settings
from resplock.errors import ConfigError

SETTINGS_CONTEXT = {"auto_envvar_prefix": sources.ENVIRONMENT_PREFIX, **CONTEXT}
"""The context settings of commands that take a server's settings."""

_FIELDS = {field.name: field for field in msgspec.structs.fields(Settings)}


def with_options(*options: Option) -> Option:
    """Combine option decorators into one. --help shows the options in the given order."""

    def decorate(command: Callable[..., Any]) -> Callable[..., Any]:
        return reduce(lambda inner, option: option(inner), reversed(options), command)

    return decorate


def setting(name: str, *, parse: Callable[[str], Any] | None = None, **overrides: Any) -> Option:
    """Return the option for the `Settings` field `name`, with the field's default.

    parse: converts the text to a value, or raises ConfigError.
    overrides: arguments for `click.option`, which override the ones derived from the field.
    """
    default, kind = _FIELDS[name].default, _FIELDS[name].type
    flag = "--" + name.replace("_", "-")
    derived: dict[str, Any] = {"default": default, "show_default": default != ""}
    if parse is not None:
        derived["callback"] = _parse_callback(parse, default)
        derived["default"] = default if isinstance(default, str) else None
    elif isinstance(default, bool):
        derived["is_flag"] = True
        flag += f"/--no-{flag[2:]}" if default else ""
    elif get_origin(kind) is Literal:
        derived["type"] = Keyword(*get_args(kind))
    return click.option(flag, **{**derived, **overrides})


def _parse_callback(parse: Callable[[str], Any], absent: Any) -> Callable[..., Any]:
    """Return a callback that parses the option's text, or returns `absent` if the option is not set."""

    def callback(_: click.Context, __: click.Parameter, text: str | None) -> Any:
        if text is None:
            return absent
        try:
            return parse(text.strip())
        except ConfigError as error:
            raise click.BadParameter(str(error)) from error

    return callback


def explicit_settings(context: click.Context) -> list[str]:
    """Return the names of the settings that were set by a flag, the environment or the --config file."""
    default = click.core.ParameterSource.DEFAULT
    return [name for name in context.params if context.get_parameter_source(name) is not default]


def as_flags(context: click.Context, names: Container[str]) -> list[str]:
    """Format the explicitly set settings among `names` as flags, with secrets masked."""
    flags = []
    for parameter in context.command.params:
        if parameter.name in names and parameter.name in explicit_settings(context):
            value = context.params[parameter.name]
            if value is True:
                flags.append(parameter.opts[0])
            elif value is False:
                flags += parameter.secondary_opts  # empty for a flag that is off by default
            else:
                shown = value if parameter.name not in _SECRETS else "..."
                flags.append(f"{parameter.opts[0]}={shown}")
    return flags


_SECRETS = ("requirepass", "tls_key_file_pass")
"""Settings whose values are masked."""


def password_warnings(context: click.Context) -> list[str]:
    """Return a warning if the password has surrounding quotes or whitespace, which is likely a mistake."""
    parameter = next(each for each in context.command.params if each.name == "requirepass")
    password = context.params["requirepass"]
    if password.endswith("\n"):
        problem = "a line feed at its end"
    elif password != password.strip():
        problem = "white space around it"
    elif len(password) > 1 and password[0] in QUOTES and password[-1] in QUOTES:
        problem = "quotes around it"
    else:
        return []
    where = sources.hint(context, parameter)
    return [f"the password of {where} has {problem}: clients that do not send that are refused"]


def _check_host(host: str) -> str:
    if not host:
        raise ConfigError("it is empty; 0.0.0.0 listens on every IPv4 address")
    return host


# --- the settings ---------------------------------------------------------------------------------

HOST = setting(
    "host",
    parse=_check_host,
    help="Address to listen on. 'localhost' is both loopback addresses, '*' is every address.",
)
NODE_ID = setting(
    "node_id",
    parse=check_node_id,
    help="Permanent name of this node. A data directory belongs to one node.",
)

PER_NODE = (
    HOST,
    setting(
        "port",
        type=click.IntRange(0, 65535),
        help="Port to listen on; 0 picks a free one.",
    ),
    setting(
        "data_dir",
        type=ExpandedPath(),
        help="Directory for the log and the snapshots; created when it is missing.",
    ),
    NODE_ID,
    setting(
        "cluster",
        metavar="ID=HOST:PORT[@PEERPORT],...",
        parse=parse_cluster,
        help="The first nodes of a new cluster; the same list on each of them.",
    ),
    setting(
        "join",
        metavar="HOST:PORT[@PEERPORT]",
        parse=parse_address,
        help="A node of the cluster to join. This node waits until RAFT.ADD adds it to that cluster.",
    ),
    setting(
        "alone",
        help="Go on as a cluster of one, although another cluster has this node as a member. Without this "
        "flag the node then decides nothing, because it may have lost its disk.",
    ),
    setting(
        "peer_port",
        show_default="port + 10000",
        type=click.IntRange(0, 65535),
        help="Port to which the other nodes connect.",
    ),
    setting(
        "announce_host",
        parse=str,
        help="Host at which others reach this node, if it differs from --host. With --cluster, the list says "
        "it.",
    ),
    setting(
        "announce_port",
        show_default="port",
        type=click.IntRange(0, 65535),
        help="Port at which clients reach this node, if a port mapping makes it differ from --port.",
    ),
    setting(
        "tls_port",
        type=click.IntRange(0, 65535),
        help="Port for clients with TLS; 0 for none. With it, --port 0 closes the port without TLS.",
    ),
    setting(
        "announce_tls_port",
        show_default="tls-port",
        type=click.IntRange(0, 65535),
        help="Port at which clients reach this node with TLS, if a port mapping makes it differ from "
        "--tls-port.",
    ),
    setting(
        "tls_cert_file",
        type=ExpandedPath(),
        help="This node's certificate in PEM form, followed by those between it and its authority.",
    ),
    setting("tls_key_file", type=ExpandedPath(), help="The private key of the certificate."),
    setting(
        "tls_key_file_pass",
        callback=secret_files.or_from("tls_key_file_pass_file"),
        help="Passphrase of the private key. Set RESPLOCK_TLS_KEY_FILE_PASS to keep it out of process "
        "lists.",
    ),
    secret_file("tls_key_file_pass", help="File with that passphrase, on one line."),
    setting(
        "metrics_port",
        type=click.IntRange(0, 65535),
        help="HTTP port for monitoring systems, with /metrics, /livez and /readyz; 0 for none.",
    ),
    setting(
        "metrics_host",
        show_default="host",
        help="Address on which that port listens. It has no password.",
    ),
)
"""The settings that differ between the nodes of a cluster."""

SHARED = (
    setting(
        "on_follower",
        help="What a follower does with a command: forward it to the leader, or redirect the client to the "
        "leader with -MOVED.",
    ),
    setting(
        "announce_cluster",
        help="Report a Redis Cluster in HELLO and INFO, for tools that insist on one.",
    ),
    setting(
        "retry_safe_prefix",
        metavar="PREFIX",
        help="For keys with this prefix, SET NX with the value that the key already has is taken for a "
        "retry, and answered OK. Use it only where every program sets unique values.",
    ),
    setting(
        "leader_lease",
        help="Let the leader answer reads without asking the other nodes, while its lease lasts. Set it on "
        "all nodes or on none. A dead leader is then replaced only after --election-timeout-ms.",
    ),
    setting(
        "requirepass",
        callback=secret_files.or_from("requirepass_file"),
        help="Password that clients must send with AUTH or HELLO.",
    ),
    secret_file("requirepass", help="File with that password, on one line."),
    setting(
        "protected_mode",
        help="Without a password, refuse clients from other machines.",
    ),
    setting(
        "maxclients",
        type=click.IntRange(1, 1_000_000),
        help="Maximum number of connections; further ones are refused.",
    ),
    setting(
        "timeout",
        type=click.IntRange(0),
        help="Seconds after which an idle connection is closed; 0 never closes it.",
    ),
    setting(
        "snapshot_entries",
        type=click.IntRange(0),
        help="Take a snapshot and shorten the log after this many commands; 0 decides by the number of "
        "locks.",
    ),
    setting(
        "election_timeout_ms",
        type=click.IntRange(50, 60_000),
        help="How long a node waits for its leader before it stands for election.",
    ),
    setting(
        "upgrade_after",
        metavar="SECONDS",
        type=click.IntRange(-1),
        help="After an update, how long all nodes must have run the new release before its new behaviour is "
        "switched on. After that the update cannot be undone. -1 waits for RAFT.UPGRADE.",
    ),
    setting(
        "enable_debug_command",
        help="Allow DEBUG SLEEP, which stops the node for a while, to test how clients react.",
    ),
    setting(
        "tls_ca_cert_file",
        type=ExpandedPath(),
        help="The authorities whose certificates clients and other nodes may have, in PEM form.",
    ),
    setting(
        "tls_ca_cert_dir",
        type=ExpandedPath(),
        help="A directory with such authorities, prepared by `openssl rehash`.",
    ),
    setting(
        "tls_auth_clients",
        help="Whether clients with TLS need a certificate of their own. 'optional' accepts clients without "
        "one.",
    ),
    setting(
        "tls_auth_clients_user",
        help="'CN' logs a client in as the user that the common name of its certificate names, without a "
        "password.",
    ),
    setting(
        "tls_protocols",
        help="Allowed versions of TLS: 'TLSv1.2', 'TLSv1.3', or both with a space between them, which is "
        "the default.",
    ),
    setting(
        "tls_ciphers",
        help="Allowed ciphers of TLS 1.2, as a cipher list of OpenSSL. Those of TLS 1.3 are fixed.",
    ),
    setting(
        "tls_prefer_server_ciphers",
        help="Choose the first cipher of this node that the client knows, not the client's first one.",
    ),
    setting(
        "tls_auto_reload_interval",
        type=click.IntRange(0),
        metavar="SECONDS",
        help="How often to look whether the files of TLS were replaced; 0 reads them again only on SIGHUP.",
    ),
    setting(
        "tls_cluster",
        help="Whether the nodes use TLS among themselves, both sides with a certificate. 'optional' accepts "
        "and dials both kinds, to change a running cluster node by node.",
    ),
    setting(
        "tls_cluster_ca_cert_file",
        type=ExpandedPath(),
        help="The authorities of the nodes' certificates, in PEM form, if clients have others. Whoever has a "
        "certificate of these is taken for a node.",
    ),
    setting(
        "tls_cluster_names",
        metavar="PATTERN,...",
        help="Names that only the certificates of nodes have, such as '*.resplock-nodes'. By default these "
        "are the ids and hosts of the nodes that this one knows.",
    ),
    setting("log_level", help="The least severe log lines to write."),
    setting("log_format", help="Format of the log lines on standard error."),
)
"""The settings that the nodes of a cluster usually share."""


def _read_config(context: click.Context, _: click.Parameter, path: Path | None) -> Path | None:
    """Make the file's settings the defaults of the other options."""
    if path is not None:
        known = {parameter.name for parameter in context.command.params if parameter.name} - {
            "config"
        }
        try:
            sources.use_file_defaults(context, read_file(path, known))
        except ConfigError as error:
            raise click.BadParameter(str(error)) from error
    return path


CONFIG = click.option(
    "--config",
    type=ExpandedPath(),
    is_eager=True,
    callback=_read_config,
    help="TOML file with any of these settings, for example: port = 7380",
)
