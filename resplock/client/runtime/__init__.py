"""The two runtimes that execute the effects of `resplock.client.protocol`: one blocks, and one uses asyncio.

I/O layer.

    sync_runtime.py   the blocking runtime
    threads.py        the blocking runtime's timer and worker threads
    async_runtime.py  the asyncio runtime
    cancellation.py   delivering cancellations that asyncio would lose before Python 3.12
    connectors.py     node selection and failover
    congestion.py     pacing a burst of commands that need more connections than there are
    naming.py         the default client name, PROGRAM@HOST
"""
