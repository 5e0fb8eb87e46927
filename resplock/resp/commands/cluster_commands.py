"""Declarations of the CLUSTER commands, which Redis Cluster clients use to find the leader.

Pure data. To these clients, the cluster is one shard: the leader owns every hash slot, and the other nodes
are its replicas.
"""

from functools import partial

from resplock import limits
from resplock.resp.arguments import Integer, IntegerErrors
from resplock.resp.command import Group, command, help_subcommand
from resplock.resp.flags import LOADING_STALE, Flag

_SLOT_ERRORS = IntegerErrors(out_of_range="Invalid slot")
_KEYS_IN_SLOT_ERRORS = IntegerErrors(out_of_range="Invalid slot or number of keys")

_command = partial(command, group=Group.CLUSTER, flags=(Flag.STALE,))
_connection = partial(command, group=Group.CLUSTER, categories=("connection",))

COMMANDS = (
    _command(flags=())("""
        CLUSTER
        Describes the cluster to Redis Cluster clients.
        Depends on subcommand.
    """),
    _command(where={"slot": Integer(maximum=limits.SLOTS - 1, errors=_SLOT_ERRORS)})("""
        CLUSTER COUNTKEYSINSLOT slot
        Counts the locks in a hash slot across all databases, using this node's local state.
        -> integer: The number of locks that are held.
    """),
    _command(
        where={
            "slot": Integer(maximum=limits.SLOTS - 1, errors=_KEYS_IN_SLOT_ERRORS),
            "count": Integer(maximum=limits.LIST_COUNT_MAX, errors=_KEYS_IN_SLOT_ERRORS),
        }
    )("""
        CLUSTER GETKEYSINSLOT slot count
        Lists the keys in a hash slot across all databases, using this node's local state.
        -> array: At most `count` keys.
        O(N log(N)) where N is the number of keys returned
        Tips: nondeterministic_output
    """),
    help_subcommand("CLUSTER", Group.CLUSTER),
    _command()("""
        CLUSTER INFO
        Returns this node's view of the cluster state.
        -> verbatim string: Lines of `field:value`, as in Redis. `cluster_state` is `fail` while no leader is
           known, and the epochs are the Raft term.
        Tips: nondeterministic_output
    """),
    _command()("""
        CLUSTER KEYSLOT key
        Computes the hash slot of a key.
        -> integer: The slot, from 0 to 16383.
        O(N) where N is the number of bytes in the key
    """),
    _command()("""
        CLUSTER LINKS
        Returns this node's connections to the other nodes.
        -> array: A map for each open connection, as in Redis.
        O(N) where N is the number of nodes
        Tips: nondeterministic_output
    """),
    _command()("""
        CLUSTER MYID
        Returns this node's Redis Cluster ID.
        -> bulk string: An ID of 40 hex digits, which is stable for the lifetime of the data directory.
    """),
    _command()("""
        CLUSTER MYSHARDID
        Returns the ID of the only shard.
        -> bulk string: An ID of 40 hex digits, which is the same on every node.
    """),
    _command()("""
        CLUSTER NODES
        Returns the nodes of the cluster, with the leader as the master of all slots.

        A node that this node cannot reach has the flag `fail`, or `fail?` if this node has no leader or no
        quorum, and so may be the one that is cut off.
        -> verbatim string: One line for each node, as in Redis.
        O(N) where N is the number of nodes
        Tips: nondeterministic_output
    """),
    _command()("""
        CLUSTER SHARDS
        Returns the slots and the nodes of the only shard.
        -> array: One map, as in Redis. Offsets are log indexes, or 0 if this node does not know them.
        O(N) where N is the number of nodes
        Tips: nondeterministic_output
    """),
    _command()("""
        CLUSTER SLOTS
        Returns the nodes that serve the hash slots.

        The leader owns all slots. While there is no leader, the last known leader is reported, but an
        isolated node or a leader that has stepped down reports another voter. The other voters are its
        replicas, except for those that CLUSTER NODES flags as `fail`.
        -> array: One range of slots, as in Redis. Empty until this node has heard from a leader.
        O(N) where N is the number of nodes
        Tips: nondeterministic_output
    """),
    _connection(flags=(Flag.FAST,))("""
        ASKING
        Accepted for compatibility with Redis. Individual hash slots are never migrated.
        -> simple string: OK.
    """),
    _connection(flags=(*LOADING_STALE, Flag.FAST))("""
        READONLY
        Lets a follower serve this connection's reads, even with `--on-follower redirect`.

        Unlike in Redis, the reads stay linearizable: the follower forwards them to the leader. They therefore
        need a quorum, and do not reduce the leader's load.
        -> simple string: OK.
    """),
    _connection(flags=(*LOADING_STALE, Flag.FAST))("""
        READWRITE
        Reverts READONLY, so that a follower with `--on-follower redirect` redirects reads again.
        -> simple string: OK.
    """),
)
