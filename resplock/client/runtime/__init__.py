"""The two runtimes that execute the effects of `resplock.client.protocol`: one blocks, and one uses asyncio.

I/O layer.

    sync_runtime.py    the blocking runtime
    async_runtime.py   the asyncio runtime

    shared_waits.py    the connection that all waiters of a client share
    link.py            sending a command, with failover and late replies
    gate.py            limiting how many commands use or open a connection concurrently
    leases.py          a borrowed connection, its probe and its name
    connectors.py      node selection and failover
    tls.py             reusing TLS contexts and sessions
    naming.py          the default client name, PROGRAM@HOST

    platform.py        the primitives with which those modules serve both runtimes
    sync_platform.py   the primitives for threads and greenlets
    threads.py         the blocking runtime's timer and worker threads
    descriptors.py     protecting those threads from the reuse of a closed socket's descriptor
    async_platform.py  the primitives for asyncio
    cancellation.py    delivering cancellations that asyncio would lose before Python 3.12
"""
