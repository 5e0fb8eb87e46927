"""Build and validate cluster configurations and membership changes.

Pure. Each change affects a single server, so every quorum of the old configuration overlaps every quorum of
the new one (thesis 4.1). A server is identified by its ID and UUID. Wiping a data directory creates a
different server with the same ID, which replaces the old one as a learner (`with_replacement`). Raising the
feature level is a separate change, and so is recording that a removed ID is no longer listed
(`with_unlisted`).
"""

import enum
from itertools import pairwise

from msgspec.structs import replace

from resplock.limits import TOMBSTONES_MAX
from resplock.raft.entries import Configuration, Member
from resplock.types import NodeId

_UNLISTED = "/unlisted"
"""Appended to a copy of a tombstone by `with_unlisted`. The result matches no server, so releases that do not
know it keep it like any other tombstone, and it needs no feature level.
"""


class ChangeRejection(enum.Enum):
    """Why a membership change was rejected. A rejected change was not appended to the log."""

    NOT_LEADER = "this node is not the leader"
    TRANSFERRING = "a leadership transfer is in progress"
    TERM_NOT_COMMITTED = "the leader has not committed an entry of its term yet"
    CHANGE_IN_FLIGHT = "an earlier membership change is not committed yet"
    NOT_ONE_SERVER = "a change must add, promote, demote, update or remove exactly one server"
    INVALID_LEVEL_CHANGE = "the feature level can only be raised, and only in a change of its own"
    NOT_CAUGHT_UP = "a new voter must be a learner that has caught up"
    REMOVED = "a removed server cannot rejoin, and its tombstone cannot be dropped"
    NO_VOTER = "the last voter cannot be removed"
    NO_QUORUM = (
        "too few voters would be reachable to form a quorum after this change; first restart the "
        "unreachable nodes, or remove those that are permanently lost"
    )
    MALFORMED = "the configuration is not sorted, or lists a server twice"


def is_well_formed(configuration: Configuration) -> bool:
    """Return whether there is a voter, members are sorted and have unique, non-empty IDs, and tombstones are
    unique and within their limit.
    """
    voters, learners = member_ids(configuration.voters), member_ids(configuration.learners)
    return (
        bool(voters)
        and _is_sorted(voters)
        and _is_sorted(learners)
        and len(set(configuration.removed)) == len(configuration.removed) <= TOMBSTONES_MAX
        and not set(voters) & set(learners)
        and "" not in voters + learners
    )


def member_ids(members: tuple[Member, ...]) -> tuple[NodeId, ...]:
    return tuple(member.id for member in members)


def is_same_server(member: Member, id: NodeId, uuid: str) -> bool:
    """Return whether `member` is the server (id, uuid). If either UUID is empty, compare only the IDs."""
    return member.id == id and (uuid == member.uuid or not (uuid and member.uuid))


def tombstone(member: Member) -> str:
    """Return the `id/uuid` string that records the member's removal."""
    return f"{member.id}/{member.uuid}"


def tombstones_of(configuration: Configuration, id: str) -> tuple[str, ...]:
    """Return the tombstones with this ID, oldest first."""
    return tuple([each for each in configuration.removed if each.partition("/")[0] == id])


def blocked_ids(configuration: Configuration) -> tuple[NodeId, ...]:
    """Return the sorted IDs that were removed and not unlisted since. Only an operator adds them again."""
    newest = {NodeId(each.partition("/")[0]): each for each in configuration.removed}
    members = member_ids(configuration.voters + configuration.learners)
    return tuple(
        [id for id in sorted(newest) if id not in members and not newest[id].endswith(_UNLISTED)]
    )


# --- the next configuration ----------------------------------------------------------------------


def with_learner(configuration: Configuration, member: Member) -> Configuration:
    """Return the configuration with `member` added as a learner (thesis 4.2.1)."""
    return replace(configuration, learners=_upsert(configuration.learners, member))


def with_voter(configuration: Configuration, id: NodeId) -> Configuration:
    """Return the configuration with the learner `id` promoted to voter. Raises KeyError."""
    member = _find(configuration.learners, id)
    return replace(
        configuration,
        voters=_upsert(configuration.voters, member),
        learners=_remove(configuration.learners, id),
    )


def with_replacement(configuration: Configuration, member: Member) -> Configuration:
    """Return the configuration with `member` replacing the server that has the same ID and another UUID.

    The old server is removed permanently, and the new one joins as a learner. A single change is safe because
    the voter set loses at most one server. Raises KeyError.
    """
    return with_learner(without_member(configuration, member.id), member)


