"""resplock restore: create a data directory from a snapshot or from another data directory."""

from __future__ import annotations

import sys
from pathlib import Path

import click

from resplock.cli import options, parameters
from resplock.errors import ResplockError
from resplock.types import NodeId


@click.command(context_settings=parameters.CONTEXT)
@click.argument("source", type=parameters.ExistingPath(), required=False)
@click.option(
    "--empty",
    "is_empty",
    is_flag=True,
    help="Make a cluster without locks instead, without a SOURCE. Its fencing versions are above those "
    "of earlier clusters, which a new cluster's are not.",
)
@click.option(
    "--data-dir",
    required=True,
    type=parameters.ExpandedPath(),
    help="The new data directory. It must not exist, or be empty.",
)
@options.NODE_ID
@click.option(
    "--accept-data-loss",
    is_flag=True,
    help="Restore what is left in SOURCE, even if acknowledged commands are damaged or missing.",
)
@click.option(
    "--accept-clock",
    is_flag=True,
    help="Go on although this machine's clock is behind the newest time in SOURCE. New fencing "
    "versions depend on it.",
)
@click.option(
    "--reset-users",
    is_flag=True,
    help="Leave out all users. Then `default` may do everything, with the password of --requirepass.",
)
def restore(
    source: Path | None,
    is_empty: bool,
    data_dir: Path,
    node_id: str,
    accept_data_loss: bool,
    accept_clock: bool,
    reset_users: bool,
) -> None:
    """Make a new cluster from the data of one node.

    Use this when a majority of the old cluster is lost for good. SOURCE is the data directory of a stopped
    node, or the file of a snapshot. Choose the node that has applied most. Never start the old cluster again:
    it would grant the same locks.
    """
    from resplock.server.reporting import logs
    from resplock.server.restore import restore_into

    if is_empty is (source is not None):
        raise click.UsageError("Give either SOURCE or --empty.")
    logs.configure("warning", "text")
    try:
        result = restore_into(
            data_dir,
            NodeId(node_id),
            source,
            accept_loss=accept_data_loss,
            accept_clock=accept_clock,
            reset_users=reset_users,
        )
    except ResplockError as error:
        logs.last_words(str(error))
        sys.exit(1)
    locks = f"{result.locks:,} lock{'s' if result.locks != 1 else ''}"
    click.echo(
        f"{locks}, up to command {result.index:,}; versions go on from {result.last_version + 1:,}"
    )
    click.echo(f"start it:   resplock serve --node-id {node_id} --data-dir {data_dir}")
    click.echo("add others: start each with --join, then RAFT.ADD")
