"""Declarations of the RAFT commands, for cluster administration and health checks. Pure data."""

from functools import partial

from resplock import limits
from resplock.resp.arguments import Integer, Text
from resplock.resp.command import Group, command
from resplock.resp.flags import ANYTIME, Flag
from resplock.resp.notation import Glossary

_GLOSSARY = Glossary(
    types={
        "id": Text(least=1, most=64),
        "TRUST": Text(least=1, most=64),
        "address": Text(least=1, most=300),
        "index": Integer(),
        "term": Integer(),
        "offset": Integer(),
    }
)
_NO_LEADER = ("CLUSTERDOWN",)
_STATE = """
        - state (bulk string): `leading` or `following`; `forming` (waiting for the other nodes of a new
          cluster), `joining` (waiting for RAFT.ADD), `loading` (applying its log), `leaderless` (there is no
          leader), `unlinked` (disconnected from the leader), `removed`, `claimed` (another cluster has this
          node as a member, so it makes no decisions), `differing` (its lock table differs from that of the
          others), `stuck` (it cannot apply a command, because of an unexpected error), or `deleted` (the data
          directory of this node was deleted or moved while the node was running).
        - state_ms (integer): How long the node has been in this state, in milliseconds.
"""

_look = command(group=Group.RAFT, flags=(*ANYTIME, Flag.FAST))
_command = partial(command, group=Group.RAFT, flags=(Flag.ADMIN, Flag.NOSCRIPT), glossary=_GLOSSARY)
_led = _command(errors=_NO_LEADER)

