"""The compatibility path: locks borrow the pool's connections where their own would behave differently.

SELECT and AUTH change one pooled connection, and redis-py records neither the database nor the password. An
override of `get_connection` may change any connection, depending on its caller. The locks' own connections
cannot reproduce that, and would lock in another database or as another user. A full pool also lends its
connections while the server accepts no further one.

Where the database or the user differs, waiters borrow too. After SELECT or AUTH, they do not reconnect to
check a silent node, which would undo that command. With a credential provider, they ignore AUTH. In another
database, only renewals detect a loss. Without CLIENT INFO, a waiter cannot confirm its database while the
lock has no holder: it borrows for 4 seconds, and then joins the end of the queue. If an override still
connects to a failed node, held locks survive, but new acquires fail.

    routing.py       choosing between the own and a pooled connection
    comparison.py    finding out how the two differ
    sending.py       sending a command on a pooled connection
    observation.py   noticing when the application changes or opens a pooled connection
    notices.py       logging why a pool is borrowed from
    copies.py        a node's pool, which for a fallback node may be a copy
    lender.py        what is known about one pool
    pools.py         the private state of redis-py's pools

The rest of the client uses only the names below, and only to set up a pool and its sessions.
"""

from resplock.client.runtime.borrowing.copies import detach_inherited_streams
from resplock.client.runtime.borrowing.lender import Lender
from resplock.client.runtime.borrowing.observation import observe_client, observe_pool
from resplock.client.runtime.borrowing.routing import BorrowingSession

__all__ = [
    "BorrowingSession",
    "Lender",
    "detach_inherited_streams",
    "observe_client",
    "observe_pool",
]
