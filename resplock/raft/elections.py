"""Leader election: campaigning, voting and counting votes.

Pure. Time is counted in ticks. Each election timeout is drawn from the injected random generator.

Invariants:

- A server votes at most once per term, and only for a candidate whose log is at least as up to date as its
  own (Raft paper, 5.2, 5.4.1).
- A vote is durable before it is sent (`Ready.send_after_persist`). The same holds for a vote request, since
  the candidate votes for itself.
- A pre-vote never changes a server's term or vote (thesis 9.6).
- Only a timeout that starts with a vote or a lost election backs off. The first election after a leader's
  failure, and the timeouts under the next leader, are as short as ever.

A vote takes two syncs, which on a slow disk is longer than an election timeout. Two rules make such an
election succeed. A candidate that times out starts a pre-vote, which leaves its term unchanged, so it still
counts the *late votes* of that term. And since another server's pre-vote may succeed first, each election
that a server votes in doubles its wait for the result of the next, until it sees a leader commit an entry or
starts an early election. `voter_grace` adds the time that slow disks are known to need.

The candidate's configuration determines which votes count, so even a learner replies to vote requests: it may
not have received its promotion yet, and its vote may be needed (thesis 4.1; discovered in etcd's raft). A
learner never campaigns. Voters are identified by ID and UUID. A wiped data directory gets a new UUID, so a
server cannot vote twice by losing its state.

A server that is in no configuration is passive: it does not campaign, but accepts entries from a leader. This
is how a new server joins.

A server that missed its own removal learns of it from the replies to its pre-vote requests.
"""

from resplock import limits
from resplock.raft import replication, stale_disk
from resplock.raft.entries import Member
from resplock.raft.events import LeaderFound
from resplock.raft.messages import PreVoteReply, PreVoteRequest, VoteReply, VoteRequest
from resplock.raft.replica import Replica
from resplock.raft.roles import Role
from resplock.types import Index, NodeId, Term, TimestampMs

# --- campaigning ----------------------------------------------------------------------------------


def tick(replica: Replica) -> None:
    """Advance the election timer on a server that is not the leader."""
    # No vote or request for votes can be sent before the sync ends, and the leader's disk may be as slow.
    if replica.is_syncing:
        return
    replica.election_elapsed += 1
    leader_id = replica.leader_id
    grace = voter_grace(replica) if leader_id is None else replica.grace_ticks.get(leader_id, 0)
    if replica.election_elapsed >= replica.election_timeout + grace:
        replica.restart_election_timer()
        replica.leader_id = None
        if replica.role is Role.LEARNER:
            _probe_for_removal(replica)
        else:
            campaign(replica)


def voter_grace(replica: Replica) -> int:
    """Return how many more ticks to wait after an election without a known winner, because a disk is slow.

    Rivals grant each other pre-votes, so one that times out starts the next term before the deciding vote is
    durable. The backoff alone needs several elections to outlast that sync. A candidate therefore allows the
    voters as much time as its own vote took.

    Rivals with faster disks than a voter's need that voter's grace instead. With a quorum of two they do not,
    because one of them can elect the other.
    """
    if replica.leader_id is not None or not replica.election_backoffs:
        return 0
    own_ticks = replica.vote_ticks if replica.role is Role.CANDIDATE else 0
    if replica.membership.quorum <= 2:
        return own_ticks
    return max([own_ticks, *replica.grace_ticks.values()])


def campaign(replica: Replica) -> None:
    """Start an election: ask for pre-votes first, unless they are disabled."""
    if not may_campaign(replica) or is_bound_by_lease(replica):
        return
    if replica.config.pre_vote:
        _become_pre_candidate(replica)
    else:
        become_candidate(replica)


def may_campaign(replica: Replica) -> bool:
    """Return whether this server may start an election.

    It must be a member in a role other than leader or learner, and its log must not be stale. If its state
    machine is unusable, it campaigns only as a last resort.
    """
    return (
        replica.role not in (Role.LEADER, Role.LEARNER)
        and may_vote(replica)
        and stale_disk.may_elect(replica)
        and (not replica.is_degraded or _is_last_resort(replica))
    )


def _is_last_resort(replica: Replica) -> bool:
    """Return whether the cluster has been leaderless for so long that a degraded server should campaign.

    The other servers may lack entries that this one acknowledged. It then leads until they have caught up.
    """
    timeout_ticks = limits.DEGRADED_CAMPAIGN_TIMEOUTS * replica.config.election_ticks
    return replica.now - max(replica.last_leader_contact, replica.stepped_down_at) >= timeout_ticks


