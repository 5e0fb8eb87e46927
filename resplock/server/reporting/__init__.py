"""Diagnostics for operators: logs, slow commands, latencies and error counts.

I/O layer.

    logs                structured logging and fatal error output
    throttled_warnings  rate-limited warnings
    cluster_log         logs leader and membership changes
    long_syncs          logs and counts the syncs that block the node for long
    observer            times commands and event loop iterations, for SLOWLOG, LATENCY and INFO
    slowlog             SLOWLOG
    commit_latency      commit latency, for RAFT.PROPOSALS and /metrics
    histogram           duration histogram
    latency_events      LATENCY
    error_counts        error replies by code, for INFO
    unsupported_log     logs unsupported commands and scripts
    acl_log             ACL LOG
    audit               audit log of administrative commands and failed logins
    audited_commands    the commands that it records
"""
