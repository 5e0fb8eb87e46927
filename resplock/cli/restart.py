"""resplock restart: restart a node while client writes are paused.

A 0.3.0 snapshot can contain collection elements that were added while it was being written, and replaying the
log at startup adds them again. Each node therefore first takes a snapshot with writes paused. A 0.3.0 leader
also sends that snapshot to the restarted node, if the node needs one.
"""

from __future__ import annotations

import subprocess
import sys
import time
from collections.abc import Sequence

import click

from resplock.cli import options
from resplock.cli.cluster_client import ClusterClient, Unavailable, exit_on_signals
from resplock.cli.common.connection import connection_options
from resplock.cli.common.target import Target
from resplock.cli.common.units import Duration
from resplock.cli.common.usage import SectionedCommand

_POLL_INTERVAL_S = 0.05
_VOTER_ROLES = ("leader", "follower")


@click.command(
    cls=SectionedCommand,
    context_settings={**options.SETTINGS_CONTEXT, "allow_interspersed_args": False},
    options_metavar="[OPTIONS]",
)
@connection_options
@click.option(
    "--pause",
    "pause_s",
    default=20,
    show_default=True,
    type=Duration("seconds", 1, 3600),
    metavar="SECONDS",
    help="Maximum time for which client writes, including lock renewals, are paused.",
)
@click.argument("command", nargs=-1, type=click.UNPROCESSED, metavar="[-- COMMAND [ARGUMENT]...]")
def restart(target: Target, pause_s: int, command: Sequence[str]) -> None:
    """Restart a node while client writes are paused.

    All nodes take a snapshot, and then COMMAND restarts one of them. Writes resume when that node has caught
    up. Without COMMAND, restart a node from another terminal.

        resplock restart -- ssh n1 systemctl restart resplock

    Always restart 0.3.0 nodes this way, even a single node. Otherwise, list items can be lost or duplicated.

    The exit status is 0 if the node caught up before writes resumed, and 1 otherwise.
    """
    try:
        with exit_on_signals(), ClusterClient(target, pause_s) as cluster:
            with cluster.writes_paused():
                restarted = _restart(cluster, command)
            click.echo(f"{restarted}; writes were paused for {cluster.paused_s:.1f} s")
    except Unavailable as error:
        click.echo(f"resplock: {error}", err=True)
        sys.exit(1)


def _restart(cluster: ClusterClient, command: Sequence[str]) -> str:
    """Restart a node, wait until it has caught up, and return a line naming it. Raises Unavailable."""
    before = cluster.map(lambda node: node.run_id)
    cluster.take_snapshots()
    if command:
        _run(command)
    else:
        click.echo(f"restart {' or '.join(node.id for node in cluster.nodes)} now")
    while True:
        try:
            outcome = _verify_restart(cluster, before)
            if not cluster.is_pause_expired:
                return outcome
        except Unavailable as error:
            outcome = str(error)
        if cluster.is_pause_expired:
            raise Unavailable(
                f"{outcome}, but writes resumed after {cluster.pause_s:g} s; when all nodes are up, "
                "run `resplock compare` to check that they are consistent"
            )
        time.sleep(_POLL_INTERVAL_S)


def _verify_restart(cluster: ClusterClient, before: Sequence[str]) -> str:
    """Return a line naming the restarted nodes. `before` has every node's `run_id` before the restart.

    Raises Unavailable if no node was restarted, or if any node has not caught up.
    """
    after = cluster.map(lambda node: node.run_id)
    if list(before) == after:
        raise Unavailable("no node was restarted")
    statuses = cluster.execute("RAFT.STATUS")
    committed = max(int(status["commit_index"]) for status in statuses)
    for status in statuses:
        is_member = status["role"] in _VOTER_ROLES and status["leader_id"] is not None
        if not is_member or status["last_applied"] < committed:
            raise Unavailable(f"{status['id']} has not caught up")
    return ", ".join(
        f"{status['id']} runs {status.get('version', 'an earlier release')}"
        for status, old, new in zip(statuses, before, after, strict=True)
        if old != new
    )


def _run(command: Sequence[str]) -> None:
    """Run the command that restarts a node. Raises Unavailable if it fails."""
    try:
        status = subprocess.run(command, check=False).returncode
    except OSError as error:
        raise Unavailable(f"{command[0]}: {(error.strerror or str(error)).lower()}") from error
    if status:
        raise Unavailable(f"{command[0]} exited with status {status}")
