"""Stale disk detection: notice that this server was restored from an old copy of its disk.

Pure. An old disk image looks valid by itself, so detection relies on peers. A server's *watermark* is the
latest committed entry that it is known to have acknowledged. The leader derives watermarks from
acknowledgments. Servers exchange watermarks on connecting and periodically, and persist them.

A server whose log ends before its watermark is *stale*: it has lost acknowledged entries, possibly more than
any peer knows of, and possibly votes. Until a leader has caught it up, a stale server:

- Neither campaigns nor votes. Even the most up-to-date remaining log may lack committed entries, and a leader
  with that log would reissue their fencing tokens. If this leaves no quorum, an operator must run `resplock
  restore`, which skips past all earlier tokens.
- Treats its vote as used in every term that a peer reports, because it may have voted in that term.

A disk copy can also lack a vote without lacking a committed entry, which no watermark reveals. So every
server, stale or not, gives up its unused vote in the term that a peer reports on connecting. That rarely
delays an election: a candidate requests votes only once, as its term starts, so a server that connects later
has already missed the request.

If a running process was caught up and then turns out to be stale, its VM was resumed from an old memory
image. The process must exit, because it would reuse the numbers that identify its clients and their requests
in the log.

Invariants: a watermark refers to an entry that was committed in its own term, so an intact log never ends
before its watermark (leader completeness, Raft paper, 5.4.3). Watermarks never decrease. Once a peer has
reported a term, this server casts no new vote in it, and does not become its leader.

Limits: a loss goes undetected if the server votes before it has heard from a peer that remembers the lost
entries or the term of the lost vote. Waiting for all peers would stop elections while one is down. Detection
also assumes that no leader from before the restore is still active, because a restore takes longer than an
election timeout. `spec/stale_disk.pml` models these rules and assumptions.
"""

from collections.abc import Iterable

from resplock.raft.entries import Member
from resplock.raft.events import CaughtUp, StaleLogDetected
from resplock.raft.log_reports import WATERMARKS_MAX, AckWatermark, LogReport
from resplock.raft.messages import TERM_JUMP_MAX
from resplock.raft.replica import NO_VOTE, Replica
from resplock.raft.roles import Role
from resplock.types import Index, NodeId, Term

_ZERO_POSITION = (0, 0)
"""The (term, index) before the first entry."""


def log_report(replica: Replica) -> LogReport:
    """Return this server's last log position and the watermarks of all voters."""
    replica.update_watermarks()
    log = replica.log
    uuids = _voter_uuids(replica)[:WATERMARKS_MAX]
    watermarks = [
        AckWatermark(uuid, *replica.watermarks.get(uuid, _ZERO_POSITION)) for uuid in uuids
    ]
    return LogReport(replica.term, log.last_term, log.last_index, tuple(watermarks))


def _voter_uuids(replica: Replica) -> list[str]:
    return [member.uuid for member in replica.membership.configuration.voters]


def merge_watermarks(replica: Replica, watermarks: Iterable[AckWatermark]) -> None:
    """Merge watermarks from a peer or from disk, and check whether the local log is stale."""
    for watermark in watermarks:
        replica.raise_watermark(watermark.uuid, watermark.term, watermark.index)
    own_watermark = replica.watermarks.get(replica.config.uuid, _ZERO_POSITION)
    if own_watermark > (replica.log.last_term, replica.log.last_index):
        mark_stale(replica)


def mark_stale(replica: Replica) -> None:
    """Stop voting and campaigning until a leader has caught this server up."""
    if not replica.has_stale_log:
        replica.has_stale_log = True
        # A process that was caught up cannot lose entries, unless it was resumed from an old memory image.
        replica.was_rolled_back = replica.was_caught_up
        replica.events.append(StaleLogDetected(replica.log.last_index))
        _forfeit_vote(replica)


