"""Handlers of SENTINEL. Every node acts as a Sentinel that monitors one master, the leader.

`view.owner` is the leader, or the last known one. Fields for Sentinel internals that resplock lacks are
constants.
"""

from typing import Any

from resplock.errors import CommandError
from resplock.resp.local_call import LocalCall
from resplock.resp.values import SimpleString
from resplock.server.clients.connection import Connection
from resplock.server.clients.topology import ClusterView, NodeView
from resplock.server.handlers.context import Handler, NodeReport, ServerContext


def sentinel_get_master_addr_by_name(
    context: ServerContext, connection: Connection, call: LocalCall
) -> Any:
    """Handle SENTINEL GET-MASTER-ADDR-BY-NAME."""
    owner = context.view(connection).owner
    if _name(call) not in context.settings.sentinel_names or owner is None:
        return None
    return [owner.host, str(owner.port)]


def sentinel_master(context: ServerContext, connection: Connection, call: LocalCall) -> Any:
    _check_name(context, call)
    return _master(context, context.view(connection), _name(call))


def sentinel_masters(context: ServerContext, connection: Connection, _: LocalCall) -> Any:
    view = context.view(connection)
    return [_master(context, view, name) for name in context.settings.sentinel_names]


def sentinel_replicas(context: ServerContext, connection: Connection, call: LocalCall) -> Any:
    """Handle SENTINEL REPLICAS and SENTINEL SLAVES."""
    _check_name(context, call)
    view = context.view(connection)
    reports = context.reports(view)
    return [_replica(context, view, node, reports[node.id]) for node in view.replicas]


def sentinel_sentinels(context: ServerContext, connection: Connection, call: LocalCall) -> Any:
    _check_name(context, call)
    view = context.view(connection)
    reports = context.reports(view)
    return [_sentinel(context, view, node, reports[node.id]) for node in view.others]


def sentinel_ckquorum(context: ServerContext, connection: Connection, call: LocalCall) -> Any:
    """Handle SENTINEL CKQUORUM."""
    _check_name(context, call)
    view = context.view(connection)
    reports = context.reports(view)
    usable = sum(node.is_voter and reports[node.id].is_up for node in view.nodes)
    if not view.nodes or usable < view.quorum:
        text = f"{usable} usable Sentinels. Not enough to elect a leader: {view.quorum} are needed"
        raise CommandError(text, "NOQUORUM")
    return SimpleString(
        f"OK {usable} usable Sentinels. Quorum and failover authorization can be reached"
    )


def sentinel_myid(context: ServerContext, connection: Connection, _: LocalCall) -> Any:
    return context.view(connection).me.name


def _name(call: LocalCall) -> str:
    name: bytes = call.values["master_name"]
    return name.decode(errors="surrogateescape")


def _check_name(context: ServerContext, call: LocalCall) -> None:
    if _name(call) not in context.settings.sentinel_names:
        raise CommandError("No such master with that name")


def _master(context: ServerContext, view: ClusterView, name: str) -> dict[str, str]:
    """Return the master's fields. Until a leader is known, report this node as the master, flagged down."""
    node = view.owner or view.me
    down_after_ms = context.settings.election_timeout_ms
    flags = "master" if view.leader else "s_down,o_down,master"
    return {
        **_instance(context, name, node, flags, view.leader is not None),
        "role-reported": "master",
        "role-reported-time": "0",
        "config-epoch": str(view.term),
        "num-slaves": str(len(view.replicas)),
        "num-other-sentinels": str(len(view.others)),
        "quorum": str(view.quorum),
        "failover-timeout": str(2 * down_after_ms),
        "parallel-syncs": "1",
    }


def _replica(
    context: ServerContext, view: ClusterView, node: NodeView, report: NodeReport
) -> dict[str, str]:
    flags = "slave" if report.is_up else "s_down,slave,disconnected"
    owner = view.owner
    return {
        **_instance(context, node.address, node, flags, report.is_up),
        "role-reported": "slave",
        "role-reported-time": "0",
        "master-link-down-time": "0",
        "master-link-status": "ok" if view.leader and report.is_up else "err",
        "master-host": owner.host if owner else "?",
        "master-port": str(owner.port) if owner else "0",
        "slave-priority": "100",
        "slave-repl-offset": str(report.offset),
        "replica-announced": "1",
    }


def _sentinel(
    context: ServerContext, view: ClusterView, node: NodeView, report: NodeReport
) -> dict[str, str]:
    flags = "s_down,sentinel,disconnected" if report.has_failed else "sentinel"
    return {
        **_instance(context, node.name, node, flags, report.is_up),
        "last-hello-message": "0",
        "voted-leader": view.leader.name if view.leader else "?",
        "voted-leader-epoch": str(view.term),
    }


def _instance(
    context: ServerContext, name: str, node: NodeView, flags: str, is_up: bool
) -> dict[str, str]:
    """Return the fields that masters, replicas and Sentinels have in common."""
    return {
        "name": name,
        "ip": node.host,
        "port": str(node.port),
        "runid": node.name,
        "flags": flags,
        "link-pending-commands": "0",
        "link-refcount": "1",
        "last-ping-sent": "0",
        "last-ok-ping-reply": "0",
        "last-ping-reply": "0",
        **({} if is_up else {"s-down-time": str(context.settings.election_timeout_ms)}),
        "down-after-milliseconds": str(context.settings.election_timeout_ms),
        "info-refresh": "0",
    }


HANDLERS: dict[str, Handler] = {
    "SENTINEL CKQUORUM": sentinel_ckquorum,
    "SENTINEL GET-MASTER-ADDR-BY-NAME": sentinel_get_master_addr_by_name,
    "SENTINEL MASTER": sentinel_master,
    "SENTINEL MASTERS": sentinel_masters,
    "SENTINEL MYID": sentinel_myid,
    "SENTINEL REPLICAS": sentinel_replicas,
    "SENTINEL SENTINELS": sentinel_sentinels,
    "SENTINEL SLAVES": sentinel_replicas,
}
