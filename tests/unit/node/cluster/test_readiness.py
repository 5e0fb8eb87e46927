"""Each source has its own reason why a node is not ready."""

from itertools import permutations

from resplock.node import NotReadyReason, NotReadySource
from resplock.node.cluster.readiness import Readiness

PRECEDENCE = ["DATA_DIRECTORY", "CLAIM", "FORMATION", "RIVAL", "VERIFICATION"]


def test_reason_with_highest_precedence_is_reported_in_any_order() -> None:
    for order in permutations(NotReadySource):
        readiness, active = Readiness(), set[str]()
        for source in order * 2:  # set all reasons, and then clear them
            active ^= {source.name}
            reason = NotReadyReason(source.name, "", "") if source.name in active else None
            readiness.set(source, reason)
            expected = min(active, key=PRECEDENCE.index, default=None)
            assert (readiness.reason and readiness.reason.state) == expected
