"""Read-only views of the state machine, for LOCK.GET and LOCK.LIST.

Pure.

    lock_info      the properties of one lock
    lock_list      pages of locks, with a stable cursor
    element_info   a collection key, such as a hash, presented as a lock
    plain_data     heuristics for keys that are not locks
    holder_client  the user, client name and address of a holder
"""
