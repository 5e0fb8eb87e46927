"""Handlers of local commands (Route.LOCAL), which run on the node that receives them.

I/O layer. Each command has one handler. A test compares the handlers with the command table.

    connection.py    PING, HELLO, AUTH, SELECT, and the CLIENT subcommands for the calling connection
    client_list.py   CLIENT INFO, LIST, KILL, UNBLOCK
    acl.py           ACL ...
    server.py        COMMAND, INFO, TIME, ROLE, SHUTDOWN
    config.py        CONFIG ..., with tls_settings.py
    memory.py        MEMORY ...
    diagnostics.py   MONITOR, SLOWLOG, LATENCY, DEBUG
    info.py          the sections of INFO
    raft.py          RAFT.STATUS, RAFT.ADD, RAFT.HEALTH and other cluster administration
    snapshots.py     RAFT.SNAPSHOT, RAFT.READ, SAVE, LASTSAVE
    cluster.py       CLUSTER ..., READONLY, READWRITE, ASKING
    replication.py   WAIT, WAITAOF
    sentinel.py      SENTINEL ...
    pubsub.py        (P|S)SUBSCRIBE, (P|S)UNSUBSCRIBE, PUBSUB ..., LOCK.WATCH, LOCK.UNWATCH
    history.py       LOCK.HISTORY, LOCK.WAITS
    transactions.py  MULTI, DISCARD, UNWATCH

Some commands cover the clients of all nodes; `fanout.py` fans them out to the other nodes.
"""

from typing import Any

from resplock.resp.local_call import LocalCall
from resplock.server.clients.connection import Connection
from resplock.server.handlers import acl as acl_handlers
from resplock.server.handlers import client_list as client_list_handlers
from resplock.server.handlers import cluster as cluster_handlers
from resplock.server.handlers import config as config_handlers
from resplock.server.handlers import connection as connection_handlers
from resplock.server.handlers import diagnostics as diagnostics_handlers
from resplock.server.handlers import history as history_handlers
from resplock.server.handlers import memory as memory_handlers
from resplock.server.handlers import pubsub as pubsub_handlers
from resplock.server.handlers import raft as raft_handlers
from resplock.server.handlers import replication as replication_handlers
from resplock.server.handlers import sentinel as sentinel_handlers
from resplock.server.handlers import server as server_handlers
from resplock.server.handlers import snapshots as snapshot_handlers
from resplock.server.handlers import transactions as transaction_handlers
from resplock.server.handlers.context import Handler, ServerContext
from resplock.server.handlers.fanout import Fanout, FanoutCommand

__all__ = ["HANDLERS", "FANOUT_COMMANDS", "LocalHandlers", "ServerContext"]

FANOUT_COMMANDS: dict[str, FanoutCommand] = {
    **client_list_handlers.FANOUT_COMMANDS,
    **pubsub_handlers.FANOUT_COMMANDS,
}
"""The commands that fan out to all nodes, by name."""

HANDLERS: dict[str, Handler] = {
    **connection_handlers.HANDLERS,
    **client_list_handlers.HANDLERS,
    **acl_handlers.HANDLERS,
    **server_handlers.HANDLERS,
    **config_handlers.HANDLERS,
    **memory_handlers.HANDLERS,
    **diagnostics_handlers.HANDLERS,
    **raft_handlers.HANDLERS,
    **snapshot_handlers.HANDLERS,
    **cluster_handlers.HANDLERS,
    **replication_handlers.HANDLERS,
    **sentinel_handlers.HANDLERS,
    **pubsub_handlers.HANDLERS,
    **transaction_handlers.HANDLERS,
    **history_handlers.HANDLERS,
    **{name: survey.merge for name, survey in FANOUT_COMMANDS.items()},
}
"""The handler of each local command, by upper-case name."""


class LocalHandlers:
    """Runs the local commands of one server."""

    def __init__(self, context: ServerContext) -> None:
        self._context = context
        self.fanout = Fanout(context, FANOUT_COMMANDS)
        self._history = history_handlers.HistoryQueries(context, self.fanout)

    def handle(self, connection: Connection, call: LocalCall) -> Any:
        """Run a command, and return the reply value, NO_REPLY or REPLIES_LATER. Raises CommandError."""
        if call.command.name in FANOUT_COMMANDS:
            return self.fanout.run(connection, call)
        if call.command.name in history_handlers.HANDLERS:
            return self._history.run(connection, call)
        return self.handle_in_transaction(connection, call)

    def handle_in_transaction(self, connection: Connection, call: LocalCall) -> Any:
        """Run a command on this node only, without fan-out, because EXEC needs the reply immediately."""
        return HANDLERS[call.command.name](self._context, connection, call)
