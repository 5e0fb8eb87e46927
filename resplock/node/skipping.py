"""Skips a command that no node can apply, so that the cluster can apply the entries after it.

Pure, and runs on a leader that has failed to apply an entry. Every member that fails too reports its failure
(`fitness`). If any member can apply the entry, it takes over leadership and the others resync from it. Only
if none can does the leader append a SKIP entry. The skipped command's client gets an error, and all other
clients get their normal results.

Only the failing command is skipped, because its entry also contains other clients' valid commands. An entry's
results are sent together, so no client has seen any of them. It therefore does not matter if another node
fails on a different command of the same entry.

Invariant: the leader never skips a command on its own if a client may have seen its outcome. That is ruled
out if all members report that they have never applied the entry, and the membership has not changed since the
entry. Otherwise an operator must decide.

A member that did apply the command, because it was unreachable when the operator decided, detects this when
it receives the SKIP entry: see `taint`.
"""

from __future__ import annotations

from typing import final

from resplock import levels, limits
from resplock.errors import CommandError
from resplock.node.administration import SkipCommand
from resplock.node.batches import Answers
from resplock.node.fitness import Fitness
from resplock.node.membership import PendingRequest
from resplock.node.messages import Failure, TableWanted
from resplock.node.peers import Peer, Peers
from resplock.node.upgrade import Upgrade
from resplock.node.upgrade_status import listed
from resplock.operations import Done
from resplock.raft.core import RaftCore
from resplock.raft.entries import Configuration, Skipped
from resplock.types import NodeId


