"""Planted bugs in following changes of users, on all nodes and in the log."""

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
"""A world in which a leader applies one entry per turn, and its turns wait for a slow disk."""


@mutant_in(**MEMBERS)
def the_leader_takes_what_was_checked_by_former_rules(patch: Patch) -> None:
    """I15: a node that lags behind lets its clients do what they may not do any more."""
    patch.setattr(RemoteBatch, "is_sent_back", lambda self, users_at: False)


@mutant_in(**MEMBERS)
def the_leader_takes_the_rest_of_a_round_that_it_rejects(patch: Patch) -> None:
    """H10: the node submits those commands again."""
    real = RemoteBatch.is_sent_back

    def is_sent_back(self: RemoteBatch, users_at: int) -> bool:
        self._link.round = 0
        return real(self, users_at)

    patch.setattr(RemoteBatch, "is_sent_back", is_sent_back)


@mutant_in(**MEMBERS)
def the_leader_keeps_what_it_has_gathered_when_users_change(patch: Patch) -> None:
    """I15: it has looked at the rules when the commands came, and proposes them later."""
    patch.setattr(Backlog, "send_back_outdated", lambda self: None)


@mutant_in(**MEMBERS)
def commands_that_come_back_are_not_checked_again(patch: Patch) -> None:
    """I15: they leave once more, as if they had been checked by the present rules."""
    real = Backlog.still_allowed

    def still_allowed(self: Backlog, batch: Batch) -> Batch:
        return real(self, batch) if batch is self.batch else batch

    patch.setattr(Backlog, "still_allowed", still_allowed)


@mutant_in(**MEMBERS)
def only_the_last_change_of_a_turn_is_followed(patch: Patch) -> None:
    """I15: commands of a user stay whose rules were changed just before another one's."""
    real = Backlog.follow_rules

    def follow_rules(self: Backlog, changed_at: Any, by_present_rules: Any, users_at: int) -> None:
        self.users_at = users_at - 1
        real(self, changed_at, by_present_rules, users_at)

    patch.setattr(Backlog, "follow_rules", follow_rules)


@mutant_in(**MEMBERS)
def a_new_leader_does_not_look_for_changes_of_users(patch: Patch) -> None:
    """I15: the former one has answered them, and this one has not applied them yet."""
    patch.setattr(Leader, "has_changes_of_users", lambda self: False)


@mutant_in(**LAGGING_LEADER)
def a_lagging_leader_ignores_committed_user_changes(patch: Patch) -> None:
    """I15: a follower applies and acknowledges a user change before the leader has applied it."""
    patch.setattr(Leader, "raise_users_barrier", lambda self: None)


@mutant_in(**MEMBERS)
def a_snapshot_forgets_the_users(patch: Patch) -> None:
    """I10, pitfall 23: on a node that comes from it, nobody may do anything."""

    def forget(table: LockTable) -> None:
        table.users = Users()

    restored(patch, forget)


@mutant_in(**MEMBERS)
def a_script_keeps_the_rights_that_its_user_had(patch: Patch) -> None:
    """I15: what a user may do is worked out once."""

    def permissions(self: Users, name: bytes) -> Permissions:
        known: dict[bytes, Permissions] = self.__dict__.setdefault("known", {})
        if name not in known and (user := self.get(name)):
            known[name] = Permissions(user)
        return known.get(name) or Permissions(users.User(name))

    patch.setattr(Users, "permissions", permissions)


@mutant_in(**MEMBERS)
def a_change_of_a_user_undoes_another_one(patch: Patch) -> None:
    """I16: both were worked out from the same rules."""
    real = users.put_user

    def put_user(ledger: Any, operation: PutUser, index: int) -> Any:
        known = ledger.users.get(operation.user.name)
        before = known.changed_at if known is not None else 0
        return real(ledger, replace(operation, before=before), index)

    patch.setitem(users.HANDLERS, PutUser, put_user)


@mutant_in(**MEMBERS)
def later_commands_overtake_those_that_come_back(patch: Patch) -> None:
    """H10: these wait for the answer to an earlier one before they are submitted again."""
    real = Pipeline.return_from

    def return_from(self: Pipeline, position: int) -> None:
        real(self, position)
        self.is_returning = False

    patch.setattr(Pipeline, "return_from", return_from)


@mutant_in(**MEMBERS | {"is_old": False, "is_former": False, "faults": {}, "faulty": 3 * S})
def a_script_ignores_select(patch: Patch) -> None:
    """I25: the script continues in its client's database."""
    patch.setattr(Caller, "_select", lambda self, index: StatusReply(b"OK"))
