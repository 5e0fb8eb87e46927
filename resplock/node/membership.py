"""Drives membership changes, both those that operators request and automatic ones.

Pure, and runs on the leader. It makes one change at a time, as the core requires (Raft thesis, section 4.1),
in this order of priority:

- Operator requests, in order. Each gets its reply once it is committed.
- A server whose data directory was wiped (a known ID with a new UUID) replaces the old member as a learner.
  The old member may have voted and acknowledged entries, so it never counts again. A server that has moved
  gets its addresses updated.
- A learner that has caught up is promoted.
- The feature level is raised once all members support a newer one (see `upgrade`).

Requests are idempotent, so after a leader change they are resubmitted to the new leader. The old leader
replies to those that are already committed, because it may have removed itself and never hear from another
leader.
"""

from __future__ import annotations

from collections import deque
from typing import assert_never, final

from resplock.errors import CommandError
from resplock.limits import MEMBERSHIP_CHANGE_MS_MAX
from resplock.node.administration import (
    AddServer,
    CompareTables,
    RaiseLevel,
    RemoveServer,
    Request,
    SkipCommand,
    Transfer,
)
from resplock.node.batches import Answers, Client
from resplock.node.upgrade import Upgrade
from resplock.operations import Done
from resplock.raft import configurations
from resplock.raft.configurations import ChangeRefusal
from resplock.raft.core import RaftCore
from resplock.raft.entries import Configuration, Entry, Member
from resplock.types import NodeId

_PATIENT = frozenset(
    {
        ChangeRefusal.NOT_LEADER,
        ChangeRefusal.TERM_NOT_COMMITTED,
        ChangeRefusal.CHANGE_IN_FLIGHT,
        ChangeRefusal.NOT_CAUGHT_UP,
        ChangeRefusal.NO_MAJORITY,
    }
)
"""Transient reasons for rejecting a change, after which the leader retries."""


class PendingRequest:
    """An operator request that awaits its reply."""

    __slots__ = ("client", "deadline_ms", "has_begun", "is_tried", "refusal", "request")

    def __init__(self, client: Client, request: Request) -> None:
        self.client = client
        self.request = request
        self.is_tried = False
        """Whether the request has reached a leader, and may therefore have taken effect."""
        self.deadline_ms: int | None = None
        """The local time at which the request times out on this leader."""
        self.has_begun = False
        """Whether this leader's core has started the requested transfer."""
        self.refusal: ChangeRefusal | None = None
        """The reason why the core rejected the change on the last attempt."""