@final
class Skipping:
    """Decides on the leader whether to skip a command that it cannot apply."""

    __slots__ = (
        "_answers",
        "_asked_ms",
        "_core",
        "_fitness",
        "_peers",
        "_reports",
        "_requests",
        "_upgrade",
    )

    def __init__(
        self, core: RaftCore, peers: Peers, fitness: Fitness, upgrade: Upgrade, answers: Answers
    ) -> None:
        self._core = core
        self._peers = peers
        self._fitness = fitness
        self._upgrade = upgrade
        self._answers = answers
        self._reports: dict[NodeId, tuple[Peer, TableWanted]] = {}
        """Each member's last failure report, with the link on which it arrived."""
        self._asked_ms = 0
        self._requests: list[PendingRequest] = []

    def report(self, link: Peer, message: TableWanted) -> None:
        """Record a member's report of an entry that it cannot apply."""
        if message.failure is not None:
            self._reports[link.peer] = link, message

    def forget(self, id: NodeId) -> None:
        """Record that a member can apply entries again."""
        self._reports.pop(id, None)

    def ask(self, pending: PendingRequest, request: SkipCommand) -> None:
        """Handle RAFT.SKIP, with which an operator asserts that no client has seen the command's outcome."""
        refusal = self._refusal(request.index)
        if refusal:
            self._answers.append((pending.client, [CommandError(f"not skipped: {refusal}")]))
        else:
            self._requests.append(pending)

    def _refusal(self, index: int) -> str:
        """Return why an operator may not skip the command at `index`; empty if it may be skipped."""
        failure = self._fitness.failure
        if failure is None:
            return "the leader can apply all commands"
        if failure.skipped is None or not failure.skipped[0] <= index <= failure.skipped[1]:
            return str(failure)
        return self._lack() or self._possible()

    def stop(self) -> list[PendingRequest]:
        """Reset after a loss of leadership, and return the pending requests."""
        self._reports.clear()
        unanswered, self._requests = self._requests, []
        return unanswered

    def tick(self, now_ms: int) -> None:
        """Propose a SKIP entry if no member can apply the command, and the skip is safe or was requested."""
        failure, core = self._fitness.failure, self._core
        if self._requests:
            self._answer_requests()
        if failure is None or failure.skipped is None:
            return
        if core.skips.has(failure.skipped[0], core.last_index):
            return
        if core.transferee in self._failures():
            core.give_up_transfer()  # the transferee is stuck too
        if now_ms - self._asked_ms >= limits.TABLE_WANTED_EVERY_MS:
            self._asked_ms = now_ms
            self._ask_for_table(failure)
        if self._lack() or self._possible() or (self._doubt() and not self._requests):
            return
        core.propose_skip(Skipped(*failure.skipped))

    def _ask_for_table(self, failure: Failure) -> None:
        """Request a snapshot from a member that may have applied the entry but cannot become the leader,
        because it is stuck at a later entry or is a learner.
        """
        known, links = self._failures(), self._peers.links
        learners = [member.id for member in self._core.configuration.learners]
        ahead = [id for id, other in known.items() if other.first > failure.first]
        ahead.sort(key=lambda id: known[id].skipped is None)  # last: their state may be unusable
        for id in ahead or [id for id in learners if id in links and id not in known]:
            links[id].send(self._fitness.wish())
            return

    def _answer_requests(self) -> None:
        """Reply to the RAFT.SKIP requests whose skip is committed, or is no longer allowed."""
        waiting = []
        for pending in self._requests:
            assert isinstance(pending.request, SkipCommand)
            if self._core.skips.has(pending.request.index, self._core.commit_index):
                self._answers.append((pending.client, [Done()]))
            elif refusal := self._refusal(pending.request.index):
                self._answers.append((pending.client, [CommandError(f"not skipped: {refusal}")]))
            else:
                waiting.append(pending)
        self._requests = waiting

    def obstacle(self) -> str:
        """Return why the leader cannot skip the command on its own; empty if it can."""
        return self._lack() or self._possible() or self._doubt()

    @property
    def awaits_operator(self) -> bool:
        """Whether only an operator can decide to skip the command."""
        return not self._lack() and not self._possible() and bool(self._doubt())

    @property
    def has_stuck_successor(self) -> bool:
        """Whether a voter that has the whole log is stuck at a command, which it could skip as the leader."""
        known, core = self._failures(), self._core
        for peer in core.voting_peers:
            failure = known.get(peer.id)
            if failure is not None and failure.skipped is not None:
                if peer.match_index == core.last_index:
                    return True
        return False

    # --- preconditions for a skip ----------------------------------------------------------------

    def _lack(self) -> str:
        """Return why no skip is possible, even for an operator; empty if one is."""
        failure = self._fitness.failure
        if failure is not None and failure.skipped is None:
            return "the error was not caused by a command"
        if self._core.configuration.level < levels.RELEASE_0_4:
            return self._upgrade.needed("skipping a command", levels.RELEASE_0_4)
        return ""

    def _failures(self) -> dict[NodeId, Failure]:
        """Return the failures that members have reported in this term, over their current links."""
        links, term = self._peers.links, self._core.term
        return {
            id: said.failure
            for id, (link, said) in self._reports.items()
            if links.get(id) is link and said.term == term and said.failure is not None
        }

    def _possible(self) -> str:
        """Return a message listing the connected members that may still apply the entry; empty if none."""
        own, known = self._fitness.failure, self._failures()
        assert own is not None
        stuck = {
            id
            for id, other in known.items()
            if (other.first, other.left_out) >= (own.first, own.left_out)
        }
        able = [id for id in self._upgrade.peers() if id in self._peers.links and id not in stuck]
        return f"{listed(tuple(able))} may be able to apply it" if able else ""

    def _doubt(self) -> str:
        """Return why a client may have seen the command's outcome; empty if that is ruled out."""
        own, known = self._fitness.failure, self._failures()
        assert own is not None
        missing = [id for id in self._upgrade.peers() if id not in known]
        if missing:
            return f"there is no connection to {listed(tuple(missing))}, which may have applied it"
        ahead = [id for id, other in known.items() if other.first > own.first]
        if ahead:
            return f"{listed(tuple(ahead))} has applied it, and is stuck at a later entry"
        if not all(failure.is_certain for failure in (own, *known.values())):
            return "it may have been applied before a restart"
        if self._has_other_members(own.first):
            return "the membership has changed since then"
        return ""

    def _has_other_members(self, index: int) -> bool:
        """Return whether a server was added, removed or replaced since the entry at `index`."""
        former = [each for at, each in self._core.membership.steps if at <= index][-1]
        return _servers(former) != _servers(self._core.configuration)


def _servers(configuration: Configuration) -> set[tuple[NodeId, str]]:
    return {(member.id, member.uuid) for member in configuration.voters + configuration.learners}