def _become_pre_candidate(replica: Replica) -> None:
    """Become a pre-candidate, in the same term (thesis 9.6)."""
    if replica.role is Role.CANDIDATE:
        replica.late_votes = replica.votes_received
    _start_campaign(replica, Role.PRE_CANDIDATE)
    replica.restart_election_timer()
    if is_won(replica):
        become_candidate(replica)
        return
    _request_pre_votes(replica)


def _request_pre_votes(replica: Replica) -> None:
    log = replica.log
    for voter in _other_voters(replica):
        replica.send(
            PreVoteRequest(
                term=replica.term,
                from_id=replica.id,
                to_id=voter.id,
                last_index=log.last_index,
                last_term=log.last_term,
                voter_uuid=voter.uuid,
                uuid=replica.config.uuid,
            )
        )


def _probe_for_removal(replica: Replica) -> None:
    """Send pre-vote requests from a learner without a leader, only to find out whether it was removed."""
    if replica.membership.has_learner(replica.id, replica.config.uuid):
        _request_pre_votes(replica)


def become_candidate(replica: Replica, transfer: bool = False) -> None:
    """Start a new term as a candidate, and vote for this server (Raft paper, 5.2).

    transfer: whether the leader requested this election with TimeoutNow (thesis 3.10).
    """
    replica.term = Term(replica.term + 1)
    replica.vote = replica.id
    # A queued pre-vote would reach a rival just before the request for its vote, and make it a candidate too.
    replica.to_send_after_persist.clear()
    _start_campaign(replica, Role.CANDIDATE)
    replica.await_election()
    if is_won(replica):
        become_leader(replica)
        return
    log = replica.log
    for voter in _other_voters(replica):
        replica.send(
            VoteRequest(
                term=replica.term,
                from_id=replica.id,
                to_id=voter.id,
                last_index=log.last_index,
                last_term=log.last_term,
                transfer=transfer,
                voter_uuid=voter.uuid,
            )
        )


def _start_campaign(replica: Replica, role: Role) -> None:
    replica.set_role(role)
    replica.leader_id = None
    replica.is_early_campaign_scheduled = False
    replica.votes_received = {replica.id: True}


def _other_voters(replica: Replica) -> list[Member]:
    voters = replica.membership.configuration.voters
    return [voter for voter in voters if voter.id != replica.id]


# --- early campaigns ------------------------------------------------------------------------------


def schedule_early_campaign(replica: Replica, not_before_ms: int = 0) -> None:
    """Schedule `campaign_early` after a short random delay, because the connection to the leader broke.

    not_before_ms: the minimum delay. If it is nonzero, a campaign that is already scheduled is postponed.
    """
    config = replica.config
    # Without a pre-vote, one broken link could depose a healthy leader. With leases, voters would ignore the
    # request for an election timeout anyway.
    if not config.pre_vote or config.lease or not may_campaign(replica):
        return
    # `early_campaigns` counts the attempts since the leader was lost. After the last one, the regular
    # election timeout takes over.
    if replica.early_campaigns >= limits.EARLY_VOTES_MAX or (
        replica.is_early_campaign_scheduled and not not_before_ms
    ):
        return
    replica.is_early_campaign_scheduled = True
    replica.early_campaign_ms = not_before_ms + replica.rng.randrange(limits.EARLY_VOTE_JITTER_MS)


def campaign_early(replica: Replica) -> None:
    """Start the scheduled early election, unless it was canceled or a voter may still be in its sync."""
    if replica.is_early_campaign_scheduled:
        replica.is_early_campaign_scheduled = False
        if voter_grace(replica):
            return
        replica.early_campaigns += 1
        # If a message or a sync takes longer than the jitter, every retry ends in a split vote.
        # Backing off for those would delay the regular election, which breaks the tie, eightfold.
        replica.election_backoffs = 0
        campaign(replica)


# --- voting --------------------------------------------------------------------------------------


def has_leader_contact(replica: Replica) -> bool:
    """Return whether to ignore candidates because this server is in contact with a leader.

    Contact means a message within the minimum election timeout over a connection that is still up, or an
    unexpired lease promise. Without this rule, a removed or partitioned server could depose a healthy leader
    (thesis 4.2.3).
    """
    if not replica.config.check_quorum:
        return False
    if replica.role is Role.LEADER:
        return True
    if is_in_lease(replica):
        return True
    # With leases, only the promise counts, and it has expired.
    if replica.config.lease:
        return False
    leader_id = replica.leader_id
    in_time = replica.election_elapsed < replica.config.election_ticks
    return leader_id is not None and in_time and leader_id not in replica.links_down


