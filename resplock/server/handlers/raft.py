"""Handlers of the RAFT.* commands, which operators use to inspect and administer a node and its cluster."""

from typing import Any

from resplock import __version__, levels, limits
from resplock.cluster.addresses import (
    WILDCARD_HOSTS,
    Address,
    check_node_id,
    parse_address,
    split_host,
)
from resplock.errors import CommandError, ConfigError
from resplock.node.admin_requests import (
    AddServer,
    AdminRequest,
    CheckConsistency,
    RaiseLevel,
    RemoveServer,
    SkipCommand,
    TransferLeadership,
)
from resplock.node.cluster.admission import LEVEL_UNKNOWN
from resplock.node.submissions import Submission
from resplock.raft.configurations import blocked_ids
from resplock.raft.entries import Member
from resplock.raft.status import PeerStatus
from resplock.resp.access import COMMAND_CATALOG
from resplock.resp.local_call import LocalCall
from resplock.server.clients.connection import Connection
from resplock.server.clients.dispatch import REPLIES_LATER
from resplock.server.clients.topology import NodeView
from resplock.server.clocks import now_ms
from resplock.server.handlers.context import Handler, ServerContext
from resplock.server.membership.bootstrap import names_other_node
from resplock.server.peers import Unreachable
from resplock.server.process.memory_limit import effective_limit_bytes, memory_state
from resplock.system import build
from resplock.types import NodeId, key_of


def raft_status(context: ServerContext, connection: Connection, _: LocalCall) -> Any:
    state = context.engine.node.core.status()
    view = context.view(connection)
    nodes = {node.id: node for node in view.nodes}
    upgrade = context.engine.node.upgrade.status()
    condition, duration_ms = context.condition.poll()
    return {
        "id": state.id,
        "role": state.role,
        "term": state.term,
        "leader_id": state.leader_id,
        "last_log_index": state.last_log_index,
        "last_log_term": state.last_log_term,
        "commit_index": state.commit_index,
        "last_applied": state.last_applied,
        "snapshot_index": state.snapshot_index,
        "snapshot_term": state.snapshot_term,
        "removed": int(state.removed),
        "transferring_to": state.transferring_to,
        "reads_all_keys": int(connection.login.access.permissions.readable_patterns is None),
        "members": [
            {
                "id": node.id,
                "address": node.address,
                "is_voter": int(node.is_voter),
                "peer_port": _own_peer_port(context) if node is view.me else node.peer_port,
            }
            for node in view.nodes
        ],
        "peers": [_peer_status(context, peer, nodes.get(peer.id)) for peer in state.peers],
        "version": __version__,
        "feature_level": context.engine.node.table.feature_level,
        "newest_level": levels.NEWEST,
        "upgrade": None if upgrade is None else str(upgrade),
        "state": condition.state,
        "state_ms": duration_ms,
        "message": condition.message,
        "advice": condition.advice,
        "build": build.description(),
        "tables": _consistency_status(context, connection),
        "leader_priority": context.engine.node.priorities.own.priority,
        "handover": context.engine.node.priorities.status(),
        "memory_used": context.engine.node.table.memory.used_bytes,
        "memory_limit": effective_limit_bytes(context.engine.node),
        "memory_state": memory_state(context.engine.node),
        "blocked_ids": list(blocked_ids(context.engine.node.applier.applied_configuration)),
        "links": [_link_status(context, node.id) for node in view.others],
        "cluster_id": (context.peers.identity.cluster_id or None) if context.peers else None,
        "peer_port_warning": context.protection.warning if context.protection else "",
        "token_warning": _token_warning(context),
        **_monitoring(context, connection),
    }


def _monitoring(context: ServerContext, connection: Connection) -> dict[str, Any]:
    """Return the fields that reveal as much as INFO, and concern all teams."""
    permissions = connection.login.access.permissions
    denial = permissions.denial(COMMAND_CATALOG["info"], [], (), ())
    if denial is not None or permissions.readable_patterns is not None:
        return {"alerts": None, "oldest_locks": None}
    ages_ms = context.oldest_locks().items()
    return {
        "alerts": [{"name": name, "message": text} for name, text in context.alerts(now_ms())],
        "oldest_locks": [{"pattern": pattern, "age_ms": age_ms} for pattern, age_ms in ages_ms],
    }


