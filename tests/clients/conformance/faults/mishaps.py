"""What can happen to one message, and when its late copies arrive."""

from enum import Enum, auto
from typing import NamedTuple

from tests.framework.proxy import Fault, is_push


class Moment(Enum):
    """A point in a scenario at which a late message can arrive."""

    SOON = auto()
    """Right after the fault."""
    QUEUED = auto()
    """A job waits in the queue."""
    HOLDING = auto()
    """A job's work has started since the fault, so the client has retried, or has acquired again."""
    IDLE = auto()
    """All jobs are done."""
    TAKEN_OVER = auto()
    """The whole link has been frozen until the client's lock expired and another owner acquired it."""


class Mishap(NamedTuple):
    name: str
    fault: Fault
    arrives: tuple[Moment, ...] = ()
    """A delayed message arrives at the first of these moments to occur, and a copy at each of them."""

    @property
    def freezes(self) -> bool:
        return Moment.TAKEN_OVER in self.arrives

    def applies_to(self, shape: str, has_short_ttl: bool) -> bool:
        if self.freezes and not has_short_ttl:
            return False
        # A push is a reply without a command.
        return not is_push(shape) or self.fault not in (
            Fault.DELAY_COMMAND,
            Fault.CLOSE_BEFORE_COMMAND,
        )


# TCP never repeats bytes within a stream, and RESP replies have no ID by which a client could tell. A reply
# is therefore duplicated in the two ways that can occur: after `delay_reply`, the client gets a reply to both
# its command and its retry, and `duplicate` repeats a push on its own connection.
MISHAPS = (
    Mishap("drop_command", Fault.CLOSE_BEFORE_COMMAND),
    Mishap("drop_reply", Fault.CLOSE_BEFORE_REPLY),
    Mishap("delay_command", Fault.DELAY_COMMAND, (Moment.HOLDING, Moment.IDLE)),
    Mishap("delay_command_to_end", Fault.DELAY_COMMAND, (Moment.IDLE,)),
    Mishap("delay_reply", Fault.DELAY_REPLY, (Moment.HOLDING, Moment.IDLE)),
    Mishap("duplicate", Fault.DUPLICATE, (Moment.SOON, Moment.QUEUED, Moment.HOLDING, Moment.IDLE)),
    Mishap("freeze_command", Fault.DELAY_COMMAND, (Moment.TAKEN_OVER,)),
    Mishap("freeze_reply", Fault.DELAY_REPLY, (Moment.TAKEN_OVER,)),
)
