"""Notice when the application changes or opens a pooled connection. redis-py has no events for that."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from typing import Any

from resplock.client.protocol.commands import text
from resplock.client.runtime.borrowing import pools
from resplock.client.runtime.borrowing.lender import Lender
from resplock.client.runtime.hooks import weak_method

Callback = Callable[[], None]

_RENAME = "CLIENT SETNAME"
_CHANGES = ("SELECT", "AUTH", "HELLO", _RENAME)


def observe_pool(lender: Lender, make_room: Callback) -> None:
    """Observe the pool's current and future connections, whichever client uses them.

    `make_room` is called before a full pool connects, because the server may allow only `max_connections`.
    """
    pool: Any = lender.pool()
    if not hasattr(pool, "make_connection"):
        return

    def on_connect(connect: Callable[[], Any]) -> Any:
        if pools.is_full(lender.pool()):
            make_room()
        return connect()

    def observe(connection: Any) -> Any:
        if hasattr(inner := getattr(connection, "_conn", connection), "_connect"):
            inner._connect = partial(on_connect, weak_method(inner, "_connect"))
        _observe_commands(lender, connection)
        return connection

    make_connection = weak_method(pool, "make_connection")
    pool.make_connection = lambda: observe(make_connection())
    for each in pools.connections_of(pool):
        observe(each)


def observe_client(lender: Lender, client: Any, on_rename: Callback) -> None:
    """Observe the replies of a client that locks use for the first time."""
    # Many applications create a client per request, so compare again only if a change could have been
    # missed. A RedisCluster and a wrapper around a pool create connections that `observe_pool` does not see.
    if lender.is_cluster or _observe_commands(lender, pools.next_connection(lender.pool())):
        lender.is_compared = False
    # A sync RedisCluster applies these after the callbacks of its nodes.
    callbacks = getattr(client, "cluster_response_callbacks", None)
    if (callbacks := callbacks or getattr(client, "response_callbacks", None)) is not None:
        for command in _CHANGES:
            parse = callbacks.get(command)
            if isinstance(parse, partial) and parse.func is _on_reply:  # from its previous pool
                parse = parse.args[2]
            notify = on_rename if command == _RENAME else None
            client.set_response_callback(command, partial(_on_reply, lender, notify, parse))


def _on_reply(
    lender: Lender, notify: Callback | None, parse: Any, reply: Any, **options: Any
) -> Any:
    lender.is_compared = False
    if notify is not None:
        notify()
    return reply if parse is None else parse(reply, **options)


def _observe_commands(lender: Lender, connection: Any) -> bool:
    """Observe a connection's commands, and return whether that starts only now."""
    # An override may send SELECT or AUTH before every command.
    if connection is None or lender.overrides_get_connection:
        return False
    if getattr(connection, "_resplock_observer", None) is lender:
        return False
    for name, hook in (("send_command", _on_command), ("pack_commands", _on_pipeline)):
        setattr(connection, name, partial(hook, lender, weak_method(connection, name)))
    connection._resplock_observer = lender
    return True


def _on_command(lender: Lender, send: Callable[..., Any], /, *args: Any, **options: Any) -> Any:
    # Only handshakes and locks pass `check_health`.
    if "check_health" not in options and text(args[0]).upper().startswith(_CHANGES):
        lender.is_compared = False
    return send(*args, **options)


def _on_pipeline(lender: Lender, pack: Callable[[Any], Any], commands: Iterable[Any]) -> Any:
    commands = list(commands)
    if any(text(args[0]).upper().startswith(_CHANGES) for args in commands):
        lender.is_compared = False
    return pack(commands)
