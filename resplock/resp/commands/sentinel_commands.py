"""Declarations of the SENTINEL commands, which Sentinel clients use to find the leader.

Pure data. Every node acts as a Sentinel that monitors one master: the leader.
"""

from functools import partial

from resplock.resp.command import Group, command, help_subcommand
from resplock.resp.flags import LOADING_STALE, Flag
from resplock.resp.page_parser import Glossary

_FLAGS = (Flag.SENTINEL, *LOADING_STALE)
"""Unlike in Redis, these flags omit ADMIN, so that users with -@dangerous can still find the leader."""
_GLOSSARY = Glossary(
    "* master-name: The name of the master: `resplock`, or the node's --sentinel-name."
)

_command = partial(command, group=Group.SENTINEL, flags=_FLAGS, glossary=_GLOSSARY)

COMMANDS = (
    _command(flags=())("""
        SENTINEL
        Describes the cluster to Redis Sentinel clients.
        Depends on subcommand.
    """),
    _command(errors=("NOQUORUM",))("""
        SENTINEL CKQUORUM master-name
        Checks whether this node can reach enough nodes to elect a leader.
        -> simple string: OK, followed by the number of nodes.
    """),
    _command()("""
        SENTINEL GET-MASTER-ADDR-BY-NAME master-name
        Returns the leader's address or, while there is no leader, the last known leader's address.

        An isolated node, or a leader that has stepped down, returns another voter's address instead.

        When the leader changes, every node publishes `master-name old-host old-port new-host new-port` to
        the channel `+switch-master`, to which Sentinel clients subscribe.
        -> array: Two bulk strings: the host and the port.
        -> nil: The name is not known, or there has been no leader yet.
    """),
    help_subcommand("SENTINEL", Group.SENTINEL, flags=_FLAGS),
    _command()("""
        SENTINEL MASTER master-name
        Returns the state of the leader, as known to this node.
        -> map: The same fields as in Sentinel, all as bulk strings. While no leader is known, `flags`
           contains `s_down` and `o_down`.
    """),
    _command()("""
        SENTINEL MASTERS
        Lists the monitored masters. There is always exactly one.
        -> array: A map for each master name, as in SENTINEL MASTER.
    """),
    _command()("""
        SENTINEL MYID
        Returns the ID of this node as a Sentinel.
        -> bulk string: An ID of 40 hex digits, the same as in CLUSTER MYID.
    """),
    _command()("""
        SENTINEL REPLICAS master-name
        Returns the replicas of the leader, which are the other voters.
        -> array: A map for each other voter, as in Sentinel.
        O(N) where N is the number of nodes
    """),
    _command()("""
        SENTINEL SENTINELS master-name
        Returns the other Sentinels, which are the other nodes.
        -> array: A map for each node, as in Sentinel. Its `flags` contain `s_down` if CLUSTER NODES flags
           it as `fail`.
        O(N) where N is the number of nodes
    """),
    _command()("""
        SENTINEL SLAVES master-name
        Returns the replicas of the leader. This is the old name of SENTINEL REPLICAS.
        -> array: A map for each other voter, as in Sentinel.
        O(N) where N is the number of nodes
    """),
)
