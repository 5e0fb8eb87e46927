"""resplock remove: remove nodes from a cluster, if all remaining nodes are healthy.

RAFT.REMOVE only requires that the remaining nodes have a quorum. This command is stricter, because it is for
unattended scale-downs: the caller stops the removed nodes next, and may then restart the others.
"""

import sys
import time
from collections.abc import Collection, Sequence

import click

from resplock.cli.cluster_client import NodeClient, Unavailable
from resplock.cli.common.connection import connection_options
from resplock.cli.common.parameters import ENVIRONMENT_CONTEXT
from resplock.cli.common.target import Target
from resplock.cli.common.units import Duration
from resplock.cli.common.usage import SectionedCommand
from resplock.cluster.addresses import split_host
from resplock.cluster.status import NodeStatus

_REPLY_TIMEOUT_S = 10.0
_RETRY_INTERVAL_S = 0.25


@click.command(cls=SectionedCommand, context_settings=ENVIRONMENT_CONTEXT)
@click.argument("ids", nargs=-1, required=True, metavar="ID...")
@connection_options
@click.option(
    "--wait",
    "wait_s",
    default=10,
    show_default=True,
    type=Duration("seconds", 0, 3600),
    allow_from_autoenv=False,
    metavar="SECONDS",
    help="Maximum time to wait for a leader, and for the remaining nodes to become healthy.",
)
@click.option(
    "--unlisted",
    "awaits_unlisting",
    is_flag=True,
    allow_from_autoenv=False,
    help="Also wait until the cluster has recorded that no member lists these nodes. Only then does "
    "--auto-join add them if they are listed again.",
)
def remove(ids: Sequence[str], target: Target, wait_s: float, awaits_unlisting: bool) -> None:
    """Remove nodes from a cluster, before you stop them.

    The nodes are removed one at a time, and only while every remaining node is a voter that serves clients.
    The nodes to remove may be down. An ID that is not a member is ignored, so the command can be repeated.

    The exit status is 0 if none of the nodes is a member anymore, and 1 otherwise.
    """
    deadline = time.monotonic() + wait_s
    seeds = [target]
    while True:
        try:
            leader = _leader_status(seeds)
            staying = [each for each in leader["members"] if each["id"] not in ids]
            leaving = [id for id in ids if any(each["id"] == id for each in leader["members"])]
            if not leaving:
                blocked = [id for id in ids if id in leader["blocked_ids"]]
                if awaits_unlisting and blocked:
                    raise Unavailable(
                        f"a member still lists {' or '.join(blocked)}, or is unreachable. Check the "
                        "--cluster list of all members, and `resplock status`"
                    )
                click.echo(f"members: {', '.join(each['id'] for each in staying)}")
                return
            if not staying:
                raise click.UsageError("Cannot remove all nodes of a cluster.")
            # `target` may be a node that is about to be removed, and then no longer knows the leader.
            seeds = [*(target.at(*split_host(each["address"])) for each in staying), target]
            _check_healthy(staying, target, leaving)
            # The leader goes last, so that leadership moves only once.
            id = min(leaving, key=lambda each: each == leader["id"])
            _execute(staying[0]["id"], seeds[0], "RAFT.REMOVE", id)
            click.echo(f"removed {id}")
            deadline = time.monotonic() + max(wait_s, _REPLY_TIMEOUT_S)  # an election may follow
        except Unavailable as error:
            if time.monotonic() >= deadline:
                click.echo(f"resplock: {error}", err=True)
                sys.exit(1)
            time.sleep(_RETRY_INTERVAL_S)


def _execute(id: str, target: Target, *command: str) -> NodeStatus:
    """Send a command on a new connection, which a load balancer may route to another node."""
    node = NodeClient(id, target, _REPLY_TIMEOUT_S)
    with node.client:
        reply: NodeStatus = node.execute(*command)
        return reply


def _leader_status(seeds: Sequence[Target]) -> NodeStatus:
    """Return the leader's RAFT.STATUS, because a follower's members can be outdated. Raises Unavailable."""
    errors = []
    for seed in seeds:
        try:
            status = _execute("", seed, "RAFT.STATUS")
            for member in status["members"]:
                if member["id"] == status["leader_id"] and member["id"] != status["id"]:
                    address = split_host(member["address"])
                    status = _execute(member["id"], seed.at(*address), "RAFT.STATUS")
                    break
            if status["role"] == "leader":
                return status
            errors.append(f"{status['id']} knows no leader")
        except Unavailable as error:
            errors.append(str(error))
    raise Unavailable(f"cannot find the leader: {errors[0]}. Check `resplock status`")


def _check_healthy(members: Sequence[NodeStatus], target: Target, leaving: Collection[str]) -> None:
    """Raise Unavailable unless all of `members` are voters that serve clients."""
    for member in members:
        id = member["id"]
        try:
            if not member["is_voter"]:
                raise Unavailable(f"{id} is not a voter yet")
            status = _execute(id, target.at(*split_host(member["address"])), "RAFT.STATUS")
            if status["id"] != id:
                raise Unavailable(f"{status['id']} replies at the address of {id}")
            if status["state"] not in ("leading", "following"):
                raise Unavailable(f"{id} is {status['state']}: {status['message']}")
        except Unavailable as error:
            raise Unavailable(
                f"refusing to remove {' and '.join(leaving)}, because a remaining node is not healthy: "
                f"{error}. Repair that node first (see `resplock status`), or use RAFT.REMOVE"
            ) from error
