"""Diagnostics for operators: logs, slow commands, latencies and error counts.

I/O layer.

    logs               structured logging and fatal error output
    repeated_warnings  rate-limited warnings
    cluster_log        logs leader and membership changes
    table_log          logs replica divergence and state machine failures
    observer           times commands and event loop iterations, for SLOWLOG, LATENCY and INFO
    slowlog            SLOWLOG
    latencies          commit latency, for RAFT.PROPOSALS and /metrics
    durations          duration histogram
    latency_events     LATENCY
    error_counts       error replies by code, for INFO
    denials            ACL LOG
    audit              audit log of administrative commands and failed logins
"""