COMMANDS = (
    _look(f"""
        RAFT.STATUS
        Returns this node's view of the cluster.

        Each peer has these fields: `id`, `address`, `is_voter`, `next_index`, `match_index`, `is_active`
        (whether it responded within an election timeout), `last_active` (milliseconds since its last
        response), `snapshot_in_progress`, `replication_lag` (the number of log entries that it is behind) and
        `consecutive_failures` (unanswered heartbeats). The connection to the peer is described by
        `connected`, `last_error`, `pending_rpcs` (appends in flight) and `tls` (whether it is encrypted).

        `tables` has the fields `age_ms` (the time since the comparison), `index` (the log entry as of which
        they were compared), `groups` (the IDs of the nodes that hold the same, the largest group first),
        `is_decided` (whether the first group is right, because it is a majority), `differing` (the nodes that
        differ from it, or all if it is not), `keys` (up to {limits.DIFFERING_KEYS_MAX} keys that differ and
        that you may read, each with its database before it), `has_more` (whether there are more) and `others`
        (what else differs, in words).
        -> map: The state of Raft on this node.
        - id (bulk string): The ID of this node.
        - role (bulk string): `leader`, `follower`, `candidate` or `learner`.
        - term (integer): The current term.
        - leader_id (bulk string or nil): The ID of the leader, or nil if none is known.
        - last_log_index (integer): The index of the last log entry.
        - last_log_term (integer): The term of that entry.
        - commit_index (integer): The index of the last entry known to be committed.
        - last_applied (integer): The index of the last entry applied to the lock table.
        - snapshot_index (integer): The index of the last entry in the newest snapshot.
        - snapshot_term (integer): The term of that entry.
        - removed (integer): 1 if this node has been removed from the cluster, which is permanent, otherwise
          0.
        - transferring_to (bulk string or nil): The ID of the node to which leadership is being transferred,
          or nil.
        - members (array): A map for each node of the cluster, including this one: `id`, `address`, `is_voter`
          and `peer_port`, at which the other nodes reach it.
        - peers (array): On the leader, a map for each other node, with the fields described above. Empty on
          other nodes.
        - version (bulk string): The version of resplock that this node runs.
        - feature_level (integer): The feature level, which sets the rules by which all nodes apply commands.
          See `RAFT.UPGRADE`.
        - newest_level (integer): The highest feature level that this node supports.
        - upgrade (bulk string or nil): On the leader, a text that says what the switch to a higher feature
          level is waiting for, or nil.
        {_STATE}
        - message (bulk string): The same text as in `RAFT.HEALTH`.
        - advice (bulk string): What an operator can do, or an empty string if nothing needs to be done.
        - build (bulk string): Which build of that version it is: see `resplock --version`.
        - tables (map or nil): On the leader, what it found when it last compared the lock tables of all
          nodes, with the fields described above; nil on other nodes, and before the first comparison.
    """),
    _look("""
        RAFT.PROPOSALS
        Returns statistics of the commands that this node proposed or forwarded.
        -> map: Counts since the node was started. They include commands of the node itself.
        - total (integer): The number of commands.
        - pending (integer): Commands that have no outcome yet.
        - successful (integer): Commands that were decided, whatever the outcome.
        - failed (integer): Commands whose outcome is unknown, because the leader was lost.
        - cancelled (integer): Commands that were refused because a limit was reached.
        - expired (integer): Commands that timed out without being proposed, because there was no leader.
        - average_latency_ms (double): The average time from being proposed or forwarded to being answered, in
          milliseconds.
        - max_latency_ms (double): The longest such time, in milliseconds.
    """),
    _led("""
        RAFT.ADD id address
        Adds a node that was started with --join to the cluster.

        The reply comes once the other nodes have committed the new one as a non-voting member. It becomes a
        voter automatically when it has caught up. The command can be repeated safely.
        * id: The --node-id of the new node.
        * address: The node's `host:port[@peerport]`, as clients and the other nodes reach it. The peer port
          is port + 10000 by default.
        -> simple string: OK.
        Depends on the round-trip time between nodes.
    """),
    _led("""
        RAFT.REMOVE id
        Removes a node from the cluster permanently. Its data directory cannot be used to rejoin.

        The command fails if too few of the remaining nodes respond, because the cluster could then not decide
        anything. Remove nodes that are permanently lost first.
        * id: The node to remove. The reply is OK even if there is no such node.
        -> simple string: OK.
        Depends on the round-trip time between nodes.
    """),
    _led("""
        RAFT.TRANSFER [id]
        Transfers leadership to another node.
        * id: The node to transfer to. By default it is the most up-to-date one.
        -> simple string: OK, once the other node is the leader.
        Depends on the round-trip time between nodes.
    """),
    _command(errors=_NO_LEADER, since="0.3.0")("""
        RAFT.UPGRADE
        Enables the new features of the release that all nodes run.

        After an update, the nodes keep to the rules of the old release, so that the update can be undone.
        They switch automatically after `--upgrade-after`, or immediately with this command. After that, no
        node can return to the old release.
        -> simple string: OK, even if there was nothing to enable.
        Depends on the round-trip time between nodes.
    """),
    _command(errors=_NO_LEADER, since="0.4.0")(f"""
        RAFT.COMPARE [TRUST id]
        Compares the lock tables of all nodes now, and repairs them.

        The leader does so every {limits.COMPARED_EVERY_MS // 60_000} minutes by itself. Nodes that run 0.3.0
        or an earlier release are left out. `RAFT.STATUS` on the leader names the keys that differ. Nodes that
        differ from the majority get its table, one after the other.
        * TRUST (default the majority is right, if there is one): The node whose lock table is right. It
          becomes the leader, and all nodes that differ from it get its table, whatever the majority holds.
        -> bulk string: Which nodes hold the same, and which differ from them.
        O(N) on each node where N is the number of keys, without blocking other commands
    """),
    _command(errors=_NO_LEADER, since="0.4.0")("""
        RAFT.SKIP index
        Skips a command that no node can apply.

        If an unexpected error comes up on all nodes, the leader skips the command by itself, and its client
        gets an error. It does not do so if somebody may have been told that the command was carried out:
        because a node is missing, or because nodes were restarted since. Then an operator has to decide.
        * index: The log index of the command, which `resplock status` shows.
        -> simple string: OK, once the nodes go on behind the command.
        Depends on the round-trip time between nodes.
    """),
    _command()("""
        RAFT.SNAPSHOT
        Saves a snapshot of the lock table on this node.
        -> map: The snapshot, once it is on disk.
        - index (integer): The index of the last log entry in the snapshot.
        - term (integer): The term of that entry.
        - bytes (integer): The size of the snapshot, in bytes.
        - duration_ms (integer): The time it took, in milliseconds.
        O(N) where N is the number of locks, without blocking other commands
    """),
    _command(since="0.3.0")(f"""
        RAFT.READ index term offset
        Returns a part of the file of a snapshot, for `resplock backup`.
        * index: The index that RAFT.SNAPSHOT gave.
        * term: The term that RAFT.SNAPSHOT gave.
        * offset: The number of bytes to skip.
        -> bulk string: Up to {limits.SNAPSHOT_PART_BYTES // 1024} KiB; empty at the end of the file.
        O(N) where N is the number of bytes returned
    """),
    _look(f"""
        RAFT.HEALTH
        Returns whether this node can serve commands.
        -> map: The health of this node.
        - status (bulk string): `SERVING` or `NOT_SERVING`.
        - message (bulk string): The reason for the status.
        - leader (bulk string or nil): The ID of the leader, or nil if none is known.
        - term (integer): The current term.
        - applied (integer): The index of the last entry applied to the lock table.
        - locks (integer): The number of locks that are held.
        - waiters (integer): The number of clients that are waiting.
        - uptime_ms (integer): The time since the node was started, in milliseconds.
        {_STATE}
        - advice (bulk string): What an operator can do, or an empty string if nothing needs to be done.
        - differing (array): On the leader, the IDs of the nodes whose lock tables differ from the majority's,
          or of all if no majority agrees. See `RAFT.STATUS`.
    """),
)
