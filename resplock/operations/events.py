"""The side outputs of applying an entry: wait completions, and events for subscribers.

Pure. These types are never stored.
"""

import msgspec

from resplock.operations.common import ClientId
from resplock.operations.transactions import Answer
from resplock.types import LockName


class WaitEnded(msgspec.Struct, frozen=True, gc=False):
    """The completion of a wait. Every `Blocked(ticket)` answer is followed by exactly one.

    The client's node sends `outcome` to `client`. `names`, `owner` and `request` repeat the request. A
    `BlockingPop` that succeeds immediately also produces a `WaitEnded`, in addition to its answer.
    """

    ticket: int
    client: ClientId | None
    outcome: Answer
    names: tuple[LockName, ...]
    owner: bytes
    request: bytes


class ItemOffered(msgspec.Struct, frozen=True, gc=False):
    """An item was popped for a blocked client. The client's node claims it with `ReportDeliveries`."""

    ticket: int
    client: ClientId


class LockEvent(msgspec.Struct, frozen=True, gc=False):
    """A lock event for subscribers.

    `kind` is acquired, released, expired, renewed, broken, deleted, queued, cancelled, or del (the key no
    longer exists). It can also be Redis's event for a command, such as set. `version` is the hold's fencing
    token, or 0 without a hold. `reason` depends on the kind:

    - broken: the operator's REASON.
    - cancelled: timeout, cancelled, disconnected, unblocked, replaced or deadlock.
    - released: empty (by the owner), disconnected (ONCLOSE), or unclaimed (no client returned to claim the
      grant, or its request was canceled).
    - deleted: empty, or replaced (the key was overwritten).
    """

    kind: str
    name: LockName
    owner: bytes
    version: int
    reason: bytes = b""
