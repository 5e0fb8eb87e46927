"""Handlers of (P|S)SUBSCRIBE, (P|S)UNSUBSCRIBE, PUBSUB, LOCK.WATCH and LOCK.UNWATCH.

Each channel or pattern gets its own confirmation, which CLIENT REPLY does not mute.
"""

import re
from collections.abc import Callable, Iterable, Sequence
from itertools import chain
from typing import Any

from resplock.acl.server_channels import may_list
from resplock.errors import CommandError
from resplock.resp.local_call import LocalCall
from resplock.resp.values import Push
from resplock.server.clients.connection import Connection
from resplock.server.clients.dispatch import NO_REPLY
from resplock.server.handlers.context import Handler, ServerContext
from resplock.server.handlers.fanout import FanoutCommand

_MAY_EXPECT_EVENTS = re.compile(rb"_?[*?[\\]")
"""Matches a pattern that has glob syntax in place of the `__` of the event channels."""


def subscribe(context: ServerContext, connection: Connection, call: LocalCall) -> Any:
    pubsub, channels = context.clients.pubsub, call.values["channels"]
    pubsub.check_limits(connection, channels=channels)
    return _confirm_each(context, connection, b"subscribe", channels, pubsub.subscribe)


def unsubscribe(context: ServerContext, connection: Connection, call: LocalCall) -> Any:
    pubsub = context.clients.pubsub
    channels = call.values["channels"] or tuple(pubsub.of(connection).channels)
    if not channels:
        return _confirm_empty(connection, b"unsubscribe", pubsub.of(connection).non_shard_count)
    return _confirm_each(context, connection, b"unsubscribe", channels, pubsub.unsubscribe)


def psubscribe(context: ServerContext, connection: Connection, call: LocalCall) -> Any:
    pubsub, patterns = context.clients.pubsub, call.values["patterns"]
    pubsub.check_limits(connection, patterns=patterns)
    if any(map(_MAY_EXPECT_EVENTS.match, patterns)):
        warning = "PSUBSCRIBE: keyspace and lock events reach only patterns that start with __"
        context.clients.warn(warning, connection)
    return _confirm_each(context, connection, b"psubscribe", patterns, pubsub.subscribe_pattern)


def punsubscribe(context: ServerContext, connection: Connection, call: LocalCall) -> Any:
    pubsub = context.clients.pubsub
    patterns = call.values["patterns"] or tuple(pubsub.of(connection).patterns)
    if not patterns:
        return _confirm_empty(connection, b"punsubscribe", pubsub.of(connection).non_shard_count)
    return _confirm_each(context, connection, b"punsubscribe", patterns, pubsub.unsubscribe_pattern)


def ssubscribe(context: ServerContext, connection: Connection, call: LocalCall) -> Any:
    pubsub, channels = context.clients.pubsub, call.values["channels"]
    pubsub.check_limits(connection, shard_channels=channels)
    return _confirm_each(context, connection, b"ssubscribe", channels, pubsub.subscribe_shard)


def sunsubscribe(context: ServerContext, connection: Connection, call: LocalCall) -> Any:
    pubsub = context.clients.pubsub
    channels = call.values["channels"] or tuple(pubsub.of(connection).shard_channels)
    if not channels:
        return _confirm_empty(connection, b"sunsubscribe", 0)
    return _confirm_each(context, connection, b"sunsubscribe", channels, pubsub.unsubscribe_shard)


# --- PUBSUB --------------------------------------------------------------------------------------


def _channels(context: ServerContext, call: LocalCall) -> list[bytes]:
    return context.clients.pubsub.channels(call.values["pattern"] or b"")


def _shard_channels(context: ServerContext, call: LocalCall) -> list[bytes]:
    return context.clients.pubsub.shard_channels(call.values["pattern"] or b"")


def _patterns(context: ServerContext, _: LocalCall) -> list[bytes]:
    return context.clients.pubsub.patterns()


def _counts(context: ServerContext, call: LocalCall) -> list[int]:
    """Return this node's subscriber count for each channel of PUBSUB NUMSUB."""
    return list(map(context.clients.pubsub.subscriber_count, call.values["channels"]))


