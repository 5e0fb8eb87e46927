"""Consensus: one log that a majority of the servers agree on.

Pure. The runtime has the bytes, sockets, disks and clocks. There may be other runtimes: the simulator and the
tests drive the same core in memory. The core does not know what the commands in the log mean.

The interface:

    core                 RaftCore, with tick, step, propose, ready, advance
    ready                what the runtime must do, and in which order
    storage              what the core reads back from the runtime
    entries              the parts of the log
    messages             the messages between servers
    log_reports          what they tell each other when they connect
    events               state transitions for the runtime to log

The rules, one module for each topic:

    roles                follower, pre-candidate, candidate, leader, learner, and the steps between them
    replica              the state of one server; roles, terms and the configuration change only here
    elections            campaigning and voting                     thesis 3.4, 3.6, 4.2.3, 9.6
    replication          the leader: appends, acknowledgements, commit    thesis 3.5, 3.6.2, 6.2, 10.2.1
    follower             the follower: appends, commit              thesis 3.5
    progress             what the leader knows of one follower
    proposals            what a leader appends
    reads                reads without a log entry                  thesis 6.4
    lease                reads without a round                      thesis 6.4.1
    leadership_transfer  transferring the leadership                thesis 3.10
    recollection         an old copy of the disk            marks that others remember
    links                reactions to broken links                  early pre-vote
    membership           the configuration in effect                thesis 4.1
    configurations       which configuration may follow which       thesis 4.1, 4.2
    skips                commands that are left out
    snapshots            adopting a snapshot, compacting the log    thesis 5
    snapshot_transfer    sending the file of a snapshot in chunks
    log                  the newest entries in memory, the older ones on disk
    config               settings and bounds
    status               the state for RAFT.STATUS

"The thesis" is Ongaro, Consensus: Bridging Theory and Practice (2014); "the paper" is Ongaro and
Ousterhout, In Search of an Understandable Consensus Algorithm, extended version.

Every entry is a batch of commands, and the index counts commands. An entry is never split or merged, so every
index that matters is the last one of an entry, and the proofs hold if "entry" is read for "index".
"""
