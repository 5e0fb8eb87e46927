"""Measure one hot lock with real lock clients, over TLS and with a password.

`make bench-contention` runs this benchmark. It needs Go, and for Redisson, a JDK and Maven.

    resplock    the Go SDK, on three nodes
    etcd        concurrency.Mutex, on three nodes; only with --etcd
    redis-py    its Lock, on one Redis with `appendfsync always`
    Redisson    its RLock, on the same Redis

Each waiter has a client of its own with default settings, like a separate process, and the waiters are
spread over all nodes. A waiter acquires the lock, releases it immediately, and starts again.

A handoff is a grant to another waiter than the previous holder. Fairness is Jain's index of the grants per
waiter: 1 if all get the same number, and 1/N if one of N waiters gets all of them.
"""