def on_log_report(replica: Replica, uuid: str, peer_report: LogReport) -> None:
    """Process the report that the server `uuid` sent on connecting, before any of its Raft messages."""
    replica.reports[uuid] = peer_report
    replica.reported_at[uuid] = replica.now
    merge_watermarks(replica, peer_report.watermarks)
    check_report(replica, uuid, peer_report)
    if replica.has_stale_log:
        _forfeit_vote(replica)
    else:
        forfeit_reported_term(replica, Term(peer_report.term))


def forfeit_reported_term(replica: Replica, term: Term) -> None:
    """Use up this server's vote in a peer's current term, in case it has forgotten that it voted."""
    # Term 0 has no election, and `step` would reject a term beyond the limit too.
    if not max(replica.term, 1) <= term <= replica.term + TERM_JUMP_MAX:
        return
    # A candidate's vote for itself may be its second one. A leader stays: its own voters report its term.
    if term > replica.term or replica.role is Role.CANDIDATE or replica.late_votes:
        replica.become_follower(term, None)
    if replica.vote == NO_VOTE:
        replica.vote = replica.id


def _forfeit_vote(replica: Replica) -> None:
    """Stop campaigning or leading, and use up this server's vote in the highest reported term."""
    # `newest` is the highest plausible term. A report beyond it is corrupt, and is ignored as in `step`.
    term, newest = replica.term, replica.term + TERM_JUMP_MAX
    for peer_report in replica.reports.values():
        if term < peer_report.term <= newest:
            term = Term(peer_report.term)
    if term > replica.term or replica.role in (Role.PRE_CANDIDATE, Role.CANDIDATE, Role.LEADER):
        replica.become_follower(term, None)
    # A vote for itself elects no one, since this server is not a candidate, but rules out any other vote.
    if replica.vote == NO_VOTE:
        replica.vote = replica.id


def may_elect(replica: Replica) -> bool:
    """Return whether this server may campaign and vote: its log is not known to be stale."""
    return not replica.has_stale_log


def check_report(replica: Replica, uuid: str, peer_report: LogReport) -> None:
    """Record whether a report that has just arrived shows a stale log. For diagnostics only."""
    replica.was_reported_stale[uuid] = _is_behind(replica, uuid, peer_report)


def _is_behind(replica: Replica, uuid: str, peer_report: LogReport) -> bool:
    return peer_report.last_position < replica.watermarks.get(uuid, _ZERO_POSITION)


def suspected_voters(replica: Replica) -> list[Member]:
    """Return the peers that reported less on connecting than their watermarks now show.

    That alone is no evidence of a stale log: the peer may have acknowledged the rest since, to a leader that
    this server cannot hear. A report is ignored once this server has had a leader, for the same reason.
    """
    if replica.role is Role.LEADER:
        return []
    last_leader_at = max(replica.last_leader_contact, replica.stepped_down_at)
    return [
        member
        for member in replica.membership.configuration.voters
        if member.uuid in replica.reports
        and replica.reported_at[member.uuid] >= last_leader_at
        and _is_behind(replica, member.uuid, replica.reports[member.uuid])
    ]


def stale_voters(replica: Replica) -> list[NodeId]:
    """Return the voters whose logs are known to be stale, including this server. For diagnostics only.

    A peer counts only if its watermark was already known when its latest report arrived.
    """
    suspected = suspected_voters(replica)
    return [
        member.id
        for member in replica.membership.configuration.voters
        if (
            replica.has_stale_log
            if member.uuid == replica.config.uuid
            else member in suspected and replica.was_reported_stale[member.uuid]
        )
    ]


def on_leader_commit(replica: Replica, index: Index, term: Term) -> None:
    """Mark this server as caught up if it has reached the leader's commit index.

    This requires the entry at `index` to be from the leader's own term. Only then does the leader's commit
    index cover all committed entries.
    """
    if term == replica.term and replica.log.commit_index >= index:
        mark_caught_up(replica)


def mark_caught_up(replica: Replica) -> None:
    """Record that this server has every entry committed so far, so its log is not stale."""
    if replica.has_stale_log:
        replica.events.append(CaughtUp())
    replica.was_caught_up, replica.has_stale_log = True, False
    replica.caught_up_index = replica.log.commit_index