def is_in_lease(replica: Replica) -> bool:
    """Return whether a leader's lease may rely on this voter, even across a term change or restart."""
    config = replica.config
    if config.lease and replica.now - replica.last_leader_contact < config.election_ticks:
        return True
    # Right after startup, a promise that the previous process made may still be running.
    return replica.now < config.previous_promise_ticks


def is_bound_by_lease(replica: Replica) -> bool:
    """Return whether a lease promise forbids voting, even for itself. A sole voter is exempt, because the
    lease can only be its own.
    """
    return is_in_lease(replica) and len(replica.membership.voter_ids) > 1


def may_vote(replica: Replica, voter_uuid: str = "") -> bool:
    """Return whether this server is the member whose vote is requested.

    voter_uuid: the UUID that the candidate expects. If either UUID is unknown, a configuration in the local
    log must list this server. An unlisted server is new, or lost its vote when its directory was wiped.
    """
    uuid = replica.config.uuid
    if uuid and voter_uuid:
        return uuid == voter_uuid
    return replica.membership.may_be_member(replica.id, uuid, replica.log.commit_index)


def is_up_to_date(replica: Replica, last_term: int, last_index: int) -> bool:
    """Return whether a candidate's log is at least as up to date as this server's (Raft paper, 5.4.1).

    A server with a stale log cannot tell, and rejects every candidate.
    """
    own = (replica.log.last_term, replica.log.last_index)
    return (last_term, last_index) >= own and stale_disk.may_elect(replica)


def on_pre_vote_request(replica: Replica, message: PreVoteRequest) -> None:
    """Reply whether the sender would get a vote in its next term, or notify it of its removal."""
    if _was_removed(replica, message):
        replica.send(
            PreVoteReply(
                replica.term,
                replica.id,
                message.from_id,
                message.term,
                granted=False,
                removed=True,
                uuid=message.uuid,
            )
        )
        return
    # Ignore the request: a server that still hears from the leader must not help to depose it.
    if has_leader_contact(replica):
        return
    granted = (
        message.term >= replica.term
        and is_up_to_date(replica, message.last_term, message.last_index)
        and may_vote(replica, message.voter_uuid)
    )
    # Early campaigns replace a leader whose connection broke, without waiting for the election timeout. A
    # nonzero `early_campaigns` means that this server has already tried one.
    if granted and replica.is_early_campaign_scheduled:
        schedule_early_campaign(replica, limits.EARLY_VOTE_JITTER_MS)  # let the sender go first
    elif not granted and replica.early_campaigns:
        schedule_early_campaign(replica)  # the sender is behind, but has lost the leader too
    if granted and should_yield_to(replica, message):
        replica.pre_vote_yields += 1
        replica.become_follower(replica.term, None)
    replica.send(PreVoteReply(replica.term, replica.id, message.from_id, message.term, granted))


def should_yield_to(replica: Replica, request: PreVoteRequest) -> bool:
    """Return whether to abandon this server's pre-vote, because a rival's request has crossed it.

    Both would win their pre-votes, and then split the vote. That is the usual case if a message takes longer
    than the jitter of an early election. Between equal logs, the lower ID goes first. A server does not keep
    yielding, because that rival may be unable to reach a quorum.
    """
    log = replica.log
    return (
        replica.role is Role.PRE_CANDIDATE
        and replica.pre_vote_yields < limits.PRE_VOTE_YIELDS_MAX
        and not replica.late_votes  # its last election may still succeed
        and request.from_id < replica.id
        and request.from_id in replica.membership.voter_ids  # a learner only probes for its removal
        and (request.last_term, request.last_index) == (log.last_term, log.last_index)
    )


def _was_removed(replica: Replica, message: PreVoteRequest) -> bool:
    """Return whether the removal of the sender is committed."""
    removed = replica.membership.committed(replica.log.commit_index).removed
    return bool(message.uuid) and f"{message.from_id}/{message.uuid}" in removed


def on_vote_request(replica: Replica, message: VoteRequest) -> None:
    """Grant or deny a vote to a candidate in the current term."""
    granted = (
        replica.vote in ("", message.from_id)
        and is_up_to_date(replica, message.last_term, message.last_index)
        and may_vote(replica, message.voter_uuid)
        and (message.transfer or not is_bound_by_lease(replica))
    )
    if granted:
        replica.cancel_early_campaign()
        # Give up the pre-vote, which could otherwise succeed and depose the server that just got this vote.
        if replica.role is Role.PRE_CANDIDATE:
            replica.become_follower(replica.term, None)
        # A repeated request is not another election.
        if replica.vote != message.from_id:
            replica.vote = message.from_id
            if replica.leader_id is None:  # otherwise, this term's election is over
                replica.await_election()
    replica.send(VoteReply(replica.term, replica.id, message.from_id, granted))


