"""Notices that this server has forgotten something: an old copy of its disk was put back.

Pure. Nothing on such a disk tells it from the right one, but the other servers remember. The *mark* of a
server is the newest committed entry that it is known to have acknowledged. A leader learns the marks from
acknowledgements. Servers exchange what they know when they connect and now and then, and keep it on disk.

A server whose log ends before its mark is *stale*: it has lost entries that it had acknowledged, perhaps more
than any other server knows of, and perhaps votes. Until a leader has caught it up, it

- neither campaigns nor votes. Even the newest log that is left may lack committed entries, and a leader with
  that log would issue their fencing tokens again. If this leaves no quorum, an operator must run
  `resplock restore`, which skips past all earlier tokens.
- treats its vote as used in every term that a peer reports, because it may have voted there.

If this process had everything before, it has gone back in time: a virtual machine has resumed an old image of
its memory. Then it must end, because it would name its clients and their requests in the log by numbers that
it has used before.

Invariants: a mark is an entry of the term in which it was committed, so a server that has forgotten nothing
has it, and its log never ends before it (leader completeness, Raft paper, 5.4.3). Marks never go back.

This cannot find what no server remembers that is there. And it assumes that no leader is left from before the
copy was put back, which takes longer than an election timeout.
"""

from __future__ import annotations

from collections.abc import Iterable

from resplock.raft.events import CaughtUp, StaleLogDetected
from resplock.raft.log_reports import MARKS_MAX, LogReport, Mark
from resplock.raft.messages import TERM_JUMP_MAX
from resplock.raft.replica import NOBODY, Replica
from resplock.raft.roles import Role
from resplock.types import Index, NodeId, Term

_NOWHERE = (0, 0)
"""The place in the log before its first entry."""


def report(replica: Replica) -> LogReport:
    """Return what this server has to tell the others."""
    replica.note_marks()
    log = replica.log
    uuids = _voters(replica)[:MARKS_MAX]
    marks = [Mark(uuid, *replica.marks.get(uuid, _NOWHERE)) for uuid in uuids]
    return LogReport(replica.term, log.last_term, log.last_index, tuple(marks))


def _voters(replica: Replica) -> list[str]:
    return [member.uuid for member in replica.membership.configuration.voters]


def remember(replica: Replica, marks: Iterable[Mark]) -> None:
    """Take over what another server knows, or what this one has stored."""
    for mark in marks:
        replica.raise_mark(mark.uuid, mark.term, mark.index)
    mine = replica.marks.get(replica.config.uuid, _NOWHERE)
    if mine > (replica.log.last_term, replica.log.last_index):
        mark_stale(replica)


def mark_stale(replica: Replica) -> None:
    """Stop voting and campaigning until a leader has caught this server up."""
    if not replica.has_forgotten:
        replica.has_forgotten = True
        replica.has_gone_back = replica.has_had_all
        replica.events.append(StaleLogDetected(replica.log.last_index))
        _spend_vote(replica)


def take_report(replica: Replica, uuid: str, told: LogReport) -> None:
    """Take what the server `uuid` has reported when it connected, before any message from it."""
    replica.reports[uuid] = told
    replica.reported_at[uuid] = replica.now
    remember(replica, told.marks)
    if replica.has_forgotten:
        _spend_vote(replica)


def _spend_vote(replica: Replica) -> None:
    """Stop campaigning or leading, and give no vote in the newest term that was reported."""
    term, newest = replica.term, replica.term + TERM_JUMP_MAX
    for told in replica.reports.values():
        if term < told.term <= newest:
            term = Term(told.term)
    if term > replica.term or replica.role in (Role.PRE_CANDIDATE, Role.CANDIDATE, Role.LEADER):
        replica.become_follower(term, None)
    if replica.vote == NOBODY:
        replica.vote = replica.id


def may_elect(replica: Replica) -> bool:
    """Return whether this server may campaign and vote: its log is not known to be stale."""
    return not replica.has_forgotten


def stale_voters(replica: Replica) -> list[NodeId]:
    """Return the voters whose logs are known to be stale, including this server. For diagnostics only.

    A peer's report is ignored once there has been a leader since, which may have caught the peer up.
    """
    is_leader = replica.role is Role.LEADER
    last_leader_at = max(replica.leader_heard_at, replica.led_until)
    stale: list[NodeId] = []
    for member in replica.membership.configuration.voters:
        told = replica.reports.get(member.uuid)
        if member.uuid == replica.config.uuid:
            if replica.has_forgotten:
                stale.append(member.id)
        elif told is not None and not is_leader:
            is_current = replica.reported_at[member.uuid] >= last_leader_at
            if is_current and told.end < replica.marks.get(member.uuid, _NOWHERE):
                stale.append(member.id)
    return stale


def heard_commit(replica: Replica, index: Index, term: Term) -> None:
    """Note that the leader has committed everything up to `index`, whose entry is of `term`.

    If that is the leader's own term, the leader knows all that is committed.
    """
    if term == replica.term and replica.log.commit_index >= index:
        has_all(replica)


def has_all(replica: Replica) -> None:
    """Note that this server has everything that was committed until now."""
    if replica.has_forgotten:
        replica.events.append(CaughtUp())
    replica.has_had_all, replica.has_forgotten = True, False
