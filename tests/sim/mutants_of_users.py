"""Mutants of how changes to ACL users take effect, on each node and in the log."""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from resplock.acl.permissions import Permissions
from resplock.node.backlog import Backlog
from resplock.node.batches import Batch
from resplock.node.leader import Leader
from resplock.node.peers import RemoteBatch
from resplock.node.pipeline import Pipeline
from resplock.operations import PutUser
from resplock.script import StatusReply
from resplock.state import users
from resplock.state.redis.script_commands import Caller
from resplock.state.table import LockTable
from resplock.state.users import Users
from tests.sim.planting import MEMBERS, Patch, mutant_in, restored
from tests.sim.world import MS, S

LAGGING_LEADER = MEMBERS | {
    "members": 64,
    "applied_per_turn": 1,
    "committed_bytes_max": 1,
    "sync": 4 * MS,
    "sync_jitter": 8 * MS,
    "faults": {},
    "faulty": 4 * S,
}
"""Knobs for a run in which the leader applies one entry per turn and has a slow disk."""


@mutant_in(**MEMBERS)
def the_leader_takes_what_was_checked_by_former_rules(patch: Patch) -> None:
    """I15: a lagging node lets its clients run commands that their new permissions deny."""
    patch.setattr(RemoteBatch, "is_sent_back", lambda self, users_at: False)


@mutant_in(**MEMBERS)
def the_leader_takes_the_rest_of_a_round_that_it_rejects(patch: Patch) -> None:
    """H10: the leader proposes part of a rejected batch, which the node then resubmits."""
    real = RemoteBatch.is_sent_back

    def is_sent_back(self: RemoteBatch, users_at: int) -> bool:
        self._link.round = 0
        return real(self, users_at)

    patch.setattr(RemoteBatch, "is_sent_back", is_sent_back)


@mutant_in(**MEMBERS)
def the_leader_keeps_what_it_has_gathered_when_users_change(patch: Patch) -> None:
    """I15: the leader checks permissions when commands arrive, but not when it proposes them."""
    patch.setattr(Backlog, "send_back_outdated", lambda self: None)


@mutant_in(**MEMBERS)
def commands_that_come_back_are_not_checked_again(patch: Patch) -> None:
    """I15: returned commands are resubmitted without a check against the current permissions."""
    real = Backlog.still_allowed

    def still_allowed(self: Backlog, batch: Batch) -> Batch:
        return real(self, batch) if batch is self.batch else batch

    patch.setattr(Backlog, "still_allowed", still_allowed)


@mutant_in(**MEMBERS)
def only_the_last_change_of_a_turn_is_followed(patch: Patch) -> None:
    """I15: when two users change in one turn, the first user's commands are not checked again."""
    real = Backlog.follow_rules

    def follow_rules(self: Backlog, changed_at: Any, by_present_rules: Any, users_at: int) -> None:
        self.users_at = users_at - 1
        real(self, changed_at, by_present_rules, users_at)

    patch.setattr(Backlog, "follow_rules", follow_rules)


@mutant_in(**MEMBERS)
def a_new_leader_does_not_look_for_changes_of_users(patch: Patch) -> None:
    """I15: a new leader ignores user changes that its predecessor acknowledged and it has not applied."""
    patch.setattr(Leader, "has_changes_of_users", lambda self: False)


@mutant_in(**LAGGING_LEADER)
def a_lagging_leader_ignores_committed_user_changes(patch: Patch) -> None:
    """I15: a follower applies and acknowledges a user change before the leader has applied it."""
    patch.setattr(Leader, "raise_users_barrier", lambda self: None)


@mutant_in(**MEMBERS)
def a_snapshot_forgets_the_users(patch: Patch) -> None:
    """I10, pitfall 23: a node that was restored from a snapshot denies everything."""

    def forget(table: LockTable) -> None:
        table.users = Users()

    restored(patch, forget)


@mutant_in(**MEMBERS)
def a_script_keeps_the_rights_that_its_user_had(patch: Patch) -> None:
    """I15: a user's permissions are cached forever."""

    def permissions(self: Users, name: bytes) -> Permissions:
        known: dict[bytes, Permissions] = self.__dict__.setdefault("known", {})
        if name not in known and (user := self.get(name)):
            known[name] = Permissions(user)
        return known.get(name) or Permissions(users.User(name))

    patch.setattr(Users, "permissions", permissions)


@mutant_in(**MEMBERS)
def a_change_of_a_user_undoes_another_one(patch: Patch) -> None:
    """I16: two concurrent changes start from the same rules, and one overwrites the other."""
    real = users.put_user

    def put_user(ledger: Any, operation: PutUser, index: int) -> Any:
        known = ledger.users.get(operation.user.name)
        before = known.changed_at if known is not None else 0
        return real(ledger, replace(operation, before=before), index)

    patch.setitem(users.HANDLERS, PutUser, put_user)


@mutant_in(**MEMBERS)
def later_commands_overtake_those_that_come_back(patch: Patch) -> None:
    """H10: later commands overtake returned ones that are waiting to be resubmitted."""
    real = Pipeline.return_from

    def return_from(self: Pipeline, position: int) -> None:
        real(self, position)
        self.is_returning = False

    patch.setattr(Pipeline, "return_from", return_from)


@mutant_in(**MEMBERS | {"is_old": False, "is_former": False, "faults": {}, "faulty": 3 * S})
def a_script_ignores_select(patch: Patch) -> None:
    """I25: the script continues in its client's database."""
    patch.setattr(Caller, "_select", lambda self, index: StatusReply(b"OK"))