@final
class MembershipKeeper:
    """Proposes membership changes while this node is the leader."""

    __slots__ = ("_answers", "_core", "_requests", "_seen", "_upgrade", "is_due")

    def __init__(self, core: RaftCore, upgrade: Upgrade, answers: Answers) -> None:
        self._core = core
        self._upgrade = upgrade
        self._answers = answers
        self._requests: deque[PendingRequest] = deque()
        self._seen: dict[NodeId, Member] = {}
        self.is_due = False
        """Whether `work` needs to be called."""

    def ask(self, pending: PendingRequest) -> None:
        """Queue an operator request."""
        pending.is_tried, pending.deadline_ms, pending.has_begun = True, None, False
        self._requests.append(pending)
        self.is_due = True

    def seen(self, member: Member) -> None:
        """Record the identity that a server presented in a handshake."""
        if member.uuid and self._seen.get(member.id) != member:
            self._seen[member.id] = member
            self.is_due = True

    def take_requests(self) -> list[PendingRequest]:
        """Reply to the committed requests after a loss of leadership. Remove and return the others."""
        core = self._core
        committed = core.membership.committed(core.commit_index)
        taken: list[PendingRequest] = []
        for pending in self._requests:
            if _wanted(committed, pending.request) == committed:
                self._answers.append((pending.client, [Done()]))
            else:
                taken.append(pending)
        self._requests.clear()
        return taken

    # --- on the leader ---------------------------------------------------------------------------

    def work(self, now_ms: int) -> None:
        """Take one step on the oldest request or, if there is none, on an automatic change."""
        self.is_due = False
        if self._requests:
            self._work_on_request(self._requests[0], now_ms)
        elif not self._take_seen():
            self._promote()
            if self._upgrade.look(now_ms) and self._raise_level() in _PATIENT:
                self.is_due = True

    def _work_on_request(self, pending: PendingRequest, now_ms: int) -> None:
        if pending.deadline_ms is None:
            pending.deadline_ms = now_ms + MEMBERSHIP_CHANGE_MS_MAX
        assert not isinstance(pending.request, CompareTables | SkipCommand), (
            "not a membership request"
        )
        if isinstance(pending.request, Transfer):
            outcome = self._transfer(pending, pending.request)
        elif isinstance(pending.request, RaiseLevel):
            outcome = self._raise_on_request(pending)
        else:
            outcome = self.change(pending, pending.request)
        if outcome is None and now_ms >= pending.deadline_ms:
            outcome = _given_up(pending.refusal)
        if outcome is not None:
            self._requests.popleft()
            self._answers.append((pending.client, [outcome]))
            self.is_due = True

    def _transfer(self, pending: PendingRequest, transfer: Transfer) -> Done | CommandError | None:
        """Start or poll a leadership transfer. Return None while it is in progress.

        After a successful transfer, this node is no longer the leader, and the reply comes from elsewhere.
        """
        core = self._core
        if transfer.is_done(core.id):
            return Done()
        if not pending.has_begun:
            pending.has_begun = True
            refusal = core.transfer(transfer.id)
            return None if refusal is None else CommandError(f"not transferred: {refusal.value}")
        if core.is_transferring:
            return None
        return CommandError("not transferred: the other node did not take over in time")

    def change(
        self, pending: PendingRequest, request: AddServer | RemoveServer
    ) -> Done | CommandError | None:
        """Propose the requested change unless it is in effect. Return `Done` once it is committed."""
        core = self._core
        wanted = _wanted(core.configuration, request)
        if isinstance(request, AddServer):
            wanted = self._moved() or wanted
        if wanted == core.configuration:
            return Done() if core.membership.index <= core.commit_index else None
        assert wanted is not None
        answer = core.propose_configuration(wanted)
        pending.refusal = answer if isinstance(answer, ChangeRefusal) else None
        if pending.refusal is None or pending.refusal in _PATIENT:
            return None
        return _not_changed(pending.refusal)

    def _raise_on_request(self, pending: PendingRequest) -> Done | CommandError | None:
        """Raise the level without waiting for `upgrade_after_ms`. Return `Done` once that is committed."""
        core = self._core
        if core.membership.index > core.commit_index:
            return None
        if self._upgrade.agreed > core.configuration.level:
            answer = self._raise_level()
            pending.refusal = answer if isinstance(answer, ChangeRefusal) else None
            if pending.refusal is None or pending.refusal in _PATIENT:
                return None
            return _not_changed(pending.refusal)
        status = self._upgrade.status()
        return Done() if status is None else CommandError(f"not upgraded: {status}")

    def _raise_level(self) -> Entry | ChangeRefusal:
        raised = configurations.with_level(self._core.configuration, self._upgrade.agreed)
        return self._core.propose_configuration(raised)

    def _moved(self) -> Configuration | None:
        """Return a configuration with this server's current addresses, or None if they are unchanged.

        A single node may start at a different address each time, and a new member must be able to reach it.
        """
        configuration, id = self._core.configuration, self._core.id
        known, mine = _find(configuration, id), self._seen.get(id)
        if known is None or mine is None or known == mine or known.uuid != mine.uuid:
            return None
        return configurations.with_addresses(configuration, mine)

    def _take_seen(self) -> bool:
        """Replace a member that has lost its data, or update the addresses of one that has moved.

        Return whether such a change was proposed, or is pending and must precede any other.
        """
        configuration = self._core.configuration
        for _, member in sorted(self._seen.items()):
            known = _find(configuration, member.id)
            if known is None or known == member or not known.uuid or known.id == self._core.id:
                continue
            if configurations.tombstone(member) in configuration.removed:
                continue
            refusal = self._core.propose_configuration(_added(configuration, member))
            if not isinstance(refusal, ChangeRefusal) or refusal in _PATIENT:
                return True
        return False

    def _promote(self) -> None:
        """Promote a learner that has caught up."""
        for learner in self._core.configuration.learners:
            promoted = configurations.with_voter(self._core.configuration, learner.id)
            if not isinstance(self._core.propose_configuration(promoted), ChangeRefusal):
                return


def _given_up(refusal: ChangeRefusal | None) -> CommandError:
    """Return the error for a request that has timed out. A change that was waiting for an earlier one may
    still take effect.
    """
    if refusal is None or refusal is ChangeRefusal.CHANGE_IN_FLIGHT:
        return CommandError("the request timed out, but may still take effect: retry it")
    return _not_changed(refusal)


def _not_changed(refusal: ChangeRefusal) -> CommandError:
    return CommandError(f"the membership was not changed: {refusal.value}")


def _wanted(configuration: Configuration, request: Request) -> Configuration | None:
    """Return the configuration that the request leads to next; the same one if it is already satisfied.

    Return None for a request that does not change the membership.
    """
    match request:
        case AddServer(member):
            return _added(configuration, member)
        case RemoveServer(id):
            known = _find(configuration, id)
            return configuration if known is None else configurations.without(configuration, id)
        case Transfer() | RaiseLevel() | CompareTables() | SkipCommand():
            return None
        case _:
            assert_never(request)


def _added(configuration: Configuration, member: Member) -> Configuration:
    """Return the configuration in which `member` is added, replaces a wiped member, or is updated."""
    known = _find(configuration, member.id)
    if known is None:
        return configurations.with_learner(configuration, member)
    if known.uuid != member.uuid:
        return configurations.with_replacement(configuration, member)
    return configurations.with_addresses(configuration, member)


def _find(configuration: Configuration, id: NodeId) -> Member | None:
    for member in configuration.voters + configuration.learners:
        if member.id == id:
            return member
    return None
