"""Declarations of the Pub/Sub commands. Pure data."""

from functools import partial

from resplock import limits
from resplock import operations as ops
from resplock.resp.arguments import Pattern, Text
from resplock.resp.command import Group, command, help_of
from resplock.resp.flags import ANYTIME, Flag
from resplock.resp.notation import Glossary

_CHANNEL = Text(most=limits.CHANNEL_BYTES_MAX)
_CHANNELS = Text(field="channels", most=limits.CHANNEL_BYTES_MAX)
_GLOSSARY = Glossary(
    """
    * message: The message.
    * channel: The channel.
    * shardchannel: The channel.
    * pattern (default all): Only channels that match this glob.
    """,
    {
        "channel": _CHANNEL,
        "shardchannel": _CHANNEL,
        "channel ...": _CHANNELS,
        "shardchannel ...": _CHANNELS,
        "pattern": Pattern(),
        "pattern ...": Pattern(field="patterns", least=0),
    },
)

_command = partial(
    command, group=Group.PUBSUB, flags=(Flag.PUBSUB, Flag.NOSCRIPT, *ANYTIME), glossary=_GLOSSARY
)
_look = partial(command, group=Group.PUBSUB, flags=(Flag.PUBSUB, *ANYTIME), glossary=_GLOSSARY)

COMMANDS = (
    _command(ops.Publish, flags=(Flag.PUBSUB, Flag.FAST), since="0.3.0")("""
        PUBLISH channel message
        Posts a message to a channel.

        Every node sends the message to its own clients that subscribed with SUBSCRIBE or PSUBSCRIBE, in the
        order of the log. So a message from a script cannot come apart from the script's changes.
        -> integer: The number of receivers on the node that was asked. In scripts and transactions it is 0.
        O(N+M) where N is the number of subscribers and M the number of patterns
    """),
    _command(ops.Publish, flags=(Flag.PUBSUB, Flag.FAST), since="0.3.0")("""
        SPUBLISH shardchannel message
        Posts a message to a shard channel.

        Every node sends the message to its own clients that subscribed with SSUBSCRIBE, in the order of the
        log. So a message from a script cannot come apart from the script's changes.
        -> integer: The number of receivers on the node that was asked. In scripts and transactions it is 0.
        O(N+M) where N is the number of subscribers and M the number of patterns
    """),
    _command(errors=("BUSY",))(f"""
        SUBSCRIBE channel [channel ...]
        Listens for messages published to channels of this node.

        Each message arrives as an array: `message`, the channel and the text. A RESP2 connection that has
        subscriptions can only call (P|S)SUBSCRIBE, (P|S)UNSUBSCRIBE, PING, QUIT and RESET. The node closes a
        connection that does not read its messages once {limits.PUSHED_BYTES_MAX} bytes are waiting, or when
        more than {limits.OUTPUT_BUFFER_BYTES_MAX} bytes have been waiting for {limits.UNREAD_MS_MAX} ms and
        nothing was read.

        The node publishes the [events](#events) of locks.
        * channel ...: The channels to listen to, at most {limits.SUBSCRIPTIONS_MAX} per connection.
        -> push: For each channel an array: `subscribe`, the channel, and the number of subscriptions that the
           connection has.
        O(N) where N is the number of channels
    """),
    _command()("""
        UNSUBSCRIBE [channel [channel ...]]
        Stops listening to messages published to channels.
        * channel ... (default all)
        -> push: For each channel an array: `unsubscribe`, the channel, and the number of subscriptions that
           the connection has.
        O(N) where N is the number of channels
    """),
    _command(errors=("BUSY",))(f"""
        PSUBSCRIBE pattern [pattern ...]
        Listens for messages published to channels of this node that match one or more patterns.

        Each message arrives as an array: `pmessage`, the pattern, the channel and the text.
        * pattern ...: The patterns to listen to, at most {limits.PATTERN_SUBSCRIPTIONS_MAX} per connection.
        -> push: For each pattern an array: `psubscribe`, the pattern, and the number of subscriptions that
           the connection has.
        O(N) where N is the number of patterns
    """),
    _command()("""
        PUNSUBSCRIBE [pattern [pattern ...]]
        Stops listening to messages published to channels that match one or more patterns.
        * pattern ... (default all)
        -> push: For each pattern an array: `punsubscribe`, the pattern, and the number of subscriptions that
           the connection has.
        O(N) where N is the number of patterns
    """),
    _command(errors=("BUSY",))(f"""
        SSUBSCRIBE shardchannel [shardchannel ...]
        Listens for messages published to shard channels. There is one shard, which every node serves.

        It works like SUBSCRIBE, but messages arrive as `smessage`, and the confirmed number counts only shard
        channels.
        * shardchannel ...: The channels to listen to, at most {limits.SUBSCRIPTIONS_MAX} per connection,
          including those of SUBSCRIBE.
        -> push: For each channel an array: `ssubscribe`, the channel, and the number of subscriptions that
           the connection has.
        O(N) where N is the number of channels
    """),
    _command()("""
        SUNSUBSCRIBE [shardchannel [shardchannel ...]]
        Stops listening to messages published to shard channels.
        * shardchannel ... (default all)
        -> push: For each channel an array: `sunsubscribe`, the channel, and the number of subscriptions that
           the connection has.
        O(N) where N is the number of channels
    """),
    _command(flags=())("""
        PUBSUB
        Commands about active channels and patterns.
        Depends on subcommand.
    """),
    _look()("""
        PUBSUB CHANNELS [pattern]
        Returns the active channels, which are those with subscribers.
        -> array: The channels. If there are very many, only some of them.
        O(N) where N is the number of channels
    """),
    help_of("PUBSUB", Group.PUBSUB),
    _look()("""
        PUBSUB NUMPAT
        Returns the number of distinct patterns with subscribers.
        -> integer: The number of patterns.
    """),
    _look()("""
        PUBSUB NUMSUB [channel [channel ...]]
        Returns the number of subscribers of channels.
        * channel ... (default none)
        -> array: Each channel, followed by the number of its subscribers.
        O(N) where N is the number of channels
    """),
    _look()("""
        PUBSUB SHARDCHANNELS [pattern]
        Returns the active shard channels.
        -> array: The channels. If there are very many, only some of them.
        O(N) where N is the number of channels
    """),
    _look()("""
        PUBSUB SHARDNUMSUB [shardchannel [shardchannel ...]]
        Returns the number of subscribers of shard channels.
        * shardchannel ... (default none)
        -> array: Each channel, followed by the number of its subscribers.
        O(N) where N is the number of channels
    """),
)
