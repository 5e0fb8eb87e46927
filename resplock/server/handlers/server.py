"""Handlers of the server commands: COMMAND, HELP, INFO, TIME, ROLE, MODULE and SHUTDOWN."""

from typing import Any

from resplock import limits
from resplock.errors import CommandError
from resplock.resp import introspection
from resplock.resp.local_call import LocalCall
from resplock.resp.values import VerbatimString
from resplock.server.clients.connection import Connection
from resplock.server.clients.dispatch import NO_REPLY
from resplock.server.clocks import cluster_unix_us, unix_ms
from resplock.server.handlers.context import Handler, ServerContext
from resplock.server.handlers.info import info as info_text


def introspect(_: ServerContext, __: Connection, call: LocalCall) -> Any:
    """Handle COMMAND, its subcommands and every HELP, using the command table."""
    return introspection.handle(call)


def info(context: ServerContext, connection: Connection, call: LocalCall) -> Any:
    return VerbatimString(info_text(context, connection, call.values["sections"]))


def time_(context: ServerContext, _: Connection, __: LocalCall) -> Any:
    """Handle TIME. The scripts' clock can lag, so a PXAT deadline computed from it would pass early."""
    node, wall_ms = context.engine.node, unix_ms()
    unix_us = cluster_unix_us(node.unix_clock.epoch_ms)
    # A leader logs a jump of its wall clock ahead of the next command, however long it has been idle.
    if node.core.is_leader and abs(unix_us // 1000 - wall_ms) > limits.UNIX_OFFSET_DRIFT_MS:
        unix_us = wall_ms * 1000
    seconds, us = divmod(unix_us, 1_000_000)
    return [str(seconds), str(us)]


def role(context: ServerContext, connection: Connection, _: LocalCall) -> Any:
    view = context.view(connection)
    reports = context.reports(view)
    offset = context.engine.node.core.applied_index
    if view.is_leader:
        return [
            "master",
            offset,
            [
                [node.host, str(node.port), str(reports[node.id].offset)]
                for node in view.replicas
                if reports[node.id].is_up
            ],
        ]
    owner = view.owner  # of all hash slots: the leader, or the last known one
    state = "connected" if view.leader else "connect"
    return ["slave", owner.host if owner else "", owner.port if owner else 0, state, offset]


def module_list(_: ServerContext, __: Connection, ___: LocalCall) -> Any:
    return []


def shutdown(context: ServerContext, _: Connection, call: LocalCall) -> Any:
    values = call.values
    if values["abort"]:  # a shutdown in progress would have stopped reading commands
        if values["save"] or values["now"] or values["force"]:
            raise CommandError("syntax error")
        raise CommandError("No shutdown in progress.")
    context.shut_down()
    return NO_REPLY  # as in Redis, the client only sees the connection close


HANDLERS: dict[str, Handler] = {
    **dict.fromkeys(introspection.HANDLERS, introspect),
    "INFO": info,
    "TIME": time_,
    "ROLE": role,
    "MODULE LIST": module_list,
    "SHUTDOWN": shutdown,
}
