"""State transitions that the runtime logs.

Pure. A state can begin and end between two polls, so the core records each transition when it happens. The
queue holds the newest EVENTS_MAX of them; older ones are dropped if the runtime does not read it.
"""

import enum

import msgspec

from resplock.types import Index, NodeId, Term

EVENTS_MAX = 256


class MemberKind(enum.Enum):
    """This server's membership in the active configuration."""

    VOTER = "voter"
    LEARNER = "learner"
    NON_MEMBER = "non-member"


class MembershipChanged(msgspec.Struct, frozen=True):
    """This server has started, or its `MemberKind` has changed."""

    before: MemberKind | None
    """The previous kind; None at startup."""
    after: MemberKind
    last_index: Index


class LeaderFound(msgspec.Struct, frozen=True):
    """This server was elected or began to follow a leader. Repeated if it loses and regains contact."""

    leader_id: NodeId
    term: Term


class StaleLogDetected(msgspec.Struct, frozen=True):
    """This server lacks entries that it has acknowledged, and has stopped voting."""

    last_index: Index


class CaughtUp(msgspec.Struct, frozen=True):
    """A leader has brought this server's stale log up to date, and the server votes again."""


type RaftEvent = MembershipChanged | LeaderFound | StaleLogDetected | CaughtUp
