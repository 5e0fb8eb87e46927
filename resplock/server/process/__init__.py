"""The server process itself: its memory, its tasks, and when it must exit.

I/O layer.

    heap          garbage collector and allocator settings; loading and freeing copies of the state
    memory_limit  the default for maxmemory, and warnings about the limit
    tasks         reports failed tasks, and makes calls in threads safe to cancel
    assertions    exits the process if an assertion fails
    watchdog      exits the process if the event loop hangs
    systemd       extends systemd's stop timeout
"""
