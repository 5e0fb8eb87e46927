"""Mutants of how changes to ACL users take effect, on each node and in the log."""

from typing import Any

from msgspec.structs import replace

from resplock.acl.permissions import Permissions
from resplock.node.batches import Batch
from resplock.node.cluster.peers import RemoteBatch
from resplock.node.leader import Leader
from resplock.node.requests.backlog import Backlog
from resplock.node.requests.pipeline import Pipeline
from resplock.node.users_file import UsersFileProposer
from resplock.operations import AclSetUser, Result
from resplock.script import StatusReply
from resplock.server.clients.parts.login import Login
from resplock.state import users
from resplock.state.components.records import CommittedUsersFile
from resplock.state.redis.script_commands import ScriptContext
from resplock.state.table import LockTable
from resplock.state.users import Users
from tests.simulation.sim.environment.world import MS, S
from tests.simulation.sim.mutants.mutation import (
    Patch,
    detected_by,
    edit_source,
    force_legacy_rule,
    mutant_with,
    mutate_restored,
)
from tests.simulation.sim.scenarios import ACL_USERS, DENSE_PIPELINES, USERS_FILES


@mutant_with(**ACL_USERS)
def leader_accepts_commands_checked_by_old_acl(patch: Patch) -> None:
    """I15: a lagging node lets its clients run commands that their new permissions deny."""
    patch.setattr(RemoteBatch, "reject_if_outdated", lambda self, acl_index: False)


@detected_by("unit/node/test_users.py", "test_later_commands_are_returned_with_outdated_one")
def leader_proposes_part_of_rejected_batch(patch: Patch) -> None:
    """H10: the leader proposes part of a rejected batch, which the node then resubmits."""
    real = RemoteBatch.reject_if_outdated

    def is_sent_back(self: RemoteBatch, acl_index: int) -> bool:
        self._link.round = 0
        return real(self, acl_index)

    patch.setattr(RemoteBatch, "reject_if_outdated", is_sent_back)


@detected_by("unit/node/test_users.py", "test_acl_change_withdraws_commands_in_leader_backlog")
def leader_keeps_backlog_after_acl_change(patch: Patch) -> None:
    """I15: the leader checks permissions when commands arrive, but not when it proposes them."""
    patch.setattr(Backlog, "reject_outdated_forwards", lambda self: None)


@detected_by("unit/node/test_users.py", "test_commands_returned_by_deposed_leader_are_rechecked")
def returned_commands_skip_acl_recheck(patch: Patch) -> None:
    """I15: returned commands are resubmitted without a check against the current permissions."""
    real = Backlog.reject_unauthorized

    def still_allowed(self: Backlog, batch: Batch) -> Batch:
        return real(self, batch) if batch is self.batch else batch

    patch.setattr(Backlog, "reject_unauthorized", still_allowed)


@detected_by(
    "unit/node/requests/test_reply_order.py", "test_rejected_command_does_not_overtake_returned_one"
)
def rejected_batch_forgets_its_acl_index(patch: Patch) -> None:
    """H5: a returned rejection fails the ACL check, and its reply overtakes those of earlier commands."""
    real = Pipeline.reject

    def reject(self: Pipeline, batch: Batch, result: Result) -> None:
        batch.acl_index = 0
        real(self, batch, result)

    patch.setattr(Pipeline, "reject", reject)


@detected_by("unit/node/test_users.py", "test_acl_changes_in_one_entry_affect_each_named_user")
def acl_recheck_covers_only_last_change_of_turn(patch: Patch) -> None:
    """I15: when two users change in one turn, the first user's commands are not checked again."""
    real = Backlog.on_acl_change

    def on_acl_change(
        self: Backlog, changed_at: Any, apply_current_rules: Any, acl_index: int
    ) -> None:
        self.acl_index = acl_index - 1
        real(self, changed_at, apply_current_rules, acl_index)

    patch.setattr(Backlog, "on_acl_change", on_acl_change)


@detected_by("unit/node/test_users.py", "test_new_leader_applies_acl_changes_before_proposing")
def new_leader_ignores_unapplied_acl_changes(patch: Patch) -> None:
    """I15: a new leader ignores user changes that its predecessor acknowledged and it has not applied."""
    patch.setattr(Leader, "has_unapplied_user_changes", lambda self: False)


@detected_by("unit/node/test_users_barrier.py", "test_write_after_acked_revocation_is_rejected")
def lagging_leader_ignores_committed_acl_changes(patch: Patch) -> None:
    """I15: a follower applies and acknowledges a user change before the leader has applied it."""
    patch.setattr(Leader, "raise_acl_barrier", lambda self: None)


@mutant_with(**ACL_USERS)
def snapshot_loses_users(patch: Patch) -> None:
    """I10, pitfall 23: a node that was restored from a snapshot denies everything."""

    def forget(table: LockTable) -> None:
        table.users = Users()

    mutate_restored(patch, forget)


@mutant_with(**ACL_USERS)
def user_permissions_are_cached_forever(patch: Patch) -> None:
    """I15: a user's permissions are cached forever."""

    def permissions(self: Users, name: bytes) -> Permissions:
        known: dict[bytes, Permissions] = self.__dict__.setdefault("known", {})
        if name not in known and (user := self.get(name)):
            known[name] = Permissions(user)
        return known.get(name) or Permissions(users.User(name))

    patch.setattr(Users, "permissions", permissions)


