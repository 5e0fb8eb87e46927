"""One cluster node: connects the Raft core, the state machine (`LockTable`) and the clients.

Pure: it takes events and returns work. The runtime (`server/engine.py` or the simulator) passes on each
event:

    node.submit(client, operations)           for write commands
    node.submit_waiting(client, operation)    for a command that may block
    node.disconnect(node.client_id(serial))   when a client whose ID was used in a command disconnects
    node.submit_query(client, query)          for each read-only command
    node.submit_admin(client, request)        for an operator's request
    node.step(message)                        for each Raft message from a peer
    node.receive(peer, message)               for each `NodeMessage` from a peer
    node.link_up(peer, incarnation)           when a peer connects, and link_down when it disconnects
    node.tick(now_ms)                         when time has passed

It then runs a turn (one iteration of its event loop) with a `TurnDriver`, which calls the runtime's `TurnIO`
to send, write and reply:

    driver.propose(now_ms, unix_ms)           proposes or forwards the submitted commands
    driver.complete()                         sends, writes, starts a sync, applies and replies
    driver.on_synced()                        between turns, when a sync has completed: acknowledges
    node.core.take_early_campaign_ms()        the new delay, if any, until node.core.campaign_early()
    node.has_pending_work                     whether to run another turn immediately
    node.take_query_errors()                  internal errors of queries and dry runs, to be logged

Between turns, it does the I/O and the slow work for `node.snapshots` and `node.recovery`:

    snapshots.start(), then on_taken          write a snapshot, when `is_due` and `can_start`
    snapshots.start_send(id), then on_sent    send one, when `TurnIO.send_snapshot` is called
    snapshots.on_received(meta, table)        when a peer's snapshot that it `wants` is durable
    recovery.take_resync_recipients()         the members for `driver.send_snapshot`, which need a resync
    recovery.hasher.work(is_late)             in short slices, while `is_working`
    recovery.start_rebuild(table, index)      when `needs_rebuild`; then node.finish_rebuild
    recovery.health.unapplied_from            restore at startup what `TurnIO.persist_health` saved

Where possible, work is done once per turn rather than per command: one entry, one encoding, one sync, one
pass over the results. A command goes through `Backlog` and `Leader.propose`, stays in the `Pipeline` until
its entry is committed, and gets its result from `Applier.apply`.

Raft messages may be lost, duplicated and reordered. Between `link_up` and `link_down`, each `NodeMessage`
arrives in order and at most once.

The node and its roles:

    turn.py                  TurnDriver: the order of a turn's steps; TurnIO: the I/O that they need
    node.py                  Node: creates the other parts, routes events, and switches the state machine
    leader.py                the leader's role: proposing batches
    pacing.py                when commands move: batching, inline syncs and the write window
    forwarder.py             the follower's role: forwarding requests to the leader
    lease_renewals.py        renewing the connection lease through the leader
    applier.py               applying committed entries, and routing their outcomes
    apply_delay.py           how far a follower is behind, for its readiness
    apply_rate.py            how fast this node applies commands, for `pacing`
    snapshots.py             when to take a snapshot; sending and receiving one
    log_retention.py         delaying log compaction for lagging members
    pending_user_changes.py  ACL user changes that are logged but not yet applied
    users_file.py            submitting this node's users file
    memory_limits.py         logging the voters' memory limits
    initial_token.py         starting a new cluster's fencing tokens from the wall clock

Their parts. A package imports only the packages below it in this list:

    recovery/                consistency checks, resyncs, and skipping commands that no node can apply
    requests/                a request's path from its submission to its result
    blocking/                blocked clients, and what must be logged when they disconnect
    cluster/                 peers, membership, leader priorities and feature levels

Shared by all:

    submissions.py           a connection's numbered commands, for checking the order of replies
    batches.py               the commands of one log entry, with their clients
    replay.py                applying entries without clients; leaving out skipped commands
    messages.py              peer messages other than Raft's
    admin_requests.py        operators' requests
    clock.py                 the replicated clock, and the cluster's Unix time
    settings.py              node settings

Invariants:

- A client gets its results in request order, provided that it does not mix queries with in-flight operations.
  The connection enforces that condition.
- Entry timestamps never decrease, and only a leader's monotonic clock advances them.
- An operation is reported as failed only if it was certainly never proposed. If it may have been proposed and
  this node cannot determine the outcome in time, the result is `InDoubt`. An operation that certainly had no
  effect is resubmitted.
"""

from resplock.node.batches import Client
from resplock.node.cluster.readiness import NotReadyReason, NotReadySource
from resplock.node.node import Node
from resplock.node.settings import NodeSettings

__all__ = ["Client", "NotReadyReason", "NotReadySource", "Node", "NodeSettings"]
