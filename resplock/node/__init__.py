"""One node: the consensus core, the lock table, and the clients that wait for answers.

Pure: events come in, and work comes out. The runtime (`server/`) or the simulator calls this in each turn of
its loop:

    node.submit(client, operations)           for the commands that change the table
    node.submit_waiting(client, operation)    for a command that may have to wait in a lock's queue
    node.disconnect(node.client_id(serial))   when a client that such a command has named disconnects
    node.ask(client, query)                   for each command that only reads the table
    node.administer(client, request)          for an operator's request about the cluster
    node.step(message)                        for each Raft message from a peer
    node.receive(peer, message)               for each message of this package from a peer
    node.link_up(peer, incarnation)           when a link to a peer comes up, and link_down when it breaks
    node.tick(now_ms)                         when time has passed

    node.gather(now_ms, unix_ms)              once: proposes what was submitted as one entry, or forwards it
    while node.has_ready() and not node.has_applied_enough:
        ready = node.ready()                  what must be durable before what may be sent
        ... send, write and sync, send ...
        node.advance(ready)                   applies the committed entries
    for client, results in node.take_answers(): ...
    for peer, message in node.take_messages(): ...
    for event in node.take_events(): ...      if `node.keeps_events`
    node.core.take_early_campaign_ms()        when to call node.core.campaign_early(), if that has changed
    node.busy                                 whether to have another turn at once
    node.take_recipients()                    members to which to send the newest snapshot
    node.take_replaced()                      the snapshot that has replaced this node's table
    node.digester.work(is_late)               while `is_working`, for a short time between turns
    node.rebuild(table, index)                when `needs_rebuilding`, with the table of the newest snapshot
    node.fitness.unapplied_from               to be durable before the answers leave, and given to `recall`
    node.take_faults()                        unexpected errors of queries, to be logged

Where possible, work is done once per turn rather than per command: one entry, one encoding, one synced write,
one pass over the results. A command goes through `Backlog`, `Leader.propose`, `Pipeline` until its entry is
committed, and `Node.apply`, which answers it.

Raft messages may be lost, repeated and reordered. Between link_up and link_down, the messages of this package
arrive in order, each once.

    node.py              Node: the turn, the application of entries, snapshots
    leader.py            proposing, while this node leads
    forwarder.py         asking the leader, while another node leads
    admission.py         commands that a member of an earlier release could not apply
    backlog.py           commands that are neither proposed nor forwarded yet
    batches.py           commands that become one entry
    pipeline.py          batches whose outcome is not known yet
    outcomes.py          what the log tells of forwarded batches whose leader did not answer
    senders.py           who has sent the commands of a batch
    refusals.py          tries that are refused without an entry
    reads.py             queries
    waiters.py           clients that wait in a lock's queue, or for an item of a list
    disconnects.py       clients that have disconnected
    item_reports.py      what became of items that were taken from lists for clients
    failure_detector.py  nodes whose process has ended or hangs
    peers.py             links to other servers
    messages.py          the messages between nodes
    known_users.py       changes of users that are not applied yet
    membership.py        adding, replacing and promoting servers
    upgrade.py           raising the feature level, with upgrade_status.py, which says what that waits for
    comparison.py        finding members whose tables differ
    digester.py          the digest of this node's table for that
    repairs.py           the leader's table for members whose own is wrong
    fitness.py           what a node does that cannot use its own table
    skipping.py          leaving out a command that no node can apply
    replaying.py         making a table anew that such a command has left half changed
    taint.py             detecting a table or a snapshot that contains a skipped command
    retention.py         how much of the log is kept for members that are behind
    moments.py           what members do after the same entry
    administration.py    the requests of operators
    clock.py             the replicated clock
    settings.py          the settings of a node
    counts.py            the numbers of commands by outcome
    retries.py           SET NX that may be repeated

Invariants:

- Answers to one client leave in the order of its requests, as long as it does not mix reads with operations
  that are unanswered (the connection sees to that).
- A stamp is never below the last entry's, and only a leader's monotonic clock advances it.
- A client is told that an operation has failed only if it was certainly never proposed. If it may have been
  proposed and this node cannot find out in time, the result is InDoubt. If it was certainly not, it is
  proposed again.
"""

from resplock.node.batches import Client
from resplock.node.node import Hindrance, Node
from resplock.node.settings import NodeSettings

__all__ = ["Client", "Hindrance", "Node", "NodeSettings"]
