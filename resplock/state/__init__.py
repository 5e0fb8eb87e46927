"""The replicated lock table: a deterministic state machine.

Pure. `table.LockTable.apply` is the only way to change it, and `queries` the only way to read it.

    table.py          apply: operations in, answers out; operations on plain locks
    ledger.py         the contents of the table, and the changes that keep them consistent
    records.py        the frozen records that snapshots keep
    hold_index.py     the holds of a lock that has many, indexed by owner and end time
    collections.py    the elements of hashes, sets, sorted sets and lists

    grants.py         whether a lock can be granted, why not, and the resulting hold
    acquire.py        acquiring a lock, waiting in its queue, and giving the place up
    handover.py       the ends of queue places, and the grant to the next waiter
    releases.py       the ends of holds: release, expiry, operators, connections
    disconnects.py    clients that disconnect, and grants that could not be delivered
    deadlocks.py      the cycle that a wait would close
    item_waits.py     clients that wait for elements, and elements on their way to clients

    redis/            Redis's commands: strings, keys, scripts, transactions
    views/            LOCK.GET and LOCK.LIST

    slotmap.py        a dict by hash slot that can be frozen without a pause
    sorted_slots.py   the names of very full slots, sorted without a pause
    queues.py         the queue of each lock                    (the places are records, the rest is derived)
    timers.py         the next expiry of every lock and place   (derived)
    groups.py         the locks of each owner or client         (derived)
    sharing.py        one object for equal integers and owners of many locks
    requests.py       answers to REQUEST ids
    script_cache.py   the known scripts, by SHA1
    script_clock.py   the clock of TIME
    undo.py           what a script or a transaction has changed, should it reach a limit
    libraries.py      the loaded libraries of functions
    users.py          the users, and their permissions in scripts
    backoff.py        mean hold times, and advice from them
    rates.py          acquisitions and releases per second      (derived)

    queries.py        answers to all queries
    dry_run.py        runs a try without changing the table, to refuse it without a log entry
    snapshots.py      the table as chunks of bytes, and back
    chunks.py         what these chunks hold
    digests.py        whether replicas hold the same
    frozen_table.py   the table at one moment, for both
    differences.py    the keys that differ between two tables

Rules for everything here: no clock, no randomness, no floats, no hash() or id(), no iteration over an
unsorted set. Every limit that `apply` reads is a constant of the format (see `resplock.limits`).
"""
