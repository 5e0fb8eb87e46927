"""The records, indexes, caches and counters that `Store` consists of.

Pure. No component imports the store. Modules marked "derived" hold state that is not stored in snapshots.

    records.py        the immutable records of locks, holds and waiters
    lock_updates.py   the functions that derive a lock's next record
    hold_updates.py   the functions that create a hold's record, or derive its next one
    modes.py          the modes of a lock
    deadlines.py      an entry's time, and comparisons of times in which 0 means never
    hold_index.py     an index by owner and expiry, for locks with many holds
    queues.py         the wait queue of each lock (derived, except for the waiter records)
    collections.py    the elements of hashes, sets, sorted sets and lists
    blocked_pops.py   clients blocked in BLPOP and similar commands, and their pending deliveries
    pop_records.py    the records of those waits and deliveries
    sorted_slots.py   the names of each hash slot in order, for LOCK.LIST and SCAN (derived)
    token_keys.py     Redisson's token keys, oldest first (derived)
    reply_cache.py    cached replies that make REQUEST IDs idempotent
    reply_rows.py     the compact storage of those replies

    script_cache.py   the script cache, keyed by SHA1
    script_clock.py   the clock that scripts read with TIME
    libraries.py      Redis function libraries

    memory.py         the estimate of the memory that the data uses
    memory_limits.py  the record of the voters' memory limits
    backoff.py        mean hold times, and retry advice based on them
    totals.py         the cumulative counters
    rates.py          acquisitions and releases per second (derived)
"""
