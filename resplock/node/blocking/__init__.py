"""Clients that wait for a lock or an item, and what their node logs on their behalf.

Pure. The state machine has the queues, but only a client's own node knows whether the client is still
connected and has received its reply.

    waiters.py           clients that are blocked on a lock, list or sorted set
    connection_lease.py  closing connections before the leader releases their locks
    disconnects.py       logging client disconnects
    item_reports.py      logging the delivery of items from blocking pops
"""
