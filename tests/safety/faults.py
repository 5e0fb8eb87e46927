"""The fault schedule. A fault names roles instead of nodes, so that it applies to resplock and to Redis."""

from __future__ import annotations

import random
from collections.abc import Iterator
from typing import Literal, NamedTuple


class Fault(NamedTuple):
    """One fault. For Redis, the leader is the primary and a follower is a replica.

    `isolate` drops all packets between the target and the other nodes, and `cut` only those between the
    target and one other node. Clients reach all nodes during both.
    """

    action: Literal["kill", "pause", "isolate", "cut"]
    target: Literal["leader", "follower", "all"]
    duration_s: float = 4.0

    @property
    def is_partition(self) -> bool:
        return self.action in ("isolate", "cut")

    @property
    def name(self) -> str:
        return f"{self.action} {self.target}"


FAULTS = (
    Fault("isolate", "leader"),
    Fault("kill", "leader"),
    Fault("pause", "leader"),
    Fault("kill", "all"),
    Fault("cut", "leader"),
    Fault("kill", "follower"),
    Fault("isolate", "follower"),
    Fault("pause", "follower"),
    Fault("isolate", "all"),
)
"""The first rounds use this order, so that even the shortest run loses its leader in every way."""
FAULTS_PER_ROUND = 3
"""Few, because each fault leaves unanswered commands, and the checkers' search is exponential in those."""
DURATIONS_S = (0.3, 5.0)
"""From less than an election timeout to more than a Sentinel failover."""


class Plan(NamedTuple):
    """The faults of one round, and the seed of its clients. Rounds are numbered from 1."""

    number: int
    seed: int
    faults: tuple[Fault, ...]


def plans(seed: int, *, has_partitions: bool) -> Iterator[Plan]:
    """Yield an endless series of rounds, in which all faults occur equally often."""
    rng = random.Random(seed)
    kinds = [each for each in FAULTS if has_partitions or not each.is_partition]
    pending, number = list(kinds), 0
    while True:
        while len(pending) < FAULTS_PER_ROUND:
            shuffled = rng.sample(kinds, len(kinds))
            pending += [each._replace(duration_s=rng.uniform(*DURATIONS_S)) for each in shuffled]
        number += 1
        yield Plan(number, rng.getrandbits(64), tuple(pending[:FAULTS_PER_ROUND]))
        del pending[:FAULTS_PER_ROUND]
