"""The rules for acquiring, waiting for, renewing and releasing a lock.

Pure. These modules have no state of their own, and modify the store only through its methods.

    acquire.py       acquiring a lock, joining its queue, and canceling a wait
    requests.py      the REQUEST option, which makes an acquire or a release safe to repeat
    renewals.py      LOCK.RENEW and LOCK.KEEPALIVE
    cancellation.py  canceling an acquire by its REQUEST ID
    authorization.py permissions for the keys that a command affects without naming them
    releases.py      ending holds: release, expiry, LOCK.BREAK and disconnect
    disconnects.py   cleanup after disconnected clients and undelivered grants
    handoffs.py      ending waits, and granting a lock to the next waiter
    grants.py        compatibility rules, rejection details, and the creation of holds
    ties.py          the connections that an ONCLOSE RELEASE hold is tied to
    deadlocks.py     deadlock detection in the wait-for graph
"""
