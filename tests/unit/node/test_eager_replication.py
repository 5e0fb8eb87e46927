"""A blocked WAIT makes the leader send entries to all followers, instead of only to a quorum."""

from resplock import limits
from tests.unit.node.servers import Caller, Trio, acquire, led_by_n1


def copies(trio: Trio) -> int:
    """Return how many followers get the leader's whole log without a tick."""
    trio.settle()
    core = trio["n1"].node.core
    return sum(peer.match_index == core.last_index for peer in core.status().peers)


def copies_of_write(trio: Trio, key: str) -> int:
    trio["n1"].node.submit(Caller(), [acquire(key)])
    return copies(trio)


def test_wait_suspends_deferred_replication_for_a_while() -> None:
    trio = led_by_n1()
    copies_of_write(trio, "first")
    trio.pass_time(500)  # a tick chooses the eager follower
    assert copies_of_write(trio, "deferred") == 1
    trio["n1"].node.pacing.replicate_eagerly()
    assert copies(trio) == 2
    assert copies_of_write(trio, "eager") == 2
    trio.pass_time(limits.EAGER_REPLICATION_MS + 500)
    assert copies_of_write(trio, "deferred again") == 1
