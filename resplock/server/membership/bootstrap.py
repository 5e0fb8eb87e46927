"""Determine at startup which cluster a node belongs to, if any.

I/O layer; `formation` has the rules. The result is stored permanently in the data directory's `cluster`
file, as one line of human-readable JSON. A node without this file has no data either. Depending on its
options, such a node:

- forms a single-node cluster, without --cluster and --join;
- forms a new cluster, with --cluster. `form` waits until every listed member reports that it is empty and has
  the same list. All members then compute the same cluster ID and initial configuration. If a member already
  belongs to a cluster, its reply shows whether this node is one of the initial members;
- waits to be added to an existing cluster, with --join.

Invariants:

- A node that formed a single-node cluster, and is still its only member, never starts as one of several,
  except under the rules of `auto_join`.
- The settings of a node with peers name another node, so that it forms no cluster after losing its disk.
- A node does not vote before its cluster file is durable.
- A server that has lost data rejoins as a new server. Its new UUID is durable before the data is replaced.
"""

import asyncio
import os
import shlex
import time
from collections.abc import Callable
from pathlib import Path

import msgspec
import structlog

from resplock import limits
from resplock.cluster.addresses import Address, ClusterNode, is_loopback, parse_address, split_host
from resplock.config import Settings
from resplock.errors import ConfigError, CorruptLog, CorruptSnapshot, LostEntries, StorageError
from resplock.raft.entries import Configuration, Member
from resplock.server.disk.datadir import DataDirectory, create_log
from resplock.server.disk.file_contents import ClusterFile
from resplock.server.disk.files import (
    exists,
    find_files,
    is_missing,
    make_directory,
    storage_errors,
    sync_directory,
)
from resplock.server.disk.log import Log
from resplock.server.disk.log_verification import REJOIN_ADVICE
from resplock.server.disk.rocks import WRITE_BUFFER_BYTES
from resplock.server.disk.small_files import CLUSTER, DAMAGE
from resplock.server.membership.formation import (
    Formation,
    Obstacle,
    add_command,
    address_of,
    endpoint,
    format_endpoints,
    listed_member,
    new_cluster,
)
from resplock.server.membership.join_rounds import ListSource, probe_all
from resplock.server.peers import Peers, Unreachable

logger = structlog.get_logger()

_QUARANTINE_DIRECTORIES_MAX = 3
_PROBE_EVERY_S = 0.1


def _ignore(_: Obstacle) -> None:
    pass


# --- the cluster file ----------------------------------------------------------------------------


def stored_address(directory: Path) -> Address | None:
    """Return the address at which a node's peers know it, or None if the directory has no usable one."""
    try:
        found = CLUSTER.read(directory)
        return None if found is None or found.me is None else parse_address(address_of(found.me))
    except ConfigError, StorageError:  # a corrupt file is reported when the node starts
        return None


def write_cluster(directory: Path, cluster: ClusterFile) -> None:
    """Store the cluster file durably. Raises StorageError."""
    assert cluster.cluster_id, "a node without a cluster has no file"
    CLUSTER.write(directory, cluster)


# --- startup -------------------------------------------------------------------------------------


def needs_formation(directory: Path, settings: Settings) -> bool:
    """Return whether `find_cluster` must wait for other nodes. Raises StorageError or UnsupportedFormat."""
    has_peers = any(node.id != settings.node_id for node in settings.cluster)
    return has_peers and CLUSTER.read(directory) is None


async def find_cluster(
    directory: Path,
    settings: Settings,
    me: Member,
    peers: Peers,
    is_empty: bool,
    report_waiting: Callable[[Obstacle], None] = _ignore,
) -> ClusterFile:
    """Return the cluster that this node belongs to, waiting for other nodes to start if necessary.

    peers: must be listening, but not yet open.
    is_empty: whether the log has no entry, term or snapshot.
    report_waiting: called with the reason for waiting, whenever the reason changes.

    The result is durable unless its ID is empty. In that case, the node learns the ID from the member that
    adds it. Raises StorageError, or ConfigError if the settings contradict the directory.
    """
    found = CLUSTER.read(directory)
    if found is not None:
        check_address_unchanged(found, me)
        # No peer knows a standalone node's address, so it may change.
        if found.is_standalone and found.me != me:
            found = msgspec.structs.replace(found, me=me)
            write_cluster(directory, found)
        return found
    if not is_empty:
        raise StorageError(
            f"{directory}: has data, but no `cluster` file, which lists the other members. Restore it "
            f"from a backup. {REJOIN_ADVICE}"
        )
    if settings.cluster:
        found = await form(settings, me, peers, report_waiting)
    elif settings.join is not None:
        found = await join(settings.join, me, peers)
    else:
        found = new_cluster((me,), me, initial_token=settings.initial_token)
    if found.cluster_id:
        write_cluster(directory, found)
    return found


