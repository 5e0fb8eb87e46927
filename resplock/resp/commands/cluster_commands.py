"""Declarations of the CLUSTER commands, which Redis Cluster clients use to find the leader.

Pure data. To these clients, the cluster is one shard: the leader owns every hash slot, and the other nodes
are its replicas.
"""

from functools import partial

from resplock import limits
from resplock.resp.arguments import Integer, Wording
from resplock.resp.command import Group, command, help_of
from resplock.resp.flags import ANYTIME, Flag

_SLOT = Wording(out_of_range="Invalid slot")
_KEYS_IN_SLOT = Wording(out_of_range="Invalid slot or number of keys")

_command = partial(command, group=Group.CLUSTER, flags=(Flag.STALE,))
_connection = partial(command, group=Group.CLUSTER, categories=("connection",))

COMMANDS = (
    _command(flags=())("""
        CLUSTER
        Commands for cluster clients.
        Depends on subcommand.
    """),
    _command(where={"slot": Integer(most=limits.SLOTS - 1, wording=_SLOT)})("""
        CLUSTER COUNTKEYSINSLOT slot
        Returns the number of locks in a hash slot, in all databases, as known to this node.
        -> integer: The number of locks that are held.
    """),
    _command(
        where={
            "slot": Integer(most=limits.SLOTS - 1, wording=_KEYS_IN_SLOT),
            "count": Integer(most=limits.LIST_COUNT_MAX, wording=_KEYS_IN_SLOT),
        }
    )("""
        CLUSTER GETKEYSINSLOT slot count
        Returns the keys of locks in a hash slot, in all databases, as known to this node.
        -> array: At most `count` keys.
        O(N log(N)) where N is the number of keys returned
        Tips: nondeterministic_output
    """),
    help_of("CLUSTER", Group.CLUSTER),
    _command()("""
        CLUSTER INFO
        Returns information about the state of the cluster.
        -> verbatim string: Lines of `field:value`, as in Redis. `cluster_state` is `fail` while no leader is
           known, and the epochs are the Raft term.
        Tips: nondeterministic_output
    """),
    _command()("""
        CLUSTER KEYSLOT key
        Returns the hash slot of a key.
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
        Returns the ID of this node for cluster clients.
        -> bulk string: An ID of 40 hex digits, which stays the same for as long as the data directory exists.
    """),
    _command()("""
        CLUSTER MYSHARDID
        Returns the ID of the only shard.
        -> bulk string: An ID of 40 hex digits, which is the same on every node.
    """),
    _command()("""
        CLUSTER NODES
        Returns the nodes of the cluster, with the leader as the master of all slots.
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
        Returns the mapping of hash slots to nodes.

        All slots belong to the leader, or to the last known one while there is none. The other voters are its
        replicas.
        -> array: One range of slots, as in Redis. Empty until this node has heard from a leader.
        O(N) where N is the number of nodes
        Tips: nondeterministic_output
    """),
    _connection(flags=(Flag.FAST,))("""
        ASKING
        Accepted for compatibility with Redis. Slots are never migrated one by one.
        -> simple string: OK.
    """),
    _connection(flags=(*ANYTIME, Flag.FAST))("""
        READONLY
        Allows Redis's read commands on this connection to return the local, possibly stale state of a
        follower.

        LOCK.GET, LOCK.CHECK and the other LOCK commands always read up-to-date state, because cluster clients
        send READONLY automatically, and send commands that they do not know to any node.
        -> simple string: OK.
    """),
    _connection(flags=(*ANYTIME, Flag.FAST))("""
        READWRITE
        Makes all reads on this connection return up-to-date state again, which ends READONLY.
        -> simple string: OK.
    """),
)