@mutant_with(**ACL_USERS, has_native_calls=True)
def native_script_ignores_key_permissions(patch: Patch) -> None:
    """I15: a native script runs on a key that its user may no longer use."""
    edit_source(patch, Permissions.covers_script, "checker.allows_any_use(key)", "True")


@mutant_with(**ACL_USERS, has_native_calls=True)
def native_script_ignores_undeclared_keys(patch: Patch) -> None:
    """I15: the native release of a read lock uses timeout keys that its user may not use."""
    edit_source(patch, Permissions.covers_script, "checker.allows_any_suffix(prefix)", "True")


@mutant_with(**ACL_USERS)
def interpreted_script_ignores_key_permissions(patch: Patch) -> None:
    """I15: the interpreter's shortcut grants a key that the script's user may not use."""
    edit_source(patch, Permissions.selector_for, "checker.allows_any_use(key)", "True")


@mutant_with(**ACL_USERS)
def concurrent_setuser_overwrites_other_change(patch: Patch) -> None:
    """I16: two concurrent changes start from the same rules, and one overwrites the other."""
    real = users.acl_setuser

    def put_user(store: Any, operation: AclSetUser, index: int) -> Any:
        known = store.users.get(operation.user.name)
        before = known.changed_at if known is not None else 0
        return real(store, replace(operation, expected_changed_at=before), index)

    patch.setitem(users.HANDLERS, AclSetUser, put_user)


@mutant_with(
    **ACL_USERS
    | DENSE_PIPELINES
    | {"faults": {}, "delay": 5 * MS, "sync_jitter": 30 * MS, "overlaps": True}
)
def later_commands_overtake_returned_commands(patch: Patch) -> None:
    """H10: later commands overtake returned ones that are waiting to be resubmitted."""
    real = Pipeline.return_from

    def return_from(self: Pipeline, position: int) -> None:
        real(self, position)
        self.is_returning = False

    patch.setattr(Pipeline, "return_from", return_from)


@mutant_with(**ACL_USERS | {"faults": {}, "faulty": 3 * S})
def script_ignores_select(patch: Patch) -> None:
    """I25: the script continues in its client's database."""
    patch.setattr(ScriptContext, "_select", lambda self, index: StatusReply(b"OK"))


@detected_by(
    "unit/state/snapshots/test_users_file.py",
    "test_lower_or_equal_revision_changes_nothing_after_snapshot",
)
def only_proposer_checks_users_file_revision(patch: Patch) -> None:
    """I48: a lagging node submits its stale file, which replaces a newer one."""
    edit_source(patch, Users.load_file, "revision <= self", "revision == self")


@detected_by(
    "unit/state/snapshots/test_users_file.py",
    "test_lower_or_equal_revision_changes_nothing_after_snapshot",
)
def users_file_with_equal_revision_is_applied(patch: Patch) -> None:
    """I48: of two files with the same revision, the later one wins."""
    edit_source(patch, Users.load_file, "revision <= self", "revision < self")


@mutant_with(**USERS_FILES)
def user_dropped_from_file_survives(patch: Patch) -> None:
    """I48: a user keeps its permissions after the file has dropped it."""
    edit_source(patch, Users.load_file, "self.remove(name, index)", "pass")


@mutant_with(**USERS_FILES)
def setuser_changes_user_from_file(patch: Patch) -> None:
    """I48: ACL SETUSER and ACL DELUSER override the users file."""
    patch.setattr(Users, "is_from_file", lambda self, name: False)


@detected_by(
    "unit/state/snapshots/test_users_file.py",
    "test_lower_or_equal_revision_changes_nothing_after_snapshot",
)
def snapshot_loses_users_file_revision(patch: Patch) -> None:
    """I10: a node that was restored from a snapshot would accept a stale file."""

    def forget(table: LockTable) -> None:
        table.users.file = CommittedUsersFile()

    mutate_restored(patch, forget)


@detected_by("unit/node/test_users.py", "test_follower_submits_its_newer_users_file")
def only_leader_submits_users_file(patch: Patch) -> None:
    """I49: a password stays valid although a follower has the file that revokes it."""
    edit_source(patch, UsersFileProposer.poll, "not node.is_caught_up", "not node.core.is_leader")


@mutant_with(**ACL_USERS | {"has_native_calls": True})
def script_publishes_event_of_forbidden_key(patch: Patch) -> None:
    """I15: a script imitates the server on the channel of a key that its user may not write."""
    force_legacy_rule(patch, "scripts_publish_as_server", is_set=True)


@detected_by(
    "unit/server/clients/access_control/test_users.py",
    "test_rejected_commands_stay_rejected_if_user_change_is_truncated",
)
def truncated_user_change_lowers_acl_index(patch: Patch) -> None:
    """H5: a command takes effect after a later one was rejected, and its client gets that rejection."""
    edit_source(
        patch, Login.set_access, "max(self.acl_index, access.acl_index)", "access.acl_index"
    )


@detected_by(
    "unit/node/requests/test_reply_order.py",
    "test_acl_rejection_does_not_overtake_command_from_before_rebuild",
)
def batch_keeps_acl_index_that_rebuild_undoes(patch: Patch) -> None:
    """H11: the rejection of a later command overtakes the reply to an earlier one."""
    edit_source(patch, Backlog.on_acl_change, "min(batch.acl_index, acl_index)", "batch.acl_index")
