"""The records of blocked pops and pending deliveries, as snapshots store them.

Pure. They are separate from `blocked_pops`, because a module that defines a struct is not compiled.
"""

import msgspec

from resplock.operations import (
    BlockingPop,
    BlockingPopResult,
    ClientId,
    Popped,
    PoppedItems,
)
from resplock.state.components.collections import ELEMENT_BYTES
from resplock.state.components.memory import (
    LIST_ITEM_OVERHEAD,
    SCORED_ELEMENT_OVERHEAD,
    wait_bytes,
)
from resplock.types import LockName, Natural

_ITEM_BYTES = LIST_ITEM_OVERHEAD + ELEMENT_BYTES
_MEMBER_BYTES = SCORED_ELEMENT_OVERHEAD + ELEMENT_BYTES + 8  # 8 for the score


class BlockedPop(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """A blocked pop. `ticket` is the log index of its command, and `deadline_ms` is 0 for no timeout."""

    ticket: Natural
    client: ClientId
    operation: BlockingPop
    deadline_ms: Natural

    @property
    def memory_bytes(self) -> int:
        """The wait's estimated size; see `memory`."""
        return wait_bytes(self.operation.names)


class Delivery(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """An item that was popped for a client but may not have reached it yet. `popped` is as in
    `BlockingPopResult`.

    - `expires_ms`: when the source key would have expired; 0 for never.
    - `is_claimed`: the client's node may have delivered the item, so only that node can return it to the key.
    """

    ticket: Natural
    client: ClientId
    name: LockName
    item: bytes
    from_front: bool
    expires_ms: Natural
    is_claimed: bool
    popped: Popped | None = None

    @property
    def result(self) -> BlockingPopResult:
        """The reply for the client."""
        return BlockingPopResult(self.name, self.item, self.ticket, self.popped)

    @property
    def memory_bytes(self) -> int:
        """The delivery's estimated size, which covers the key that it may return to; see `memory`."""
        size, popped = wait_bytes((self.name,)) + len(self.item), self.popped
        if isinstance(popped, PoppedItems):
            size += sum([_ITEM_BYTES + len(item) for item in popped.items])
        elif popped is not None:
            size += sum([_MEMBER_BYTES + len(member) for member, _ in popped.pairs])
        return size
