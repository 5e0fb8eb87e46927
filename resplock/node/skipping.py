"""Skips a command that no node can apply, so that the log goes on behind it.

Pure. This is the leader's work, when it cannot apply an entry itself. Each member that cannot either says so
(`fitness`). If any member can, it takes the lead over, and the others get its table. Only if none can, the
leader appends an entry that leaves out the command. Its client gets an error, and all others true answers.

One command is skipped and not its whole entry, which has those of other clients: they have done nothing
wrong. Nobody was told anything of the entry, because it is answered as a whole. So it does not matter if
another node stops at another command of it.

Invariant: no command is skipped whose outcome anybody may have been told. That is certain if all members say
that they have never applied the entry, and have been members since before it. Otherwise an operator has to
decide.

A member that does not follow all the same, because it was missing when the operator decided, notices when it
learns of the entry that skips the command: see `taint`.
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
    """What the leader knows of an entry that it cannot apply."""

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
        """What members have said, with the links over which they did."""
        self._asked_ms = 0
        self._requests: list[PendingRequest] = []

    def report(self, link: Peer, message: TableWanted) -> None:
        """Note what a member cannot apply."""
        if message.failure is not None:
            self._reports[link.peer] = link, message

    def forget(self, id: NodeId) -> None:
        """Note that a member can apply everything again."""
        self._reports.pop(id, None)

    def ask(self, pending: PendingRequest, request: SkipCommand) -> None:
        """Skip a command for an operator, who knows that nobody was told its outcome."""
        refusal = self._refusal(request.index)
        if refusal:
            self._answers.append((pending.client, [CommandError(f"not skipped: {refusal}")]))
        else:
            self._requests.append(pending)

    def _refusal(self, index: int) -> str:
        """Return why an operator cannot skip this command; empty if he can."""
        failure = self._fitness.failure
        if failure is None:
            return "the leader can apply all commands"
        if failure.skipped is None or not failure.skipped[0] <= index <= failure.skipped[1]:
            return str(failure)
        return self._lack() or self._possible()

    def stop(self) -> list[PendingRequest]:
        """Forget everything, because this node does not lead any more. Return the unanswered requests."""
        self._reports.clear()
        unanswered, self._requests = self._requests, []
        return unanswered

    def tick(self, now_ms: int) -> None:
        """Skip the command that no member can apply, if that is certain or an operator has said so."""
        failure, core = self._fitness.failure, self._core
        if self._requests:
            self._answer_requests()
        if failure is None or failure.skipped is None:
            return
        if core.skips.has(failure.skipped[0], core.last_index):
            return
        if core.transferee in self._failures():
            core.give_up_transfer()  # it cannot apply the entry either
        if now_ms - self._asked_ms >= limits.TABLE_WANTED_EVERY_MS:
            self._asked_ms = now_ms
            self._ask_for_table(failure)
        if self._lack() or self._possible() or (self._doubt() and not self._requests):
            return
        core.propose_skip(Skipped(*failure.skipped))

    def _ask_for_table(self, failure: Failure) -> None:
        """Ask a member for its table that has applied the entry, but cannot lead: it stands still at a later
        one, or is a learner."""
        known, links = self._failures(), self._peers.links
        learners = [member.id for member in self._core.configuration.learners]
        ahead = [id for id, other in known.items() if other.first > failure.first]
        ahead.sort(key=lambda id: known[id].skipped is None)  # those may have no usable table
        for id in ahead or [id for id in learners if id in links and id not in known]:
            links[id].send(self._fitness.wish())
            return

    def _answer_requests(self) -> None:
        """Answer the operators whose commands are skipped, or can be applied by now."""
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
        """Return what keeps the leader from skipping the command by itself; empty if nothing does."""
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

    # --- what is known of the members ------------------------------------------------------------

    def _lack(self) -> str:
        """Return why nothing can be skipped at all; empty if it can."""
        failure = self._fitness.failure
        if failure is not None and failure.skipped is None:
            return "no command is to blame"
        if self._core.configuration.level < levels.RELEASE_0_4:
            return self._upgrade.needed("skipping a command", levels.RELEASE_0_4)
        return ""

    def _failures(self) -> dict[NodeId, Failure]:
        """Return what the other members cannot apply, as far as they are connected and have said so."""
        links, term = self._peers.links, self._core.term
        return {
            id: said.failure
            for id, (link, said) in self._reports.items()
            if links.get(id) is link and said.term == term and said.failure is not None
        }

    def _possible(self) -> str:
        """Return which members may still apply the entry; empty if none can."""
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
        """Return why somebody may have been told the outcome of the command; empty if nobody was."""
        own, known = self._fitness.failure, self._failures()
        assert own is not None
        missing = [id for id in self._upgrade.peers() if id not in known]
        if missing:
            return f"there is no connection to {listed(tuple(missing))}, which may have applied it"
        ahead = [id for id, other in known.items() if other.first > own.first]
        if ahead:
            return f"{listed(tuple(ahead))} has applied it, and stands still at a later one"
        if not all(failure.is_certain for failure in (own, *known.values())):
            return "it may have been applied before a restart"
        if self._has_other_members(own.first):
            return "the members have changed since"
        return ""

    def _has_other_members(self, index: int) -> bool:
        """Return whether a server was added, removed or replaced since the entry at `index`."""
        former = [each for at, each in self._core.membership.steps if at <= index][-1]
        return _servers(former) != _servers(self._core.configuration)


def _servers(configuration: Configuration) -> set[tuple[NodeId, str]]:
    return {(member.id, member.uuid) for member in configuration.voters + configuration.learners}
