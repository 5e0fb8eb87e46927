"""Handlers of MULTI, DISCARD and UNWATCH, the transaction commands that need no log entry."""

from typing import Any

from resplock.resp.local_call import LocalCall
from resplock.server.clients import transaction_commands
from resplock.server.clients.connection import Connection
from resplock.server.handlers.context import OK, Handler, ServerContext


def multi(context: ServerContext, connection: Connection, __: LocalCall) -> Any:
    transaction_commands.start(connection)
    return OK


def discard(_: ServerContext, connection: Connection, __: LocalCall) -> Any:
    transaction_commands.discard(connection)
    return OK


def unwatch(_: ServerContext, connection: Connection, __: LocalCall) -> Any:
    connection.session.unwatch()
    return OK


HANDLERS: dict[str, Handler] = {"MULTI": multi, "DISCARD": discard, "UNWATCH": unwatch}
