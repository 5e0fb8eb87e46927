"""Raft consensus: a log that is replicated to a quorum of servers.

Pure. The *runtime* (the server, the simulator or a test) owns the sockets, disks and clocks, and drives the
core. Commands are opaque bytes to the core.

Interface:

    core         RaftCore: tick, step, propose, ready, advance
    ready        the work that the runtime must do, and its order
    storage      the core's read-only view of stable storage
    entries      log entries, hard state, configurations, snapshot metadata
    messages     Raft messages
    codec        their encoding
    log_reports  the log positions that servers exchange when they connect
    events       state transitions for the runtime to log

Implementation:

    roles                server roles and their legal transitions
    replica              one server's state; term, role and configuration changes
    elections            campaigning and voting                        thesis 3.4, 3.6, 4.2.3, 9.6
    replication          leader side: appends, replies, commit         thesis 3.5, 3.6.2, 6.2, 10.2.1
    follower             follower side: appends, commit                thesis 3.5
    progress             per-follower progress and flow control
    proposals            appending new entries on the leader
    reads                linearizable reads with ReadIndex             thesis 6.4
    lease                lease-based reads                             thesis 6.4.1
    leadership_transfer  leadership transfer                           thesis 3.10
    stale_disk           stale disk detection
    links                connection changes and early elections
    membership           the active configuration                      thesis 4.1
    configurations       building and validating membership changes    thesis 4.1, 4.2
    skips                commands that are skipped because no node could apply them
    snapshots            snapshot installation and log compaction      thesis 5
    snapshot_transfer    chunked, resumable transfer of snapshot files
    log                  the log: recent entries in memory, older entries on disk
    config               settings and limits
    status               the data for RAFT.STATUS

"Thesis" cites Ongaro, Consensus: Bridging Theory and Practice (2014). "Raft paper" cites Ongaro and
Ousterhout, In Search of an Understandable Consensus Algorithm (extended version).

Unlike in the paper, an entry is a batch of commands, and log indexes count commands. Entries are never split
or merged, so every index that the protocol compares is the last index of an entry, and Raft's proofs still
hold with "entry" in place of "index".
"""