def _token_warning(context: ServerContext) -> str:
    is_large = context.engine.node.table.last_version >= limits.MICROSECOND_TOKEN_MIN
    if not is_large or context.settings.initial_token == "clock":
        return ""
    return "fencing tokens have 16 digits: give all nodes --initial-token clock, or a reinstall lowers them"


def _link_status(context: ServerContext, id: NodeId) -> dict[str, Any]:
    link = context.link(id)
    return {
        "id": id,
        # None means that the server has no peer transport, not that the link is down.
        "connected": int(link is None or link.connected),
        "last_error": link.last_error if link else "",
    }


def _own_peer_port(context: ServerContext) -> int:
    """Return this node's advertised peer port; 0 if it has none."""
    return split_host(context.peers.identity.member.peer_address)[1] if context.peers else 0


def _consistency_status(context: ServerContext, connection: Connection) -> dict[str, Any] | None:
    """Return the result of the last replica consistency check, listing only keys that the user may read."""
    checker = context.engine.node.recovery.checker
    result = checker.last
    if result is None:
        return None
    return {
        "age_ms": now_ms() - checker.finished_ms,
        "index": result.index,
        "groups": [list(group) for group in result.groups],
        "is_decided": int(result.is_conclusive),
        "differing": list(result.diverged),
        "keys": [
            [name[0], key_of(name)] for name in result.keys if connection.may_see(key_of(name))
        ],
        "has_more": int(result.has_more_keys),
        "others": list(result.other_parts),
    }


def _peer_status(context: ServerContext, peer: PeerStatus, node: NodeView | None) -> dict[str, Any]:
    link = context.link(peer.id)
    return {
        "id": peer.id,
        "address": node.address if node else "",
        "is_voter": int(peer.is_voter),
        "next_index": peer.next_index,
        "match_index": peer.match_index,
        "is_active": int(peer.is_active),
        "last_active": peer.last_active * context.engine.node.settings.tick_ms,
        "snapshot_in_progress": int(peer.snapshot_in_progress),
        "replication_lag": peer.replication_lag,
        "consecutive_failures": peer.consecutive_failures,
        # None means that the server has no peer transport, not that the link is down.
        "connected": int(link is None or link.connected),
        "last_error": link.last_error if link else "",
        "pending_rpcs": peer.inflight_messages,
        "tls": int(link is not None and link.is_tls),
    }


def raft_proposals(context: ServerContext, _: Connection, __: LocalCall) -> Any:
    counts, latencies = context.engine.node.proposals, context.engine.latencies
    return {
        # A command that was handed back for another attempt is added again, and must count once.
        "total": counts.added - counts.returned,
        "pending": context.engine.node.unresolved,
        "successful": counts.successful,
        "failed": counts.in_doubt,
        "cancelled": counts.rejected,
        "expired": counts.unavailable,
        "average_latency_ms": latencies.average_ms,
        "max_latency_ms": latencies.max_ms,
    }


# --- membership and leadership -------------------------------------------------------------------


def raft_add(context: ServerContext, connection: Connection, call: LocalCall) -> Any:
    try:
        id = check_node_id(call.values["id"].decode(errors="replace"))
        address = parse_address(call.values["address"].decode(errors="replace"))
    except ConfigError as error:
        raise CommandError(str(error)) from error
    context.run_in_background(_add(context, connection.start_submission(), NodeId(id), address))
    return REPLIES_LATER


async def _add(
    context: ServerContext, submission: Submission, id: NodeId, address: Address
) -> None:
    """Finish RAFT.ADD: fetch the UUID that identifies the new node's data directory, then add the node."""
    try:
        uuid = await _probe(context, id, address)
    except CommandError as error:
        submission.deliver([error])
        return
    member = Member(id, uuid, address.client_address, address.peer_address)
    context.engine.submit_admin(submission, AddServer(member))


