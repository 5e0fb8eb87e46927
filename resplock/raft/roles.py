"""Server roles and their legal transitions (Raft paper, figure 4; thesis 4.2.1, 9.6).

Pure.

               times out            pre-vote won          election won
    FOLLOWER ------------> PRE_CANDIDATE ------> CANDIDATE ------> LEADER
       ^  ^                  |   ^                 |  |              |
       |  +------------------+   +-----------------+  |              |
       |    loses, or finds leader  times out again   |              |
       +----------------------------------------------+--------------+
       |                  discovers a leader or a higher term
       v
    LEARNER: a server that is neither a voter in the active configuration nor the leader
"""

import enum


class Role(enum.Enum):
    FOLLOWER = "follower"
    PRE_CANDIDATE = "pre-candidate"
    """Runs a pre-vote, without incrementing its term."""
    CANDIDATE = "candidate"
    LEADER = "leader"
    LEARNER = "learner"
    """Receives the log but never campaigns. Also the role of a server outside the configuration: one that is
    new, was removed, or had its data directory wiped.
    """

    @property
    def display_name(self) -> str:
        """The role's name in RAFT.STATUS, which shows a pre-candidate as a candidate."""
        return Role.CANDIDATE.value if self is Role.PRE_CANDIDATE else self.value


LEGAL_TRANSITIONS: dict[Role, frozenset[Role]] = {
    Role.FOLLOWER: frozenset({Role.PRE_CANDIDATE, Role.CANDIDATE, Role.LEARNER}),
    Role.PRE_CANDIDATE: frozenset({Role.FOLLOWER, Role.CANDIDATE, Role.LEARNER}),
    Role.CANDIDATE: frozenset({Role.FOLLOWER, Role.PRE_CANDIDATE, Role.LEADER, Role.LEARNER}),
    Role.LEADER: frozenset({Role.FOLLOWER, Role.LEARNER}),
    Role.LEARNER: frozenset({Role.FOLLOWER}),
}
"""The roles that may follow each role. Staying in a role is always legal."""


def may_become(old: Role, new: Role) -> bool:
    """Return whether the transition from `old` to `new` is legal."""
    return new is old or new in LEGAL_TRANSITIONS[old]