def check_cluster_option(
    found: ClusterFile, configured: tuple[ClusterNode, ...], current: tuple[Member, ...]
) -> None:
    """Log a warning if --cluster (`configured`) matches neither the initial nor the current members
    (`current`).

    A server that has just lost its data, or has not been added yet, knows no members and does not warn.
    """
    listed = {endpoint(listed_member(node)) for node in configured}
    if (
        configured
        and current
        and listed not in [set(map(endpoint, one)) for one in (found.initial, current)]
    ):
        logger.warning(
            "--cluster differs from the cluster's members and is ignored",
            given=",".join(map(str, configured)),
            members=format_endpoints(set(map(endpoint, current))),
        )


def names_other_node(settings: Settings, listed: tuple[ClusterNode, ...]) -> bool:
    """Return whether a node with an empty disk would look for its cluster, instead of forming one alone.

    listed: the current --cluster list.
    """
    return settings.join is not None or any(node.id != settings.node_id for node in listed)


def check_rejoin_options(settings: Settings, found: ClusterFile) -> None:
    """Raise ConfigError if this node has peers, but could not find them after losing its disk.

    It would then form its own cluster, and grant locks that the real cluster has already granted. With
    --auto-join, the list may be ahead of the members, while the cluster shrinks to this node.
    """
    has_peers = bool(found.cluster_id) and not found.is_standalone
    if has_peers and not settings.auto_join and not names_other_node(settings, settings.cluster):
        raise ConfigError(
            f"{settings.node_id} is one of several members, but its settings name no other node, so it would "
            "form a second cluster after losing its disk. Set --cluster to the list of all members, or "
            "--join to the address of another member."
        )


def check_standalone(
    directory: Path, found: ClusterFile, settings: Settings, configuration: Configuration
) -> None:
    """Raise ConfigError if --cluster or --join is given to a node that has only ever been alone.

    The operator believes that the node is one of several, but each node may have formed its own cluster and
    would grant the same locks. The options are allowed if the cluster has ever grown, even if it has shrunk
    to this node again, because they apply only to the first start.

    configuration: the latest configuration in the log.
    """
    others = [node.id for node in settings.cluster if node.id != settings.node_id]
    servers = len(configuration.voters + configuration.learners + configuration.removed)
    if len(found.initial) != 1 or servers > 1 or not (others or settings.join):
        return
    flag = "--cluster" if others else "--join"
    detail = f"also names {', '.join(others)}" if others else f"names another node, {settings.join}"
    raise ConfigError(
        f"{directory}: contains a single-node cluster, which {settings.node_id} formed alone, but {flag} "
        f"{detail}. To keep its locks, omit {flag}, or grow it by starting all nodes with --cluster and "
        "--auto-join. To start over, use an empty data directory."
    )


def check_address_unchanged(found: ClusterFile, me: Member) -> None:
    """Raise ConfigError if this node's address has changed, because its peers could not reach it."""
    known = found.me
    if known is None or found.is_standalone:
        return
    if (known.client_address, known.peer_address) != (me.client_address, me.peer_address):
        raise ConfigError(
            f"the cluster knows {me.id} at {known.client_address} (peer address {known.peer_address}), "
            f"but it was started at {me.client_address} (peer address {me.peer_address}). Start it at "
            "the address that its peers know. If half or more of the nodes have new addresses, keep their "
            "data, and rebuild the cluster with `resplock restore`; see "
            "docs/cluster.md#changing-all-addresses. Only if the other nodes still have a quorum, move this "
            "one: start it at the new address with an empty directory and --join, then call "
            f"{add_command(me)}."
        )


async def join(seed: Address, me: Member, peers: Peers) -> ClusterFile:
    """Ask the seed node for its cluster ID. The ID stays empty if the seed is down or has no cluster."""
    cluster_id, problem = "", ""
    try:
        cluster_id = (await peers.probe(seed.host, seed.peer_port)).cluster_id
        if not cluster_id:
            problem = "it does not belong to a cluster yet"
    except Unreachable as error:
        problem = str(error)
    if is_loopback(split_host(me.client_address)[0]) and not is_loopback(seed.host):
        logger.warning(
            f"{seed.host} cannot reach this node, which listens only on {me.client_address}: set --host, and "
            "--announce-host if that is 0.0.0.0"
        )
    logger.info(
        "waiting to be added to a cluster",
        command=add_command(me),
        cluster=cluster_id or f"unknown: {seed.peer_address}: {problem}",
    )
    return ClusterFile(cluster_id, me=me)


async def form(
    settings: Settings,
    me: Member,
    peers: Peers,
    report_waiting: Callable[[Obstacle], None] = _ignore,
) -> ClusterFile:
    """Form a cluster with all members in the --cluster list, or find their existing one."""
    source = ListSource(settings)
    formation = Formation(me, initial_token=settings.initial_token)
    reported: Obstacle | None = None
    report_due = 0.0
    while True:
        # Peers see a new list only between rounds, so this node never forms a cluster with an outdated one.
        configured = await source.read()
        listed = tuple(map(listed_member, configured))
        peers.identity = msgspec.structs.replace(peers.identity, initial=listed)
        replies = await probe_all(peers, (member for member in listed if member.id != me.id))
        found = formation.on_round(configured, replies)
        if found is None:
            continue  # a second round must confirm this one
        if isinstance(found, ClusterFile):
            _log_formation(found, me, settings)
            return found
        if found != reported:
            report_waiting(found)
        if found != reported or time.monotonic() >= report_due:
            logger.info("waiting for the cluster to form", reason=found.reason, advice=found.advice)
            reported = found
            report_due = time.monotonic() + limits.WARNING_INTERVAL_MS / 1000
        # The jitter keeps the nodes from probing in lockstep.
        await asyncio.sleep(_PROBE_EVERY_S * peers.rng.uniform(0.5, 1.0))