async def _probe(context: ServerContext, id: NodeId, address: Address) -> str:
    """Return the UUID of the node to add as `id`. Raises CommandError if the node cannot be added."""
    peers = context.peers
    assert peers is not None, "every server has a transport"
    try:
        peer_hello = await peers.probe(address.host, address.peer_port, id)
    except Unreachable as error:
        raise CommandError(f"{id} cannot be reached at {address.peer_address}: {error}") from error
    if peer_hello.server.id != id:
        raise CommandError(f"the node at {address} has the ID {peer_hello.server.id}, not {id}")
    cluster_id = peers.identity.cluster_id
    if peer_hello.cluster_id not in ("", cluster_id):
        raise CommandError(
            f"{id} at {address} belongs to another cluster, {peer_hello.cluster_id}; "
            f"this cluster is {cluster_id}"
        )
    # A new node stays out of any cluster while its own --cluster list omits it.
    report = peer_hello.join
    if (
        report is not None
        and report.listed
        and id not in report.listed
        and not peer_hello.cluster_id
    ):
        raise CommandError(
            f"{id} is not in its own --cluster list: add it to the list of all nodes"
        )
    me = peers.identity.member
    listed = context.settings.cluster if context.auto_join is None else context.auto_join.listed
    if not names_other_node(context.settings, listed):
        raise CommandError(
            f"the settings of {me.id} name no other node, so it would form a second cluster after losing its "
            f"disk. To grow it, start {me.id} and the new nodes with --auto-join and the same --cluster list"
        )
    if split_host(me.client_address)[0] in WILDCARD_HOSTS:
        raise CommandError(
            f"{id} cannot reach {me.id} at the wildcard address {me.client_address}: restart {me.id} with "
            "--announce-host set to a host that other nodes can reach"
        )
    node = context.engine.node
    level = node.required_peer_level
    if peer_hello.level < level:
        raise CommandError(
            f"{id} at {address} supports feature levels up to {peer_hello.level}, but this cluster is at "
            f"level {level}: upgrade {id} to a newer release"
        )
    # The cluster's level may be higher than this node knows, and too high for an older release.
    if peer_hello.level < levels.NEWEST and not node.is_caught_up:
        raise CommandError(LEVEL_UNKNOWN.reason, "CLUSTERDOWN")
    return peer_hello.server.uuid


def raft_remove(context: ServerContext, connection: Connection, call: LocalCall) -> Any:
    return _administer(context, connection, RemoveServer(_id(call)))


def raft_transfer(context: ServerContext, connection: Connection, call: LocalCall) -> Any:
    id = None if call.values["id"] is None else _id(call)
    return _administer(context, connection, TransferLeadership(id))


def raft_upgrade(context: ServerContext, connection: Connection, _: LocalCall) -> Any:
    return _administer(context, connection, RaiseLevel())


def raft_compare(context: ServerContext, connection: Connection, call: LocalCall) -> Any:
    trusted = call.values["trust"]
    id = None if trusted is None else NodeId(trusted.decode(errors="replace"))
    return _administer(context, connection, CheckConsistency(id))


def raft_skip(context: ServerContext, connection: Connection, call: LocalCall) -> Any:
    return _administer(context, connection, SkipCommand(call.values["index"]))


def _administer(context: ServerContext, connection: Connection, request: AdminRequest) -> Any:
    """Submit an operator's request. The engine delivers the reply to the connection."""
    context.engine.submit_admin(connection.start_submission(), request)
    return REPLIES_LATER


def _id(call: LocalCall) -> NodeId:
    return NodeId(call.values["id"].decode(errors="replace"))


# --- health --------------------------------------------------------------------------------------


def raft_health(context: ServerContext, connection: Connection, _: LocalCall) -> Any:
    node = context.engine.node
    condition, duration_ms = context.condition.poll()
    return {
        "status": "SERVING" if condition.is_ready else "NOT_SERVING",
        "message": condition.message,
        "leader": node.core.leader_id,
        "term": node.core.term,
        "applied": node.core.applied_index,
        "locks": sum(node.table.locks_by_db),
        "waiters": len(node.table.queues),
        "uptime_ms": context.uptime_ms,
        "state": condition.state,
        "state_ms": duration_ms,
        "advice": condition.advice,
        "differing": list(found.diverged) if (found := node.recovery.checker.last) else [],
    }


HANDLERS: dict[str, Handler] = {
    "RAFT.ADD": raft_add,
    "RAFT.REMOVE": raft_remove,
    "RAFT.TRANSFER": raft_transfer,
    "RAFT.UPGRADE": raft_upgrade,
    "RAFT.COMPARE": raft_compare,
    "RAFT.SKIP": raft_skip,
    "RAFT.PROPOSALS": raft_proposals,
    "RAFT.STATUS": raft_status,
    "RAFT.HEALTH": raft_health,
}
