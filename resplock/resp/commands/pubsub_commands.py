"""Declarations of the Pub/Sub commands. Pure data."""

from functools import partial

from resplock import limits
from resplock import operations as ops
from resplock.resp.arguments import Pattern, Text
from resplock.resp.command import Group, command, help_subcommand
from resplock.resp.flags import LOADING_STALE, Flag
from resplock.resp.page_parser import Glossary

_CHANNEL = Text(maximum=limits.CHANNEL_BYTES_MAX)
_CHANNELS = Text(field="channels", maximum=limits.CHANNEL_BYTES_MAX)
_GLOSSARY = Glossary(
    """
    * message: The message.
    * channel: The channel.
    * shardchannel: The channel.
    * pattern (default all): Only channels that match this glob pattern.
    """,
    {
        "channel": _CHANNEL,
        "shardchannel": _CHANNEL,
        "channel ...": _CHANNELS,
        "shardchannel ...": _CHANNELS,
        "pattern": Pattern(),
        "pattern ...": Pattern(field="patterns", minimum=0),
    },
)

_command = partial(
    command,
    group=Group.PUBSUB,
    flags=(Flag.PUBSUB, Flag.NOSCRIPT, *LOADING_STALE),
    glossary=_GLOSSARY,
)
_introspection = partial(
    command,
    group=Group.PUBSUB,
    flags=(Flag.PUBSUB, *LOADING_STALE),
    glossary=_GLOSSARY,
    errors=("CLUSTERDOWN",),
)

COMMANDS = (
    _command(ops.Publish, flags=(Flag.PUBSUB, Flag.FAST), since="0.3.0")("""
        PUBLISH channel message
        Sends a message to the subscribers of a channel.

        Every node sends the message to its own clients that subscribed with SUBSCRIBE or PSUBSCRIBE, in log
        order. A message from a script is therefore committed atomically with the script's writes.
        -> integer: The number of receivers on this node. Always 0 in scripts and transactions.
        O(N+M) where N is the number of subscribers and M the number of patterns
    """),
    _command(ops.Publish, flags=(Flag.PUBSUB, Flag.FAST), since="0.3.0")("""
        SPUBLISH shardchannel message
        Sends a message to the subscribers of a shard channel.

        Every node sends the message to its own clients that subscribed with SSUBSCRIBE, in log order. A
        message from a script is therefore committed atomically with the script's writes.
        -> integer: The number of receivers on this node. Always 0 in scripts and transactions.
        O(N+M) where N is the number of subscribers and M the number of patterns
    """),
    _command(errors=("BUSY",))(f"""
        SUBSCRIBE channel [channel ...]
        Subscribes this connection to channels.

        Each message arrives as an array: `message`, the channel and the payload. A RESP2 connection that has
        subscriptions can only call (P|S)SUBSCRIBE, (P|S)UNSUBSCRIBE, PING, QUIT and RESET. The node
        disconnects a slow subscriber when its output buffer reaches {limits.PUBSUB_BUFFER_BYTES_MAX} bytes,
        or when the buffer exceeds {limits.OUTPUT_BUFFER_BYTES_MAX} bytes and the client has read
        nothing for
        {limits.UNREAD_MS_MAX} ms.

        Every node also publishes [lock events](#events).
        * channel ...: The channels to subscribe to, at most {limits.SUBSCRIPTIONS_MAX} per connection.
        -> push: One message per channel: `subscribe`, the channel, and the connection's number of
           subscriptions.
        O(N) where N is the number of channels
    """),
    _command()("""
        UNSUBSCRIBE [channel [channel ...]]
        Unsubscribes this connection from channels.
        * channel ... (default all)
        -> push: One message per channel: `unsubscribe`, the channel, and the connection's number of
           subscriptions.
        O(N) where N is the number of channels
    """),
    _command(errors=("BUSY",))(f"""
        PSUBSCRIBE pattern [pattern ...]
        Subscribes this connection to all channels that match glob patterns.

        Each message arrives as an array: `pmessage`, the pattern, the channel and the payload. Keyspace and
        lock events reach only patterns that start with `__`.
        * pattern ...: The patterns to subscribe to, at most {limits.PATTERN_SUBSCRIPTIONS_MAX} per
          connection.
        -> push: One message per pattern: `psubscribe`, the pattern, and the connection's number of
           subscriptions.
        O(N) where N is the number of patterns
    """),
    _command()("""
        PUNSUBSCRIBE [pattern [pattern ...]]
        Unsubscribes this connection from patterns.
        * pattern ... (default all)
        -> push: One message per pattern: `punsubscribe`, the pattern, and the connection's number of
           subscriptions.
        O(N) where N is the number of patterns
    """),
    _command(errors=("BUSY",))(f"""
        SSUBSCRIBE shardchannel [shardchannel ...]
        Subscribes this connection to shard channels. There is one shard, which every node serves.

        It works like SUBSCRIBE, but messages arrive as `smessage`, and the subscription count in the reply
        includes only shard channels.
        * shardchannel ...: The channels to subscribe to, at most {limits.SUBSCRIPTIONS_MAX} per connection,
          including channels subscribed to with SUBSCRIBE.
        -> push: One message per channel: `ssubscribe`, the channel, and the connection's number of
           subscriptions.
        O(N) where N is the number of channels
    """),
    _command()("""
        SUNSUBSCRIBE [shardchannel [shardchannel ...]]
        Unsubscribes this connection from shard channels.
        * shardchannel ... (default all)
        -> push: One message per channel: `sunsubscribe`, the channel, and the connection's number of
           subscriptions.
        O(N) where N is the number of channels
    """),
    _command(flags=())("""
        PUBSUB
        Inspects the subscriptions of all nodes, or in a transaction only those of this node.
        Depends on subcommand.
    """),
    _introspection()("""
        PUBSUB CHANNELS [pattern]
        Lists the channels that have subscribers.
        -> array: The channels. A very long list is truncated.
        O(N) where N is the number of channels
    """),
    help_subcommand("PUBSUB", Group.PUBSUB),
    _introspection()("""
        PUBSUB NUMPAT
        Returns the number of distinct patterns with subscribers.
        -> integer: The number of patterns.
    """),
    _introspection()("""
        PUBSUB NUMSUB [channel [channel ...]]
        Counts the subscribers of each given channel.
        * channel ... (default none)
        -> array: Each channel, followed by the number of its subscribers.
        O(N) where N is the number of channels
    """),
    _introspection()("""
        PUBSUB SHARDCHANNELS [pattern]
        Lists the shard channels that have subscribers.
        -> array: The channels. A very long list is truncated.
        O(N) where N is the number of channels
    """),
    _introspection()("""
        PUBSUB SHARDNUMSUB [shardchannel [shardchannel ...]]
        Counts the subscribers of each given shard channel.
        * shardchannel ... (default none)
        -> array: Each channel, followed by the number of its subscribers.
        O(N) where N is the number of channels
    """),
)
