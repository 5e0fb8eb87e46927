"""Results for commands that got no answer from the state machine.

Pure. See the package docstring for the encoding rules.
"""

import msgspec


class InDoubt(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=12):
    """The operation was proposed, and may or may not take effect."""


class NoLeader(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=13):
    """There is no leader, and the operation was definitely not proposed. `reason` gives details."""

    reason: str = "there is no leader"


class Moved(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=15):
    """A redirect (-MOVED) to the leader, whose host:port is `address`."""

    slot: int
    address: str


class Loading(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=16):
    """The node is still replaying its log after startup. The command had no effect."""
