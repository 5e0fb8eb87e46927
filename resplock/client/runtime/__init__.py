"""The two runtimes that execute the effects of `resplock.client.protocol`: one blocks, and one uses asyncio.

Locks use two pipelined connections of their own per redis-py pool: one for commands, and one for waits and
loss notifications. redis-py opens each connection, and a driver then reads and writes its socket.

    sync_runtime.py    running rules in threads
    async_runtime.py   running rules in tasks
    clients.py         the base of both runtimes: executing effects, and finding and closing a session
    pool_checks.py     rejecting calls after SELECT or AUTH on a pooled connection

Shared by both runtimes, without I/O:

    session.py         sending a command or a wait, with timeouts and late replies
    calls.py           a command's replies, and queues of callers
    pushes.py          receiving push messages
    connections.py     which connections to open, use and close
    leader.py          moving the command connection to the leader
    nodes.py           which node to connect to
    pipeline.py        one connection's queue of requests, and its heartbeats
    resp.py            encoding commands and parsing replies

I/O:

    driver.py          the interface of the two drivers
    sync_driver.py     sockets, for threads and greenlets
    sync_tasks.py      running renewals and polls in the timer thread
    async_driver.py    transports, for asyncio
    threads.py         the timer thread, and starting the others
    dialing.py         opening a connection with redis-py
    checkouts.py       asking a pooled connection, for `pool_checks`
    pools.py           the private state of redis-py's pools
    cluster_pools.py   finding a node's pool in a RedisCluster
    hooks.py           detecting overrides of redis-py's methods, and wrapping them
    tls.py             reusing TLS contexts and sessions
    forks.py           keeping forks from overlapping TLS handshakes
    naming.py          the default client name, PROGRAM@HOST
"""
