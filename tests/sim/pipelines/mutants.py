"""The controls: bugs of 0.7.0, each with the rule that it violates and a seed that detects it.

If a change outdates a seed, list others with `python -m tests.sim.pipelines --mutant NAME --start 1`.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from resplock.node.cluster.failure_detector import FailureDetector
from resplock.node.forwarder import Forwarder
from resplock.node.requests import backlog, forwarded_outcomes
from resplock.server.clients import scheduler
from resplock.server.peers.links import Link
from tests.framework.mutation import Registry
from tests.sim.mutants.mutation import Mutation, Patch, edit_source

MUTANTS = Registry()


def mutant(rule: str, seed: int) -> Callable[[Mutation], Mutation]:
    return partial(MUTANTS.add, rule=rule, seed=seed)


@mutant("pitfall 35", seed=2)
def frames_of_second_session_are_delivered(patch: Patch) -> None:
    """A receiver takes an abandoned session for the peer's next one."""
    edit_source(patch, Link.start_receiving, "if self.receiving is not None:", "if False:")


@mutant("pitfall 35", seed=17)
def dial_outlives_its_link(patch: Patch) -> None:
    """Old frames arrive behind a delayed handshake reply."""
    patch.setattr(Link, "_may_be_abandoned", lambda link, session: False)


@mutant("pitfall 36", seed=3)
def handshake_proves_restart(patch: Patch) -> None:
    """The late handshake of a dead process makes its successor count as exited."""
    edit_source(patch, FailureDetector.on_restart, "self.replaced[node]", "self._exited[node]")


@mutant("pitfall 36", seed=22624586)
def dial_outlives_its_acceptor(patch: Patch) -> None:
    """A dead process's acknowledgment arrives behind its delayed handshake reply."""
    edit_source(patch, Link.session_up, "self._dial_at_link_up", "0")


@mutant("H12", seed=1)
def command_overtakes_wait(patch: Patch) -> None:
    """A connection runs later commands while its waits are in flight."""
    patch.setattr(scheduler, "may_follow_wait", lambda command, argv: True)


@mutant("H12", seed=14)
def lost_wait_is_resubmitted_after_later_one(patch: Patch) -> None:
    """The waits of one connection count as unrelated clients."""
    patch.setattr(forwarded_outcomes, "wait_group_of", lambda client: None)


@mutant("H13", seed=1)
def lost_batch_waits_for_timeout(patch: Patch) -> None:
    """After a broken link, a follower sends nothing that would reveal a lost batch."""
    patch.setattr(Forwarder, "_reveal_losses", lambda forwarder, leader: None)


@mutant("H9", seed=7)
def transaction_is_resubmitted_after_disconnect(patch: Patch) -> None:
    """The check for disconnected clients ignores the steps of a transaction."""
    patch.setattr(backlog, "Exec", ())
