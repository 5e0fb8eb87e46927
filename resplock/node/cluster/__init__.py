"""A node's view of the other members, and the leader's policies for changing the cluster.

Pure. These modules decide which changes to ask of Raft; `resplock.raft` makes the changes safe.

    peers.py             links to peers, and their forwarded requests
    failure_detector.py  detecting nodes that have exited or hang
    reachability.py      which followers can reach each other
    readiness.py         the reasons why this node must not serve
    membership.py        adding, replacing and promoting members
    removal_guard.py     keeping a quorum of consistent voters
    disk_latency.py      how long each node's syncs take, and which disk is much slower than the others
    disk_stall.py        stepping aside while a sync is overdue
    leader_priority.py   moving leadership to the voter with the highest priority, and away from a slow disk
    upgrade.py           raising the feature level; upgrade_status.py reports its progress
    admission.py         rejecting commands that an older member could not apply
"""
