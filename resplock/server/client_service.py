"""Connect the parts that serve clients: connections, local commands, access control and events.

I/O layer. `app` creates the service once the node has recovered, and decides when it starts and stops.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from pathlib import Path

from resplock.server.clients import acl_changes
from resplock.server.clients.access_control.enforcement import Enforcement
from resplock.server.clients.access_control.users_marker import UsersMarker
from resplock.server.clients.messaging.leader_events import LeaderEvents
from resplock.server.clients.ports import ClientPorts
from resplock.server.clients.users_file import UsersFileWatcher
from resplock.server.clocks import now_ms
from resplock.server.disk.small_files import USERS
from resplock.server.handlers import LocalHandlers, ServerContext

_HEALTH_POLL_INTERVAL_MS = 250
"""The precision of a health state's reported duration. The state itself is assessed for each request."""


class ClientService:
    """The client-facing side of one server."""

    def __init__(
        self, context: ServerContext, directory: Path, fatal: Callable[[Exception], None]
    ) -> None:
        self._context = context
        self._next_health_poll_ms = 0
        clients, engine, settings = context.clients, context.engine, context.settings
        marker = UsersMarker(USERS.read(directory), partial(USERS.write, directory))
        if settings.users_file is not None:
            watcher = UsersFileWatcher(settings.users_file, engine, clients.auth, marker)
            context.users_file = clients.startup_gate.users_file = watcher
        update_clients = partial(acl_changes.apply_acl_changes, clients, engine.node)
        self._enforcement = Enforcement(
            engine.node, clients.auth, clients.startup_gate, marker, update_clients, fatal
        )
        engine.on_users_changed = self._enforcement.on_users_changed

        handlers = LocalHandlers(context)
        clients.dispatcher.handle_local = handlers.handle
        clients.dispatcher.handle_in_transaction = handlers.handle_in_transaction
        engine.on_fanout = handlers.fanout.receive
        clients.tls_address = context.tls_address

        engine.on_events = clients.lock_events.publish
        engine.on_events_lost = clients.lock_events.disconnect_subscribers
        names = settings.sentinel_names
        self._leader_events = [LeaderEvents(context.view, clients.pubsub, names, is_tls=False)]
        if settings.tls_port:
            self._leader_events.append(
                LeaderEvents(context.tls_view, clients.pubsub, names, is_tls=True)
            )

    async def open(self, ports: ClientPorts, stopping: asyncio.Event) -> None:
        """Load the users, and only then accept connections."""
        if self._context.users_file is not None:
            self._context.users_file.start(stopping)
        self._enforcement.start()
        await ports.open(self._context.clients)

    def poll(self) -> None:
        """Publish leader changes, and update the users and the health state. Call this on every tick."""
        for each in self._leader_events:
            each.publish_changes()
        if self._context.users_file is not None:
            self._context.users_file.poll()
        self._enforcement.poll()
        if (timestamp_ms := now_ms()) >= self._next_health_poll_ms:
            self._next_health_poll_ms = timestamp_ms + _HEALTH_POLL_INTERVAL_MS
            self._context.condition.poll()
