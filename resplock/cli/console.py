"""resplock console: serve the web console for a cluster."""

import secrets
import sys
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

import click

from resplock.cli.common import parameters
from resplock.cli.common.connection import console_connection_options
from resplock.cli.common.target import Target
from resplock.cli.common.usage import SectionedCommand
from resplock.cluster.addresses import connectable_host, join_host

if TYPE_CHECKING:
    from resplock.console.nodes import Node


@click.command(cls=SectionedCommand, context_settings=parameters.CONTEXT)
@console_connection_options
@click.option(
    "--host",
    default="127.0.0.1",
    show_default=True,
    envvar="RESPLOCK_CONSOLE_HOST",
    help="HTTP listen address; 0.0.0.0 means all IPv4 addresses, and '*' all addresses.",
)
@click.option(
    "--port",
    default=7400,
    show_default=True,
    type=click.IntRange(0, 65535),
    envvar="RESPLOCK_CONSOLE_PORT",
    help="HTTP port; 0 picks a free port.",
)
@click.option(
    "--require-login",
    is_flag=True,
    envvar="RESPLOCK_CONSOLE_REQUIRE_LOGIN",
    help="Deny all access while the cluster has no password, even with the printed link.",
)
def console(targets: Sequence[Target], host: str, port: int, require_login: bool) -> None:
    """Serve a web console for a cluster's locks and nodes.

    Visitors log in as users of the cluster and have those users' permissions, so credentials in --url are
    ignored. If the cluster has no password, access needs the link that this command prints.
    """
    try:
        from resplock.console.listener import bind, serve
    except ModuleNotFoundError as error:
        if error.name in sys.stdlib_module_names:
            raise  # no package provides it
        advice = "to install the [console] extra, see docs/installing.md#from-source"
        click.echo(f"resplock: the console needs {error.name}; {advice}", err=True)
        sys.exit(1)
    nodes = _nodes(targets)
    try:
        listener = bind(host, port)
    except OSError as error:
        address = join_host(host, port)
        reason = str(error.strerror).partition(" (")[0].lower()  # the rest repeats the address
        click.echo(f"resplock: cannot listen on {address}: {reason} (--host, --port)", err=True)
        sys.exit(1)
    bound_host, port = listener.getsockname()[:2]
    # For '*', the socket reports "::", but it also accepts IPv4, which is the safer guess.
    url_host = connectable_host(host if host == "*" else bound_host)
    ready = f"resplock console ready on http://{join_host(url_host, port)}/"
    # In the fragment, the token stays out of a reverse proxy's access log.
    link_token = "" if require_login else secrets.token_hex(24)
    if link_token:
        ready += f"#token={link_token}"
    if url_host != bound_host:
        ready += f" (listening on {join_host(host, port)})"
    serve(listener, nodes, lambda: click.echo(ready), link_token)


def _nodes(targets: Sequence[Target]) -> dict[Node, dict[str, Any]]:
    """Map each node to its redis-py connection arguments."""
    import redis

    from resplock.console.nodes import Node

    return {Node(each.host, each.port): each.pool_arguments(redis) for each in targets}
