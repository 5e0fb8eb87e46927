"""The fault schedule. A fault names roles instead of nodes, so that it applies to resplock and to Redis."""

import random
from collections.abc import Collection, Iterator
from typing import Literal, NamedTuple

PARTITIONS = ("isolate", "cut")
CONNECTION_FAULTS = ("reset", "delay")
_LABELS = {
    "power": "power off",
    "clock": "shift clock of",
    "reset": "reset connections of",
    "delay": "delay connections of",
}


class Fault(NamedTuple):
    """One fault. For Redis, the leader is the primary and a follower is a replica.

    `isolate` drops all packets between the target and the other nodes, and `cut` only those between the
    target and one other node. Clients reach all nodes during both. `power` kills the target and discards its
    unsynced writes. `clock` moves its wall clock forward, then to another offset, and finally back. `reset`
    and `delay` hit one peer connection of the target after another; see `tests.framework.peer_proxy`.
    """

    action: Literal["kill", "pause", "isolate", "cut", "power", "clock", "reset", "delay"]
    target: Literal["leader", "follower", "all"]
    duration_s: float = 4.0
    until: Literal["", "failover", "compaction"] = ""
    """What to wait for before the duration starts: a grant by the other nodes, or the compaction of the log
    entries that the target lacks."""
    overlap: Fault | None = None
    """A fault that is injected and undone at the start of this one. Roles are those before both."""

    @property
    def name(self) -> str:
        return f"{_LABELS.get(self.action, self.action)} {self.target}"

    @property
    def parts(self) -> tuple[Fault, ...]:
        """This fault, and those that overlap with it."""
        return (self, *self.overlap.parts) if self.overlap else (self,)

    def without(self, actions: Collection[str]) -> Fault | None:
        """Return the parts that have other actions, or None."""
        overlap = self.overlap and self.overlap.without(actions)
        return overlap if self.action in actions else self._replace(overlap=overlap)


DEPOSE_LEADER = Fault("isolate", "leader", 1.5, overlap=Fault("pause", "leader", 2.0, "failover"))
"""The leader resumes after a failover that it cannot learn of, and believes that it still leads. A partition
alone is not enough, because a running leader steps down about when its successor is elected."""
POWER_OFF_ALL = Fault("power", "all", 0.3)
LAGGING_FOLLOWER = Fault("kill", "follower", 0.3, "compaction", Fault("clock", "leader", 1.0))
"""The follower then needs a snapshot."""
DELAY_CONNECTIONS = Fault("delay", "leader", 8.0)

FAULTS = (
    Fault("isolate", "leader"),
    DEPOSE_LEADER,
    POWER_OFF_ALL,
    LAGGING_FOLLOWER,
    DELAY_CONNECTIONS,
    Fault("reset", "all"),
    Fault("kill", "leader"),
    Fault("pause", "leader"),
    Fault("kill", "all"),
    Fault("cut", "leader"),
    Fault("isolate", "follower", 1.0, overlap=Fault("power", "leader", 1.0)),
    Fault("clock", "all", 1.0, overlap=Fault("kill", "leader", 2.0)),
    Fault("pause", "follower"),
    Fault("isolate", "all"),
    Fault("isolate", "follower", 0.3, "compaction"),
    Fault("pause", "follower", 1.0, overlap=Fault("kill", "leader", 1.0)),
    Fault("power", "leader"),
    Fault("kill", "follower"),
)
"""The first rounds use this order, so that two rounds have the fault that each mutant needs."""
FAULTS_PER_ROUND = 4
"""Few, because each fault leaves unanswered commands, which slow down the checkers' search."""
DURATIONS_S = (0.3, 5.0)
"""From less than an election timeout to more than a Sentinel failover."""


class Plan(NamedTuple):
    """The faults of one round, and the seed of its clients. Rounds are numbered from 1."""

    number: int
    seed: int
    faults: tuple[Fault, ...]

    @property
    def actions(self) -> set[str]:
        return {part.action for each in self.faults for part in each.parts}

    def for_control(self) -> Plan:
        """Return the plan with kills instead of power losses, and without clock or connection faults.

        Redis expires keys by the wall clock, and the control is about its replication.
        """
        faults = (
            _kill_instead_of_power_loss(each).without(["clock", *CONNECTION_FAULTS])
            for each in self.faults
        )
        return self._replace(faults=tuple(filter(None, faults)))


def _kill_instead_of_power_loss(fault: Fault) -> Fault:
    action = "kill" if fault.action == "power" else fault.action
    overlap = fault.overlap and _kill_instead_of_power_loss(fault.overlap)
    return fault._replace(action=action, overlap=overlap)


def plans(seed: int, unavailable: Collection[str] = ()) -> Iterator[Plan]:
    """Yield an endless series of rounds without these actions, in which all `FAULTS` occur equally often."""
    rng = random.Random(seed)
    kinds = list(filter(None, (each.without(unavailable) for each in FAULTS)))
    pending, number = list(kinds), 0
    while True:
        while len(pending) < FAULTS_PER_ROUND:
            shuffled = rng.sample(kinds, len(kinds))
            pending += [each._replace(duration_s=rng.uniform(*DURATIONS_S)) for each in shuffled]
        number += 1
        yield Plan(number, rng.getrandbits(64), tuple(pending[:FAULTS_PER_ROUND]))
        del pending[:FAULTS_PER_ROUND]