# --- counting ------------------------------------------------------------------------------------


def on_pre_vote_reply(replica: Replica, message: PreVoteReply) -> None:
    """Count a pre-vote if this server is still a pre-candidate in that term; handle a removal notice."""
    if message.removed and replica.role is not Role.LEADER:
        # A notice with another UUID is for an earlier server that had this ID.
        if message.uuid in ("", replica.config.uuid):
            replica.on_removal_notice()
    if replica.role is Role.PRE_CANDIDATE and message.request_term == replica.term:
        count_vote(replica, message.from_id, message.granted)


def on_vote_reply(replica: Replica, message: VoteReply) -> None:
    """Count a vote, if this server is still a candidate, or has only timed out since."""
    if replica.role is Role.CANDIDATE:
        count_vote(replica, message.from_id, message.granted)
    elif replica.late_votes:
        count_late_vote(replica, message.from_id, message.granted)


def count_late_vote(replica: Replica, from_id: NodeId, granted: bool) -> None:
    """Record a vote that arrives during the next pre-vote, and lead if it completes a quorum."""
    assert replica.role is Role.PRE_CANDIDATE
    votes = replica.late_votes
    votes.setdefault(from_id, granted)
    if (
        sum([votes.get(id, False) for id in replica.membership.voter_ids])
        >= replica.membership.quorum
    ):
        replica.set_role(Role.CANDIDATE)
        replica.votes_received = votes
        become_leader(replica)


def count_vote(replica: Replica, from_id: NodeId, granted: bool) -> None:
    """Record a voter's first reply, and end the pre-vote or election once its outcome is certain."""
    replica.votes_received.setdefault(from_id, granted)
    if is_won(replica):
        if replica.role is Role.PRE_CANDIDATE:
            become_candidate(replica)
        else:
            become_leader(replica)
    elif is_lost(replica):
        was_candidate = replica.role is Role.CANDIDATE
        replica.become_follower(replica.term, None)
        if was_candidate:
            keep_backoff(replica)
        # This was an early campaign, after the leader's connection broke. Retry soon, but let a rival go
        # first.
        if replica.early_campaigns:
            schedule_early_campaign(replica, limits.EARLY_VOTE_JITTER_MS)


def keep_backoff(replica: Replica) -> None:
    """Give the loser of an election as long a timeout as it had in that election.

    This separates the rivals of a split vote if `voter_grace` is too short: the grace for a disk that
    has only just slowed down is limited.
    """
    replica.election_timeout <<= max(replica.election_backoffs - 1, 0)


def is_won(replica: Replica) -> bool:
    return _votes(replica).count(True) >= replica.membership.quorum


def is_lost(replica: Replica) -> bool:
    """Return whether too many voters have denied their vote or are disconnected to reach a quorum."""
    votes_received, voters = replica.votes_received, replica.membership.voter_ids
    # A voter that has not replied may still grant its vote, if it is connected.
    possible_voters = [id for id in voters if votes_received.get(id, id not in replica.links_down)]
    return len(possible_voters) < replica.membership.quorum


def _votes(replica: Replica) -> list[bool]:
    """Return the votes received from voters in the active configuration."""
    votes_received = replica.votes_received
    return [votes_received[id] for id in replica.membership.voter_ids if id in votes_received]


def become_leader(replica: Replica) -> None:
    """Become the leader, and append a no-op to commit the entries of earlier terms (Raft paper, 8).

    The replicated clock resumes from the last entry's timestamp or the previous leader's last known clock,
    whichever is later. Time without a leader therefore never counts against a TTL.
    """
    assert replica.vote == replica.id
    replica.set_role(Role.LEADER)
    replica.leader_id = replica.id
    replica.events.append(LeaderFound(replica.id, replica.term))
    log = replica.log
    replica.clock_ms = TimestampMs(max(log.last_timestamp_ms, replica.leader_clock_ms))
    replica.heartbeat_elapsed = replica.unix_offset_ms = 0
    replica.uncommitted_bytes = 0
    replica.cancel_early_campaign()
    if replica.lease is not None:
        replica.lease.start_term(replica.clock_ms)
    replica.term_start = Index(log.last_index + 1)
    replica.progress = {}
    replica.update_peers()
    replication.start_term(replica)