def _log_formation(found: ClusterFile, me: Member, settings: Settings) -> None:
    if found.initial:
        logger.info(
            "cluster formed",
            cluster=found.cluster_id,
            members=",".join(member.id for member in found.initial),
        )
    elif settings.auto_join:
        logger.info("found an existing cluster", cluster=found.cluster_id, uuid=me.uuid)
    else:
        logger.warning(
            f"the cluster already exists, but without this data directory (was it deleted?): {me.id} "
            "joins as a new server once the leader has added it, which happens automatically if the "
            f"leader knows {me.id}",
            command_if_not=add_command(me),
            cluster=found.cluster_id,
            uuid=me.uuid,
        )


# --- corrupt logs --------------------------------------------------------------------------------


def open_log(
    directory: DataDirectory,
    cluster: ClusterFile | None,
    write_buffer_bytes: int = WRITE_BUFFER_BYTES,
) -> tuple[Log, ClusterFile | None]:
    """Open the log and prepare it for writing.

    If the log is corrupt or has lost entries, a member of a multi-node cluster starts over as a new server
    and resyncs from the leader. In a single-node or unknown cluster, there may be no other copy of the data,
    so CorruptLog, CorruptSnapshot or LostEntries is raised instead. Other failures raise StorageError.
    """
    has_copies = cluster is not None and not cluster.is_standalone
    try:
        # The last run found corruption that the startup checks cannot see. Without another copy of the data,
        # try the log anyway.
        if has_copies and (corruption := DAMAGE.read(directory.path)):
            raise CorruptLog(corruption)
        return _open_log(directory, write_buffer_bytes), cluster
    except (CorruptLog, CorruptSnapshot, LostEntries) as error:
        if cluster is None or not has_copies:
            raise
        cluster = _reset_as_new_server(directory, cluster, error)
        return _open_log(directory, write_buffer_bytes), cluster


def _open_log(directory: DataDirectory, write_buffer_bytes: int) -> Log:
    log = Log.open(directory.path, write_buffer_bytes=write_buffer_bytes)
    try:
        log.prepare_files()
        DAMAGE.remove(directory.path)
    except BaseException:
        log.close()
        raise
    return log


def _reset_as_new_server(
    directory: DataDirectory, cluster: ClusterFile, error: StorageError
) -> ClusterFile:
    """Move corrupt data aside, and start over as a new server.

    The new UUID is persisted first, because under the old UUID this server has voted and has acknowledged
    entries that it no longer has.
    """
    quarantine = _next_quarantine_path(directory.path)
    old = directory.uuid
    directory.replace_uuid()
    me = cluster.me and msgspec.structs.replace(cluster.me, uuid=directory.uuid)
    # The new server is not an initial member, so it must wait to be added.
    cluster = ClusterFile(cluster.cluster_id, (), me)
    write_cluster(directory.path, cluster)
    with storage_errors(quarantine, "move the corrupt data aside"):
        make_directory(quarantine)
        for name in ("log", "snapshots"):
            if exists(directory.path / name):
                os.rename(directory.path / name, quarantine / name)
        sync_directory(quarantine)
        sync_directory(directory.path)
    create_log(directory.path)
    logger.error(
        f"{directory.node_id} has lost acknowledged data: it joins as a new server once the leader has "
        "added it, and then resyncs from the leader",
        if_majority_lost_data=f"resplock restore {shlex.quote(str(quarantine))} --accept-data-loss "
        f"--data-dir NEW_DIR --node-id {directory.node_id}",
        reason=str(error),
        set_aside=str(quarantine),
        old_uuid=old,
        uuid=directory.uuid,
    )
    return cluster


def find_quarantine(path: Path) -> Path | None:
    """Return the directory in which this node last set corrupt data aside, if any. Raises StorageError."""
    with storage_errors(path, "look for data that was set aside"):
        logs = [
            each / "log" for each in find_files(path, "damaged-*") if os.path.isdir(each / "log")
        ]
        # Not by name: a number is reused once the operator has moved that directory away.
        return max(logs, key=lambda log: (log.stat().st_mtime_ns, log)).parent if logs else None


def _next_quarantine_path(path: Path) -> Path:
    for number in range(1, _QUARANTINE_DIRECTORIES_MAX + 1):
        quarantine = path / f"damaged-{number}"
        if is_missing(quarantine):
            return quarantine
    raise StorageError(
        f"{path}: its data has been corrupted {_QUARANTINE_DIRECTORIES_MAX} times, so the disk is failing or "
        f"files are being deleted. Check the kernel log and any cleanup jobs, then move damaged-1 to "
        f"{quarantine.name} away and start again."
    )
