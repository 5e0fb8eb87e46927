"""Read-only views of the state machine, for LOCK.GET, LOCK.LIST and metrics.

Pure.

    lock_info      the properties of one lock
    lock_list      pages of locks, with a stable cursor
    element_info   a collection key, such as a hash, presented as a lock
    plain_data     heuristics for keys that are not locks
    oldest_lock    a scan for the age of the oldest held lock
    holder_client  the user, client name and address of a holder
"""
