"""How a node comes to belong to a cluster: by forming one, joining one, or being restored from a backup.

Changes to the members of a running cluster go through the log; see `resplock.node.cluster.membership`.

    lifecycle            connects the modules below to a running node
    identity             the node's addresses and cluster, as it presents them to peers and stores them
    bootstrap            determines which cluster a node belongs to
    formation            the rules by which empty nodes form a cluster, or find theirs (pure)
    auto_join            the rules by which listed nodes join without an operator (pure)
    verification         the check by which a restored node rules out another cluster (pure)
    rivals               the check by which a starting member waits for another cluster (pure)
    join_rounds          runs the probes for `auto_join`
    departures           runs the probes for `auto_remove` and `stop_guard`
    auto_remove          the rule by which the leader removes members that are no longer listed (pure)
    stop_guard           the rules by which a node delays its shutdown while the quorum needs it (pure)
    cluster_list         reads --cluster-file
    peer_port            the rules for choosing the peer port
    membership_conflict  detects that another cluster lists this node as a member
    provenance           persists where the cluster came from, and whether the node is verified
    restore              creates a data directory from another one, or from a snapshot
"""