def with_addresses(configuration: Configuration, member: Member) -> Configuration:
    """Return the configuration with the member's addresses updated. Raises KeyError."""
    if member.id in member_ids(configuration.voters):
        return replace(configuration, voters=_upsert(configuration.voters, member))
    _find(configuration.learners, member.id)  # raises KeyError, instead of adding an unknown server
    return with_learner(configuration, member)


def without_member(configuration: Configuration, id: NodeId) -> Configuration:
    """Return the configuration with `id` removed permanently. Raises KeyError."""
    member = _find(configuration.voters + configuration.learners, id)
    return replace(
        configuration,
        voters=_remove(configuration.voters, id),
        learners=_remove(configuration.learners, id),
        removed=with_tombstones(configuration.removed, tombstone(member)),
    )


def with_unlisted(configuration: Configuration, id: str) -> Configuration:
    """Return the configuration that records that no member lists the blocked `id`, which unblocks it."""
    mark = tombstones_of(configuration, id)[-1] + _UNLISTED
    return replace(configuration, removed=with_tombstones(configuration.removed, mark))


def with_level(configuration: Configuration, level: int) -> Configuration:
    """Return the configuration with the feature level set to `level`."""
    return replace(configuration, level=level, upgrade_delay=None)


def with_tombstones(removed: tuple[str, ...], *removed_servers: str) -> tuple[str, ...]:
    """Append tombstones, keeping only the newest `TOMBSTONES_MAX`.

    Dropping old tombstones is safe: once a removal is committed, no quorum needs the removed server. If an
    operator adds it again, it joins as a learner with a valid log and vote, because a directory that lost
    them would have a different UUID. Tombstones only help operators and automatic membership changes: a
    removed server that returns is notified of its removal instead of being added again.
    """
    return (*removed, *removed_servers)[-TOMBSTONES_MAX:]


# --- checking a change ----------------------------------------------------------------------------


def validate_change(old: Configuration, new: Configuration) -> ChangeRejection | None:
    """Return why changing `old` to `new` is invalid, or None if it is valid. Ignores the leader's state."""
    if not new.voters:
        return ChangeRejection.NO_VOTER
    if not is_well_formed(new):
        return ChangeRejection.MALFORMED
    if new.level != old.level:
        is_raised = new.level > old.level and new == with_level(old, new.level)
        return None if is_raised else ChangeRejection.INVALID_LEVEL_CHANGE
    # Unblocking a removed ID changes no member, and neither does the upgrade delay.
    if new in [with_unlisted(old, id) for id in blocked_ids(old)] or (
        new != old == replace(new, upgrade_delay=old.upgrade_delay)
    ):
        return None
    before, after = _servers(old), _servers(new)
    changed = [key for key in before.keys() | after.keys() if before.get(key) != after.get(key)]
    if len(changed) != 1 and not _is_replacement(before, after, changed):
        return ChangeRejection.NOT_ONE_SERVER
    removed_servers = before.keys() - after.keys()
    # The tombstones must gain exactly the removed server, and no member may have one.
    if new.removed != with_tombstones(old.removed, *removed_servers) or after.keys() & set(
        new.removed
    ):
        return ChangeRejection.REMOVED
    return None


def _is_replacement(
    before: dict[str, tuple[bool, Member]],
    after: dict[str, tuple[bool, Member]],
    changed: list[str],
) -> bool:
    """Return whether one server was removed, and a learner with the same id was added."""
    removed = [key for key in changed if key not in after]
    added = [key for key in changed if key not in before]
    if len(changed) != 2 or len(removed) != 1 or len(added) != 1:
        return False
    is_voter, member = after[added[0]]
    return not is_voter and member.id == before[removed[0]][1].id


def new_voter(old: Configuration, new: Configuration) -> NodeId | None:
    """Return the server that votes in `new` and not in `old`. A legal change has at most one."""
    added = set(member_ids(new.voters)) - set(member_ids(old.voters))
    return added.pop() if added else None


def _servers(configuration: Configuration) -> dict[str, tuple[bool, Member]]:
    """Map each member's `id/uuid` to (is voter, member)."""
    return {tombstone(member): (True, member) for member in configuration.voters} | {
        tombstone(member): (False, member) for member in configuration.learners
    }


def _is_sorted(values: tuple[str, ...]) -> bool:
    return all(a < b for a, b in pairwise(values))


def _find(members: tuple[Member, ...], id: NodeId) -> Member:
    for member in members:
        if member.id == id:
            return member
    raise KeyError(id)


def _upsert(members: tuple[Member, ...], member: Member) -> tuple[Member, ...]:
    return tuple(sorted((*_remove(members, member.id), member), key=lambda each: each.id))


def _remove(members: tuple[Member, ...], id: NodeId) -> tuple[Member, ...]:
    return tuple(member for member in members if member.id != id)
