"""React to changes of peer connections (links): lost messages, restarted peers and crashed leaders.

Pure. The runtime reports each change. A peer counts as connected until reported otherwise.

**Early elections.** When a leader's process dies, its connections close. A follower that notices this does
not wait for its election timeout: `early_campaign_ms` tells the runtime when to call `campaign_early`. The
delay is short and random, to avoid split votes. No follower is in contact with a leader anymore, so they all
grant pre-votes and votes. An early election is canceled by reconnecting to the same incarnation of the
leader, by finding a new leader, or by voting for another server. Granting a pre-vote postpones it. A split
vote is retried in the same way, up to `limits.EARLY_VOTES_MAX` times until a leader is found. The regular
election timeout remains as a fallback.

Early elections affect only timing, never safety. If just one link is broken, the other servers still hear
from the leader and ignore the pre-vote request. Leases disable early elections, because a lease lasts an
election timeout.
"""

from resplock.raft import elections, replication
from resplock.raft.replica import Replica
from resplock.raft.roles import Role
from resplock.types import NodeId


def on_link_down(replica: Replica, id: NodeId) -> None:
    """Handle a broken connection: messages may have been lost, and the peer may have crashed."""
    replica.links_down.add(id)
    if replica.role is Role.LEADER:
        replication.on_link_down(replica, id)
        replication.choose_eager_followers(replica)
    elif id == replica.leader_id:
        elections.schedule_early_campaign(replica)


def on_link_up(replica: Replica, id: NodeId, same_incarnation: bool) -> None:
    """Handle a newly established connection to a peer.

    same_incarnation: whether the peer is the same process as on the previous connection.
    """
    replica.links_down.discard(id)
    if not same_incarnation:
        _on_peer_restarted(replica, id)
    elif replica.role is Role.LEADER:
        replication.on_link_up(replica, id)
    elif id == replica.leader_id:
        replica.cancel_early_campaign()


def _on_peer_restarted(replica: Replica, id: NodeId) -> None:
    """Handle a restarted peer, which may have lost log entries and is no longer the leader."""
    if replica.role is Role.LEADER:
        replication.on_peer_restarted(replica, id)
    elif id == replica.leader_id:
        replica.leader_id = None
        elections.schedule_early_campaign(replica)
