"""The rule of --auto-remove, by which the leader removes a member that was taken off the --cluster list.

Pure. The result is an ordinary membership change, which the Raft core rejects unless the remaining voters
have a quorum. A wrong list can therefore shrink a cluster, but cannot split it.

Invariant: a member is removed only if it is stopping or does not reply, and no member that keeps running
lists it. The lists of stopping nodes do not count, because Kubernetes no longer updates their files.
"""

from resplock.raft import configurations
from resplock.raft.entries import Configuration
from resplock.server.peers.handshake import JoinReport


def removal(
    configuration: Configuration, leader_id: str, reports: dict[str, JoinReport]
) -> Configuration | None:
    """Return the configuration without the next member to remove, if there is one.

    reports: those of all members that replied, including the leader.
    """
    running = {id: each for id, each in reports.items() if not each.stop_phase}
    voters = configurations.member_ids(configuration.voters)
    # A voter that serves must remain. A member without a list has no opinion on who belongs to the cluster.
    if not any(id in voters and not each.is_unready for id, each in running.items()):
        return None
    if not all(each.listed for each in running.values()):
        return None
    kept = set(running).union(*(each.listed for each in running.values()))
    members = configurations.member_ids(configuration.voters + configuration.learners)
    unwanted = [id for id in members if id not in kept]
    if not unwanted:
        return None
    # Nodes that are down go first, which never weakens the quorum. The leader goes last.
    id = min(unwanted, key=lambda each: (each in reports, each == leader_id))
    return configurations.without_member(configuration, id)
