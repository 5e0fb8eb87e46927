"""What the server sends to clients other than replies.

publish        PUBLISH and SPUBLISH
liveness       CLIENT ALIVE
lock_events    keyspace notifications and lock events
leader_events  Sentinel failover notifications
pubsub         subscriptions and message delivery
monitors       MONITOR
"""
