"""The replicated state machine: locks, wait queues, Redis keys, scripts and users.

Pure and deterministic. All writes go through `table.LockTable.apply`, and all reads through `queries`.

    snapshots/   encoding, restoring and comparing the whole state
    dry_run.py   read-only execution, to reject an acquire without a log entry
    table.py     `apply`: dispatches operations, with fast paths for plain locks
    oom.py       enforcement of the memory limit
    large_writes.py  the part of that limit that bulk data may not use
    quota.py     enforcement of `max-locks` for scripts and transactions
    removals.py  what a script or transaction has removed, to recognize an unlock at those limits
    queries.py   evaluation of all queries
    redis/       Redis commands: strings, keys, collections, scripts, transactions
    views/       LOCK.GET and LOCK.LIST
    locks/       the rules for acquiring, waiting for, renewing and releasing a lock
    legacy/      the rules of earlier releases, which the flags in legacy_rules.py select
    store.py     the stored state, and the mutations that keep its indexes consistent
    undo.py      the undo log for scripts and transactions that exceed a limit
    users.py     ACL users, and their permissions in scripts
    journal/     the observer that feeds the lock history
    components/  the records, indexes, caches and counters that the store consists of
    containers/  general-purpose data structures

Code in this package must not use clocks, randomness, floats, hash() or id(), and must not iterate over an
unsorted set. Every limit that `apply` reads is a constant of the log format (see `limits.replicated`).
"""
