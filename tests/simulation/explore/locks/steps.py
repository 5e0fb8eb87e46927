"""The steps of the state machine's search, and the alphabets that they form."""

import enum
from typing import Any, NamedTuple


class Action(enum.Enum):
    SEND = "sends a command, a transaction or a script"
    RETRY = "repeats its oldest unanswered request"
    ABANDON = "gives up its oldest unanswered acquire, and sends a cancellation, which is delayed"
    REUSE = "sends another command with the ID of its oldest unanswered request"
    SWITCH = "switches to its other connection, and leaves this one open"
    CLOSE = "closes its connection; the cluster learns of that later"
    ARRIVE = "the next command of a backlog reaches the log"
    NODE_GONE = (
        "the leader reports the stalled node of a backlog as gone; the backlog still arrives"
    )
    TICK = "time passes"
    LAG = (
        "time passes, but until the next tick, other keys use up every entry's budget for expiries"
    )
    MEMORY = "the memory limit is reached, or lifted"
    BACKUP = "an operator takes a backup"
    RESTORE = "an operator restores the backup"


class Fate(enum.Enum):
    """What becomes of a command. Unless it is answered, the client closes the connection."""

    ANSWERED = ""
    REPLY_LOST = "the reply is lost"
    STALLED = "stalled in a node"


class Script(NamedTuple):
    """A Lua script that gets the owner as its argument, and touches no key that another owner holds."""

    source: str
    keys: tuple[str, ...]
    means: tuple[tuple[str, Any], ...]
    """The commands and replies that a result of 1 is equivalent to."""
    database: int | None = None
    """The database of its caller, if it is not the alphabet's."""


class Step(NamedTuple):
    action: Action
    owner: str = ""
    commands: tuple[str, ...] = ()
    """Several form a transaction. `$owner` is the owner, `$request` a new ID, `$previous` the transaction's
    latest ID, and `$sequence` a rising number. `$x` or `$y` is the latest token that the owner has for that
    key; without one, the step is not possible."""
    fate: Fate = Fate.ANSWERED
    script: Script | None = None
    number: int = 0
    """The position of a backlog, or a duration in milliseconds."""


class Alphabet(NamedTuple):
    name: str
    steps: tuple[Step, ...]
    database: int = 0
