"""Client connections and the per-client state that this node keeps.

I/O layer. A module imports only the modules below it in this list:

    acl_changes           applies ACL changes to open connections
    registry              all connections: admission, timeouts, memory limit
    dispatch              routes a command to the log, the read path or a local handler
    transaction_commands  MULTI, EXEC and WATCH
    feature_gate          rejects commands above the cluster's feature level
    busy_key              RESTORE with an invalid payload
    flush                 incremental FLUSHDB and FLUSHALL
    slow_queue            throttles the expensive commands of all clients
    listing               CLIENT LIST lines
    connection            one connection: parsing, command order, backpressure
    lifecycle             connection states
    fast_path             fast path that bypasses the dispatcher
    transaction           commands queued since MULTI
    output                reply encoding and buffering
    attachments           holds and queue entries that end with their connection
    registry_interface    the registry's interface to a connection
    startup_gate          restricts clients until a restarted node has the current ACL users
    auth                  ACL users and authentication
    access                per-user permission and limit checks
    binders               binder lookup for the fast path
    user_quotas           per-user quotas on locks and waiters
    rate_limit            per-second rate limiter

    publish               PUBLISH and SPUBLISH
    liveness              CLIENT ALIVE
    lock_events           keyspace notifications and lock events
    leader_events         Sentinel failover notifications
    pubsub                subscriptions and message delivery
    monitors              MONITOR
    traffic               network byte counters
    pause                 CLIENT PAUSE
    turn_budget           the time that all clients share per event loop iteration
    listener              listening sockets
"""