def _shard_counts(context: ServerContext, call: LocalCall) -> list[int]:
    return list(map(context.clients.pubsub.shard_subscriber_count, call.values["channels"]))


def _merged_names(run_local: Callable[[ServerContext, LocalCall], list[bytes]]) -> FanoutCommand:
    """Return a fan-out command that merges the channel names from all nodes."""

    def merge(
        context: ServerContext,
        caller: Connection,
        call: LocalCall,
        others: Sequence[list[bytes]] = (),
    ) -> Any:
        names = dict.fromkeys(chain(run_local(context, call), *others))
        return [name for name in names if may_list(caller.login.access.permissions, name)]

    return FanoutCommand(run_local, merge)


def _pubsub_numpat(
    context: ServerContext, _: Connection, call: LocalCall, others: Sequence[list[bytes]] = ()
) -> Any:
    """Handle PUBSUB NUMPAT: count the distinct patterns on all nodes."""
    # The list of patterns can be truncated, so use the exact count if there is nothing to merge.
    if not others:
        return context.clients.pubsub.pattern_count
    return len(set(chain(_patterns(context, call), *others)))


def _summed_counts(run_local: Callable[[ServerContext, LocalCall], list[int]]) -> FanoutCommand:
    """Return a fan-out command that sums each channel's subscriber counts over all nodes."""

    def merge(
        context: ServerContext, _: Connection, call: LocalCall, others: Sequence[list[int]] = ()
    ) -> Any:
        counts = map(sum, zip(run_local(context, call), *others, strict=True))
        return list(chain.from_iterable(zip(call.values["channels"], counts, strict=True)))

    return FanoutCommand(run_local, merge)


# --- LOCK.WATCH ----------------------------------------------------------------------------------


def lock_watch(context: ServerContext, connection: Connection, call: LocalCall) -> Any:
    """Handle LOCK.WATCH."""
    if connection.protocol_version == 2:
        raise CommandError(
            "LOCK.WATCH requires RESP3: send HELLO 3 first, or SUBSCRIBE to __lock__:<key>"
        )
    return context.clients.lock_events.watch_owners(connection, call.values["owners"])


def lock_unwatch(context: ServerContext, connection: Connection, call: LocalCall) -> Any:
    """Handle LOCK.UNWATCH."""
    events = context.clients.lock_events
    return events.unwatch_owners(
        connection, call.values["owners"] or events.watched_owners(connection)
    )


def _confirm_each(
    context: ServerContext,
    connection: Connection,
    kind: bytes,
    names: Iterable[bytes],
    change: Callable[[Connection, bytes], int],
) -> Any:
    """Subscribe to or unsubscribe from each name, and send one confirmation for each.

    change: does that for one name, and returns the count to report. It covers either shard subscriptions or
    the others, whereas the connection needs the total.
    """
    for name in names:
        connection.output.reply_unmuted(Push((kind, name, change(connection, name))))
        connection.session.subscriptions = len(context.clients.pubsub.of(connection))
        connection.update_mode()
    return NO_REPLY


def _confirm_empty(connection: Connection, kind: bytes, count: int) -> Any:
    """Confirm an unsubscribe that had nothing to remove. `count` is the subscription count to report."""
    connection.output.reply_unmuted(Push((kind, None, count)))
    return NO_REPLY


HANDLERS: dict[str, Handler] = {
    "SUBSCRIBE": subscribe,
    "UNSUBSCRIBE": unsubscribe,
    "PSUBSCRIBE": psubscribe,
    "PUNSUBSCRIBE": punsubscribe,
    "SSUBSCRIBE": ssubscribe,
    "SUNSUBSCRIBE": sunsubscribe,
    "LOCK.WATCH": lock_watch,
    "LOCK.UNWATCH": lock_unwatch,
}
FANOUT_COMMANDS: dict[str, FanoutCommand] = {
    "PUBSUB CHANNELS": _merged_names(_channels),
    "PUBSUB SHARDCHANNELS": _merged_names(_shard_channels),
    "PUBSUB NUMPAT": FanoutCommand(_patterns, _pubsub_numpat),
    "PUBSUB NUMSUB": _summed_counts(_counts),
    "PUBSUB SHARDNUMSUB": _summed_counts(_shard_counts),
}
