"""Handlers of CLUSTER, READONLY, READWRITE and ASKING, for Redis Cluster clients.

The cluster appears as one shard. Its master, `view.owner`, is the leader or the last known leader. It is
None until there has been one.
"""

from typing import Any

from resplock.limits import LIST_COUNT_MAX, SLOTS
from resplock.resp.local_call import LocalCall
from resplock.resp.values import VerbatimString
from resplock.server.clients.connection import Connection
from resplock.server.clients.topology import SHARD_NAME, ClusterView, NodeView
from resplock.server.clocks import now_ms, unix_ms
from resplock.server.handlers.context import OK, Handler, NodeReport, ServerContext
from resplock.types import hash_slot, key_of, lock_name

_LAST_SLOT = SLOTS - 1


def cluster_slots(context: ServerContext, connection: Connection, _: LocalCall) -> Any:
    view = context.view(connection)
    if view.owner is None:
        return []
    reports = context.reports(view)
    replicas = [node for node in view.replicas if not reports[node.id].has_failed]
    return [[0, _LAST_SLOT, *map(_endpoint, (view.owner, *replicas))]]


def _endpoint(node: NodeView) -> list[object]:
    """Return a node's element of CLUSTER SLOTS. The last item is Redis's map of additional endpoints."""
    return [node.host, node.port, node.name, {}]


def cluster_shards(context: ServerContext, connection: Connection, _: LocalCall) -> Any:
    view = context.view(connection)
    reports = context.reports(view)

    def described(node: NodeView) -> dict[str, object]:
        health = "online" if node.is_voter else "loading"
        return {
            "id": node.name,
            "port": node.port,
            "ip": node.host,
            "endpoint": node.host,
            "role": "master" if node is view.owner else "replica",
            "replication-offset": reports[node.id].offset,
            "health": "fail" if reports[node.id].has_failed else health,
        }

    owned = [0, _LAST_SLOT] if view.owner else []
    return [{"slots": owned, "nodes": [described(node) for node in view.nodes]}]


def cluster_nodes(context: ServerContext, connection: Connection, _: LocalCall) -> Any:
    view = context.view(connection)
    reports = context.reports(view)
    return VerbatimString("".join(_node_line(view, node, reports[node.id]) for node in view.nodes))


def _node_line(view: ClusterView, node: NodeView, report: NodeReport) -> str:
    """Return a node's line in CLUSTER NODES."""
    owns = node is view.owner
    flags = ["myself"] if node is view.me else []
    flags.append("master" if owns else "slave")
    if not report.is_up:
        flags.append("fail" if report.has_failed else "fail?")
    words = [
        node.name,
        f"{node.host}:{node.port}@{node.peer_port}",
        ",".join(flags),
        "-" if owns or view.owner is None else view.owner.name,
        "0",  # ping-sent and pong-recv, which peer links do not track
        "0",
        str(view.term),
        "connected" if report.is_up else "disconnected",
        *([f"0-{_LAST_SLOT}"] if owns else []),
    ]
    return " ".join(words) + "\n"


def cluster_info(context: ServerContext, connection: Connection, _: LocalCall) -> Any:
    view = context.view(connection)
    assigned = SLOTS if view.owner else 0
    fields = {
        "cluster_state": "ok" if view.leader else "fail",
        "cluster_slots_assigned": assigned,
        "cluster_slots_ok": assigned if view.leader else 0,
        "cluster_slots_pfail": 0,
        "cluster_slots_fail": 0 if view.leader else assigned,
        "cluster_known_nodes": len(view.nodes),
        "cluster_size": 1,
        "cluster_current_epoch": view.term,
        "cluster_my_epoch": view.term,
    }
    return VerbatimString("".join(f"{name}:{value}\r\n" for name, value in fields.items()))


def cluster_links(context: ServerContext, connection: Connection, _: LocalCall) -> Any:
    found = []
    for node in context.view(connection).others:
        link = context.link(node.id)
        if link is not None and link.connected:
            found.append(
                {
                    "direction": "to",
                    "node": node.name,
                    "create-time": unix_ms() - (now_ms() - link.since_ms),
                    "events": "rw" if link.unsent_bytes else "r",
                    "send-buffer-allocated": link.unsent_bytes,
                    "send-buffer-used": link.unsent_bytes,
                }
            )
    return found


def cluster_myid(context: ServerContext, connection: Connection, _: LocalCall) -> Any:
    return context.view(connection).me.name


def cluster_myshardid(_: ServerContext, __: Connection, ___: LocalCall) -> Any:
    return SHARD_NAME


def cluster_keyslot(_: ServerContext, __: Connection, call: LocalCall) -> Any:
    return hash_slot(lock_name(0, call.values["key"]))


def cluster_countkeysinslot(context: ServerContext, _: Connection, call: LocalCall) -> Any:
    return context.engine.node.table.locks.count(call.values["slot"])


def cluster_getkeysinslot(context: ServerContext, connection: Connection, call: LocalCall) -> Any:
    count = call.values["count"]
    sees_all = connection.login.access.permissions.readable_patterns is None
    locks = context.engine.node.table.locks
    names = locks.sample(call.values["slot"], count if sees_all else LIST_COUNT_MAX)
    return list(filter(connection.may_see, map(key_of, names)))[:count]


def read_only(_: ServerContext, connection: Connection, call: LocalCall) -> Any:
    """Handle READONLY and READWRITE."""
    connection.session.read_only = call.command.name == "READONLY"
    return OK


def asking(_: ServerContext, __: Connection, ___: LocalCall) -> Any:
    """Handle ASKING, which has no effect, because hash slots never migrate."""
    return OK


HANDLERS: dict[str, Handler] = {
    "CLUSTER SLOTS": cluster_slots,
    "CLUSTER SHARDS": cluster_shards,
    "CLUSTER NODES": cluster_nodes,
    "CLUSTER INFO": cluster_info,
    "CLUSTER LINKS": cluster_links,
    "CLUSTER MYID": cluster_myid,
    "CLUSTER MYSHARDID": cluster_myshardid,
    "CLUSTER KEYSLOT": cluster_keyslot,
    "CLUSTER COUNTKEYSINSLOT": cluster_countkeysinslot,
    "CLUSTER GETKEYSINSLOT": cluster_getkeysinslot,
    "READONLY": read_only,
    "READWRITE": read_only,
    "ASKING": asking,
}
