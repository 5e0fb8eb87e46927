"""resplock console: serve the web console for a cluster."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

import click

from resplock.addresses import join_host
from resplock.cli import node_urls, parameters

if TYPE_CHECKING:
    from resplock.console.nodes import Node


@click.command(context_settings=parameters.CONTEXT)
@node_urls.URLS
@click.option(
    "--host",
    default="127.0.0.1",
    show_default=True,
    envvar="RESPLOCK_CONSOLE_HOST",
    help="Address to listen on for browsers; 0.0.0.0 is every IPv4 address.",
)
@click.option(
    "--port",
    default=7400,
    show_default=True,
    type=click.IntRange(0, 65535),
    envvar="RESPLOCK_CONSOLE_PORT",
    help="Port to listen on for browsers; 0 picks a free one.",
)
@click.option(
    "--require-login",
    is_flag=True,
    envvar="RESPLOCK_CONSOLE_REQUIRE_LOGIN",
    help="Serve nobody while the cluster has no password. Set this behind a web server.",
)
def console(urls: Sequence[str], host: str, port: int, require_login: bool) -> None:
    """Serve a web page that shows the locks and the nodes of a cluster.

    People log in there as users of the cluster and may do what these may. The user and the password of --url
    are therefore not used. A cluster without a password needs no login.
    """
    try:
        from resplock.console.listener import bind, serve
    except ModuleNotFoundError as error:
        click.echo(
            f"resplock: the console needs {error.name}: pip install 'resplock[console]'", err=True
        )
        sys.exit(1)
    nodes = _nodes(urls)
    try:
        listener = bind(host, port)
    except OSError as error:
        address = join_host(host, port)
        reason = str(error.strerror).partition(" (")[0].lower()  # the rest repeats the address
        click.echo(f"resplock: cannot listen on {address}: {reason} (--host, --port)", err=True)
        sys.exit(1)
    address = join_host(*listener.getsockname()[:2])
    serve(
        listener,
        nodes,
        lambda: click.echo(f"resplock console ready on http://{address}/"),
        requires_login=require_login,
    )


def _nodes(urls: Sequence[str]) -> dict[Node, dict[str, Any]]:
    """Map each URL's node to its redis-py connection arguments. Raises BadParameter."""
    import redis.asyncio

    from resplock.console.nodes import Node

    nodes: dict[Node, dict[str, Any]] = {}
    with node_urls.reading():
        for url in urls:
            pool: Any = redis.asyncio.ConnectionPool.from_url(url)
            pool.make_connection()  # validates the arguments without connecting
            arguments = {"connection_class": pool.connection_class, **pool.connection_kwargs}
            if "path" in arguments:
                raise ValueError(
                    "nodes have no Unix sockets: redis://host:port or rediss://host:port"
                )
            node = Node(arguments.get("host", "127.0.0.1"), arguments.get("port", 6379))
            nodes[node] = arguments
    return nodes
